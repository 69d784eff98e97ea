//! The arguments of the long-running commands: `run`, `console` and the workers.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use trimtab_bus::Role;
use trimtab_runtime::internal::systems::PULSAR;
use trimtab_runtime::values::parse_duration;

use super::heading::{SIGNING, SOURCE};
use super::{BusArgs, CapArgs, Global, ScopeArgs, SourceArgs};
use crate::config::types::apply_flag;
use crate::config::{ProcessConfig, RunMode};

/// Arguments of `run`.
#[derive(Debug, Args)]
pub struct RunArgs {
    /// Execute the actions [default: dry run]
    #[arg(long)]
    pub apply: bool,
    /// Repeat the scan at this interval, such as 1h or 30min [default: scan once]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub every: Option<Duration>,
    /// Between full scans (--every, default 24h), scan the topics that changed or became due; requires --apply
    #[arg(long)]
    pub follow: bool,
    /// The cluster to read.
    #[command(flatten)]
    pub source: SourceArgs,
    /// The part of the cluster to scan.
    #[command(flatten)]
    pub scope: ScopeArgs,
    /// The safety limits.
    #[command(flatten)]
    pub caps: CapArgs,
    /// The event bus and the HTTP server.
    #[command(flatten)]
    pub bus: BusArgs,
}

impl RunArgs {
    pub(crate) fn configs(&self, global: &Global) -> anyhow::Result<Vec<ProcessConfig>> {
        let mut configs = apply_flags(global.configs()?, &self.source, &self.bus, self.apply, self.every, self.follow)?;
        for config in &mut configs {
            self.caps.apply(config)?;
        }
        Ok(configs)
    }
}

/// Arguments of `console`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct ConsoleArgs {
    /// A subcommand to run instead of serving the console.
    #[command(subcommand)]
    pub command: Option<ConsoleCommand>,
    /// Execute approved plans in this process or, with --nats and --seed-file, send them to the executors
    #[arg(long)]
    pub apply: bool,
    /// Refresh the plan at this interval [default: at startup and on request]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub every: Option<Duration>,
    /// The cluster to read.
    #[command(flatten)]
    pub source: SourceArgs,
    /// Read a snapshot file instead of a live cluster; its plan cannot be approved
    #[arg(long, value_name = "FILE", conflicts_with_all = ["from", "apply"], help_heading = SOURCE)]
    pub snapshot: Option<PathBuf>,
    /// The part of the cluster to scan.
    #[command(flatten)]
    pub scope: ScopeArgs,
    /// The safety limits.
    #[command(flatten)]
    pub caps: CapArgs,
    /// The event bus and the HTTP server.
    #[command(flatten)]
    pub bus: BusArgs,
    /// With --nats: file with the seed of a signing key that the executors trust (--trust-decider)
    #[arg(long, value_name = "FILE", help_heading = SIGNING)]
    pub seed_file: Option<PathBuf>,
    /// With --nats: public key of an executor whose outcomes are shown; may be repeated
    #[arg(long, value_name = "KEY", help_heading = SIGNING)]
    pub trust_executor: Vec<String>,
}

/// The subcommands of `console`.
#[derive(Debug, Subcommand)]
pub enum ConsoleCommand {
    /// Create a login token, and print it with its line for console.tokens_file
    Token {
        /// User name; written to the audit log
        name: String,
        /// Role of the user: viewer or operator
        #[arg(long, default_value = "viewer")]
        role: String,
    },
}

impl ConsoleArgs {
    pub(crate) fn configs(&self, global: &Global) -> anyhow::Result<Vec<ProcessConfig>> {
        let mut configs = apply_flags(global.configs()?, &self.source, &self.bus, self.apply, self.every, false)?;
        for config in &mut configs {
            apply_flag(&mut config.keys.seed_file, &self.seed_file);
            config.keys.trusted_executors.extend(self.trust_executor.iter().cloned());
            self.caps.apply(config)?;
        }
        Ok(configs)
    }
}

/// Arguments of `scanner`, `decider`, `executor` and `audit run`.
#[derive(Debug, Args)]
pub struct RoleArgs {
    /// Execute actions; an executor does not start without this flag
    #[arg(long)]
    pub apply: bool,
    /// Start a full scan at this interval, such as 6h
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub every: Option<Duration>,
    /// Between full scans (--every, default 24h), scan the topics that changed or became due
    #[arg(long)]
    pub follow: bool,
    /// Exit with 0 once this worker's queue has been empty for this long; for workers that are started on demand
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub exit_when_idle: Option<Duration>,
    /// Name of this process in events and the audit log [default: host and process ID]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// The cluster to read.
    #[command(flatten)]
    pub source: SourceArgs,
    /// The safety limits.
    #[command(flatten)]
    pub caps: CapArgs,
    /// The event bus and the HTTP server.
    #[command(flatten)]
    pub bus: BusArgs,
    /// File with the seed of this process's signing key (see `keys new`)
    #[arg(long, value_name = "FILE", help_heading = SIGNING)]
    pub seed_file: Option<PathBuf>,
    /// Public key of a decider whose decisions are executed; may be repeated
    #[arg(long, value_name = "KEY", help_heading = SIGNING)]
    pub trust_decider: Vec<String>,
    /// Public key of an executor whose outcomes are recorded; may be repeated
    #[arg(long, value_name = "KEY", help_heading = SIGNING)]
    pub trust_executor: Vec<String>,
}

impl RoleArgs {
    pub(crate) fn configs(&self, global: &Global, role: Role) -> anyhow::Result<Vec<ProcessConfig>> {
        let configs = if role == Role::Audit { global.configs_without_access() } else { global.configs() }?;
        let mut configs = apply_flags(configs, &self.source, &self.bus, self.apply, self.every, self.follow)?;
        for config in &mut configs {
            apply_flag(&mut config.keys.seed_file, &self.seed_file);
            config.keys.trusted_deciders.extend(self.trust_decider.iter().cloned());
            config.keys.trusted_executors.extend(self.trust_executor.iter().cloned());
            self.caps.apply(config)?;
        }
        Ok(configs)
    }
}

/// Applies the flags that the long-running commands share to the configuration of each target.
fn apply_flags(
    mut configs: Vec<ProcessConfig>,
    source: &SourceArgs,
    bus: &BusArgs,
    apply: bool,
    every: Option<Duration>,
    follow: bool,
) -> anyhow::Result<Vec<ProcessConfig>> {
    source.apply_all(&mut configs)?;
    // Without a Pulsar target, the configuration's check explains why --follow is refused.
    let has_pulsar = configs.iter().any(|config| config.system == PULSAR);
    for config in &mut configs {
        bus.apply(config);
        if apply {
            config.mode = RunMode::Apply;
        }
        config.every = every.or(config.every);
        config.follow.enabled |= follow && (config.system == PULSAR || !has_pulsar);
    }
    Ok(configs)
}
