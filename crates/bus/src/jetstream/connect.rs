//! Connects to NATS: login, TLS and the version check.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_nats::{Client, ConnectError, ConnectOptions, Event as ClientEvent, ServerError};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use trimtab_events::internal::input::{Input, InputError};

use super::options::{Credentials, NatsOptions, NatsSettings};
use super::servers;
use crate::error::{refused, unavailable};
use crate::{BusError, Result};

/// The timeout of one request.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How many server errors are kept to explain the timeouts that they cause.
const MAX_REFUSALS: usize = 64;
/// Advice for TLS failures, by a part of the TLS library's message. The client gives them no kind of their own.
const TLS_ADVICE: [(&str, &str); 3] = [
    ("CertificateRequired", "give a client certificate with --tlscert and --tlskey, or cert_file and key_file"),
    ("InvalidContentType", "if the server has no TLS, remove the TLS settings"),
    ("invalid peer certificate", "check the host name, and give the server's CA with --tlsca or ca_file"),
];
const PERMISSION_ADVICE: &str = "give this user the permission, or use the user of another role";
const LOGIN_ADVICE: &str = "check user, password or key. A login is given as user:password@ or token@ in the address, \
                            with --creds, --nkey or --context, or in the configuration";

/// The connection events that explain other failures.
#[derive(Default)]
pub(crate) struct ConnectionHealth {
    /// The number of connections made. The server forgets pull requests from earlier connections.
    pub(crate) connections: watch::Sender<u64>,
    refusals: Mutex<VecDeque<(Instant, String)>>,
    refused: Notify,
    /// The prefix of the subjects on which this connection receives replies.
    inbox_prefix: String,
    /// The server's error, if it has denied this connection the subscription to those subjects.
    inbox_denial: watch::Sender<Option<String>>,
}

impl ConnectionHealth {
    fn new(options: &NatsOptions) -> ConnectionHealth {
        let inbox_prefix = options.inbox_prefix.clone().unwrap_or_else(|| "_INBOX".to_owned());
        ConnectionHealth { inbox_prefix, ..ConnectionHealth::default() }
    }

    fn record_event(&self, event: &ClientEvent) {
        match event {
            ClientEvent::Connected => {
                tracing::info!("connected to NATS");
                self.inbox_denial.send_replace(None);
                self.connections.send_modify(|count| *count += 1);
            }
            ClientEvent::ServerError(error) => {
                // An action listens for a consumer's clients where it may, and works without that permission.
                if error.to_string().contains("for Subscription to \"$JS.") {
                    tracing::debug!(%error, "NATS denied an optional subscription");
                } else if error.to_string().contains("for Publish to \"$JS.API.STREAM.INFO.") {
                    // The caller reports it, and `status` works without it.
                    tracing::debug!(%error, "NATS denied a request for a stream's state");
                } else {
                    tracing::error!(%error, "NATS reported an error");
                }
                if let ServerError::Other(text) = error {
                    if text.contains(&format!("for Subscription to \"{}.", self.inbox_prefix)) {
                        self.inbox_denial.send_replace(Some(text.clone()));
                    }
                    let mut refusals = self.refusals.lock();
                    refusals.push_back((Instant::now(), text.clone()));
                    if refusals.len() > MAX_REFUSALS {
                        refusals.pop_front();
                    }
                    self.refused.notify_waiters();
                }
            }
            ClientEvent::Closed | ClientEvent::Draining => tracing::debug!(%event, "the connection to NATS is closing"),
            other => tracing::warn!(event = %other, "the connection to NATS changed"),
        }
    }

    /// Waits for a [refusal](Self::refusal). The first poll must precede the request.
    pub(crate) async fn wait_for_refusal(&self, subject: &str, since: Instant) -> String {
        let mut next = std::pin::pin!(self.refused.notified());
        loop {
            next.as_mut().await;
            next.set(self.refused.notified());
            if let Some(why) = self.refusal(subject, since) {
                return why;
            }
        }
    }

    /// Finds a permission error for `subject` since `since`. A denied publish or request just times out; the server
    /// reports the reason separately, with the subject.
    pub(crate) fn refusal(&self, subject: &str, since: Instant) -> Option<String> {
        let subject = format!("\"{}\"", subject.to_lowercase());
        let refusals = self.refusals.lock();
        let found = refusals.iter().rev().find(|(at, text)| *at >= since && text.to_lowercase().contains(&subject));
        found.map(|(_, text)| format!("{text}; {PERMISSION_ADVICE}"))
    }

