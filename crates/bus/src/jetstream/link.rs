//! The bus's connection, and JetStream API calls with retries.

use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream::context::{RequestError, RequestErrorKind};
use async_nats::jetstream::response::Response;
use async_nats::{Client, jetstream};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::connect::{Connection, ConnectionHealth, REQUEST_TIMEOUT, format_error_chain};
use super::options::NatsSettings;
use crate::error::{refused, unavailable};
use crate::{BusError, Result};

/// How long a request is retried after transient failures such as a leader election or a restart.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);

/// "No suitable peers for placement". A cluster also reports this after a server has started or reconnected, until that
/// server's next heartbeat, which takes up to 10 s.
const NO_SUITABLE_PEERS: u64 = 10005;

const STREAM_NOT_FOUND: u64 = 10_059;

const INBOX_ADVICE: &str = "set nats.inbox_prefix (or TRIMTAB_NATS__INBOX_PREFIX) to the prefix on which this user may \
                            receive replies; for the users of deploy/nats, that is _INBOX_ and the user's name";
const CREATE_ADVICE: &str = "this user may not set up the bus; run `trimtab nats setup` as one that may, and set \
                             nats.create = false (or TRIMTAB_NATS__CREATE=false) for this one";

pub(super) fn is_absent(error: &ApiError) -> bool {
    error.error_code().0 == STREAM_NOT_FOUND
}

/// The error for a server's reply. A bus that an earlier release set up can lack a stream.
pub(super) fn refusal(what: &str, error: &ApiError) -> BusError {
    let advice = if is_absent(error) { "; run `trimtab nats setup` to create it" } else { "" };
    refused(what, format!("{error}{advice}"))
}

/// A connection to the bus, shared by its publishers, pullers and store.
#[derive(Clone)]
pub(crate) struct Link {
    pub(crate) client: Client,
    pub(crate) context: jetstream::Context,
    pub(crate) health: Arc<ConnectionHealth>,
    /// `$JS.<domain>.API`, if the bus is in a domain.
    domain_prefix: Option<Arc<str>>,
}

/// An empty request body. Some API calls reject `null`.
#[derive(Serialize)]
pub(crate) struct Empty {}

/// An error reply of the JetStream API.
pub(crate) type ApiError = jetstream::Error;

impl Link {
    pub(crate) async fn connect(settings: &NatsSettings) -> Result<Link> {
        let Connection { client, health, .. } = Connection::open_bus(settings).await?;
        let domain_prefix: Option<Arc<str>> = settings.domain.as_ref().map(|name| format!("$JS.{name}.API").into());
        let context = jetstream::context::ContextBuilder::new()
            .timeout(REQUEST_TIMEOUT)
            .api_prefix(domain_prefix.as_deref().unwrap_or("$JS.API"))
            .build(client.clone());
        Ok(Link { client, context, health, domain_prefix })
    }

    /// The full subject of a JetStream API call.
    pub(crate) fn api_subject(&self, call: &str) -> String {
        format!("{}.{call}", self.domain_prefix.as_deref().unwrap_or("$JS.API"))
    }

    /// The subject for writing a key. Leaf nodes do not forward `$KV.>` to another domain.
    pub(crate) fn write_subject(&self, key_subject: String) -> String {
        match &self.domain_prefix {
            Some(prefix) => format!("{prefix}.{key_subject}"),
            None => key_subject,
        }
    }

    /// [`Link::api`] for a call whose error reply is a refusal.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        what: &str,
        subject: &str,
        body: &impl Serialize,
    ) -> Result<T> {
        self.api(what, subject, body).await?.map_err(|error| refusal(what, &error))
    }

    /// Reads the configuration and state of a stream that must exist.
    pub(crate) async fn read_stream<T: DeserializeOwned>(&self, what: &str, stream: &str) -> Result<T> {
        self.call(what, &format!("STREAM.INFO.{stream}"), &Empty {}).await
    }

    /// Calls the JetStream API and retries transient failures. The inner error is the server's reply.
    pub(crate) async fn api<T: DeserializeOwned>(
        &self,
        what: &str,
        subject: &str,
        request: &impl Serialize,
    ) -> Result<std::result::Result<T, ApiError>> {
        let started = Instant::now();
        let mut delay = Duration::from_millis(50);
        loop {
            let reply = tokio::select! {
                reply = self.context.request::<_, _, Response<T>>(subject.to_owned(), request) => reply,
                denial = self.health.wait_for_inbox_denial() => {
                    return Err(refused(what, format!("{denial}; {INBOX_ADVICE}")));
                }
            };
            let why = match reply {
                Ok(Response::Ok(answer)) => return Ok(Ok(answer)),
                Ok(Response::Err { error })
                    if error.error_code().0 == NO_SUITABLE_PEERS && started.elapsed() <= RETRY_TIMEOUT =>
                {
                    error.to_string()
                }
                Ok(Response::Err { error }) if error.code() != 503 => return Ok(Err(error)),
                Ok(Response::Err { error }) => error.to_string(),
                Err(e) => self.request_error(what, subject, started, &e)?,
            };
            if started.elapsed() > RETRY_TIMEOUT {
                return Err(unavailable(what, why));
            }
            tokio::time::sleep(delay).await;
            delay = (delay * 2).min(Duration::from_secs(2));
        }
    }

    /// Runs a step that only `nats.create` causes. If it is denied, the fix is that setting, not a wider permission.
    pub(super) async fn creating<T>(&self, step: impl Future<Output = Result<T>>) -> Result<T> {
        let started = Instant::now();
        step.await.map_err(|error| match &error {
            BusError::Refused { what, why } => match self.health.denial_behind(why, started) {
                Some(denial) => refused(what, format!("{denial}; {CREATE_ADVICE}")),
                None => error,
            },
            _ => error,
        })
    }

    /// The permission error for an API call, if the server has sent one.
    pub(super) fn denial(&self, subject: &str, since: Instant) -> Option<String> {
        // A server of the domain removes the domain from the subject before it checks permissions.
        let subjects = [self.api_subject(subject), format!("$JS.API.{subject}")];
        subjects.iter().find_map(|sent| self.health.refusal(sent, since))
    }

    fn request_error(&self, what: &str, subject: &str, started: Instant, error: &RequestError) -> Result<String> {
        match error.kind() {
            RequestErrorKind::TimedOut => match self.denial(subject, started) {
                Some(why) => Err(refused(what, why)),
                None => Ok(format!("no answer within {REQUEST_TIMEOUT:?}")),
            },
            RequestErrorKind::NoResponders => Ok(format!(
                "no server answers {}; check that JetStream is enabled for this account, and check nats.domain",
                self.api_subject(subject)
            )),
            _ => Ok(format_error_chain(error)),
        }
    }
}
