//! Server addresses, the credentials in them, and server versions.

use async_nats::{Client, ServerAddr};
use trimtab_events::secret::SecretUrl;

use super::options::{Credentials, NatsOptions};
use crate::error::{TOO_OLD, refused};

/// Parses addresses without their credentials, which the client would ignore but log.
pub(super) fn parse(options: &NatsOptions) -> crate::Result<Vec<ServerAddr>> {
    let advice = "write nats://host:4222 or tls://host:4222, and percent-encode special characters in credentials";
    let invalid = |e| refused(options.connect_description(), format!("{e}; {advice}"));
    options.url().without_credentials().split(',').map(|address| address.trim().parse().map_err(invalid)).collect()
}

impl Credentials {
    /// The credentials in `user:password@host` or `token@host`.
    ///
    /// # Errors
    /// If the addresses have different credentials. A client uses one login for all servers.
    pub fn from_url(servers: &SecretUrl) -> Result<Credentials, String> {
        let mut logins = servers.logins();
        logins.dedup();
        match logins.as_slice() {
            [] => Ok(Credentials::None),
            [(token, None)] => Ok(Credentials::Token(token.expose().to_owned())),
            [(user, Some(password))] => {
                Ok(Credentials::UserPassword { user: user.expose().to_owned(), password: password.expose().to_owned() })
            }
            _ => Err(format!("the addresses {servers} have different credentials; use one login for all servers")),
        }
    }
}

/// Fails unless the server has at least version 2.`minor`.
pub(super) fn require_version(client: &Client, minor: i64, needed_by: &str, what: &str) -> crate::Result<()> {
    if client.is_server_compatible(2, minor, 0) {
        return Ok(());
    }
    let version = client.server_info().version;
    let why = format!("{TOO_OLD} {version}, but {needed_by} needs nats-server 2.{minor} or newer; upgrade the server");
    Err(refused(what, why))
}
