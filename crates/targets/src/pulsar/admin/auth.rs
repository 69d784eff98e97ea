//! Authenticates admin calls.
//!
//! Brokers answer 401 both to invalid credentials and to a valid role that lacks a permission. The version endpoint
//! needs no permission, so it distinguishes the two.

use std::sync::atomic::Ordering;

use reqwest::{Method, StatusCode, Url};

use super::{Admin, Answer, Answered, Unanswered, Verb, endpoint};
use crate::http_error::reason_of;
use crate::outgoing::Checked;
use crate::pulsar::auth::plaintext_refusal;
use trimtab_target_api::{Class, Result, TargetError};

pub(super) const VERSION: &str = "brokers/version";

impl Admin {
    pub(in crate::pulsar) fn uses_tls(&self) -> bool {
        self.credentials.is_tls_only()
            || self.options.ca_pem.is_some()
            || self.options.identity_pem.is_some()
            || self.urls.iter().any(|url| url.scheme() == "https")
    }

    /// Sends one request. After a 401, which executes nothing, it is repeated once if another token is available.
    pub(super) async fn send_authenticated(
        &self,
        verb: &Verb,
        url: &Url,
        what: &str,
        checked: Checked<'_>,
    ) -> Answered<(Answer, Option<Url>)> {
        if url.scheme() != "https" && self.uses_tls() && self.credentials.has_token() {
            let why = plaintext_refusal(&url.origin().ascii_serialization(), "--admin to an https:// address");
            return Err(Unanswered { error: TargetError::new(Class::Refused, what, why), unsent: true });
        }
        let token = self.credentials.token().await?;
        let sent = self.send(verb, url, token.as_deref(), what, checked).await?;
        if sent.0.status != StatusCode::UNAUTHORIZED {
            return Ok(sent);
        }
        self.saw_unauthorized.store(true, Ordering::Relaxed);
        let probe = endpoint(url, VERSION);
        if self.credentials.uses_issuer() && probe != *url {
            let probed = self.send(&Verb::GET, &probe, token.as_deref(), what, Checked::No).await;
            if probed.is_ok_and(|(answer, _)| answer.status.is_success()) {
                return Ok(sent);
            }
        }
        match self.credentials.token_after(token.as_deref()).await? {
            renewed if renewed == token => Ok(sent),
            renewed => self.send(verb, url, renewed.as_deref(), what, checked).await,
        }
    }

    /// Checks that a broker accepts the credentials, whatever their permissions. Loads no topic. Without credentials,
    /// it makes no call until a broker has asked for some.
    ///
    /// # Errors
    /// [`Class::Refused`] if the credentials are rejected or unavailable. With any other class the result is unknown.
    pub async fn check_credentials(&self) -> Result<()> {
        let configured = self.credentials.has_token() || self.options.identity_pem.is_some();
        if !configured && !self.saw_unauthorized.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.credentials.token().await.map_err(|e| TargetError { class: Class::Refused, ..e })?;
        let what = "checking the broker credentials";
        let answer = self.call(Method::GET, VERSION, what, Checked::No).await?;
        match answer.status {
            StatusCode::UNAUTHORIZED => {
                let (broker, reason) = (answer.url.origin().ascii_serialization(), reason_of(&answer.body));
                let why = format!("{broker} rejects them: {reason}; supply a valid token, OAuth2 key or certificate");
                Err(TargetError::new(Class::Refused, what, why))
            }
            status if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS => {
                self.check_status(&answer, what)
            }
            _ => Ok(()),
        }
    }

    /// The Pulsar version of one broker. Any authenticated role may read it.
    pub(in crate::pulsar) async fn version(&self, url: &str) -> Result<String> {
        let answer = self.get_from(url, VERSION, &format!("reading the version of {url}")).await?;
        Ok(String::from_utf8_lossy(&answer.body).trim().trim_matches('"').chars().take(60).collect())
    }
}
