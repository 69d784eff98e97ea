//! The arguments of `status`.

use clap::Args;

use super::BusArgs;

/// Arguments of `status`.
#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    pub(crate) bus: BusArgs,
}
