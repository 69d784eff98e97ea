//! The settings tree. A new key is one field here or in a section: its type gives it a shape check, a variable, a row
//! in the reference and, for a secret, a mask.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trimtab_policy::AgeRule;
use trimtab_runtime::internal::systems::{BOOKKEEPER, PULSAR, Profile};
use trimtab_runtime::values::field;
use trimtab_targets::pulsar::auth::Secret;

use super::audit::AuditConfig;
use super::bus_sizes::BusLimits;
use super::nats_access::{Access, NatsFlags};
use super::sections::Section;
use super::targets::{Named, OtherTarget};
use super::types::Address;
use super::{
    BookkeeperSettings, BusSettings, Caps, ConfigError, ConsoleConfig, FollowConfig, HedwigSettings, HttpSettings,
    JetStreamSettings, KeySettings, Limits, NotifySettings, OAuth2Config, PulsarSettings, RuleSettings, RunMode,
    TelemetrySettings, nats_context, schema,
};

/// The configuration of one process. Unknown keys are errors.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct ProcessConfig {
    /// `dry-run` only reports what could be reclaimed. `apply` executes the actions.
    #[schemars(with = "schema::Choice<RunMode>")]
    pub(crate) mode: RunMode,
    /// Directory for the audit log and the embedded store. Defaults to `$STATE_DIRECTORY`, then
    /// `$XDG_STATE_HOME/trimtab`, then `~/.local/state/trimtab`.
    #[schemars(extend("x-type" = "path"))]
    pub(crate) state_dir: Option<PathBuf>,
    /// Interval between full scans. If unset, `trimtab run` scans once, or once a day with `follow.enabled`.
    #[serde(with = "field::optional_duration")]
    #[schemars(with = "schema::Duration")]
    pub(crate) every: Option<Duration>,
    /// Incremental scans between full scans. Pulsar only.
    pub(crate) follow: FollowConfig,
    /// The system that this process works on. `bookkeeper` selects the orphan ledgers of the Pulsar cluster. To
    /// work on several systems or clusters, use `[targets]`.
    #[serde(deserialize_with = "super::sections::deserialize_system")]
    #[schemars(schema_with = "super::sections::system_schema")]
    pub(crate) system: &'static Profile,
    /// The Pulsar cluster. The `default_*` keys must equal the brokers' settings; `--broker-conf` reads them from
    /// `broker.conf`.
    pub(crate) pulsar: PulsarSettings,
    /// The Hedwig region.
    pub(crate) hedwig: HedwigSettings,
    /// Orphan ledgers of the Pulsar cluster. The metadata address and the ledger root are set in `[pulsar]`.
    pub(crate) bookkeeper: BookkeeperSettings,
    /// NATS JetStream as a target. The bus between trimtab's workers is set in `[nats]`.
    pub(crate) jetstream: JetStreamSettings,
    /// The system that exists only in tests.
    #[cfg(test)]
    pub(crate) spool: crate::test_system::SpoolSettings,
    /// Rate limits, concurrency and timeouts.
    pub(crate) limits: Limits,
    /// Safety limits. A scan that exceeds one is stopped before its first action.
    #[schemars(with = "schema::Caps")]
    pub(crate) caps: Caps,
    /// Rules for topics and subscribers. The first matching rule applies.
    pub(crate) rules: Vec<RuleSettings>,
    /// Globs over `tenant/namespace/topic` for topics that are never changed. Setting this key replaces the default
    /// list. `TRIMTAB_PROTECT` adds to it.
    #[schemars(extend("x-example" = "[\"acme/audit/**\"]"))]
    pub(crate) protect: Option<Vec<String>>,
    /// How to decide that a ledger is past retention. `broker` predicts what the broker will delete. `pip219` compares
    /// only the ledger's age with retention plus TTL, and is meant for comparison.
    #[schemars(with = "schema::Choice<AgeRule>")]
    pub(crate) age_rule: AgeRule,
    /// How long a decision may be executed after it was made.
    #[serde(with = "field::optional_duration")]
    #[schemars(with = "schema::Duration")]
    pub(crate) decision_valid: Option<Duration>,
    /// The NATS bus and store that connect workers in separate processes.
    pub(crate) nats: BusSettings,
    /// Keys that sign and verify decisions and outcomes.
    pub(crate) keys: KeySettings,
    /// The HTTP server for health checks, metrics, webhooks and the console.
    pub(crate) http: HttpSettings,
    /// Authentication and roles for the web console, which is served on `http.listen`.
    #[serde(serialize_with = "schema::Console::serialize")]
    #[schemars(with = "schema::Console")]
    pub(crate) console: ConsoleConfig,
    /// OpenTelemetry export.
    pub(crate) telemetry: TelemetrySettings,
    /// Notifications about upcoming actions.
    pub(crate) notify: NotifySettings,
    /// The files of the [audit log](operations.md#audit-log).
    pub(crate) audit: AuditConfig,
    /// A token written into `client.conf`.
    #[serde(skip)]
    pub(crate) inline_token: Option<Secret>,
    /// The loaded `nats.context`.
    #[serde(skip)]
    pub(crate) bus_context: Option<Access>,
    /// The loaded `jetstream.context`.
    #[serde(skip)]
    pub(crate) target_context: Option<Access>,
    /// `state_dir` before it was made absolute.
    #[serde(skip)]
    pub(super) written_state_dir: Option<PathBuf>,
    #[serde(skip)]
    pub(crate) nats_flags: NatsFlags,
    /// The configuration of each `[targets.NAME]` section. Empty in those configurations themselves.
    #[serde(skip)]
    pub(crate) targets: Vec<ProcessConfig>,
    /// Set if this configuration is that of a `[targets.NAME]` section.
    #[serde(skip)]
    pub(crate) named: Option<Named>,
    /// Whether `--target` named this target.
    #[serde(skip)]
    pub(crate) is_selected: bool,
    /// The keys that the file or the environment sets.
    #[serde(skip)]
    pub(super) explicit: BTreeSet<String>,
}

