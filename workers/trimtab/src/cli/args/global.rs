//! The flags that every command accepts.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::heading::{CONFIGURATION, OUTPUT};
use super::nats_connection::NatsConnectionArgs;
use crate::cli::selection::{only_target, target_named};
use crate::config::ProcessConfig;
use crate::config::selection::select;
use crate::error::Usage;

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
    /// Work only on this target of the configuration; may be repeated [default: all targets]
    #[arg(long, global = true, value_name = "NAME", help_heading = CONFIGURATION)]
    target: Vec<String>,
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
    /// The configuration of a command that works on one target.
    pub(crate) fn config(&self) -> anyhow::Result<ProcessConfig> {
        Ok(only_target(self.configs()?)?)
    }

    /// The configuration of each selected target, in order of name. There is at least one.
    pub(crate) fn configs(&self) -> anyhow::Result<Vec<ProcessConfig>> {
        let selected = self.select()?;
        if selected.len() > 1 && (self.broker_conf.is_some() || self.client_conf.is_some()) {
            anyhow::bail!(Usage(
                "--broker-conf and --client-conf describe one cluster; add --target NAME, or set broker_conf and \
                 client_conf in the target's section"
                    .to_owned()
            ));
        }
        selected.into_iter().map(|config| self.complete(config)).collect()
    }

    /// The configuration of a command that uses only the keys of the process, such as the bus or the state directory.
    pub(crate) fn process_config(&self) -> anyhow::Result<ProcessConfig> {
        Ok(self.configs_without_access()?.swap_remove(0))
    }

    /// [`Global::configs`] for a command that connects to no target. Its host may not have the targets' files.
    pub(crate) fn configs_without_access(&self) -> anyhow::Result<Vec<ProcessConfig>> {
        let without_access = |mut config: ProcessConfig| {
            if let Some(named) = &mut config.named {
                (named.broker_conf, named.client_conf, config.pulsar.oauth2) = (None, None, None);
                (config.jetstream.token_file, config.jetstream.context) = (None, None);
            }
            self.complete(config)
        };
        self.select()?.into_iter().map(without_access).collect()
    }

    /// The configuration of the target that a plan or an audit record names. Reads no file of another target.
    pub(crate) fn config_of(&self, target: &str) -> anyhow::Result<ProcessConfig> {
        self.complete(target_named(self.select()?, target)?)
    }

    /// [`Global::process_config`] and the names of `--target`, for a command that finds the targets on the bus. Without
    /// `[targets]`, any name is accepted.
    pub(crate) fn bus_config(&self) -> anyhow::Result<(ProcessConfig, &[String])> {
        let config = ProcessConfig::load(self.config.as_deref())?;
        Ok((if config.targets.is_empty() { self.complete(config) } else { self.process_config() }?, &self.target))
    }

    /// The top-level keys, for Kafka, which is no target. Under the default name, a protection applies everywhere, and
    /// those of all targets apply here.
    pub(crate) fn kafka_config(&self) -> anyhow::Result<ProcessConfig> {
        if let Some(name) = self.target.first() {
            anyhow::bail!(Usage(format!("a Kafka broker belongs to no target; remove --target {name}")));
        }
        self.complete(ProcessConfig::load(self.config.as_deref())?.into_kafka())
    }

    /// The state directory of the configuration, if `--state-dir` replaces it.
    pub(crate) fn replaced_state_dir(&self) -> anyhow::Result<Option<PathBuf>> {
        let is_replaced = self.state_dir.is_some();
        Ok(if is_replaced { ProcessConfig::load(self.config.as_deref())?.state_dir } else { None })
    }

    fn select(&self) -> anyhow::Result<Vec<ProcessConfig>> {
        Ok(select(ProcessConfig::load(self.config.as_deref())?, &self.target)?)
    }

    /// Applies these flags.
    fn complete(&self, mut config: ProcessConfig) -> anyhow::Result<ProcessConfig> {
        config.complete(self.broker_conf.as_deref(), self.client_conf.as_deref(), self.state_dir.as_deref())?;
        config.nats_flags = self.nats_connection.load()?;
        Ok(config)
    }
}
