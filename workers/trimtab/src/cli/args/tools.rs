//! The arguments of the diagnostic commands and of those that generate files.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{BookieHttpArgs, BusArgs, SourceArgs};

/// Arguments of `health`.
#[derive(Debug, Args)]
pub struct HealthArgs {
    /// HTTP address of the process
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:8222")]
    pub http: SocketAddr,
    /// Check readiness (/readyz) instead of liveness (/livez)
    #[arg(long)]
    pub ready: bool,
}

/// Arguments of `doctor`.
#[derive(Debug, Args)]
pub struct DoctorArgs {
    /// The cluster to check.
    #[command(flatten)]
    pub source: SourceArgs,
    /// The event bus to check.
    #[command(flatten)]
    pub bus: BusArgs,
    #[command(flatten)]
    pub(crate) bookie_http: BookieHttpArgs,
}

/// Arguments of `keys`.
#[derive(Debug, Args)]
pub struct KeysArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: KeysCommand,
}

/// The subcommands of `keys`.
#[derive(Debug, Subcommand)]
pub enum KeysCommand {
    /// Create a signing key, save its seed and print its public key
    New {
        /// Seed file to create, readable only by its owner
        file: PathBuf,
    },
    /// Print the public key of a seed file
    Public {
        /// Seed file to read
        file: PathBuf,
    },
}

/// Arguments of `schemas`.
#[derive(Debug, Args)]
pub struct SchemasArgs {
    /// Directory to write the schemas to
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
}

/// Arguments of `completions`.
#[derive(Debug, Args)]
pub struct CompletionsArgs {
    /// Shell to generate the script for
    pub shell: clap_complete::Shell,
}

/// Arguments of `man`.
#[derive(Debug, Args)]
pub struct ManArgs {
    /// Directory to write the man pages to
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
}
