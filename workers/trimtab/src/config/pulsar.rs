//! Settings for a Pulsar cluster.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trimtab_runtime::internal::systems::{PULSAR, Profile};
use trimtab_runtime::values::field;

use super::sections::Section;
use super::types::{Address, InputPath};
use super::{OAuth2Config, ZkAccess};

/// The `[pulsar]` section.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct PulsarSettings {
    /// Name of the target in events, the audit log and rules. Lower-case letters, digits and `-`.
    pub(crate) name: String,
    /// Where the cluster's metadata is read: the web address of a broker or proxy, `http(s)://host:port,host:port`, or
    /// ZooKeeper (the brokers' `metadataStoreUrl`), `zk://host:port,host:port/chroot`.
    #[schemars(extend("x-example" = "\"zk://host:2181\""))]
    pub(crate) metadata: Option<Address>,
    /// File with `user:password` for ZooKeeper digest authentication.
    pub(crate) zk_digest_file: Option<InputPath>,
    /// File with `user:password` for ZooKeeper SASL DIGEST-MD5 authentication.
    pub(crate) zk_sasl_file: Option<InputPath>,
    /// PEM file with the certificate authorities for ZooKeeper. Enables TLS.
    pub(crate) zk_ca_file: Option<InputPath>,
    /// PEM client certificate for ZooKeeper. Requires `zk_key_file` and `zk_ca_file`.
    pub(crate) zk_cert_file: Option<InputPath>,
    /// PEM private key for `zk_cert_file`.
    pub(crate) zk_key_file: Option<InputPath>,
    /// Admin API addresses of brokers: `http(s)://host:port`. If empty, the brokers registered in the metadata are
    /// used. Ignored if `metadata` is a web address.
    pub(crate) admin: Vec<Address>,
    /// Binary protocol addresses of brokers or of a proxy: `pulsar(+ssl)://host:port`. Needed for actions on
    /// subscribers if the brokers' registered addresses are unreachable from this host.
    pub(crate) service: Vec<Address>,
    /// Additional `host:port` addresses that brokers may redirect to. Brokers registered in the metadata are always
    /// allowed.
    pub(crate) allowed_hosts: Vec<String>,
    /// File with the authentication token for brokers. Cannot be combined with `[pulsar.oauth2]`.
    pub(crate) token_file: Option<InputPath>,
    /// PEM file with the certificate authorities for brokers.
    pub(crate) ca_file: Option<InputPath>,
    /// PEM client certificate for brokers. Requires `key_file`.
    pub(crate) cert_file: Option<InputPath>,
    /// PEM private key for `cert_file`.
    pub(crate) key_file: Option<InputPath>,
    /// The brokers' `defaultRetentionTimeInMinutes`.
    #[serde(deserialize_with = "field::minutes")]
    #[schemars(extend("x-type" = "integer or quantity"))]
    pub(crate) default_retention_minutes: i64,
    /// The brokers' `defaultRetentionSizeInMB`.
    #[serde(deserialize_with = "field::mebibytes")]
    #[schemars(extend("x-type" = "integer or quantity"))]
    pub(crate) default_retention_mib: i64,
    /// The brokers' `ttlDurationDefaultInSeconds`.
    #[serde(deserialize_with = "field::seconds")]
    #[schemars(extend("x-type" = "integer or quantity"))]
    pub(crate) default_ttl_s: i64,
    /// The brokers' `managedLedgerOffloadDeletionLagMs`.
    #[serde(deserialize_with = "field::milliseconds")]
    #[schemars(extend("x-type" = "integer or quantity"))]
    pub(crate) default_offload_deletion_lag_ms: i64,
    /// The brokers' `subscriptionExpirationTimeMinutes`.
    #[serde(deserialize_with = "field::minutes")]
    #[schemars(extend("x-type" = "integer or quantity"))]
    pub(crate) default_subscription_expiration_minutes: i64,
    /// The brokers' `replicatorPrefix`.
    pub(crate) replicator_prefix: String,
    /// The brokers' `additionalSystemCursorNames`.
    pub(crate) system_cursors: Vec<String>,
    /// Root path of BookKeeper's ledgers in the metadata store.
    pub(crate) ledgers_root: String,
    /// File with the topic-level policies. trimtab assumes that it lists all of them.
    pub(crate) topic_policies_file: Option<InputPath>,
    /// Ask brokers for topic-level policies and for the cursor positions of loaded topics. This loads each
    /// namespace's `__change_events` topic, and is refused if the broker could load other topics with it.
    pub(crate) ask_brokers: bool,
    /// Names of broker settings and policy fields that trimtab cannot classify, and that you have verified to remove no
    /// data when a topic is loaded. Any other such name makes the topics that it applies to report-only.
    pub(crate) harmless_settings: Vec<String>,
    /// State that the cluster has no shadow topics. A rule's `allow_namespace_load` needs this for a replicated
    /// namespace that is read through a broker's URL.
    pub(crate) assume_no_shadow_topics: bool,
    /// Address of the configuration store (the brokers' `configurationMetadataStoreUrl`), if it is separate from
    /// `metadata`.
    pub(crate) configuration_metadata: Option<Address>,
    /// Address of BookKeeper's metadata (the brokers' `bookkeeperMetadataServiceUri`), if it is separate from
    /// `metadata`. Its path replaces `ledgers_root`.
    pub(crate) bookkeeper_metadata: Option<Address>,
    /// OAuth2 client credentials for brokers. `--token-file` overrides this section.
    pub(crate) oauth2: Option<OAuth2Config>,
}