    /// The server's text of the [refusal](Self::refusal) that `why` reports, if it is one since `since`.
    pub(super) fn denial_behind(&self, why: &str, since: Instant) -> Option<String> {
        let refusals = self.refusals.lock();
        let found = refusals.iter().find(|(at, text)| *at >= since && why == format!("{text}; {PERMISSION_ADVICE}"));
        found.map(|(_, text)| text.clone())
    }

    /// Returns the server's error once it has denied the subscription to replies. Every request then times out.
    pub(super) async fn wait_for_inbox_denial(&self) -> String {
        let mut denial = self.inbox_denial.subscribe();
        denial.wait_for(Option::is_some).await.ok().and_then(|text| text.clone()).unwrap_or_default()
    }
}

/// A NATS connection for uses other than the bus.
#[derive(Clone)]
pub struct Connection {
    /// The client.
    pub client: Client,
    pub(super) health: Arc<ConnectionHealth>,
    tls_first: bool,
}

impl Connection {
    /// Connects. The stream options are ignored.
    ///
    /// # Errors
    /// When no server can be reached, the login fails, or the server is older than the bus needs (2.11).
    pub async fn open(options: &NatsOptions) -> Result<Connection> {
        Connection::open_bus(&options.clone().into()).await
    }

    /// Connects to servers whose streams are scanned.
    ///
    /// # Errors
    /// When no server can be reached, the login fails, or the server is older than 2.10.
    pub async fn open_target(settings: &NatsSettings) -> Result<Connection> {
        Connection::open_at_least(settings, 10, "trimtab").await
    }

    pub(super) async fn open_bus(settings: &NatsSettings) -> Result<Connection> {
        // Leases need per-message TTLs, and publishes need an expected sequence on another subject. An older server
        // would ignore both headers.
        Connection::open_at_least(settings, 11, "the bus").await
    }

    async fn open_at_least(settings: &NatsSettings, minor: i64, needed_by: &str) -> Result<Connection> {
        let options = &settings.options;
        let wants_tls = options.tls.required || options.servers.iter().any(|url| url.trim().starts_with("tls://"));
        let (what, addresses) = (options.connect_description(), servers::parse(options)?);
        let mut tls_first = settings.tls_first;
        loop {
            let health = Arc::new(ConnectionHealth::new(options));
            let connect = Connection::client_options(options, Arc::clone(&health), &what).await?;
            let connect = if tls_first { connect.tls_first() } else { connect };
            match connect.max_reconnects(options.brief.then_some(addresses.len())).connect(addresses.clone()).await {
                Ok(client) => {
                    servers::require_version(&client, minor, needed_by, &what)?;
                    return Ok(Connection { client, health, tls_first });
                }
                Err(error) if wants_tls && !tls_first && lacks_greeting(&error) => {
                    tracing::info!("no greeting from NATS; retrying with TLS first (set tls_first to skip this wait)");
                    tls_first = true;
                }
                Err(error) => return Err(connect_error(what, &error, tls_first)),
            }
        }
    }

    async fn client_options(
        options: &NatsOptions,
        health: Arc<ConnectionHealth>,
        what: &str,
    ) -> Result<ConnectOptions> {
        let connect = with_credentials(options, what)
            .await?
            .event_callback(move |event| {
                health.record_event(&event);
                async {}
            })
            .reconnect_delay_callback(reconnect_delay)
            .ping_interval(Duration::from_secs(10))
            .request_timeout(Some(REQUEST_TIMEOUT))
            // Subjects consist of validated tokens only; see `validate::event`.
            .skip_subject_validation(true)
            .subscription_capacity(65_536)
            .name(&options.name);
        let connect = with_tls(connect, options, what).await?;
        Ok(match &options.inbox_prefix {
            Some(prefix) => connect.custom_inbox_prefix(prefix),
            None => connect,
        })
    }

    /// Whether the TLS handshake came before the server's greeting, as configured or detected.
    pub fn is_tls_first(&self) -> bool {
        self.tls_first
    }

    /// The permission error that the server has reported for `subject` since `since`, if any. The denied request itself
    /// just times out.
    pub fn refusal(&self, subject: &str, since: std::time::Instant) -> Option<String> {
        self.health.refusal(&subject.to_lowercase(), since.into())
    }
}

