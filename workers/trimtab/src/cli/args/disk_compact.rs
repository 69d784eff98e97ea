//! The arguments of `disk compact`.

use clap::Args;

use super::SourceArgs;
use super::disk::BookieFiles;

/// Arguments of `disk compact`.
#[derive(Debug, Args)]
pub(crate) struct CompactArgs {
    #[command(flatten)]
    pub(crate) files: BookieFiles,
    #[command(flatten)]
    pub(crate) source: SourceArgs,
}
