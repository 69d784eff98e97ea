//! Settings for a Pulsar cluster.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trimtab_runtime::values::field;

use super::ZkAccess;

/// The `[pulsar]` section.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct PulsarConfig {
    /// Name of the target in events, the audit log and rules. Lower-case letters, digits and `-`.
    pub name: String,
    /// Where the cluster's metadata is read: the web address of a broker or proxy, `http(s)://host:port,host:port`, or
    /// ZooKeeper (the brokers' `metadataStoreUrl`), `zk://host:port,host:port/chroot`.
    pub metadata: Option<String>,
    /// File with `user:password` for ZooKeeper digest authentication.
    pub zk_digest_file: Option<PathBuf>,
    /// File with `user:password` for ZooKeeper SASL DIGEST-MD5 authentication.
    pub zk_sasl_file: Option<PathBuf>,
    /// PEM file with the certificate authorities for ZooKeeper. Enables TLS.
    pub zk_ca_file: Option<PathBuf>,
    /// PEM client certificate for ZooKeeper. Requires `zk_key_file` and `zk_ca_file`.
    pub zk_cert_file: Option<PathBuf>,
    /// PEM private key for `zk_cert_file`.
    pub zk_key_file: Option<PathBuf>,
    /// Admin API addresses of brokers: `http(s)://host:port`. If empty, the brokers registered in the metadata are
    /// used. Ignored if `metadata` is a web address.
    pub admin: Vec<String>,
    /// Binary protocol addresses of brokers or of a proxy: `pulsar(+ssl)://host:port`. Needed for actions on
    /// subscribers if the brokers' registered addresses are unreachable from this host.
    pub service: Vec<String>,
    /// Additional `host:port` addresses that brokers may redirect to. Brokers registered in the metadata are always
    /// allowed.
    pub allowed_hosts: Vec<String>,
    /// File with the authentication token for brokers. Cannot be combined with `[pulsar.oauth2]`.
    pub token_file: Option<PathBuf>,
    /// PEM file with the certificate authorities for brokers.
    pub ca_file: Option<PathBuf>,
    /// PEM client certificate for brokers. Requires `key_file`.
    pub cert_file: Option<PathBuf>,
    /// PEM private key for `cert_file`.
    pub key_file: Option<PathBuf>,
    /// The brokers' `defaultRetentionTimeInMinutes`.
    #[serde(deserialize_with = "field::minutes")]
    pub default_retention_minutes: i64,
    /// The brokers' `defaultRetentionSizeInMB`.
    #[serde(deserialize_with = "field::mebibytes")]
    pub default_retention_mib: i64,
    /// The brokers' `ttlDurationDefaultInSeconds`.
    #[serde(deserialize_with = "field::seconds")]
    pub default_ttl_s: i64,
    /// The brokers' `managedLedgerOffloadDeletionLagMs`.
    #[serde(deserialize_with = "field::milliseconds")]
    pub default_offload_deletion_lag_ms: i64,
    /// The brokers' `subscriptionExpirationTimeMinutes`.
    #[serde(deserialize_with = "field::minutes")]
    pub default_subscription_expiration_minutes: i64,
    /// The brokers' `replicatorPrefix`.
    pub replicator_prefix: String,
    /// The brokers' `additionalSystemCursorNames`.
    pub system_cursors: Vec<String>,
    /// Root path of BookKeeper's ledgers in the metadata store.
    pub ledgers_root: String,
    /// File with the topic-level policies. trimtab assumes that it lists all of them.
    pub topic_policies_file: Option<PathBuf>,
    /// Ask brokers for topic-level policies and for the cursor positions of loaded topics. This loads each
    /// namespace's `__change_events` topic, and is refused if the broker could load other topics with it.
    pub ask_brokers: bool,
}

/// Whether an address has the scheme of a broker's admin API.
pub(crate) fn is_web_address(address: &str) -> bool {
    let scheme = address.trim().split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
    matches!(scheme.as_deref(), Some("http" | "https"))
}

impl Default for PulsarConfig {
    fn default() -> Self {
        PulsarConfig {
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
        }
    }
}

impl PulsarConfig {
    /// Whether the metadata is read through the brokers' admin API.
    pub(crate) fn reads_admin_api(&self) -> bool {
        self.metadata.as_deref().is_some_and(is_web_address)
    }

    /// Whether a scan sends requests to brokers.
    pub(crate) fn scan_calls_brokers(&self) -> bool {
        self.ask_brokers || self.reads_admin_api()
    }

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
