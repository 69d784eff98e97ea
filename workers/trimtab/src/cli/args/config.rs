//! The arguments of `config`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// Arguments of `config`.
#[derive(Debug, Args)]
pub struct ConfigArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: ConfigCommand,
}

/// The subcommands of `config`.
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Create a commented configuration file interactively
    Init(InitArgs),
    /// Validate the configuration and print the effective values
    Check,
    /// Show the rule that applies to a topic
    Explain {
        /// Name of the topic, stream or subscription
        topic: String,
    },
}

/// Arguments of `config init`.
#[derive(Debug, Args)]
pub struct InitArgs {
    /// File to create; an existing file is never overwritten
    #[arg(value_name = "FILE", default_value = "trimtab.toml")]
    pub file: PathBuf,
    /// Accept the default answers without prompting
    #[arg(long)]
    pub defaults: bool,
}
