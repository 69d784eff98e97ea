//! Loads the configuration, including the keys that [`Config`] has no field for.
//!
//! A new field in a released struct would break the programs that construct it, so new keys are kept here.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, DerefMut};
use std::path::Path;

use config::{Map, Source, Value, ValueKind};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use trimtab_recovery::Properties;
use trimtab_runtime::config::redact;
use trimtab_targets::pulsar::auth::Secret;

use super::audit::AuditConfig;
use super::bookie_http::BookieHttpConfig;
use super::bus_sizes::BusLimits;
use super::nats_access::{NatsFlags, NatsKeys, check_domain};
use super::redaction::redact_parse_error;
use super::targets::{self, Named, OtherTarget};
use super::{Config, ConfigError, OAuth2Config, System};

/// The top-level keys that have an environment variable, without the `TRIMTAB_` prefix.
pub(super) const TOP_LEVEL_VARIABLES: [&str; 6] =
    ["MODE", "SYSTEM", "STATE_DIR", "EVERY", "AGE_RULE", "DECISION_VALID"];

/// The keys whose environment variable is a comma-separated list.
pub(super) const LIST_VARIABLES: [&str; 10] = [
    "pulsar.admin",
    "pulsar.service",
    "pulsar.allowed_hosts",
    "pulsar.system_cursors",
    "bookkeeper.http.allowed_hosts",
    "keys.trusted_deciders",
    "keys.trusted_executors",
    "console.trusted_proxies",
    "console.operators",
    "console.hosts",
];

/// The configuration that commands use.
///
/// The schema describes only the additional keys, under their dotted paths.
#[derive(Clone, Default, JsonSchema)]
pub(crate) struct FullConfig {
    #[schemars(skip)]
    pub(crate) released: Config,
    /// Address of the configuration store (the brokers' `configurationMetadataStoreUrl`), if it is separate from
    /// `metadata`.
    #[schemars(rename = "pulsar.configuration_metadata")]
    pub(crate) configuration_metadata: Option<String>,
    /// Address of BookKeeper's metadata (the brokers' `bookkeeperMetadataServiceUri`), if it is separate from
    /// `metadata`. Its path replaces `ledgers_root`.
    #[schemars(rename = "pulsar.bookkeeper_metadata")]
    pub(crate) bookkeeper_metadata: Option<String>,
    /// Declares that no other Pulsar cluster uses this BookKeeper, and disables the checks for a shared one.
    #[schemars(rename = "bookkeeper.exclusive", default)]
    pub(crate) exclusive_bookkeeper: bool,
    /// Access to the HTTP API of bookies, for `trimtab disk` and `trimtab doctor`. Requests carry no token, follow no
    /// redirect and use no proxy.
    #[schemars(rename = "bookkeeper.http")]
    pub(crate) bookie_http: BookieHttpConfig,
    /// OAuth2 client credentials for brokers. `--token-file` overrides this section.
    #[schemars(rename = "pulsar.oauth2")]
    pub(crate) oauth2: Option<OAuth2Config>,
    /// The files of the [audit log](audit-log.md).
    pub(crate) audit: AuditConfig,
    /// A token written into `client.conf`.
    #[schemars(skip)]
    pub(crate) inline_token: Option<Secret>,
    #[schemars(rename = "nats")]
    pub(crate) bus_keys: NatsKeys,
    /// The JetStream domain of the bus and the store.
    #[schemars(rename = "nats.domain")]
    pub(crate) bus_domain: Option<String>,
    #[schemars(flatten)]
    pub(crate) bus_limits: BusLimits,
    #[schemars(rename = "jetstream")]
    pub(crate) target_keys: NatsKeys,
    #[schemars(skip)]
    pub(crate) nats_flags: NatsFlags,
    /// The configuration of each `[targets.NAME]` section. Empty in those configurations themselves.
    #[schemars(skip)]
    pub(crate) targets: Vec<FullConfig>,
    /// Set if this configuration is that of a `[targets.NAME]` section.
    #[schemars(skip)]
    pub(crate) named: Option<Named>,
    /// Whether `--target` named this target.
    #[schemars(skip)]
    pub(crate) is_selected: bool,
    /// The keys that the file or the environment sets.
    #[schemars(skip)]
    explicit: BTreeSet<String>,
}