/// The registration of the systems: an array of their sections, as in `systems!(&config)`. Each must implement
/// [`Section`] and, for the wiring, `Target`.
macro_rules! systems {
    ($($config:tt)+) => {
        [
            $($config)+.pulsar,
            $($config)+.bookkeeper,
            $($config)+.hedwig,
            $($config)+.jetstream,
            #[cfg(test)]
            $($config)+.spool,
        ]
    };
}
pub(crate) use systems;

impl ProcessConfig {
    /// Whether the store is on NATS servers that other processes share.
    pub(crate) fn has_shared_store(&self) -> bool {
        self.nats.url.as_deref().is_some_and(|url| url != "spawn")
    }

    /// The interval between full scans when `follow.enabled` is set.
    pub(crate) fn follow_every(&self) -> Duration {
        self.every.unwrap_or(Duration::from_secs(24 * 3600))
    }

    /// The name of the selected target in events, the audit log and rules.
    pub(crate) fn target(&self) -> &str {
        self.section(self.system).name()
    }

    /// The name of the target's cluster. Targets of one cluster share the metadata rate limit and the protections.
    pub(crate) fn cluster(&self) -> &str {
        self.section(self.system.cluster()).name()
    }

    /// Whether a scan makes brokers load topics, and so must wait for the guard of the protections as an action does.
    pub(crate) fn wakes_namespaces(&self) -> bool {
        self.system == PULSAR && self.pulsar.scan_calls_brokers()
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
        BusLimits::new(self.nats.profile, self.nats.sizes, self.nats.max_ack_pending)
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

    /// The name of the `[targets.NAME]` section. Output and gauges name the target only if there is one.
    pub(crate) fn section_name(&self) -> Option<&str> {
        self.named.as_ref().map(|_| self.target())
    }

    /// Switches from Pulsar to its orphan ledgers if `target` is their name, so that a plan or an undo does not need
    /// `--kind orphan`.
    pub(crate) fn select_orphans_if_named(&mut self, target: &str) {
        if !self.has_fixed_system() && self.system == PULSAR && target == self.bookkeeper.name {
            self.system = BOOKKEEPER;
        }
    }

    /// Switches to the system that a resource name shows. A named target keeps its system.
    pub(crate) fn select_system_of(&mut self, name: &str) {
        if !self.has_fixed_system() && !self.system.accepts_name(name) {
            let named = self.sections().map(Section::system).find(|system| system.accepts_name(name));
            self.system = named.unwrap_or(self.system);
        }
    }

    /// Reads the contexts that `nats.context` and `jetstream.context` name.
    pub(crate) fn load_nats_contexts(&mut self) -> Result<(), ConfigError> {
        let load = |name: &Option<String>, url: &mut Option<Address>| {
            let context = name.as_deref().map(nats_context::load).transpose()?;
            *url = url.take().or_else(|| context.as_ref()?.address());
            Ok(context)
        };
        self.bus_context = load(&self.nats.context, &mut self.nats.url)?;
        self.target_context = load(&self.jetstream.context, &mut self.jetstream.url)?;
        Ok(())
    }

    /// Whether the file or the environment sets a key, such as `pulsar.metadata`.
    pub(crate) fn is_explicit(&self, key: &str) -> bool {
        self.explicit.contains(key)
    }

    /// Checks the broker credentials, after `client.conf` has supplied its defaults.
    pub(crate) fn check_credentials(&self) -> Result<(), ConfigError> {
        let why = match &self.pulsar.oauth2 {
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
}

impl std::fmt::Debug for ProcessConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ProcessConfig {}", serde_json::to_value(self).unwrap_or_default())
    }
}
