//! Credentials for brokers, shared by the admin API and the binary protocol.

mod issuer;
mod token_cache;

use std::path::PathBuf;

use tokio::sync::Mutex;
use trimtab_events::internal::input::{Input, display_path};

pub use self::issuer::OAuth2Options;
use self::token_cache::TokenCache;
use trimtab_target_api::{Class, Result, TargetError};

/// A secret, or the file that contains it. `Debug` and `Display` never show the secret.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Secret {
    /// The secret itself.
    Inline(String),
    /// A file that is read each time the secret is needed.
    File(PathBuf),
}

impl Secret {
    async fn read(&self) -> std::io::Result<String> {
        let text = match self {
            Secret::Inline(text) => text.clone(),
            Secret::File(path) => {
                let path = path.clone();
                let read = tokio::task::spawn_blocking(move || Input::Secret.read_text(&path)).await?;
                read.map_err(|error| std::io::Error::other(error.cause))?
            }
        };
        Ok(text.trim_start_matches('\u{feff}').trim().to_owned())
    }
}

impl std::fmt::Display for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Secret::Inline(_) => f.write_str("(inline)"),
            Secret::File(path) => f.write_str(&display_path(path)),
        }
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Secret({self})")
    }
}

/// Supplies the current token. The default supplies none.
#[derive(Default)]
pub struct Credentials {
    source: Source,
    tls_only: bool,
}

#[derive(Default)]
enum Source {
    #[default]
    None,
    Token {
        secret: Secret,
        last_read: Mutex<Option<String>>,
    },
    OAuth2(Box<TokenCache>),
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("token", &self.has_token()).finish_non_exhaustive()
    }
}

impl Credentials {
    /// A fixed token, or a token file that may be replaced at any time.
    pub fn from_token(secret: Secret) -> Credentials {
        Credentials { source: Source::Token { secret, last_read: Mutex::default() }, tls_only: false }
    }

    /// Tokens from the OAuth2 client credentials flow. The issuer is contacted when the first token is needed.
    pub fn from_oauth2(options: OAuth2Options) -> Credentials {
        Credentials { source: Source::OAuth2(Box::new(TokenCache::new(options))), tls_only: false }
    }

    /// Restricts tokens to TLS connections, even for a client whose own options do not mention TLS.
    #[must_use]
    pub fn tls_only(self, tls_only: bool) -> Credentials {
        Credentials { tls_only, ..self }
    }

    /// Whether a source of tokens is configured.
    pub fn has_token(&self) -> bool {
        !matches!(self.source, Source::None)
    }

    pub(crate) fn fixed(token: Option<String>) -> Credentials {
        token.map(Secret::Inline).map(Credentials::from_token).unwrap_or_default()
    }

    pub(crate) fn is_tls_only(&self) -> bool {
        self.tls_only
    }

    pub(crate) fn uses_issuer(&self) -> bool {
        matches!(self.source, Source::OAuth2(_))
    }

    pub(crate) async fn token(&self) -> Result<Option<String>> {
        self.token_after(None).await
    }

    /// The token to use after a broker rejected one. It is the same token if no other is available.
    pub(crate) async fn token_after(&self, rejected: Option<&str>) -> Result<Option<String>> {
        match &self.source {
            Source::None => Ok(None),
            Source::Token { secret, last_read } => read_token(secret, &mut *last_read.lock().await).await,
            Source::OAuth2(cache) => cache.token(rejected, self.tls_only).await.map(Some),
        }
    }
}

async fn read_token(secret: &Secret, last_read: &mut Option<String>) -> Result<Option<String>> {
    let unusable = |why: String| TargetError::new(Class::Refused, format!("reading the token {secret}"), why);
    match secret.read().await {
        Ok(token) if token.contains(char::is_control) => {
            return Err(unusable("found several lines or control characters; store only the token".to_owned()));
        }
        Ok(token) if !token.is_empty() => *last_read = Some(token),
        Err(e) if last_read.is_none() => return Err(unusable(e.to_string())),
        // A file that is being replaced can be empty or missing for a moment.
        _ => {}
    }
    Ok(last_read.clone())
}

/// Why a token was withheld from an unencrypted address.
pub(crate) fn plaintext_refusal(address: &str, instead: &str) -> String {
    format!(
        "TLS is configured, so the token is not sent to the unencrypted address {address}; set {instead}, or remove \
         the TLS settings"
    )
}

/// Removes a secret from a server's error message, which may quote the request.
pub(crate) fn redact(message: &str, secret: &str) -> String {
    if secret.is_empty() { message.to_owned() } else { message.replace(secret, "(redacted)") }
}
