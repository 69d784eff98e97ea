//! The arguments of the commands that control actions: `scan`, `confirm`, `protect` and `undo`.

use clap::Args;
use trimtab_runtime::values::parse_until;

use super::heading::SCOPE;
use super::{AuditFile, BusArgs, Moment, ScopeArgs, SourceArgs};
use crate::config::sections::system_names;

/// Arguments of `scan`.
#[derive(Debug, Args)]
pub struct ScanArgs {
    /// Wait for the scan to finish and print its result
    #[arg(long)]
    pub wait: bool,
    /// System to scan, if neither the configuration nor the scope implies it
    #[arg(long, value_parser = system_names(), help_heading = SCOPE)]
    pub system: Option<String>,
    /// The part of the cluster to scan.
    #[command(flatten)]
    pub scope: ScopeArgs,
    /// The event bus.
    #[command(flatten)]
    pub bus: BusArgs,
}

/// Arguments of `confirm`.
#[derive(Debug, Args)]
pub struct ConfirmArgs {
    /// ID of the stopped scan, or of the action that stopped its target; see `trimtab status`
    pub scan: uuid::Uuid,
    /// User who confirms; written to the audit log
    #[arg(long, value_name = "NAME")]
    pub by: String,
    /// The event bus.
    #[command(flatten)]
    pub bus: BusArgs,
}

/// Arguments of `protect`.
#[derive(Debug, Args)]
pub struct ProtectArgs {
    /// Name or glob of the resource, with or without its scheme; covers everything below it. Examples: acme/orders,
    /// 'persistent://acme/orders/paid?subscription=billing', 'jetstream://$G/ORDERS', ledger/42
    #[arg(value_name = "SUBJECT", required_unless_present = "list")]
    pub subject: Option<String>,
    /// User who requests the change; written to the audit log
    #[arg(long, value_name = "NAME", required_unless_present = "list")]
    pub by: Option<String>,
    /// End of the protection: a time (2030-06-30T08:00:00Z), or a date (2030-06-30), which lasts through that day in
    /// every time zone [default: never]
    #[arg(long, value_name = "TIME", conflicts_with = "remove")]
    #[arg(value_parser = |text: &str| parse_until(text).map(Moment))]
    pub until: Option<Moment>,
    /// Remove the protection
    #[arg(long)]
    pub remove: bool,
    /// List the protections, and the resources that are marked for an action
    #[arg(long, conflicts_with_all = ["subject", "by", "remove"])]
    pub list: bool,
    /// The store of the protections.
    #[command(flatten)]
    pub bus: BusArgs,
}

/// Arguments of `undo`.
#[derive(Debug, Args)]
pub struct UndoArgs {
    /// ID of the action, from the DECISION column of `audit list`
    #[arg(value_name = "ID")]
    pub decision: uuid::Uuid,
    /// User who undoes the action; written to the audit log
    #[arg(long, value_name = "NAME")]
    pub by: String,
    /// The cluster that the action ran on.
    #[command(flatten)]
    pub source: SourceArgs,
    /// The audit log that recorded the action.
    #[command(flatten)]
    pub file: AuditFile,
}
