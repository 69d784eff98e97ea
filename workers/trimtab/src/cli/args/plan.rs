//! The arguments of `plan`, `apply` and `snapshot`.

use std::path::PathBuf;

use clap::Args;

use super::heading::{NETWORK, OUTPUT, SOURCE};
use super::{CapArgs, Moment, ScopeArgs, SourceArgs};

/// Arguments of `plan`.
#[derive(Debug, Args)]
pub struct PlanArgs {
    /// Compute ages relative to this time [default: now, or the time recorded in the snapshot]
    #[arg(long, value_name = "TIME")]
    pub now: Option<Moment>,
    /// Record subscriber activity and unreferenced ledgers, so that later scans know how long they have been unchanged
    #[arg(long)]
    pub remember: bool,
    /// The cluster to read.
    #[command(flatten)]
    pub source: SourceArgs,
    /// Read a snapshot file instead of a live cluster
    #[arg(long, value_name = "FILE", conflicts_with = "from", help_heading = SOURCE)]
    pub snapshot: Option<PathBuf>,
    /// The part of the cluster to scan.
    #[command(flatten)]
    pub scope: ScopeArgs,
    /// The safety limits.
    #[command(flatten)]
    pub(crate) caps: CapArgs,
    /// Print the reasons for every resource, including those that are kept, or only for TOPIC
    #[arg(long, value_name = "TOPIC", num_args = 0..=1, default_missing_value = "", help_heading = OUTPUT)]
    pub explain: Option<String>,
    /// Save the plan to this file, for `apply`
    #[arg(short = 'o', value_name = "FILE", help_heading = OUTPUT)]
    pub out: Option<PathBuf>,
    /// Exit with 5 if there is something to reclaim, and with 4 if a resource was not evaluated
    #[arg(long, help_heading = OUTPUT)]
    pub detailed_exitcode: bool,
    /// NATS servers that store the protections and history, as given to `protect` [default: use the state directory]
    #[arg(long, value_name = "URL", help_heading = NETWORK)]
    pub nats: Option<String>,
}

/// Arguments of `apply`.
#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// Plan file, as saved by `plan -o` or `disk free -o`
    #[arg(value_name = "FILE")]
    pub plan: PathBuf,
    /// The cluster that the plan was made for.
    #[command(flatten)]
    pub source: SourceArgs,
    /// The safety limits.
    #[command(flatten)]
    pub caps: CapArgs,
    /// NATS servers that store the protections and history, as given to `protect` [default: use the state directory]
    #[arg(long, value_name = "URL", help_heading = NETWORK)]
    pub nats: Option<String>,
}

/// Arguments of `snapshot`.
#[derive(Debug, Args)]
pub struct SnapshotArgs {
    /// The cluster to read.
    #[command(flatten)]
    pub source: SourceArgs,
    /// The part of the cluster to save.
    #[command(flatten)]
    pub scope: ScopeArgs,
    /// File to write; compressed if its name ends in .gz or .zst
    #[arg(short = 'o', value_name = "FILE", help_heading = OUTPUT)]
    pub out: PathBuf,
}
