//! Logins and TLS settings for NATS, as one source (flags, a section, a context or the environment) gives them.

use std::path::PathBuf;

use trimtab_events::secret::{Secret, SecretUrl};

use super::ConfigError;
use super::types::Address;

/// The parts of a login. Whether they fit together is checked only for the login that is used.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Login {
    pub(crate) user: Option<String>,
    pub(crate) password: Option<Secret>,
    pub(crate) password_file: Option<PathBuf>,
    pub(crate) token: Option<Secret>,
    pub(crate) token_file: Option<PathBuf>,
    pub(crate) nkey_file: Option<PathBuf>,
    pub(crate) creds_file: Option<PathBuf>,
}

/// What one source specifies about a connection.
#[derive(Debug, Clone, Default)]
#[cfg_attr(not(feature = "nats"), expect(dead_code, reason = "a build without NATS still accepts its settings"))]
pub(crate) struct Access {
    /// The logins that this source accepts, for the error about an invalid combination.
    pub(crate) choices: String,
    pub(crate) url: Option<SecretUrl>,
    pub(crate) login: Login,
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) cert_file: Option<PathBuf>,
    pub(crate) key_file: Option<PathBuf>,
    pub(crate) tls_first: bool,
    pub(crate) domain: Option<String>,
    pub(crate) inbox_prefix: Option<String>,
}

impl Access {
    /// The address, with any credentials in it.
    pub(crate) fn address(&self) -> Option<Address> {
        self.url.as_ref().map(|url| url.expose().into())
    }

    /// The `NATS_*` variables of the `nats` CLI.
    pub(crate) fn from_environment() -> Access {
        let text = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let path = |name: &str| text(name).map(PathBuf::from);
        let (user, password, token) = match (text("NATS_USER"), text("NATS_PASSWORD"), text("NATS_TOKEN")) {
            // The CLI takes a user without a password as a token.
            (user @ Some(_), None, None) => (None, None, user),
            given => given,
        };
        Access {
            choices: "NATS_USER with NATS_PASSWORD, NATS_TOKEN, NATS_NKEY, NATS_CREDS".to_owned(),
            url: text("NATS_URL").map(SecretUrl::new),
            login: Login {
                user,
                password: password.map(Secret::new),
                token: token.map(Secret::new),
                nkey_file: path("NATS_NKEY"),
                creds_file: path("NATS_CREDS"),
                ..Login::default()
            },
            ca_file: path("NATS_CA"),
            cert_file: path("NATS_CERT"),
            key_file: path("NATS_KEY"),
            ..Access::default()
        }
    }
}

/// What the command line specifies about NATS.
#[derive(Debug, Clone, Default)]
pub(crate) struct NatsFlags {
    pub(crate) access: Access,
    /// `--context`
    pub(crate) context: Option<Access>,
    /// Whether the command connects to a target, and not only to the bus.
    pub(crate) has_target: bool,
    /// Whether the command only administers the bus, so that no flag can be meant for a target.
    pub(crate) bus_only: bool,
}

/// A domain becomes one token of a subject.
pub(crate) fn check_domain(domain: &str) -> Result<(), ConfigError> {
    if domain.is_empty() || domain.contains(|c: char| c.is_whitespace() || c.is_control() || ".*>".contains(c)) {
        let why = format!("the JetStream domain {domain:?} is invalid; give one word without '.', '*' or '>'");
        return Err(ConfigError(why));
    }
    Ok(())
}
