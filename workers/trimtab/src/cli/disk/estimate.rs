//! Estimates the disk usage of all bookies from their HTTP API.

use trimtab_events::DiskReport;

use crate::config::FullConfig;

pub(super) async fn estimate_all(_: &FullConfig) -> anyhow::Result<Vec<DiskReport>> {
    anyhow::bail!("not built")
}
