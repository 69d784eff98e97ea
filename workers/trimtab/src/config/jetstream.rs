//! Settings for JetStream as a target.

use std::path::PathBuf;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trimtab_runtime::values::field;

use super::schema;

/// The `[jetstream]` section.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct JetStreamConfig {
    /// Name of the target in events, the audit log and rules. Lower-case letters, digits and `-`.
    pub name: String,
    /// Comma-separated server addresses: `nats://host:port` or `tls://host:port`.
    pub url: Option<String>,
    /// The JetStream domain, for streams on servers behind a leaf node.
    pub domain: Option<String>,
    /// PEM file with the certificate authorities for the servers.
    pub ca_file: Option<PathBuf>,
    /// PEM client certificate.
    pub cert_file: Option<PathBuf>,
    /// PEM private key for `cert_file`.
    pub key_file: Option<PathBuf>,
    /// One login for each account to scan. Without any, trimtab makes a single connection, which is anonymous unless a
    /// login is given elsewhere.
    pub accounts: Vec<JetStreamAccount>,
    /// How long a consumer is paused and watched for activity before an action, from 2 s to 8 s.
    #[serde(with = "field::duration")]
    #[schemars(with = "schema::Duration")]
    pub probe: Duration,
}

impl Default for JetStreamConfig {
    fn default() -> Self {
        JetStreamConfig {
            name: "jetstream".to_owned(),
            url: None,
            domain: None,
            ca_file: None,
            cert_file: None,
            key_file: None,
            accounts: Vec::new(),
            probe: Duration::from_secs(3),
        }
    }
}

/// One entry of `[[jetstream.accounts]]`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct JetStreamAccount {
    /// Name of the account in resource names. If unset, trimtab asks the servers, which the user must be permitted to
    /// do.
    pub name: Option<String>,
    /// User name. Requires `password_file`.
    pub user: Option<String>,
    /// File with the password.
    pub password_file: Option<PathBuf>,
    /// File with an NKey seed.
    pub nkey_file: Option<PathBuf>,
    /// Credentials file (JWT).
    pub creds_file: Option<PathBuf>,
    /// Prefix of the connection's inbox subjects.
    pub inbox_prefix: Option<String>,
}
