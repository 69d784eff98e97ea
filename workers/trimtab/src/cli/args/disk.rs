//! The arguments of `disk`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::SourceArgs;
use super::disk_compact::CompactArgs;
use super::heading::{NETWORK, OUTPUT, SOURCE};
use super::{BrokerFiles, FreeArgs, RestoreArgs};
use crate::error::Usage;

/// Arguments of `disk`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
#[command(mut_group("BrokerFiles", |kafka| kafka.conflicts_with_all(["BookieFiles", "plan", "tiered", "from", "snapshot", "nats"])))]
pub(crate) struct DiskArgs {
    #[command(subcommand)]
    pub(crate) command: Option<DiskCommand>,
    #[command(flatten)]
    pub(crate) files: BookieFiles,
    #[command(flatten)]
    pub(crate) broker: BrokerFiles,
    /// Compute the age of Kafka's segments relative to this time [default: now]
    #[arg(long, value_name = "TIME", requires = "BrokerFiles")]
    pub(crate) now: Option<super::Moment>,
    /// Treat the ledgers that this plan deletes as deleted, to forecast its effect
    #[arg(long, value_name = "FILE", requires = "ledger_dir")]
    pub(crate) plan: Option<PathBuf>,
    /// Report leftover objects in tiered storage instead, for the buckets of these namespaces or of all. A broker lists
    /// each whole bucket; nothing is deleted
    #[arg(long, value_name = "TENANT/NAMESPACE", num_args = 0.., value_parser = check_namespace)]
    #[arg(conflicts_with_all = ["BookieFiles", "plan", "snapshot", "nats"])]
    pub(crate) tiered: Option<Vec<String>>,
    #[command(flatten)]
    pub(crate) source: SourceArgs,
    /// Read a file from `snapshot --kind orphan` instead of a live cluster
    #[arg(long, value_name = "FILE", conflicts_with = "from", requires = "ledger_dir", help_heading = SOURCE)]
    pub(crate) snapshot: Option<PathBuf>,
    /// Number of topics, cursors or objects to list
    #[arg(long, value_name = "N", default_value_t = 10, help_heading = OUTPUT)]
    pub(crate) top: usize,
    #[command(flatten)]
    pub(crate) bookie_http: super::BookieHttpArgs,
    /// Publish the report to these NATS servers, for the console
    #[arg(long, value_name = "URL", conflicts_with = "plan", help_heading = NETWORK)]
    pub(crate) nats: Option<String>,
}

/// The subcommands of `disk`.
#[derive(Debug, Subcommand)]
pub(crate) enum DiskCommand {
    /// Ask bookies to collect garbage and compact now, one at a time; a dry run without --apply
    Compact(Box<CompactArgs>),
    /// Make a cluster with full bookies writable again; a dry run without --apply. For Kafka, use `disk free`
    Rescue(Box<super::RescueArgs>),
    /// Plan the removal of a stopped Kafka broker's expired segments; `apply` executes the saved plan
    Free(Box<FreeArgs>),
    /// Copy segments that were moved with `disk free --move-to` back to the stopped broker; a dry run without --apply
    Restore(RestoreArgs),
}

/// The files of the bookie on this host.
#[derive(Debug, Default, Args)]
pub(crate) struct BookieFiles {
    /// The bookie's ledger directories, as in ledgerDirectories; separate several with spaces or commas
    #[arg(long, value_name = "DIR", num_args = 1.., value_delimiter = ',')]
    pub(crate) ledger_dir: Vec<PathBuf>,
    /// The bookie's bookkeeper.conf, for its thresholds [default: the values that Pulsar ships]
    #[arg(long, value_name = "FILE", requires = "ledger_dir")]
    pub(crate) bookie_conf: Option<PathBuf>,
    /// The bookie's journal directories [default: found from its cookie]
    #[arg(long, value_name = "DIR", num_args = 1.., value_delimiter = ',', requires = "ledger_dir")]
    pub(crate) journal_dir: Vec<PathBuf>,
    /// The bookie's index directories [default: found from its cookie]
    #[arg(long, value_name = "DIR", num_args = 1.., value_delimiter = ',', requires = "ledger_dir")]
    pub(crate) index_dir: Vec<PathBuf>,
}

fn check_namespace(text: &str) -> Result<String, Usage> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_=:.".contains(c);
    let is_name = |part: &str| !part.trim_matches('.').is_empty() && part.chars().all(is_allowed);
    match text.split_once('/') {
        Some((tenant, namespace)) if is_name(tenant) && is_name(namespace) => Ok(text.to_owned()),
        _ => Err(Usage("expected a namespace such as acme/orders".to_owned())),
    }
}
