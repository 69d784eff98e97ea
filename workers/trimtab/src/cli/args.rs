//! The command-line syntax. Doc comments on flags and commands are their help text.

// Flag groups that several commands share.
mod bus;
mod global;
mod limits;
mod nats_connection;
mod scope;
mod source;

// The arguments of the commands.
mod approve;
mod audit;
mod bookie_http;
mod config;
mod confirm_list;
mod control;
mod disk;
mod disk_compact;
mod disk_kafka;
mod disk_rescue;
mod nats;
mod plan;
mod protect_store;
mod recover;
mod recover_start;
mod run;
mod show;
mod status;
mod tools;

// The layout of the help.
mod examples;
mod heading;
pub(super) mod help;
mod hidden;

use std::path::PathBuf;

use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
use trimtab_runtime::values::parse_moment;

pub(crate) use audit::{
    ArchiveCommand, AuditArchiveArgs, AuditArgs, AuditCommand, AuditFile, AuditListArgs, AuditShowArgs, AuditVerifyArgs,
};
pub(crate) use bookie_http::BookieHttpArgs;
pub(crate) use bus::BusArgs;
pub(crate) use config::{ConfigArgs, ConfigCommand, InitArgs};
pub(crate) use confirm_list::ConfirmListArgs;
pub(crate) use control::{ConfirmArgs, ProtectArgs, ScanArgs, UndoArgs};
pub(crate) use disk::{BookieFiles, DiskArgs, DiskCommand};
pub(crate) use disk_compact::{CompactArgs, PassArgs};
pub(crate) use disk_kafka::{BrokerFiles, FreeArgs, RestoreArgs, TopicLimit};
pub(crate) use disk_rescue::RescueArgs;
pub(crate) use global::{Global, Output};
pub(super) use hidden::ignored_flags;
pub(crate) use limits::CapArgs;
#[cfg(feature = "nats")]
pub(crate) use nats::NatsCommand;
pub(crate) use nats::{DeadArgs, DeadCommand, NatsArgs};
pub(crate) use nats_connection::use_context_as_bus;
pub(crate) use plan::{ApplyArgs, PlanArgs, SnapshotArgs};
pub(crate) use protect_store::ProtectStoreArgs;
pub(crate) use recover::{RecoverArgs, RecoveryArgs, SharedArgs};
use recover_start::RecoverStartArgs;
pub(crate) use run::{ConsoleArgs, ConsoleCommand, RoleArgs, RunArgs};
pub(crate) use scope::ScopeArgs;
pub(crate) use show::{RESOURCE_KINDS, ShowArgs};
pub(crate) use source::SourceArgs;
pub(crate) use status::StatusArgs;
pub(crate) use tools::{CompletionsArgs, DoctorArgs, HealthArgs, KeysArgs, KeysCommand, ManArgs, SchemasArgs};

/// Reclaim unused storage in Pulsar, BookKeeper, Hedwig and NATS JetStream, and recover Kafka log directories
#[derive(Debug, Parser)]
#[command(name = "trimtab", version, propagate_version = true)]
pub struct Args {
    /// The flags that every command accepts.
    #[command(flatten)]
    pub global: Global,
    /// The command.
    #[command(subcommand)]
    pub command: Command,
}

/// Reclaim unused storage in Pulsar, BookKeeper, Hedwig and NATS JetStream, and recover Kafka log directories
#[derive(Debug, Parser)]
#[command(name = "trimtab", version, propagate_version = true)]
pub(crate) struct FullArgs {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: FullCommand,
    /// The digest of `apply --approve`.
    #[arg(skip)]
    pub(crate) approved: Option<String>,
}

impl FullArgs {
    /// Reads what [`command`] has matched.
    pub(crate) fn read(matches: &ArgMatches) -> Result<FullArgs, clap::Error> {
        let command = if let Some((args, flags)) = ProtectStoreArgs::read(matches)? {
            FullCommand::ProtectStore(Box::new(args), flags)
        } else if let Some(args) = ConfirmListArgs::read(matches)? {
            FullCommand::ConfirmList(Box::new(args))
        } else if let Some(destination) = RecoverStartArgs::read_copy_destination(matches)? {
            FullCommand::CopyBinary(destination)
        } else if let Some(command) = ArchiveCommand::read(matches)? {
            FullCommand::AuditArchive(command)
        } else {
            FullCommand::from_arg_matches(matches)?
        };
        Ok(FullArgs { global: Global::from_arg_matches(matches)?, command, approved: approve::read(matches) })
    }
}

// New commands go here: `Command` is released, and another variant would break programs that match on it.
#[derive(Debug, Subcommand)]
pub(crate) enum FullCommand {
    #[command(flatten)]
    Released(Box<Command>),
    #[command(skip)]
    AuditArchive(ArchiveCommand),
    #[command(skip)]
    ProtectStore(Box<ProtectArgs>, ProtectStoreArgs),
    #[command(skip)]
    ConfirmList(Box<ConfirmListArgs>),
    #[command(skip)]
    CopyBinary(PathBuf),
    /// Show what uses the disks of bookies or of a Kafka broker, and free full ones
    Disk(Box<DiskArgs>),
    /// Show the workers, queues and last scans, and name anything that is blocked or misconfigured
    Status(StatusArgs),
    /// Show a saved plan with all its actions
    Show(ShowArgs),
}

