//! The configuration: one TOML file, overridden by `TRIMTAB_…` environment variables and then by flags.
//!
//! Each section has its own module. The doc comments on keys are written for operators, because `docs/configuration.md`
//! is generated from them.

mod audit;
mod auth_params;
mod bookie_http;
mod bookkeeper;
pub(crate) mod broker_conf;
mod bus_sizes;
pub(crate) mod client_conf;
mod document;
mod environment;
mod follow;
mod hedwig;
mod http;
mod jetstream;
pub(crate) mod kafka;
mod key;
mod keys;
mod limits;
mod load;
mod nats;
pub(crate) mod nats_access;
pub(crate) mod nats_context;
mod notify;
mod oauth2;
mod paths;
mod pulsar;
mod reference;
mod rules;
pub(crate) mod schema;
pub(crate) mod sections;
pub(crate) mod selection;
mod settings;
mod shapes;
mod targets;
mod telemetry;
pub(crate) mod types;
mod validate;
mod zookeeper;

use serde::{Deserialize, Serialize};
pub use trimtab_console::config::ConsoleConfig;
#[allow(clippy::disallowed_types, reason = "released name")]
pub use trimtab_runtime::config::System;
pub use trimtab_runtime::config::{ConfigError, TelemetryConfig, secret};
use trimtab_runtime::values::parse_size;
pub use trimtab_runtime::values::show_bytes;
pub use trimtab_state::caps::Caps;
use trimtab_targets::Mode;

pub(crate) use self::bookkeeper::BookkeeperSettings;
pub(crate) use self::environment::{check_variables, refuse_unknown_variables};
pub use self::follow::FollowConfig;
pub(crate) use self::hedwig::HedwigSettings;
pub(crate) use self::http::HttpSettings;
pub(crate) use self::jetstream::{AccountSettings, JetStreamSettings};
pub(crate) use self::keys::KeySettings;
pub use self::limits::Limits;
pub(crate) use self::load::read_properties;
pub(crate) use self::nats::BusSettings;
pub(crate) use self::notify::NotifySettings;
use self::oauth2::OAuth2Config;
pub(crate) use self::paths::default_state_dir;
pub(crate) use self::pulsar::PulsarSettings;
pub(crate) use self::pulsar::is_web_address;
#[doc(hidden)]
pub use self::reference::reference;
pub use self::rules::ProtectText;
pub(crate) use self::rules::RuleSettings;
pub(crate) use self::settings::{ProcessConfig, systems};
pub(crate) use self::telemetry::TelemetrySettings;
pub use self::zookeeper::ZkAccess;
pub use crate::compat::config::{
    BookkeeperConfig, Config, HedwigConfig, HttpConfig, JetStreamAccount, JetStreamConfig, KeysConfig, NatsConfig,
    NotifyConfig, PulsarConfig, RuleText,
};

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
            ttl = "1s"
            override = true
            min_reclaim = "1 MB"
            protect = { by = "ops", until = "2027-01-01T00:00:00Z" }
            "#,
        )
        .unwrap();
        let rule = rules::RuleSettings::from(config.rules[0].clone()).compile(0).unwrap();
        assert_eq!((rule.retention_s, rule.retention_bytes, rule.ttl_s), (Some(2_592_000), Some(10 << 30), Some(1)));
        assert_eq!((rule.min_reclaim_bytes, rule.overrides), (1_000_000, true));
    }

    #[test]
    fn errors_name_the_invalid_key_or_value() {
        for (text, named) in [
            ("every =\u{a0}'1h'", "no-break space"),
            ("[targets.a]\nsystem = 'pulsar'", "[targets]"),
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
            ("[hedwig]\nfirst_delivery = '0s'", "1 s to 20 s"),
            ("[hedwig]\nfirst_delivery = '21s'", "hedwig.first_delivery"),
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
    fn huge_host_glob_is_refused_without_being_repeated() {
        let text = format!("[bookkeeper.http]\nallowed_hosts = ['a', '{}']", "a*".repeat(200_000));
        let error = load(&text).unwrap_err().to_string();
        assert!(error.contains("allowed_hosts, entry 2: expected HOST") && error.len() < 1000, "{error:.1000}");
    }

    /// The file has the configurations in the docs, deployments and tests of release 0.1.0, with that binary's hashes.
    #[test]
    fn released_configurations_keep_their_policy_hash() {
        let _ = rustls::crypto::ring::default_provider().install_default();
        let recorded = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/policy-hashes.jsonl");
        let (file, mut refused) = (tempfile::NamedTempFile::new().unwrap(), Vec::new());
        for line in std::fs::read_to_string(recorded).unwrap().lines() {
            let case: serde_json::Value = serde_json::from_str(line).unwrap();
            std::fs::write(&file, case["toml"].as_str().unwrap()).unwrap();
            let policies = match ProcessConfig::load(Some(file.path())) {
                Ok(config) if config.targets.is_empty() => vec![Config::from(config).policy()],
                Ok(config) => config.targets.iter().map(ProcessConfig::policy).collect(),
                Err(error) => {
                    refused.push(error.0);
                    continue;
                }
            };
            let hashes = policies.into_iter().map(|policy| policy.unwrap().hash().to_owned());
            assert_eq!(hashes.collect::<serde_json::Value>(), case["hashes"], "{line}");
        }
        assert!(refused.len() == 3 && refused.iter().all(|why| why.contains(".ttl is below 1 s")), "{refused:#?}");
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
