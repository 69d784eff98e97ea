//! The flags that select a cluster, authenticate to it and limit the rate of reads.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use trimtab_runtime::internal::systems::{BOOKKEEPER, JETSTREAM, PULSAR};

use super::heading::{AUTHENTICATION, LIMITS, SOURCE};
use super::nats_connection;
use crate::config::ProcessConfig;
use crate::config::selection::names;
use crate::config::types::{apply_flag, convert_all};
use crate::error::Usage;

/// The kind of resource that a scan evaluates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    /// Ledgers past retention or TTL, and stale subscribers
    Topic,
    /// Unreferenced BookKeeper ledgers of a Pulsar cluster
    Orphan,
}

/// The cluster to read, with its credentials and rate limit.
#[derive(Debug, Default, Args)]
pub struct SourceArgs {
    /// Cluster to read: http(s)://BROKER:PORT or zk://HOST:PORT,HOST:PORT/CHROOT for Pulsar, hedwig+zk://HOST:PORT for
    /// a Hedwig region, or nats://HOST:PORT for JetStream
    #[arg(long, value_name = "ADDRESS", help_heading = SOURCE)]
    pub from: Option<String>,
    /// Pulsar's configuration store, if it is separate (configurationMetadataStoreUrl in broker.conf)
    #[arg(long, value_name = "ADDRESS", help_heading = SOURCE)]
    pub configuration_metadata: Option<String>,
    /// BookKeeper's metadata store, if it is separate (bookkeeperMetadataServiceUri in broker.conf)
    #[arg(long, value_name = "ADDRESS", help_heading = SOURCE)]
    pub bookkeeper_metadata: Option<String>,
    /// Kind of resource to scan [default: topic]
    #[arg(long, value_enum, value_name = "KIND", help_heading = SOURCE)]
    pub kind: Option<Kind>,
    /// JSON file with all topic-level policies. Maps each topic to {"retention": [MINUTES, MB], "ttl": SECONDS}; a
    /// topic that is not listed is assumed to have none
    #[arg(long, value_name = "FILE", help_heading = SOURCE)]
    pub topic_policies: Option<PathBuf>,
    /// Query brokers for topic-level policies and the cursor positions of loaded topics. This loads each namespace's
    /// __change_events topic, and is refused if the broker could load other topics with it. It can split one bundle
    /// per namespace
    #[arg(long, help_heading = SOURCE)]
    pub ask_brokers: bool,
    /// Admin URL of a Pulsar broker or proxy, http(s)://HOST:PORT with an optional path prefix; may be repeated
    #[arg(long, value_name = "URL", help_heading = SOURCE)]
    pub admin: Vec<String>,
    /// File with the token for Pulsar brokers (a new token takes effect without a restart) or for a JetStream target
    #[arg(long, value_name = "FILE", help_heading = AUTHENTICATION)]
    pub token_file: Option<PathBuf>,
    /// CA certificates (PEM) for TLS to Pulsar brokers or to a JetStream target
    #[arg(long, value_name = "FILE", help_heading = AUTHENTICATION)]
    pub ca_file: Option<PathBuf>,
    /// Additional address that brokers may redirect requests to; may be repeated
    #[arg(long, value_name = "HOST:PORT", help_heading = AUTHENTICATION)]
    pub allowed_host: Vec<String>,
    /// Maximum metadata operations per second, shared by all scanners; 0 disables the limit
    #[arg(long, value_name = "N", help_heading = LIMITS)]
    pub metadata_rate: Option<f64>,
    /// Maximum requests per second to each Pulsar broker; 0 disables the limit
    #[arg(long, value_name = "N", help_heading = LIMITS)]
    pub broker_rate: Option<f64>,
    /// Number of ZooKeeper sessions
    #[arg(long, value_name = "N", help_heading = LIMITS)]
    pub sessions: Option<usize>,
}

impl SourceArgs {
    /// Applies the flags to every target. Flags with an address or a credential need a single target.
    pub(crate) fn apply_all(&self, configs: &mut [ProcessConfig]) -> Result<(), Usage> {
        let given = [
            ("--from", self.from.is_some()),
            ("--configuration-metadata", self.configuration_metadata.is_some()),
            ("--bookkeeper-metadata", self.bookkeeper_metadata.is_some()),
            ("--kind", self.kind.is_some()),
            ("--topic-policies", self.topic_policies.is_some()),
            ("--admin", !self.admin.is_empty()),
            ("--token-file", self.token_file.is_some()),
            ("--ca-file", self.ca_file.is_some()),
            ("--allowed-host", !self.allowed_host.is_empty()),
        ];
        if let Some((flag, _)) = given.iter().find(|(_, is_given)| *is_given && configs.len() > 1) {
            return Err(Usage(format!("{flag} applies to one target; add --target with one of {}", names(configs))));
        }
        configs.iter_mut().try_for_each(|config| self.apply(config))
    }

    pub(crate) fn apply(&self, config: &mut ProcessConfig) -> Result<(), Usage> {
        let (name, system) = (config.target().to_owned(), config.system);
        self.apply_flags(config)?;
        if config.has_fixed_system() && config.system != system {
            return Err(Usage(format!(
                "--from or --kind selects another system than that of target {name}; remove the flag, or choose \
                 another --target"
            )));
        }
        Ok(())
    }

    fn apply_flags(&self, config: &mut ProcessConfig) -> Result<(), Usage> {
        match &self.from {
            Some(from) => config.read_from(from),
            None if config.has_other_targets() => {}
            None => nats_connection::use_context_as_target(config),
        }
        config.nats_flags.has_target = true;
        if config.system == JETSTREAM && config.has_other_targets() {
            apply_flag(&mut config.jetstream.token_file, &self.token_file);
            apply_flag(&mut config.jetstream.ca_file, &self.ca_file);
        } else if config.system == JETSTREAM {
            let flags = &mut config.nats_flags.access;
            apply_flag(&mut flags.login.token_file, &self.token_file);
            apply_flag(&mut flags.ca_file, &self.ca_file);
        }
        match self.kind {
            Some(Kind::Topic) => config.system = config.system.cluster(),
            Some(Kind::Orphan) if config.system.cluster() == PULSAR => config.system = BOOKKEEPER,
            Some(Kind::Orphan) => {
                let title = config.system.title;
                return Err(Usage(format!("--kind orphan requires a Pulsar cluster; it is not supported for {title}")));
            }
            None => {}
        }
        apply_flag(&mut config.pulsar.configuration_metadata, &self.configuration_metadata);
        apply_flag(&mut config.pulsar.bookkeeper_metadata, &self.bookkeeper_metadata);
        let pulsar = &mut config.pulsar;
        apply_flag(&mut pulsar.topic_policies_file, &self.topic_policies);
        apply_flag(&mut pulsar.token_file, &self.token_file);
        apply_flag(&mut pulsar.ca_file, &self.ca_file);
        pulsar.ask_brokers |= self.ask_brokers;
        if !self.admin.is_empty() {
            pulsar.admin = convert_all(&self.admin);
        }
        pulsar.allowed_hosts.extend(self.allowed_host.iter().cloned());
        config.limits.metadata_rate = self.metadata_rate.unwrap_or(config.limits.metadata_rate);
        config.limits.broker_rate = self.broker_rate.unwrap_or(config.limits.broker_rate);
        config.limits.sessions = self.sessions.unwrap_or(config.limits.sessions);
        Ok(())
    }
}