async fn with_credentials(options: &NatsOptions, what: &str) -> Result<ConnectOptions> {
    let connect = ConnectOptions::new();
    let unreadable = |path: &PathBuf, e: std::io::Error| {
        refused(what, format!("cannot use the credentials in {}: {e}", path.display()))
    };
    let credentials = match &options.credentials {
        Credentials::None => Credentials::from_url(&options.url()).map_err(|why| refused(what, why))?,
        given => given.clone(),
    };
    let secret = |path| read_input(path, what, |path| Input::Secret.read_text(path));
    Ok(match &credentials {
        Credentials::None => connect,
        Credentials::UserPassword { user, password } => connect.user_and_password(user.clone(), password.clone()),
        Credentials::Token(token) => connect.token(token.clone()),
        Credentials::NkeySeedFile(path) => {
            let seed = secret(path).await?;
            connect.nkey(seed.trim().to_owned())
        }
        Credentials::CredsFile(path) => connect.credentials(&secret(path).await?).map_err(|e| unreadable(path, e))?,
    })
}

/// Reads on another thread: a pipe can block, and the caller must remain cancellable.
async fn read_input<T: Send + 'static>(
    path: &Path,
    what: &str,
    read: fn(&Path) -> std::result::Result<T, InputError>,
) -> Result<T> {
    let path = path.to_owned();
    let result = tokio::task::spawn_blocking(move || read(&path)).await.map_err(|e| refused(what, e))?;
    result.map_err(|e| refused(what, e))
}

async fn with_tls(mut connect: ConnectOptions, options: &NatsOptions, what: &str) -> Result<ConnectOptions> {
    let tls = &options.tls;
    // The client opens these files on every connection, and reports a missing one without its name.
    let pem = |path| read_input(path, what, |path| Input::Pem.plain_file(path));
    if let Some(ca) = &tls.ca {
        connect = connect.add_root_certificates(pem(ca).await?);
    }
    match (&tls.cert, &tls.key) {
        (Some(cert), Some(key)) => connect = connect.add_client_certificate(pem(cert).await?, pem(key).await?),
        (None, None) => {}
        _ => {
            let why = "a client certificate needs both a certificate file and a key file, but only one is given";
            return Err(refused(what, why));
        }
    }
    Ok(connect.require_tls(tls.required))
}

/// Whether the server closed the connection without a greeting, as one with `handshake_first` does. The client has no
/// error kind for that.
fn lacks_greeting(error: &ConnectError) -> bool {
    format_error_chain(error).contains("expected INFO, got nothing")
}

fn connect_error(what: String, error: &ConnectError, tls_first: bool) -> BusError {
    use async_nats::ConnectErrorKind as Kind;
    let why = format_error_chain(error);
    match error.kind() {
        Kind::Authentication | Kind::AuthorizationViolation => refused(what, format!("{why}; {LOGIN_ADVICE}")),
        Kind::Tls => refused(what, format!("{why}; check the certificates on both sides")),
        Kind::ServerParse => refused(what, why),
        _ if !tls_first && lacks_greeting(error) => {
            unavailable(what, format!("{why}; if the server has handshake_first, give --tlsfirst or set tls_first"))
        }
        _ => match TLS_ADVICE.iter().find(|(symptom, _)| why.contains(symptom)) {
            Some((_, advice)) => unavailable(what, format!("{why}; {advice}")),
            None => unavailable(what, why),
        },
    }
}

/// Exponential backoff with jitter, so that workers that lose the same server do not all reconnect together.
fn reconnect_delay(attempt: usize) -> Duration {
    let most_ms = 100u64 << attempt.saturating_sub(1).min(5);
    let wait_ms = if attempt <= 1 { 0 } else { most_ms / 2 };
    Duration::from_millis(wait_ms) + jitter(Duration::from_millis(most_ms / 2))
}

/// A random duration between zero and `most`.
pub(crate) fn jitter(most: Duration) -> Duration {
    // The low bits of a UUIDv7 are random, which saves a dependency on a random number generator.
    let random = uuid::Uuid::now_v7().as_u128() as u32;
    most.mul_f64(f64::from(random) / f64::from(u32::MAX))
}

/// Formats an error with its sources.
pub(crate) fn format_error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(error) = source {
        let more = error.to_string();
        // Most `async-nats` errors already include their source.
        if !text.contains(&more) {
            text.push_str(": ");
            text.push_str(&more);
        }
        source = error.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reconnecting_backs_off_to_seconds() {
        assert!(reconnect_delay(1) <= Duration::from_millis(50));
        for attempt in 2..100 {
            assert!(reconnect_delay(attempt) <= Duration::from_millis(3_200));
        }
        assert!(reconnect_delay(50) >= Duration::from_millis(1_600));
    }
}
