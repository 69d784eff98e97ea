//! Settings for the HTTP server.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::types::InputPath;
use super::{ConfigError, secret};

/// The `[http]` section.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct HttpSettings {
    /// Address to listen on, such as `127.0.0.1:8222`. If unset, no HTTP server is started.
    #[schemars(extend("x-example" = "\"127.0.0.1:8222\""))]
    pub(crate) listen: Option<std::net::SocketAddr>,
    /// File with the bearer token that webhook calls must send. Required on a non-loopback address, unless the console
    /// has authentication; webhooks are then disabled without it.
    pub(crate) token_file: Option<InputPath>,
}

impl HttpSettings {
    /// Reads the bearer token for webhooks, if one is configured.
    ///
    /// # Errors
    /// If the token file is unreadable or empty.
    pub(crate) fn token(&self) -> Result<Option<String>, ConfigError> {
        let Some(file) = &self.token_file else { return Ok(None) };
        let token = secret(file)?;
        if token.is_empty() {
            return Err(ConfigError(format!("http.token_file {} is empty; write a token into it", file.display())));
        }
        Ok(Some(token))
    }
}
