//! The options of a NATS connection and of the streams.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use trimtab_events::secret::SecretUrl;

use crate::BusOptions;
use crate::internal::signed;

const MIB: u64 = 1024 * 1024;

/// The NATS login. Its `Debug` output hides secrets.
#[derive(Clone, Default)]
pub enum Credentials {
    /// No authentication.
    #[default]
    None,
    /// A user with a password.
    UserPassword {
        /// The user.
        user: String,
        /// The password.
        password: String,
    },
    /// A token.
    Token(String),
    /// A file that holds the seed of an nkey.
    NkeySeedFile(PathBuf),
    /// A `.creds` file: a JWT and the seed of its nkey.
    CredsFile(PathBuf),
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Credentials::None => f.write_str("None"),
            Credentials::UserPassword { user, .. } => write!(f, "UserPassword({user:?}, ***)"),
            Credentials::Token(_) => f.write_str("Token(***)"),
            Credentials::NkeySeedFile(path) => write!(f, "NkeySeedFile({path:?})"),
            Credentials::CredsFile(path) => write!(f, "CredsFile({path:?})"),
        }
    }
}

/// TLS settings. By default, TLS is used if the server or its address (`tls://`) requires it.
#[derive(Debug, Clone, Default)]
pub struct Tls {
    /// Certificates to trust instead of the system's.
    pub ca: Option<PathBuf>,
    /// The client certificate. Requires `key`.
    pub cert: Option<PathBuf>,
    /// The private key of the client certificate.
    pub key: Option<PathBuf>,
    /// Refuse to connect without TLS.
    pub required: bool,
}

/// The NATS connection and stream options.
#[derive(Clone)]
pub struct NatsOptions {
    /// Server addresses such as `nats://host:4222`. Further ones are discovered from the cluster. Credentials in the
    /// addresses are used if `credentials` is not set.
    pub servers: Vec<String>,
    /// The login.
    pub credentials: Credentials,
    /// Transport security.
    pub tls: Tls,
    /// The prefix of reply subjects. With per-role permissions, each role has its own.
    pub inbox_prefix: Option<String>,
    /// The client name that the servers show.
    pub name: String,
    /// After losing the connection, try each address once instead of reconnecting forever, so that buffered requests
    /// are not sent much later.
    pub brief: bool,
    /// Replicas of each stream: 1, 3 or 5.
    pub replicas: usize,
    /// The limits and timeouts of the queues.
    pub bus: BusOptions,
    /// Create missing streams, consumers and buckets on connecting. Needs administrator permissions.
    pub create: bool,
    /// The maximum age of a queued event; two scan periods is a good value. A decision that can never be processed
    /// frees its key after this time at the latest.
    pub waiting_age: Duration,
    /// How long outcomes and reports are kept.
    pub results_age: Duration,
    /// How long dead letters are kept.
    pub dead_age: Duration,
    /// The most publishes in flight for each queue.
    pub window: usize,
}

impl fmt::Debug for NatsOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NatsOptions")
            .field("servers", &self.url())
            .field("credentials", &self.credentials)
            .field("tls", &self.tls)
            .field("name", &self.name)
            .field("replicas", &self.replicas)
            .field("bus", &self.bus)
            .field("create", &self.create)
            .finish_non_exhaustive()
    }
}

impl NatsOptions {
    pub(super) fn url(&self) -> SecretUrl {
        SecretUrl::new(self.servers.join(","))
    }

    pub(super) fn connect_description(&self) -> String {
        format!("connect to NATS at {}", self.url())
    }
}

impl Default for NatsOptions {
    fn default() -> Self {
        const DAY: Duration = Duration::from_secs(24 * 3600);
        NatsOptions {
            servers: vec!["nats://127.0.0.1:4222".to_owned()],
            credentials: Credentials::None,
            tls: Tls::default(),
            inbox_prefix: None,
            name: "trimtab".to_owned(),
            brief: false,
            replicas: 1,
            bus: BusOptions::default(),
            create: false,
            waiting_age: DAY * 2,
            results_age: DAY * 30,
            dead_age: DAY * 30,
            window: 1_024,
        }
    }
}

/// [`NatsOptions`] with further settings. Create it with `From`, then set the fields.
///
/// It is a separate type because a new field in [`NatsOptions`] would break the programs that construct it.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct NatsSettings {
    /// Addresses, credentials and queues.
    pub options: NatsOptions,
    /// Start the TLS handshake before the server's greeting, for servers with `handshake_first`.
    pub tls_first: bool,
    /// The JetStream domain of the bus.
    pub domain: Option<String>,
    /// The limits of the streams that are not queues. A queue holds [`crate::BusOptions::queue_bytes`].
    pub sizes: BusSizes,
    /// The configured targets. If there are several, each gets its own work queues.
    pub targets: Vec<String>,
    /// The target that a process without `targets` may register. If the bus belongs to another target, connecting
    /// accepts that target's queue capacity.
    pub default_target: Option<String>,
}

impl From<NatsOptions> for NatsSettings {
    fn from(options: NatsOptions) -> NatsSettings {
        NatsSettings { options, ..NatsSettings::default() }
    }
}

/// What the bus reserves on the servers, per replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct BusSizes {
    /// Bytes of outcomes and reports.
    pub results: u64,
    /// Bytes of dead letters. The servers' advisories get a sixteenth of this in addition.
    pub dead_letters: u64,
    /// Bytes of each bucket.
    pub bucket: u64,
    /// The most unacknowledged scan requests, and therefore the length of their queue. Other roles are limited by
    /// [`crate::BusOptions::max_outstanding`].
    pub max_scan_requests: Option<u64>,
}

impl Default for BusSizes {
    fn default() -> BusSizes {
        BusSizes { results: 1024 * MIB, dead_letters: 256 * MIB, bucket: 512 * MIB, max_scan_requests: None }
    }
}

/// Converts a size to a stream's `max_bytes`, with a minimum of 1 MiB. The server would read 0 as unlimited.
pub(crate) fn max_bytes(bytes: u64) -> i64 {
    signed(bytes.max(MIB))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_not_shown() {
        let options = NatsOptions {
            credentials: Credentials::UserPassword { user: "u".into(), password: "hunter2".into() },
            servers: vec!["nats://u:hunter2@host".into()],
            ..NatsOptions::default()
        };
        assert!(!format!("{options:?}").contains("hunter2"));
        assert!(!format!("{:?}", Credentials::Token("hunter2".into())).contains("hunter2"));
    }
}
