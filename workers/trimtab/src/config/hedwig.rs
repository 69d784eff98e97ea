//! Settings for a Hedwig region.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trimtab_runtime::values::field;

use super::{ZkAccess, schema};

/// The `[hedwig]` section.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct HedwigConfig {
    /// Name of the target in events, the audit log and rules. Lower-case letters, digits and `-`.
    pub name: String,
    /// Address of the hubs' ZooKeeper: `zk://host:port,host:port/chroot`.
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
    /// The hubs' `zk_prefix`.
    pub prefix: String,
    /// The hubs' `region`.
    pub region: String,
    /// The hubs' `consume_interval`. A hub does not persist a CONSUME that covers fewer messages.
    pub consume_interval: u64,
    /// Regions that have been removed permanently. Only for these may trimtab change the cross-region subscriber (`__`
    /// followed by the region's name).
    pub gone_regions: Vec<String>,
    /// Replacements for hub addresses that are unreachable from this host. Maps the announced `host:port` or `host` to
    /// the address to use.
    pub addresses: BTreeMap<String, String>,
    /// Connect to the hubs' TLS ports, and trust the certificates in this PEM file and those that they signed.
    pub ca_file: Option<PathBuf>,
    /// Connect to the hubs' TLS ports without verifying certificates, as Hedwig's own clients do. Cannot be combined
    /// with `ca_file`.
    pub trust_anyone: bool,
    /// How long a topic's ownership must be unchanged before trimtab attaches to a subscription.
    #[serde(with = "field::duration")]
    #[schemars(with = "schema::Duration")]
    pub settle: Duration,
    /// Maximum number of attachments started per second on each hub.
    pub attach_rate: f64,
}

impl Default for HedwigConfig {
    fn default() -> Self {
        HedwigConfig {
            name: "hedwig".to_owned(),
            metadata: None,
            zk_digest_file: None,
            zk_sasl_file: None,
            zk_ca_file: None,
            zk_cert_file: None,
            zk_key_file: None,
            prefix: "/hedwig".to_owned(),
            region: "standalone".to_owned(),
            consume_interval: 50,
            gone_regions: Vec::new(),
            addresses: BTreeMap::new(),
            ca_file: None,
            trust_anyone: false,
            settle: Duration::from_secs(60),
            attach_rate: 5.0,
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
