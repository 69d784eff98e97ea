//! The `[console]` section of the configuration.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Access to the web console, which is served on the address of the HTTP server. Without `tokens_file` or
/// `identity_header`, the console listens only on a loopback address and every visitor is an operator.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ConsoleConfig {
    /// File that lists the users who may log in, one per line: name, role (`viewer` or `operator`), and `sha256:`
    /// followed by the hash of the user's token. `trimtab console token` prints such a line. Default: none.
    pub tokens_file: Option<PathBuf>,
    /// HTTP header in which a reverse proxy passes the name of the authenticated user. Requires `trusted_proxies`.
    /// Default: none.
    pub identity_header: Option<String>,
    /// IP addresses (`10.0.0.7`) or networks (`10.0.0.0/24`) of the proxies that may set `identity_header`. The header
    /// is ignored on other connections. Default: empty.
    pub trusted_proxies: Vec<String>,
    /// User names in `identity_header` that get the operator role. All other names get the read-only viewer role.
    /// Default: empty.
    pub operators: Vec<String>,
    /// Host names under which the console may be reached, in addition to IP addresses and `localhost`. Requests for
    /// other names are rejected. Default: empty.
    pub hosts: Vec<String>,
    /// Set to `true` if users reach the console over HTTPS through a proxy. The session cookie is then marked `Secure`.
    /// Default: `false`.
    pub behind_tls: bool,
}

impl ConsoleConfig {
    /// Whether users must authenticate.
    pub fn requires_authentication(&self) -> bool {
        self.tokens_file.is_some() || self.identity_header.is_some()
    }
}