impl FullCommand {
    /// Whether the command watches `Context::stop`. `recover` has handlers of its own, and signals kill the others.
    pub(crate) fn stops_gracefully(&self) -> bool {
        let FullCommand::Released(command) = self else { return false };
        match &**command {
            Command::Run(_) | Command::Scan(_) | Command::Console(_) | Command::Recovery(_) => true,
            Command::Apply(_) | Command::Undo(_) => true,
            Command::Scanner(_) | Command::Decider(_) | Command::Executor(_) => true,
            Command::Audit(audit) => matches!(audit.command, audit::AuditCommand::Run(_)),
            Command::Nats(nats) => matches!(nats.command, nats::NatsCommand::Bury { every: Some(_) }),
            _ => false,
        }
    }

    /// The role name in traces and logs.
    pub(crate) fn role(&self) -> &'static str {
        match self {
            FullCommand::Released(command) => command.role(),
            FullCommand::AuditArchive(_) => "audit",
            FullCommand::Disk(_)
            | FullCommand::Status(_)
            | FullCommand::Show(_)
            | FullCommand::ProtectStore(..)
            | FullCommand::CopyBinary(_)
            | FullCommand::ConfirmList(_) => "cli",
        }
    }
}

/// The complete command definition, for parsing, completions and man pages.
pub fn command() -> clap::Command {
    let root = FullArgs::command().mut_subcommand("audit", ArchiveCommand::extend);
    let root =
        root.mut_subcommand("protect", ProtectStoreArgs::extend).mut_subcommand("confirm", ConfirmListArgs::extend);
    let root = root.mut_subcommand("recover", RecoverStartArgs::extend).mut_subcommand("apply", approve::extend);
    // The help lists `disk` and `status` among related commands, instead of last.
    let position = root.find_subcommand("snapshot").map_or(0, clap::Command::get_display_order);
    let root = root.mut_subcommand("disk", |disk| disk.display_order(position));
    let position = root.find_subcommand("scan").map_or(0, clap::Command::get_display_order);
    let root = root.mut_subcommand("status", |status| status.display_order(position));
    hidden::hide_ignored_flags(examples::add_examples(root))
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run the pipeline on bundled data, and on a temporary nats-server if one is installed
    Demo,
    /// Show what can be reclaimed and why, without executing an action
    Plan(PlanArgs),
    /// Execute a saved plan, revalidating each action first
    Apply(ApplyArgs),
    /// Scan once or periodically in this process; with --apply, also execute the actions
    Run(RunArgs),
    /// Save a cluster's metadata to a file, for planning offline
    Snapshot(SnapshotArgs),
    /// Recover the log directories of a stopped Kafka broker in parallel
    Recover(RecoverArgs),
    /// Request a scan from the running scanners, over NATS
    Scan(ScanArgs),
    /// Approve a scan that exceeded a safety limit, or resume a stopped target
    Confirm(ConfirmArgs),
    /// Protect a resource from all actions, or list, remove, export or restore protections
    Protect(ProtectArgs),
    /// Undo an action if its data has not been deleted yet
    Undo(UndoArgs),
    /// Run a scanner, which reads metadata and publishes candidates over NATS
    Scanner(RoleArgs),
    /// Run a decider, which turns candidates into signed decisions over NATS
    Decider(RoleArgs),
    /// Run an executor, which revalidates and executes decisions from NATS
    Executor(RoleArgs),
    /// Run a worker that verifies Kafka log segments for `recover`, over NATS
    Recovery(RecoveryArgs),
    /// Serve the web console for reviewing, approving and monitoring plans
    Console(Box<ConsoleArgs>),
    /// Read, verify or archive the audit log, or run the audit worker
    Audit(AuditArgs),
    /// Query the health endpoint of a running trimtab, such as from a container probe
    Health(HealthArgs),
    /// Check connections, permissions and clocks, and suggest fixes
    Doctor(DoctorArgs),
    /// Create, check or explain the configuration
    Config(ConfigArgs),
    /// Create signing keys and print their public keys
    Keys(KeysArgs),
    /// Set up or check the NATS streams that the workers use
    Nats(NatsArgs),
    /// List, retry or delete dead letters (events that could not be processed)
    Dead(DeadArgs),
    /// Write the JSON schemas of all events and the console's OpenAPI document
    Schemas(SchemasArgs),
    /// Print a shell completion script
    Completions(CompletionsArgs),
    /// Write the man pages
    Man(ManArgs),
}

impl Command {
    /// The role name in traces and logs.
    fn role(&self) -> &'static str {
        match self {
            Command::Run(_) => "run",
            Command::Console(_) => "console",
            Command::Scanner(_) => "scanner",
            Command::Decider(_) => "decider",
            Command::Executor(_) => "executor",
            Command::Audit(_) => "audit",
            Command::Recover(_) => "recover",
            Command::Recovery(_) => "recovery",
            _ => "cli",
        }
    }
}

/// A point in time, in milliseconds since 1970.
#[derive(Debug, Clone, Copy)]
pub struct Moment(pub i64);

impl std::str::FromStr for Moment {
    type Err = String;

    fn from_str(text: &str) -> Result<Moment, String> {
        parse_moment(text).map(|at| Moment(at.as_millisecond()))
    }
}

/// Overrides a setting with a flag, if the flag was given.
fn override_with<T: Clone>(setting: &mut Option<T>, flag: &Option<T>) {
    if flag.is_some() {
        setting.clone_from(flag);
    }
}
