//! Publishes disk reports for the console.

use trimtab_events::DiskReport;

use crate::config::FullConfig;

pub(super) async fn publish(_: &FullConfig, _: &[DiskReport]) -> anyhow::Result<()> {
    anyhow::bail!("not built")
}
