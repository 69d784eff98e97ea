//! Posts each notice to a webhook, as the JSON object that `schemas/notice.v1.json` describes.

use std::time::Duration;

use tokio::sync::Semaphore;
use trimtab_events::Notice;
use trimtab_events::secret::{Secret, SecretUrl};
use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;

#[allow(deprecated, reason = "released name")]
pub use crate::compat::Notify;

/// The timeout of one request.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The most requests in flight. An audit worker handles far more events concurrently than a webhook should get.
const MAX_REQUESTS: usize = 16;

/// A webhook client for notices.
pub struct Notifier {
    client: reqwest::Client,
    url: SecretUrl,
    token: Option<Secret>,
    requests: Semaphore,
}

impl Notifier {
    /// Creates a client that posts to `url`, with an optional bearer token.
    ///
    /// # Errors
    /// When the URL is invalid or the HTTP client cannot be created.
    pub fn new(url: &str, token: Option<String>) -> Result<Notifier, String> {
        let (url, token) = (SecretUrl::webhook(url), token.map(Secret::new));
        reqwest::Url::parse(url.expose())
            .map_err(|e| format!("notify.webhook {url:?} is not a valid URL: {e}; use https://host/path"))?;
        // A redirect would send the token elsewhere.
        let client = reqwest::Client::builder().timeout(TIMEOUT).redirect(reqwest::redirect::Policy::none()).build();
        Ok(Notifier {
            client: client.map_err(|e| format!("notify.webhook: {e}"))?,
            url,
            token,
            requests: Semaphore::new(MAX_REQUESTS),
        })
    }

    /// Sends a notice once. After a failure, the bus redelivers the notice.
    ///
    /// # Errors
    /// When the request fails or the response status is not 2xx.
    pub async fn send(&self, notice: &Notice) -> Result<(), Failure> {
        // The semaphore is never closed.
        let _permit = self.requests.acquire().await;
        let mut request = self.client.post(self.url.expose()).json(notice);
        if let Some(token) = &self.token {
            request = request.bearer_auth(token.expose());
        }
        let failed = |why: String| {
            Failure::new(
                Class::Transient,
                format!("cannot send the notice for {} to {}: {why}", notice.subject, self.url),
            )
        };
        let response = request.send().await.map_err(|e| failed(e.without_url().to_string()))?;
        match response.status() {
            status if status.is_success() => Ok(()),
            status => Err(failed(format!("the webhook answered {status}"))),
        }
    }
}
