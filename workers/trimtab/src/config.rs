//! The configuration: one TOML file, overridden by `TRIMTAB_…` environment variables and then by flags.
//!
//! Each section has its own module. The doc comments on keys are written for operators, because `docs/configuration.md`
//! is generated from them.

mod audit;
mod auth_params;
mod bookie_http;
mod bookkeeper;
mod bus_sizes;
pub(crate) mod client_conf;
mod follow;
mod full;
mod hedwig;
mod http;
mod jetstream;
mod keys;
mod limits;
mod nats;
pub(crate) mod nats_access;
pub(crate) mod nats_context;
mod notify;
mod oauth2;
mod pulsar;
mod redaction;
mod reference;
mod rules;
mod schema;
mod targets;
mod validate;
mod zookeeper;

use std::path::{Path, PathBuf};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
pub use trimtab_console::config::ConsoleConfig;
use trimtab_policy::AgeRule;
pub use trimtab_runtime::config::{ConfigError, System, TelemetryConfig, secret};
pub use trimtab_runtime::values::show_bytes;
use trimtab_runtime::values::{field, parse_size};
pub use trimtab_state::caps::Caps;
use trimtab_targets::Mode;

pub use self::bookkeeper::BookkeeperConfig;
pub use self::follow::FollowConfig;
pub(crate) use self::full::{FullConfig, read_properties};
pub use self::hedwig::HedwigConfig;
pub use self::http::HttpConfig;
pub use self::jetstream::{JetStreamAccount, JetStreamConfig};
pub use self::keys::KeysConfig;
pub use self::limits::Limits;
pub use self::nats::NatsConfig;
pub use self::notify::NotifyConfig;
use self::oauth2::OAuth2Config;
pub use self::pulsar::PulsarConfig;
pub(crate) use self::pulsar::is_web_address;
#[doc(hidden)]
pub use self::reference::reference;
pub use self::rules::{ProtectText, RuleText};
pub use self::zookeeper::ZkAccess;

/// The configuration of one process. Unknown keys are errors.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// `dry-run` only reports what could be reclaimed. `apply` executes the actions.
    #[schemars(with = "schema::Choice<RunMode>")]
    pub mode: RunMode,
    /// Directory for the audit log and the embedded store. Defaults to `$STATE_DIRECTORY`, then
    /// `$XDG_STATE_HOME/trimtab`, then `~/.local/state/trimtab`.
    pub state_dir: Option<PathBuf>,
    /// Interval between full scans. If unset, `trimtab run` scans once, or once a day with `follow.enabled`.
    #[serde(with = "field::optional_duration")]
    #[schemars(with = "schema::Duration")]
    pub every: Option<Duration>,
    /// Incremental scans between full scans. Pulsar only.
    pub follow: FollowConfig,
    /// The system that this process works on. `bookkeeper` selects the orphan ledgers of the Pulsar cluster. To
    /// work on several systems or clusters, use `[targets]`.
    #[schemars(with = "schema::Choice<System>")]
    pub system: System,
    /// The Pulsar cluster. The `default_*` keys must equal the brokers' settings; `--broker-conf` reads them from
    /// `broker.conf`.
    pub pulsar: PulsarConfig,
    /// The Hedwig region.
    pub hedwig: HedwigConfig,
    /// Orphan ledgers of the Pulsar cluster. The metadata address and the ledger root are set in `[pulsar]`.
    pub bookkeeper: BookkeeperConfig,
    /// NATS JetStream as a target. The bus between trimtab's workers is set in `[nats]`.
    pub jetstream: JetStreamConfig,
    /// Rate limits, concurrency and timeouts.
    pub limits: Limits,
    /// Safety limits. A scan that exceeds one is stopped before its first action.
    #[schemars(with = "schema::Caps")]
    pub caps: Caps,
    /// Rules for topics and subscribers. The first matching rule applies.
    pub rules: Vec<RuleText>,
    /// Globs over `tenant/namespace/topic` for topics that are never changed. Setting this key replaces the default
    /// list.
    pub protect: Option<Vec<String>>,
    /// How to decide that a ledger is past retention. `broker` predicts what the broker will delete. `pip219` compares
    /// only the ledger's age with retention plus TTL, and is meant for comparison.
    #[schemars(with = "schema::Choice<AgeRule>")]
    pub age_rule: AgeRule,
    /// How long a decision may be executed after it was made.
    #[serde(with = "field::optional_duration")]
    #[schemars(with = "schema::Duration")]
    pub decision_valid: Option<Duration>,
    /// The NATS bus and store that connect workers in separate processes.
    pub nats: NatsConfig,
    /// Keys that sign and verify decisions and outcomes.
    pub keys: KeysConfig,
    /// The HTTP server for health checks, metrics, webhooks and the console.
    pub http: HttpConfig,
    /// Authentication and roles for the web console, which is served on `http.listen`.
    #[schemars(with = "schema::Console")]
    pub console: ConsoleConfig,
    /// OpenTelemetry export.
    #[schemars(with = "schema::Telemetry")]
    pub telemetry: TelemetryConfig,
    /// Notifications about upcoming actions.
    pub notify: NotifyConfig,
}

