//! The released configuration types. They cannot get new fields, so the product converts them to its own settings.

#![expect(missing_docs, reason = "docs/configuration.md describes each key")]

mod conversions;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trimtab_policy::{Action, AgeRule, Policy, Trust};
use trimtab_runtime::values::field;

use crate::config::{
    Caps, ConfigError, ConsoleConfig, FollowConfig, HttpSettings, Limits, ProcessConfig, ProtectText, RunMode, System,
    TelemetryConfig, TelemetrySettings, ZkAccess, default_state_dir, schema,
};

/// The configuration of one process. Unknown keys are errors.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    #[schemars(with = "schema::Choice<RunMode>")]
    pub mode: RunMode,
    pub state_dir: Option<PathBuf>,
    #[serde(with = "field::optional_duration")]
    #[schemars(with = "schema::Duration")]
    pub every: Option<Duration>,
    pub follow: FollowConfig,
    #[schemars(with = "schema::Choice<System>")]
    pub system: System,
    pub pulsar: PulsarConfig,
    pub hedwig: HedwigConfig,
    pub bookkeeper: BookkeeperConfig,
    pub jetstream: JetStreamConfig,
    pub limits: Limits,
    #[schemars(with = "schema::Caps")]
    pub caps: Caps,
    pub rules: Vec<RuleText>,
    pub protect: Option<Vec<String>>,
    #[schemars(with = "schema::Choice<AgeRule>")]
    pub age_rule: AgeRule,
    #[serde(with = "field::optional_duration")]
    #[schemars(with = "schema::Duration")]
    pub decision_valid: Option<Duration>,
    pub nats: NatsConfig,
    pub keys: KeysConfig,
    pub http: HttpConfig,
    #[schemars(with = "schema::Console")]
    pub console: ConsoleConfig,
    #[schemars(with = "TelemetrySettings")]
    pub telemetry: TelemetryConfig,
    pub notify: NotifyConfig,
}

impl Config {
    /// Loads the file, if one is given, and applies the environment variables over it.
    ///
    /// # Errors
    /// If a value is invalid; the error names the key and its source. Also if the file has `[targets]`.
    pub fn load(file: Option<&Path>) -> Result<Config, ConfigError> {
        let mut settings = ProcessConfig::load(file)?;
        if !settings.targets.is_empty() {
            let why = "Config::load cannot represent [targets], and would drop their rules and protections; load a \
                       file with the keys of one target at its top level";
            return Err(ConfigError(why.to_owned()));
        }
        System::try_from(settings.system)?;
        let warnings = crate::config::check_variables(Vec::new)?.into_iter().chain(settings.choose_state_dir(None)?);
        warnings.for_each(|warning| tracing::warn!("{warning}"));
        Ok(settings.into())
    }

    /// Validates ranges and combinations of keys.
    ///
    /// # Errors
    /// Describes the first invalid value.
    pub fn check(&self) -> Result<(), ConfigError> {
        ProcessConfig::from(self.clone()).check()
    }

    /// Compiles the policy.
    ///
    /// # Errors
    /// If a rule is invalid.
    pub fn policy(&self) -> Result<Policy, ConfigError> {
        ProcessConfig::from(self.clone()).policy()
    }

    /// The interval between full scans when `follow.enabled` is set.
    pub fn follow_every(&self) -> Duration {
        ProcessConfig::from(self.clone()).follow_every()
    }

    /// The name of the selected target in events, the audit log and rules.
    pub fn target(&self) -> &str {
        match self.system {
            System::Pulsar => &self.pulsar.name,
            System::Hedwig => &self.hedwig.name,
            System::Bookkeeper => &self.bookkeeper.name,
            System::JetStream => &self.jetstream.name,
        }
    }

    /// The name of the target's cluster. Targets of one cluster share the metadata rate limit and the protections.
    pub fn cluster(&self) -> &str {
        match self.system {
            System::Pulsar | System::Bookkeeper => &self.pulsar.name,
            System::Hedwig => &self.hedwig.name,
            System::JetStream => &self.jetstream.name,
        }
    }

    /// The directory for the audit log and the embedded store.
    ///
    /// # Errors
    /// If neither the configuration nor the environment gives one.
    pub fn state_dir(&self) -> Result<PathBuf, ConfigError> {
        self.state_dir.clone().map_or_else(default_state_dir, Ok)
    }
}

/// The `[pulsar]` section.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct PulsarConfig {
    pub name: String,
    pub metadata: Option<String>,
    pub zk_digest_file: Option<PathBuf>,
    pub zk_sasl_file: Option<PathBuf>,
    pub zk_ca_file: Option<PathBuf>,
    pub zk_cert_file: Option<PathBuf>,
    pub zk_key_file: Option<PathBuf>,
    pub admin: Vec<String>,
    pub service: Vec<String>,
    pub allowed_hosts: Vec<String>,
    pub token_file: Option<PathBuf>,
    pub ca_file: Option<PathBuf>,
    pub cert_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
    #[serde(deserialize_with = "field::minutes")]
    pub default_retention_minutes: i64,
    #[serde(deserialize_with = "field::mebibytes")]
    pub default_retention_mib: i64,
    #[serde(deserialize_with = "field::seconds")]
    pub default_ttl_s: i64,
    #[serde(deserialize_with = "field::milliseconds")]
    pub default_offload_deletion_lag_ms: i64,
    #[serde(deserialize_with = "field::minutes")]
    pub default_subscription_expiration_minutes: i64,
    pub replicator_prefix: String,
    pub system_cursors: Vec<String>,
    pub ledgers_root: String,
    pub topic_policies_file: Option<PathBuf>,
    pub ask_brokers: bool,
}