impl FullConfig {
    /// Loads the file, if one is given, and applies the environment variables over it.
    pub(crate) fn load(file: Option<&Path>) -> Result<FullConfig, ConfigError> {
        let mut sources = config::Config::builder();
        if let Some(file) = file {
            sources = sources.add_source(config::File::from(file).format(config::FileFormat::Toml));
        }
        let mut environment = config::Environment::with_prefix("TRIMTAB")
            .prefix_separator("_")
            .separator("__")
            .try_parsing(true)
            .list_separator(",");
        for key in LIST_VARIABLES {
            environment = environment.with_list_parse_key(key);
        }
        // Other variables with the prefix, such as `TRIMTAB_CONFIG` and `TRIMTAB_TEST_…`, are not keys.
        let variables: BTreeMap<String, String> = std::env::vars()
            .filter(|(name, _)| {
                name.strip_prefix("TRIMTAB_")
                    .is_some_and(|rest| rest.contains("__") || TOP_LEVEL_VARIABLES.contains(&rest))
            })
            .collect();
        let environment = environment.source(Some(variables.into_iter().collect()));
        let built = sources.add_source(environment).build().map_err(|e| explain_syntax_error(&e))?;
        let mut root = built.collect().map_err(|e| explain_syntax_error(&e))?;
        let targets = root.remove("targets");
        let mut config = FullConfig::from_table(root.clone())?;
        if let Some(targets) = targets {
            config.targets = targets::expand(&root, targets)?;
        }
        Ok(config)
    }

    /// Parses and checks the keys of one configuration.
    pub(super) fn from_table(root: Map<String, Value>) -> Result<FullConfig, ConfigError> {
        let mut config = FullConfig::parse(root).map_err(|e| ConfigError(redact_parse_error(&e.to_string())))?;
        let Config { keys, pulsar, .. } = &mut config.released;
        // An empty variable means an empty list, not a list with one empty entry.
        for list in [&mut keys.trusted_deciders, &mut keys.trusted_executors, &mut pulsar.admin, &mut pulsar.service] {
            list.retain(|entry| !entry.is_empty());
        }
        config.check()?;
        config.audit.check()?;
        config.bus_limits().check()?;
        config.bookie_http.check()?;
        config.bus_domain.as_deref().map(check_domain).transpose()?;
        Ok(config)
    }

    fn parse(mut root: Map<String, Value>) -> Result<FullConfig, config::ConfigError> {
        let mut explicit = BTreeSet::new();
        for (section, value) in &root {
            match &value.kind {
                ValueKind::Table(table) => explicit.extend(table.keys().map(|key| format!("{section}.{key}"))),
                _ => explicit.extend([section.clone()]),
            }
        }
        let audit = root.remove("audit").map(Value::try_deserialize).transpose();
        Ok(FullConfig {
            audit: audit.map_err(|e| config::ConfigError::Message(format!("audit: {e}")))?.unwrap_or_default(),
            configuration_metadata: take_key(&mut root, "pulsar", "configuration_metadata")?,
            bookkeeper_metadata: take_key(&mut root, "pulsar", "bookkeeper_metadata")?,
            exclusive_bookkeeper: take_key(&mut root, "bookkeeper", "exclusive")?.unwrap_or(false),
            bookie_http: take_key(&mut root, "bookkeeper", "http")?.unwrap_or_default(),
            oauth2: take_key(&mut root, "pulsar", "oauth2")?,
            inline_token: None,
            bus_keys: take_nats_keys(&mut root, "nats")?,
            bus_domain: take_key(&mut root, "nats", "domain")?,
            bus_limits: BusLimits::new(
                take_key(&mut root, "nats", "profile")?.unwrap_or_default(),
                take_key(&mut root, "nats", "sizes")?.unwrap_or_default(),
                take_key(&mut root, "nats", "max_ack_pending")?,
            ),
            target_keys: take_nats_keys(&mut root, "jetstream")?,
            nats_flags: NatsFlags::default(),
            released: Value::from(root).try_deserialize()?,
            targets: Vec::new(),
            named: None,
            is_selected: false,
            explicit,
        })
    }

