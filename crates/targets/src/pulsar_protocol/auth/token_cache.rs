//! Decides when to request a new OAuth2 token.

use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;
use tracing::warn;

use super::issuer::OAuth2Options;
use trimtab_target_api::{Result, TargetError};

/// The pause after a failed request, and between two requests caused by rejected tokens.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Assumed if the issuer specifies no lifetime.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(300);

pub(super) struct TokenCache {
    issuer: OAuth2Options,
    /// Locked during a request, so that concurrent callers share its result.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    token: Option<Token>,
    failure: Option<(Instant, TargetError)>,
    last_rejection: Option<Instant>,
}

struct Token {
    value: String,
    requested: Instant,
    lifetime: Duration,
}

impl TokenCache {
    pub(super) fn new(issuer: OAuth2Options) -> TokenCache {
        TokenCache { issuer, state: Mutex::default() }
    }

    pub(super) async fn token(&self, rejected: Option<&str>, tls_only: bool) -> Result<String> {
        let mut state = self.state.lock().await;
        if state.token.as_ref().is_some_and(|token| Some(token.value.as_str()) == rejected)
            && state.last_rejection.is_none_or(|at| at.elapsed() >= RETRY_INTERVAL)
        {
            state.token = None;
            state.last_rejection = Some(Instant::now());
        }
        if let Some(token) = state.token.as_ref().filter(|token| token.requested.elapsed() < token.lifetime / 4 * 3) {
            return Ok(token.value.clone());
        }
        let requested = Instant::now();
        let error = match &state.failure {
            Some((at, error)) if at.elapsed() < RETRY_INTERVAL => error.clone(),
            _ => match self.issuer.request_token(tls_only).await {
                Ok((value, lifetime)) => {
                    let lifetime = lifetime.filter(|lifetime| !lifetime.is_zero()).unwrap_or(DEFAULT_LIFETIME);
                    state.token = Some(Token { value: value.clone(), requested, lifetime });
                    return Ok(value);
                }
                Err(error) => {
                    warn!(%error, "cannot obtain an OAuth2 token");
                    state.failure = Some((Instant::now(), error.clone()));
                    error
                }
            },
        };
        let unexpired = state.token.as_ref().filter(|token| token.requested.elapsed() < token.lifetime);
        unexpired.map(|token| token.value.clone()).ok_or(error)
    }
}
