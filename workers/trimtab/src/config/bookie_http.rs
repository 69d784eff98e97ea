//! The `[bookkeeper.http]` section.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trimtab_runtime::values::field;
use trimtab_targets::bookies::HostPattern;

use super::types::InputPath;
use super::validate::Invalid;
use super::{ConfigError, schema};

/// Access to the HTTP API of bookies.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct BookieHttpConfig {
    /// The bookies that may be contacted, as `HOST` or `HOST:PORT` of the HTTP server that they register. `*` matches
    /// within one part of a name or an IPv4 address, as in `bookie-*.example.com` or `10.0.0.*`, and `*` alone matches
    /// any host. `--bookie-host` adds to this list.
    pub(crate) allowed_hosts: Vec<String>,
    /// Use HTTPS, for bookies with `httpServerTlsEnable=true`. Implied by `ca_file` and `cert_file`.
    pub(crate) tls: bool,
    /// PEM file with the certificate authorities for bookies, in addition to the system's.
    pub(crate) ca_file: Option<InputPath>,
    /// PEM client certificate for bookies. Requires `key_file`.
    pub(crate) cert_file: Option<InputPath>,
    /// PEM private key for `cert_file`.
    pub(crate) key_file: Option<InputPath>,
    /// The bookies' `prometheusStatsHttpPort`, which Pulsar ships as 8000. If set, `trimtab disk` reads the metrics of
    /// bookies with `httpServerEnabled=false` from this port, without TLS.
    pub(crate) metrics_port: Option<u16>,
    /// Time limit of one request.
    #[serde(with = "field::duration")]
    #[schemars(with = "schema::Duration")]
    pub(crate) timeout: Duration,
}

impl Default for BookieHttpConfig {
    fn default() -> Self {
        BookieHttpConfig {
            allowed_hosts: Vec::new(),
            tls: false,
            ca_file: None,
            cert_file: None,
            key_file: None,
            metrics_port: None,
            timeout: Duration::from_secs(30),
        }
    }
}

impl BookieHttpConfig {
    /// The parsed `allowed_hosts`.
    pub(crate) fn host_patterns(&self) -> Result<Vec<HostPattern>, ConfigError> {
        // An empty variable means an empty list. The entry is not quoted, because a pasted URL can contain a password.
        let hosts = self.allowed_hosts.iter().enumerate().filter(|(_, host)| !host.is_empty());
        let invalid =
            |index: usize, why| ConfigError(format!("bookkeeper.http.allowed_hosts, entry {}: {why}", index + 1));
        hosts.map(|(index, host)| host.parse().map_err(|why: String| invalid(index, why))).collect()
    }

    pub(super) fn check(&self) -> Result<(), Invalid> {
        if self.timeout.is_zero() {
            return Err(Invalid::of("bookkeeper.http.timeout", "is 0; set a positive duration, such as \"30s\""));
        }
        if self.metrics_port == Some(0) {
            let why = "is 0; set the bookies' prometheusStatsHttpPort, or remove the key";
            return Err(Invalid::of("bookkeeper.http.metrics_port", why));
        }
        self.host_patterns().map(drop).map_err(|error| Invalid::at("bookkeeper.http.allowed_hosts", error.0))
    }
}