    /// Applies `--nats`, if it is given.
    pub(crate) fn override_bus(&mut self, url: Option<&str>) {
        self.nats.url = url.map(Into::into).or(self.nats.url.take());
    }

    /// The template for links to traces, without credentials: everyone who reads the audit log or the console sees it.
    pub(crate) fn trace_link(&self) -> Option<String> {
        let link = self.telemetry.trace_link.as_deref()?;
        Some(trimtab_events::secret::redact_urls(link).replacen("://***@", "://", 1))
    }

    /// The sizes of the bus, completed from its profile.
    pub(crate) fn bus_limits(&self) -> BusLimits {
        self.bus_limits
    }

    /// Whether a resource name can belong to this target.
    pub(crate) fn accepts_name(&self, name: &str) -> bool {
        self.system.accepts_name(name)
    }

    /// Whether the file has more targets than this one, even if `--target` leaves them out.
    pub(crate) fn has_other_targets(&self) -> bool {
        !self.other_targets().is_empty()
    }

    /// The other targets of the file, including those that `--target` leaves out.
    pub(crate) fn other_targets(&self) -> &[OtherTarget] {
        self.named.as_ref().map_or(&[], |named| &named.others)
    }

    /// Whether a `[targets.NAME]` section or `--target` has chosen the system, so that no flag or name may change it.
    pub(crate) fn has_fixed_system(&self) -> bool {
        self.named.is_some() || self.is_selected
    }

    /// The name that the target would have with another system.
    pub(crate) fn target_of(&self, system: System) -> String {
        Config { system, ..self.released.clone() }.target().to_owned()
    }

    /// The name of the `[targets.NAME]` section. Output and gauges name the target only if there is one.
    pub(crate) fn section_name(&self) -> Option<&str> {
        self.named.as_ref().map(|_| self.target())
    }

    /// Switches from Pulsar to its orphan ledgers if `target` is their name, so that a plan or an undo does not need
    /// `--kind orphan`.
    pub(crate) fn select_orphans_if_named(&mut self, target: &str) {
        if !self.has_fixed_system() && self.system == System::Pulsar && target == self.bookkeeper.name {
            self.system = System::Bookkeeper;
        }
    }

    /// Switches to the system that a resource name shows. A named target keeps its system.
    pub(crate) fn select_system_of(&mut self, name: &str) {
        if !self.has_fixed_system() && !self.accepts_name(name) {
            self.system = System::of_subject(name).unwrap_or(self.system);
        }
    }

    /// Reads the contexts that `nats.context` and `jetstream.context` name.
    pub(crate) fn load_nats_contexts(&mut self) -> Result<(), ConfigError> {
        self.bus_keys.load_context(&mut self.released.nats.url)?;
        self.target_keys.load_context(&mut self.released.jetstream.url)
    }

    /// Whether the file or the environment sets a key, such as `pulsar.metadata`.
    pub(crate) fn is_explicit(&self, key: &str) -> bool {
        self.explicit.contains(key)
    }

    /// Checks the broker credentials, after `client.conf` has supplied its defaults.
    pub(crate) fn check_credentials(&self) -> Result<(), ConfigError> {
        let why = match &self.oauth2 {
            Some(_) if self.pulsar.token_file.is_some() => {
                "pulsar.token_file and pulsar.oauth2 are both set; remove one"
            }
            Some(OAuth2Config { key: None, .. }) => {
                "OAuth2 needs a key file; set pulsar.oauth2.credentials_file, or privateKey in client.conf"
            }
            _ => return Ok(()),
        };
        Err(ConfigError(why.to_owned()))
    }

