//! The arguments of `audit`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::RoleArgs;

/// Arguments of `audit`.
#[derive(Debug, Args)]
pub struct AuditArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: AuditCommand,
}

/// The subcommands of `audit`.
#[derive(Debug, Subcommand)]
pub enum AuditCommand {
    /// List actions and recoveries, oldest first
    List(AuditListArgs),
    /// Show all records of one decision, scan, resource or trace
    Show(AuditShowArgs),
    /// Verify the hash chain of the audit log
    Verify(AuditVerifyArgs),
    /// Run the audit worker, which records outcomes from NATS
    Run(Box<RoleArgs>),
}

/// The audit log to read.
#[derive(Debug, Args)]
pub struct AuditFile {
    /// Audit log file to read [default: all files in the state directory]
    #[arg(long, value_name = "FILE")]
    pub file: Option<PathBuf>,
}

/// Arguments of `audit list`.
#[derive(Debug, Args)]
pub struct AuditListArgs {
    /// The audit log to read.
    #[command(flatten)]
    pub file: AuditFile,
    /// List only resources whose name contains this text
    #[arg(long, value_name = "TEXT")]
    pub subject: Option<String>,
}

/// Arguments of `audit show`.
#[derive(Debug, Args)]
pub struct AuditShowArgs {
    /// Decision ID, scan ID, trace ID or resource name
    #[arg(value_name = "ID_OR_NAME")]
    pub what: String,
    /// The audit log to read.
    #[command(flatten)]
    pub file: AuditFile,
}

/// Arguments of `audit verify`.
#[derive(Debug, Args)]
pub struct AuditVerifyArgs {
    /// The audit log to read.
    #[command(flatten)]
    pub file: AuditFile,
    /// Checkpoint printed by an earlier `audit verify`; detects records that were removed from the end of the file
    #[arg(long, value_name = "RECORDS:HEAD", requires = "file")]
    pub since: Option<String>,
}
