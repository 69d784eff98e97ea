//! The `[console]` section of the configuration.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The console, on the HTTP server's address.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ConsoleConfig {
    /// File with who may log in, one a line: name, role (`viewer` or `operator`), and `sha256:` with the hash of their token, as
    /// `trimtab console token` prints it.
    pub tokens_file: Option<PathBuf>,
    /// Header in which a reverse proxy says who asks. It is believed only from `trusted_proxies`.
    pub identity_header: Option<String>,
    /// Addresses (`10.0.0.7`, `10.0.0.0/24`) of proxies whose `identity_header` is believed.
    pub trusted_proxies: Vec<String>,
    /// Names in that header that may act. Everybody else may look.
    pub operators: Vec<String>,
    /// Names under which the console may be called, besides IP addresses and localhost.
    pub hosts: Vec<String>,
    /// People reach it by https, through a proxy: cookies are sent back over https only.
    pub behind_tls: bool,
}

impl ConsoleConfig {
    /// Whether people have to say who they are.
    pub fn asks_who(&self) -> bool {
        self.tokens_file.is_some() || self.identity_header.is_some()
    }
}
