//! Settings for JetStream as a target.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trimtab_runtime::internal::systems::{JETSTREAM, Profile};
use trimtab_runtime::values::field;

use super::schema;
use super::sections::Section;
use super::types::{Address, InputPath};
use super::validate::Invalid;

/// The `[jetstream]` section.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct JetStreamSettings {
    /// Name of the target in events, the audit log and rules. Lower-case letters, digits and `-`.
    pub(crate) name: String,
    /// Comma-separated server addresses: `nats://host:port` or `tls://host:port`.
    #[schemars(extend("x-example" = "\"nats://host:4222\""))]
    pub(crate) url: Option<Address>,
    /// The JetStream domain, for streams on servers behind a leaf node.
    pub(crate) domain: Option<String>,
    /// PEM file with the certificate authorities for the servers.
    pub(crate) ca_file: Option<InputPath>,
    /// PEM client certificate.
    pub(crate) cert_file: Option<InputPath>,
    /// PEM private key for `cert_file`.
    pub(crate) key_file: Option<InputPath>,
    /// One login for each account to scan. Without any, trimtab makes a single connection, which is anonymous unless a
    /// login is given elsewhere.
    pub(crate) accounts: Vec<AccountSettings>,
    /// How long a consumer is paused and watched for activity before an action, from 2 s to 8 s.
    #[serde(with = "field::duration")]
    #[schemars(with = "schema::Duration")]
    pub(crate) probe: Duration,
    /// File with an authentication token.
    pub(crate) token_file: Option<InputPath>,
    /// Start the TLS handshake before the server's greeting, for servers with `handshake_first`.
    pub(crate) tls_first: bool,
    /// A context of the `nats` CLI, by name or as the path of its `.json` file. It supplies the address, login and
    /// TLS settings that this section does not set.
    #[schemars(extend("x-type" = "name or path"))]
    pub(crate) context: Option<String>,
}

impl Default for JetStreamSettings {
    fn default() -> Self {
        JetStreamSettings {
            name: "jetstream".to_owned(),
            url: None,
            domain: None,
            ca_file: None,
            cert_file: None,
            key_file: None,
            accounts: Vec::new(),
            probe: Duration::from_secs(3),
            token_file: None,
            tls_first: false,
            context: None,
        }
    }
}

/// One entry of `[[jetstream.accounts]]`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct AccountSettings {
    /// Name of the account in resource names. If unset, trimtab asks the servers, which the user must be permitted to
    /// do.
    pub(crate) name: Option<String>,
    /// User name. Requires `password_file`.
    pub(crate) user: Option<String>,
    /// File with the password.
    pub(crate) password_file: Option<InputPath>,
    /// File with an NKey seed.
    pub(crate) nkey_file: Option<InputPath>,
    /// Credentials file (JWT).
    pub(crate) creds_file: Option<InputPath>,
    /// Prefix of the connection's inbox subjects.
    pub(crate) inbox_prefix: Option<String>,
}

impl Section for JetStreamSettings {
    fn system(&self) -> &'static Profile {
        JETSTREAM
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn address(&self) -> Option<&str> {
        self.url.as_deref()
    }

    fn take_address(&mut self, from: &str) -> bool {
        let is_nats = ["nats://", "tls://"].iter().any(|scheme| from.starts_with(scheme));
        if is_nats {
            self.url = Some(from.into());
        }
        is_nats
    }

    fn servers(&self, address: &str) -> (Vec<String>, String) {
        (address.split(',').map(|url| url.trim().to_owned()).collect(), self.domain.clone().unwrap_or_default())
    }

    fn secret_files(&self) -> Vec<(&'static str, &Option<InputPath>)> {
        let accounts = self.accounts.iter().flat_map(|account| {
            [
                ("jetstream.accounts.password_file", &account.password_file),
                ("jetstream.accounts.nkey_file", &account.nkey_file),
                ("jetstream.accounts.creds_file", &account.creds_file),
            ]
        });
        [("jetstream.token_file", &self.token_file), ("jetstream.key_file", &self.key_file)]
            .into_iter()
            .chain(accounts)
            .collect()
    }

    fn check(&self) -> Result<(), Invalid> {
        if self.probe > Duration::from_secs(8) || self.probe < Duration::from_secs(2) {
            let probe = self.probe;
            return Err(Invalid::of("jetstream.probe", format!("is {probe:?}; set a duration from 2 s to 8 s")));
        }
        Ok(())
    }
}
