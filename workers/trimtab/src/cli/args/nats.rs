//! The arguments of the commands that manage the event bus: `nats` and `dead`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use trimtab_runtime::values::parse_duration;

use super::BusArgs;

/// Arguments of `nats`.
#[derive(Debug, Args)]
pub struct NatsArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: NatsCommand,
    /// The event bus.
    #[command(flatten)]
    pub bus: BusArgs,
}

/// The subcommands of `nats`.
#[derive(Debug, Clone, Subcommand)]
pub enum NatsCommand {
    /// Check the account's limits, then create the missing streams, consumers and buckets
    Setup {
        /// Do not connect; write the definitions to this directory, and print the `nats stream add` and `nats consumer
        /// add` commands that create them
        #[arg(long, value_name = "DIR")]
        print: Option<PathBuf>,
    },
    /// Verify the settings of the streams, consumers and buckets
    Check,
    /// Dead-letter the events that reached their delivery limit without being acknowledged
    Bury {
        /// Repeat at this interval until stopped
        #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
        every: Option<Duration>,
    },
}

/// Arguments of `dead`.
#[derive(Debug, Args)]
pub struct DeadArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: DeadCommand,
    /// The event bus.
    #[command(flatten)]
    pub bus: BusArgs,
}

/// The subcommands of `dead`.
#[derive(Debug, Clone, Subcommand)]
pub enum DeadCommand {
    /// List dead letters, oldest first
    List {
        /// Maximum number of dead letters to list
        #[arg(long, value_name = "NUMBER", default_value_t = 1000)]
        limit: usize,
    },
    /// Show a dead letter and its original event
    Show {
        /// ID of the dead letter, as shown by `dead list`
        id: String,
    },
    /// Requeue dead letters after the cause of their failure is fixed
    Retry {
        /// IDs of the dead letters
        #[arg(required = true)]
        ids: Vec<String>,
    },
    /// Delete dead letters permanently; the next scan finds any work that remains
    Drop {
        /// IDs of the dead letters
        #[arg(required = true)]
        ids: Vec<String>,
    },
}
