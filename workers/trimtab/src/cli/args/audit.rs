//! The arguments of `audit`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgMatches, Args, Command, FromArgMatches, Subcommand};
use trimtab_runtime::values::parse_duration;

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
    /// Audit log file, or directory of archived segments [default: all logs in the state directory]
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

/// Options of `audit verify` that the released [`AuditVerifyArgs`] has no field for.
#[derive(Debug, Args)]
pub(crate) struct VerifyArchiveArgs {
    /// Also verify the segments that `audit archive` moved to this directory; can be repeated
    #[arg(long, value_name = "DIR")]
    pub(crate) archive: Vec<PathBuf>,
}

/// Move old segments of the audit log to another directory
#[derive(Debug, Args)]
pub(crate) struct AuditArchiveArgs {
    /// Move only segments whose records are all older than this
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) older_than: Duration,
    /// Directory that receives the segments
    #[arg(long, value_name = "DIR")]
    pub(crate) to: PathBuf,
    /// Audit log file to archive [default: all logs in the state directory]
    #[arg(long, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
}

/// The uses of `audit` that the released [`AuditCommand`] cannot represent.
#[derive(Debug)]
pub(crate) enum ArchiveCommand {
    Archive(AuditArchiveArgs),
    Verify(AuditVerifyArgs, VerifyArchiveArgs),
}

impl ArchiveCommand {
    /// Adds these to the definition of `audit`.
    pub(super) fn extend(audit: Command) -> Command {
        let position = audit.find_subcommand("verify").map_or(0, Command::get_display_order) + 1;
        let audit = audit.mut_subcommand("verify", |verify| {
            let about = verify.get_about().cloned().unwrap_or_default();
            VerifyArchiveArgs::augment_args(verify).about(about)
        });
        audit.subcommand(AuditArchiveArgs::augment_args(Command::new("archive")).display_order(position))
    }

    /// `None` if the command line has another command.
    pub(super) fn read(root: &ArgMatches) -> Result<Option<ArchiveCommand>, clap::Error> {
        Ok(match root.subcommand_matches("audit").and_then(ArgMatches::subcommand) {
            Some(("archive", given)) => Some(ArchiveCommand::Archive(AuditArchiveArgs::from_arg_matches(given)?)),
            Some(("verify", given)) if given.contains_id("archive") => {
                let archives = VerifyArchiveArgs::from_arg_matches(given)?;
                Some(ArchiveCommand::Verify(AuditVerifyArgs::from_arg_matches(given)?, archives))
            }
            _ => None,
        })
    }
}