impl Config {
    /// Loads the file, if one is given, and applies the environment variables over it.
    ///
    /// # Errors
    /// If a value is invalid. The error names the key and its source.
    pub fn load(file: Option<&Path>) -> Result<Config, ConfigError> {
        FullConfig::load(file).map(|config| config.released)
    }

    /// Whether the store is on NATS servers that other processes share.
    pub(crate) fn has_shared_store(&self) -> bool {
        self.nats.url.as_deref().is_some_and(|url| url != "spawn")
    }

    /// The interval between full scans when `follow.enabled` is set.
    pub fn follow_every(&self) -> Duration {
        self.every.unwrap_or(Duration::from_secs(24 * 3600))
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
        let from = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        self.state_dir
            .clone()
            .or_else(|| from("STATE_DIRECTORY"))
            .or_else(|| from("XDG_STATE_HOME").map(|dir| dir.join("trimtab")))
            .or_else(|| from("HOME").map(|dir| dir.join(".local/state/trimtab")))
            .ok_or_else(|| ConfigError("cannot determine the state directory; set state_dir or --state-dir".to_owned()))
    }
}

/// Whether actions are executed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RunMode {
    /// Report actions without executing them.
    #[default]
    DryRun,
    /// Execute actions.
    Apply,
}

impl From<RunMode> for Mode {
    fn from(mode: RunMode) -> Mode {
        match mode {
            RunMode::DryRun => Mode::DryRun,
            RunMode::Apply => Mode::Apply,
        }
    }
}

/// Parses a size into bytes: `512`, `10MiB`, `1.5 GB`.
///
/// # Errors
/// If the text is not a valid size.
pub fn parse_bytes(text: &str) -> Result<i64, String> {
    parse_size(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(text: &str) -> Result<Config, ConfigError> {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        std::io::Write::write_all(&mut file, text.as_bytes()).unwrap();
        Config::load(Some(file.path()))
    }

    #[test]
    fn empty_file_gives_the_defaults() {
        let config = load("").unwrap();
        assert_eq!((config.mode, config.limits.metadata_rate, config.caps.max_acts), (RunMode::DryRun, 200.0, 1000));
    }

    #[test]
    fn rule_values_are_converted_to_base_units() {
        let config = load(
            r#"
            [[rules]]
            name = "orders"
            match = ["acme/orders/*"]
            retention = "30d"
            size = "10GiB"
            ttl = "0s"
            override = true
            min_reclaim = "1 MB"
            protect = { by = "ops", until = "2027-01-01T00:00:00Z" }
            "#,
        )
        .unwrap();
        let rule = config.rules[0].compile(0).unwrap();
        assert_eq!((rule.retention_s, rule.retention_bytes, rule.ttl_s), (Some(2_592_000), Some(10 << 30), Some(0)));
        assert_eq!((rule.min_reclaim_bytes, rule.overrides), (1_000_000, true));
    }

    #[test]
    fn errors_name_the_invalid_key_or_value() {
        for (text, named) in [
            ("every =\u{a0}'1h'", "no-break space"),
            ("metadta_rate = 1", "metadta_rate"),
            ("[limits]\nmetadata_rate = \"x\"", "metadata_rate"),
            ("[[rules]]\nsize = \"10 XB\"", "XB"),
            ("[[rules]]\nmatch = [\"[\"]", "glob"),
            ("[caps]\nmax_share = 2.0", "max_share"),
            ("[http]\nlisten = \"0.0.0.0:1\"", "token_file"),
            ("[pulsar]\nname = \"A b\"", "pulsar.name"),
            ("[jetstream]\nname = \"\"", "jetstream.name"),
            ("[jetstream]\nprobe = \"1s\"", "jetstream.probe"),
            ("[bookkeeper.http]\nallowed_hosts = ['a', 'http://b']", "allowed_hosts, entry 2"),
            ("[bookkeeper.http]\nhosts = []", "hosts"),
            ("[bookkeeper.http]\ntimeout = '0s'", "bookkeeper.http.timeout"),
            ("[follow]\ninterval = \"0s\"", "follow.interval"),
            ("system = \"hedwig\"\n[follow]\nenabled = true", "follow.enabled"),
        ] {
            let error = load(text).unwrap_err().to_string();
            assert!(error.contains(named), "{text}: {error}");
        }
    }

    #[test]
    fn sizes_are_parsed_and_formatted() {
        assert_eq!(parse_bytes("1.5 GiB"), Ok(1_610_612_736));
        assert_eq!(parse_bytes("512"), Ok(512));
        assert!(parse_bytes("-1").is_err() && parse_bytes("x").is_err() && parse_bytes("99999999999TB").is_err());
        assert_eq!(show_bytes(1536), "1.5 KiB");
    }

    #[test]
    fn policy_hash_depends_only_on_policy_keys() {
        let hash = |text: &str| load(text).unwrap().policy().unwrap().hash().to_owned();
        assert_eq!(hash(""), hash("[limits]\nmetadata_rate = 1.0"));
        assert_ne!(hash(""), hash("[[rules]]\nttl = \"1d\""));
    }
}
