//! Settings for the NATS bus.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The `[nats]` section.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct NatsConfig {
    /// Comma-separated server addresses (`nats://host:port`), or `spawn` to start a private `nats-server`. If unset,
    /// all workers run in one process.
    pub url: Option<String>,
    /// User name. Requires `password_file`.
    pub user: Option<String>,
    /// File with the password.
    pub password_file: Option<PathBuf>,
    /// File with an NKey seed.
    pub nkey_file: Option<PathBuf>,
    /// Credentials file (JWT).
    pub creds_file: Option<PathBuf>,
    /// PEM file with the certificate authorities for the servers.
    pub ca_file: Option<PathBuf>,
    /// PEM client certificate.
    pub cert_file: Option<PathBuf>,
    /// PEM private key for `cert_file`.
    pub key_file: Option<PathBuf>,
    /// Prefix of the connection's inbox subjects.
    pub inbox_prefix: Option<String>,
    /// Number of replicas of the streams that trimtab creates.
    pub replicas: usize,
    /// Create missing streams and consumers. If `false`, they are only verified.
    pub create: bool,
}

impl Default for NatsConfig {
    fn default() -> Self {
        NatsConfig {
            url: None,
            user: None,
            password_file: None,
            nkey_file: None,
            creds_file: None,
            ca_file: None,
            cert_file: None,
            key_file: None,
            inbox_prefix: None,
            replicas: 1,
            create: true,
        }
    }
}
