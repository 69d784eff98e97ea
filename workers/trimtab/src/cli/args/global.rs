//! The flags that every command accepts.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use trimtab_events::secret::redact_urls;

use super::heading::{CONFIGURATION, OUTPUT};
use super::nats_connection::NatsConnectionArgs;
use crate::cli::broker_conf;
use crate::config::{FullConfig, client_conf};

/// The output format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Tables
    #[default]
    Text,
    /// JSON, for programs
    Json,
}

/// The flags that every command accepts.
#[derive(Debug, Args)]
// Lists these flags after a command's own flags under the same heading.
#[command(next_display_order = 100)]
pub struct Global {
    /// Output format
    #[arg(long, global = true, value_enum, default_value_t, value_name = "FORMAT", help_heading = OUTPUT)]
    pub output: Output,
    /// Configuration file (TOML)
    #[arg(long, global = true, value_name = "FILE", help_heading = CONFIGURATION)]
    #[arg(env = "TRIMTAB_CONFIG", hide_env_values = true)]
    pub config: Option<PathBuf>,
    /// Directory for the audit log and the embedded state store
    #[arg(long, global = true, value_name = "DIR", help_heading = CONFIGURATION)]
    pub state_dir: Option<PathBuf>,
    /// Read defaults from Pulsar's broker.conf, including PIP-219's fullScanTrimLedgerInterval (--every, in seconds)
    /// and fullScanMaximumMetadataConcurrencyPerSecond (--metadata-rate)
    #[arg(long, global = true, value_name = "FILE", help_heading = CONFIGURATION)]
    pub broker_conf: Option<PathBuf>,
    /// Read broker addresses, credentials and TLS files from Pulsar's client.conf
    #[arg(long, global = true, value_name = "FILE", help_heading = CONFIGURATION)]
    pub client_conf: Option<PathBuf>,
    #[command(flatten)]
    nats_connection: NatsConnectionArgs,
}

impl Global {
    /// Loads the configuration from the file, the environment, broker.conf, client.conf and these flags.
    pub(crate) fn config(&self) -> anyhow::Result<FullConfig> {
        let mut config = FullConfig::load(self.config.as_deref())?;
        if let Some(file) = &self.broker_conf {
            broker_conf::apply(&mut config, file)?;
        }
        if let Some(file) = &self.client_conf {
            client_conf::apply(&mut config, file)?;
        }
        config.check_credentials()?;
        config.load_nats_contexts()?;
        config.nats_flags = self.nats_connection.load()?;
        // The link is shown to everyone who reads the audit log or the console.
        if let Some(link) = &mut config.telemetry.trace_link {
            *link = redact_urls(link).replacen("://***@", "://", 1);
        }
        if let Some(dir) = &self.state_dir {
            config.state_dir = Some(dir.clone());
        }
        Ok(config)
    }
}
