//! Settings for a Hedwig region.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trimtab_runtime::internal::systems::{HEDWIG, Profile};
use trimtab_runtime::values::field;

use super::sections::{Section, hosts_of};
use super::types::{Address, InputPath};
use super::validate::Invalid;
use super::{ZkAccess, schema};

/// The `[hedwig]` section.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct HedwigSettings {
    /// Name of the target in events, the audit log and rules. Lower-case letters, digits and `-`.
    pub(crate) name: String,
    /// Address of the hubs' ZooKeeper: `zk://host:port,host:port/chroot`.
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
    /// The hubs' `zk_prefix`.
    pub(crate) prefix: String,
    /// The hubs' `region`.
    pub(crate) region: String,
    /// The hubs' `consume_interval`. A hub does not persist a CONSUME that covers fewer messages.
    pub(crate) consume_interval: u64,
    /// Regions that have been removed permanently. Only for these may trimtab change the cross-region subscriber (`__`
    /// followed by the region's name).
    pub(crate) gone_regions: Vec<String>,
    /// Replacements for hub addresses that are unreachable from this host. Maps the announced `host:port` or `host` to
    /// the address to use.
    pub(crate) addresses: BTreeMap<String, String>,
    /// Connect to the hubs' TLS ports, and trust the certificates in this PEM file and those that they signed.
    pub(crate) ca_file: Option<InputPath>,
    /// Connect to the hubs' TLS ports without verifying certificates, as Hedwig's own clients do. Cannot be combined
    /// with `ca_file`.
    pub(crate) trust_anyone: bool,
    /// How long a topic's ownership must be unchanged before trimtab attaches to a subscription.
    #[serde(with = "field::duration")]
    #[schemars(with = "schema::Duration")]
    pub(crate) settle: Duration,
    /// How long to wait for a hub's first delivery after attaching, from 1 s to 20 s. The subscriber cannot connect
    /// during that time.
    #[serde(with = "field::duration")]
    #[schemars(with = "schema::Duration")]
    pub(crate) first_delivery: Duration,
    /// Maximum number of attachments started per second on each hub.
    pub(crate) attach_rate: f64,
}

impl Default for HedwigSettings {
    fn default() -> Self {
        HedwigSettings {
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
            first_delivery: Duration::from_secs(5),
            attach_rate: 5.0,
        }
    }
}

impl HedwigSettings {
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

impl Section for HedwigSettings {
    fn system(&self) -> &'static Profile {
        HEDWIG
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn address(&self) -> Option<&str> {
        self.metadata.as_deref()
    }

    fn take_address(&mut self, from: &str) -> bool {
        let Some(address) = from.strip_prefix("hedwig+") else { return false };
        self.metadata = Some(address.into());
        true
    }

    fn servers(&self, address: &str) -> (Vec<String>, String) {
        (hosts_of(address), format!("{}/{}", self.prefix, self.region))
    }

    fn secret_files(&self) -> Vec<(&'static str, &Option<InputPath>)> {
        vec![
            ("hedwig.zk_digest_file", &self.zk_digest_file),
            ("hedwig.zk_sasl_file", &self.zk_sasl_file),
            ("hedwig.zk_key_file", &self.zk_key_file),
        ]
    }

    fn check(&self) -> Result<(), Invalid> {
        // An attachment must end within the 30 s of a shutdown.
        let wait = self.first_delivery;
        if !(Duration::from_secs(1)..=Duration::from_secs(20)).contains(&wait) {
            return Err(Invalid::of("hedwig.first_delivery", format!("is {wait:?}; set a duration from 1 s to 20 s")));
        }
        Ok(())
    }
}