/// The `[hedwig]` section.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct HedwigConfig {
    pub name: String,
    pub metadata: Option<String>,
    pub zk_digest_file: Option<PathBuf>,
    pub zk_sasl_file: Option<PathBuf>,
    pub zk_ca_file: Option<PathBuf>,
    pub zk_cert_file: Option<PathBuf>,
    pub zk_key_file: Option<PathBuf>,
    pub prefix: String,
    pub region: String,
    pub consume_interval: u64,
    pub gone_regions: Vec<String>,
    pub addresses: BTreeMap<String, String>,
    pub ca_file: Option<PathBuf>,
    pub trust_anyone: bool,
    #[serde(with = "field::duration")]
    #[schemars(with = "schema::Duration")]
    pub settle: Duration,
    pub attach_rate: f64,
}

/// The `[bookkeeper]` section. The metadata address and the ledger root are in [`PulsarConfig`].
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct BookkeeperConfig {
    pub name: String,
    #[serde(with = "field::duration")]
    #[schemars(with = "schema::Duration")]
    pub min_age: Duration,
    pub sightings: u32,
    #[serde(with = "field::duration")]
    #[schemars(with = "schema::Duration")]
    pub grace: Duration,
    pub absent_topics: bool,
    #[serde(with = "field::duration")]
    #[schemars(with = "schema::Duration")]
    pub gc_wait: Duration,
    pub distributed_logs: Vec<String>,
    pub hedwig: String,
}

/// The `[jetstream]` section.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct JetStreamConfig {
    pub name: String,
    pub url: Option<String>,
    pub domain: Option<String>,
    pub ca_file: Option<PathBuf>,
    pub cert_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
    pub accounts: Vec<JetStreamAccount>,
    #[serde(with = "field::duration")]
    #[schemars(with = "schema::Duration")]
    pub probe: Duration,
}

/// One entry of `[[jetstream.accounts]]`.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct JetStreamAccount {
    pub name: Option<String>,
    pub user: Option<String>,
    pub password_file: Option<PathBuf>,
    pub nkey_file: Option<PathBuf>,
    pub creds_file: Option<PathBuf>,
    pub inbox_prefix: Option<String>,
}

/// The `[nats]` section.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct NatsConfig {
    pub url: Option<String>,
    pub user: Option<String>,
    pub password_file: Option<PathBuf>,
    pub nkey_file: Option<PathBuf>,
    pub creds_file: Option<PathBuf>,
    pub ca_file: Option<PathBuf>,
    pub cert_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
    pub inbox_prefix: Option<String>,
    pub replicas: usize,
    pub create: bool,
}

/// The `[keys]` section.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct KeysConfig {
    pub seed_file: Option<PathBuf>,
    pub trusted_deciders: Vec<String>,
    pub trusted_executors: Vec<String>,
}

/// The `[http]` section.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct HttpConfig {
    pub listen: Option<std::net::SocketAddr>,
    pub token_file: Option<PathBuf>,
}

/// The `[notify]` section.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct NotifyConfig {
    pub webhook: Option<String>,
    pub token_file: Option<PathBuf>,
}

impl PulsarConfig {
    /// The credential and TLS files for ZooKeeper.
    pub fn zk(&self) -> ZkAccess<'_> {
        ZkAccess {
            digest: self.zk_digest_file.as_deref(),
            sasl: self.zk_sasl_file.as_deref(),
            ca: self.zk_ca_file.as_deref(),
            cert: self.zk_cert_file.as_deref(),
            key: self.zk_key_file.as_deref(),
        }
    }
}

impl HedwigConfig {
    /// The credential and TLS files for ZooKeeper.
    pub fn zk(&self) -> ZkAccess<'_> {
        ZkAccess {
            digest: self.zk_digest_file.as_deref(),
            sasl: self.zk_sasl_file.as_deref(),
            ca: self.zk_ca_file.as_deref(),
            cert: self.zk_cert_file.as_deref(),
            key: self.zk_key_file.as_deref(),
        }
    }
}

impl HttpConfig {
    /// Reads the bearer token for webhooks, if one is configured.
    ///
    /// # Errors
    /// If the token file is unreadable or empty.
    pub fn token(&self) -> Result<Option<String>, ConfigError> {
        HttpSettings::from(self.clone()).token()
    }
}

/// One entry of `[[rules]]`, before it is compiled.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct RuleText {
    pub name: String,
    #[serde(rename = "match")]
    pub topics: Vec<String>,
    pub target: Option<String>,
    #[schemars(with = "schema::Choice<Action>")]
    pub action: Action,
    pub protect: Option<ProtectText>,
    #[serde(with = "field::optional_duration")]
    #[schemars(with = "schema::Duration")]
    pub retention: Option<Duration>,
    #[schemars(with = "schema::Size")]
    pub size: Option<String>,
    #[serde(with = "field::optional_duration")]
    #[schemars(with = "schema::Duration")]
    pub ttl: Option<Duration>,
    #[serde(rename = "override")]
    pub overrides: bool,
    #[schemars(with = "schema::Size")]
    pub min_reclaim: Option<String>,
    pub subscription: Vec<String>,
    #[serde(with = "field::optional_duration")]
    #[schemars(with = "schema::Duration")]
    pub stale_after: Option<Duration>,
    pub sightings: Option<u32>,
    #[schemars(with = "schema::Choice<Trust>")]
    pub trust: Trust,
    #[serde(with = "field::optional_duration")]
    #[schemars(with = "schema::Duration")]
    pub grace: Option<Duration>,
    pub allow_unguarded: bool,
}