    /// Every key with its value, without secrets.
    pub(crate) fn to_json(&self) -> serde_json::Result<serde_json::Value> {
        let mut json = serde_json::to_value(&self.released)?;
        json["pulsar"]["configuration_metadata"] = self.configuration_metadata.clone().into();
        json["pulsar"]["bookkeeper_metadata"] = self.bookkeeper_metadata.clone().into();
        json["audit"] = serde_json::to_value(self.audit)?;
        json["bookkeeper"]["exclusive"] = self.exclusive_bookkeeper.into();
        json["bookkeeper"]["http"] = serde_json::to_value(&self.bookie_http)?;
        json["pulsar"]["oauth2"] = serde_json::to_value(&self.oauth2)?;
        if let Some(token) = &self.inline_token {
            json["pulsar"]["token_file"] = token.to_string().into();
        }
        for (section, keys) in [("nats", &self.bus_keys), ("jetstream", &self.target_keys)] {
            json[section]["token_file"] = serde_json::to_value(&keys.token_file)?;
            json[section]["tls_first"] = keys.tls_first.into();
            json[section]["context"] = keys.context_name.clone().into();
        }
        json["nats"]["domain"] = self.bus_domain.clone().into();
        json["nats"]["profile"] = serde_json::to_value(self.bus_limits.profile)?;
        json["nats"]["sizes"] = serde_json::to_value(self.bus_limits.sizes)?;
        json["nats"]["max_ack_pending"] = self.bus_limits.max_ack_pending.into();
        redact(&mut json);
        Ok(json)
    }
}

impl std::fmt::Debug for FullConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "FullConfig {}", self.to_json().unwrap_or_default())
    }
}

/// The TOML parser quotes the offending line, where a no-break space pasted from a web page is invisible.
fn explain_syntax_error(error: &config::ConfigError) -> ConfigError {
    let mut message = redact_parse_error(&error.to_string());
    if error.to_string().contains('\u{a0}') {
        message.push_str("; the line contains a no-break space (U+00A0), replace it with a plain space");
    }
    ConfigError(message)
}

fn take_nats_keys(root: &mut Map<String, Value>, section: &str) -> Result<NatsKeys, config::ConfigError> {
    Ok(NatsKeys {
        token_file: take_key(root, section, "token_file")?,
        tls_first: take_key(root, section, "tls_first")?.unwrap_or(false),
        context_name: take_key(root, section, "context")?,
        context: None,
    })
}

/// Reads a `broker.conf` or `client.conf`.
pub(crate) fn read_properties(path: &Path) -> Result<Properties, ConfigError> {
    Properties::read(path).map_err(|error| match error {
        trimtab_recovery::Error::Io { reason, .. } => {
            ConfigError(format!("{} cannot be read: {reason}; check the path and its permissions", path.display()))
        }
        other => ConfigError(other.to_string()),
    })
}

/// Removes a key, which [`Config`] would reject as unknown.
fn take_key<T: DeserializeOwned>(
    root: &mut Map<String, Value>,
    section: &str,
    key: &str,
) -> Result<Option<T>, config::ConfigError> {
    let Some(ValueKind::Table(table)) = root.get_mut(section).map(|value| &mut value.kind) else { return Ok(None) };
    let value = table.remove(key).map(Value::try_deserialize).transpose();
    value.map_err(|e| config::ConfigError::Message(format!("{section}.{key}: {e}")))
}

impl Deref for FullConfig {
    type Target = Config;

    fn deref(&self) -> &Config {
        &self.released
    }
}

impl DerefMut for FullConfig {
    fn deref_mut(&mut self) -> &mut Config {
        &mut self.released
    }
}
