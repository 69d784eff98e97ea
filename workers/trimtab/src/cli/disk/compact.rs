//! `disk compact`: asks bookies to collect garbage and compact.

use crate::cli::args::CompactArgs;
use crate::cli::{Context, Exit};

pub(super) async fn compact(_: &Context, _: CompactArgs) -> anyhow::Result<Exit> {
    anyhow::bail!("not built")
}
