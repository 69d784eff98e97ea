//! The flags that every command accepts.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::heading::{CONFIGURATION, OUTPUT};
use super::nats_connection::NatsConnectionArgs;
use crate::cli::selection::{names, only_target, target_named};
use crate::config::{ProcessConfig, System, broker_conf, client_conf};
use crate::error::Usage;
use crate::terminal::warn_once;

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
        let selected = self.select(ProcessConfig::load(self.config.as_deref())?)?;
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
        self.select(ProcessConfig::load(self.config.as_deref())?)?.into_iter().map(without_access).collect()
    }

    /// The configuration of the target that a plan or an audit record names. Reads no file of another target.
    pub(crate) fn config_of(&self, target: &str) -> anyhow::Result<ProcessConfig> {
        self.complete(target_named(self.select(ProcessConfig::load(self.config.as_deref())?)?, target)?)
    }

    /// [`Global::process_config`] and the names of `--target`, for a command that finds the targets on the bus. Without
    /// `[targets]`, any name is accepted.
    pub(crate) fn bus_config(&self) -> anyhow::Result<(ProcessConfig, &[String])> {
        let config = ProcessConfig::load(self.config.as_deref())?;
        Ok((if config.targets.is_empty() { self.complete(config) } else { self.process_config() }?, &self.target))
    }

    fn select(&self, mut config: ProcessConfig) -> Result<Vec<ProcessConfig>, Usage> {
        let mut all = std::mem::take(&mut config.targets);
        if all.is_empty() && self.target.is_empty() {
            return Ok(vec![config]);
        }
        if all.is_empty() {
            // Without [targets], each system's section has a name.
            let mut systems = vec![System::Pulsar, System::Bookkeeper, System::Hedwig, System::JetStream];
            systems.sort_by_key(|system| *system != config.system);
            for system in systems {
                config.system = system;
                if !all.iter().any(|other| other.target() == config.target()) {
                    all.push(config.clone());
                }
            }
        }
        if let Some(name) = self.target.iter().find(|name| !all.iter().any(|one| one.target() == *name)) {
            return Err(Usage(format!("the configuration has no target {name:?}; its targets are {}", names(&all))));
        }
        all.retain(|one| self.target.is_empty() || self.target.iter().any(|name| name == one.target()));
        all.iter_mut().for_each(|one| one.is_selected = !self.target.is_empty());
        Ok(all)
    }

    /// Applies broker.conf, client.conf and these flags.
    fn complete(&self, mut config: ProcessConfig) -> anyhow::Result<ProcessConfig> {
        let named = config.named.clone().unwrap_or_default();
        if let Some(file) = self.broker_conf.as_ref().or(named.broker_conf.as_ref()) {
            broker_conf::apply(&mut config, file)?;
        }
        if let Some(file) = self.client_conf.as_ref().or(named.client_conf.as_ref()) {
            client_conf::apply(&mut config, file)?;
        }
        config.check_credentials()?;
        config.load_nats_contexts()?;
        config.nats_flags = self.nats_connection.load()?;
        config.telemetry.trace_link = config.trace_link().map(Into::into);
        warn_once(config.choose_state_dir(self.state_dir.as_deref())?);
        warn_once(config.zero_warnings());
        Ok(config)
    }
}
