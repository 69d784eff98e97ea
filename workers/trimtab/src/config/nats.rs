//! Settings for the NATS bus.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::bus_sizes::{Profile, Sizes};
use super::types::{Address, InputPath};

/// The `[nats]` section.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct BusSettings {
    /// Comma-separated server addresses (`nats://host:port`), or `spawn` to start a private `nats-server`. If unset,
    /// all workers run in one process.
    #[schemars(extend("x-example" = "\"nats://host:4222\""))]
    pub(crate) url: Option<Address>,
    /// User name. Requires `password_file`.
    pub(crate) user: Option<String>,
    /// File with the password.
    pub(crate) password_file: Option<InputPath>,
    /// File with an NKey seed.
    pub(crate) nkey_file: Option<InputPath>,
    /// Credentials file (JWT).
    pub(crate) creds_file: Option<InputPath>,
    /// PEM file with the certificate authorities for the servers.
    pub(crate) ca_file: Option<InputPath>,
    /// PEM client certificate.
    pub(crate) cert_file: Option<InputPath>,
    /// PEM private key for `cert_file`.
    pub(crate) key_file: Option<InputPath>,
    /// Prefix of the connection's inbox subjects.
    pub(crate) inbox_prefix: Option<String>,
    /// Number of replicas of the streams that trimtab creates.
    pub(crate) replicas: usize,
    /// Create missing streams and consumers. If `false`, they are only verified.
    pub(crate) create: bool,
    /// File with an authentication token.
    pub(crate) token_file: Option<InputPath>,
    /// Start the TLS handshake before the server's greeting, for servers with `handshake_first`.
    pub(crate) tls_first: bool,
    /// A context of the `nats` CLI, by name or as the path of its `.json` file. It supplies the address, login and
    /// TLS settings that this section does not set.
    #[schemars(extend("x-type" = "name or path"))]
    pub(crate) context: Option<String>,
    /// The JetStream domain of the bus and the store.
    pub(crate) domain: Option<String>,
    /// The defaults for `[nats.sizes]` and `max_ack_pending`. `small` fits an account with 256 MiB of storage and a
    /// `max_ack_pending` of 1,000.
    #[schemars(with = "super::schema::Choice<Profile>")]
    pub(crate) profile: Profile,
    /// Stream sizes per replica, each at least 2 MiB. `nats.profile` supplies those that are not set.
    pub(crate) sizes: Sizes,
    /// Upper limit on unacknowledged events per role and on queued scan requests, at least 256. `nats.profile`
    /// supplies the default.
    #[schemars(extend("x-example" = "1000"))]
    pub(crate) max_ack_pending: Option<u64>,
}

impl Default for BusSettings {
    fn default() -> Self {
        BusSettings {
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
            token_file: None,
            tls_first: false,
            context: None,
            domain: None,
            profile: Profile::default(),
            sizes: Sizes::default(),
            max_ack_pending: None,
        }
    }
}