/// Whether an address has the scheme of a broker's admin API.
pub(crate) fn is_web_address(address: &str) -> bool {
    let scheme = address.trim().split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
    matches!(scheme.as_deref(), Some("http" | "https"))
}

impl Default for PulsarSettings {
    fn default() -> Self {
        PulsarSettings {
            name: "pulsar".to_owned(),
            metadata: None,
            zk_digest_file: None,
            zk_sasl_file: None,
            zk_ca_file: None,
            zk_cert_file: None,
            zk_key_file: None,
            admin: Vec::new(),
            service: Vec::new(),
            allowed_hosts: Vec::new(),
            token_file: None,
            ca_file: None,
            cert_file: None,
            key_file: None,
            default_retention_minutes: 0,
            default_retention_mib: 0,
            default_ttl_s: 0,
            default_offload_deletion_lag_ms: 4 * 3600 * 1000,
            default_subscription_expiration_minutes: 0,
            replicator_prefix: "pulsar.repl".to_owned(),
            system_cursors: Vec::new(),
            ledgers_root: "/ledgers".to_owned(),
            topic_policies_file: None,
            ask_brokers: false,
            harmless_settings: Vec::new(),
            assume_no_shadow_topics: false,
            configuration_metadata: None,
            bookkeeper_metadata: None,
            oauth2: None,
        }
    }
}

impl PulsarSettings {
    /// Whether the metadata is read through the brokers' admin API.
    pub(crate) fn reads_admin_api(&self) -> bool {
        self.metadata.as_deref().is_some_and(is_web_address)
    }

    /// Whether a scan sends requests to brokers.
    pub(crate) fn scan_calls_brokers(&self) -> bool {
        self.ask_brokers || self.reads_admin_api()
    }

    /// The credential and TLS files for ZooKeeper.
    pub(crate) fn zk(&self) -> ZkAccess<'_> {
        ZkAccess {
            digest: self.zk_digest_file.as_deref(),
            sasl: self.zk_sasl_file.as_deref(),
            ca: self.zk_ca_file.as_deref(),
            cert: self.zk_cert_file.as_deref(),
            key: self.zk_key_file.as_deref(),
        }
    }
}

impl Section for PulsarSettings {
    fn system(&self) -> &'static Profile {
        PULSAR
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn address(&self) -> Option<&str> {
        self.metadata.as_deref()
    }

    fn secret_files(&self) -> Vec<(&'static str, &Option<InputPath>)> {
        vec![
            ("pulsar.token_file", &self.token_file),
            ("pulsar.key_file", &self.key_file),
            ("pulsar.zk_digest_file", &self.zk_digest_file),
            ("pulsar.zk_sasl_file", &self.zk_sasl_file),
            ("pulsar.zk_key_file", &self.zk_key_file),
        ]
    }
}
