//! Measures the ledger directories of the bookie on this host.

use std::path::Path;

use trimtab_events::{CompactionSettings, DiskReport};

use crate::cli::args::BookieFiles;
use crate::config::FullConfig;

#[derive(Default)]
pub(super) struct Options<'a> {
    /// Replaces the live metadata.
    pub(super) snapshot: Option<&'a Path>,
    /// The ledgers that this plan deletes count as deleted.
    pub(super) plan: Option<&'a Path>,
    /// The settings of the running bookie. They take precedence over `--bookie-conf`.
    pub(super) settings: Option<CompactionSettings>,
    /// The number of topics and cursors to list.
    pub(super) top: usize,
}

pub(super) async fn measure(_: &FullConfig, _: &BookieFiles, _: Options<'_>) -> anyhow::Result<DiskReport> {
    anyhow::bail!("not built")
}
