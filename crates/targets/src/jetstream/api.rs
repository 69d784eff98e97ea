//! Connections to NATS and single requests to the JetStream API.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_nats::{Client, Request, RequestErrorKind};
use bytes::Bytes;
use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde_json::Value;
use trimtab_target_api::internal::{ServerTime, response_timeout};
use trimtab_target_api::{Class, Result, TargetError};

use super::names::is_token;
use super::responses::ErrorEnvelope;
use crate::call_span::CallSpan;
use crate::outgoing::{self, Checked, Condition};

/// The timeout for one request. Servers wait up to 4 s for each other when they build a list.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(6);
/// How often a pending request is checked for a permissions error.
const REFUSAL_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the timeout of a request to a subject.
pub type RequestTimeout = fn(&str) -> Duration;

pub(super) const DEFAULT_TIMEOUT: RequestTimeout = |_| response_timeout(REQUEST_TIMEOUT);

/// Returns the permissions error that the server has reported for a subject since the given instant, if any. The server
/// reports such errors separately and never responds to the request.
pub type RefusalLookup = Arc<dyn Fn(&str, Instant) -> Option<String> + Send + Sync>;

/// A NATS connection with access to its permissions errors.
#[derive(Clone)]
pub struct NatsConnection {
    /// The NATS client.
    pub client: Client,
    /// Looks up the permissions errors of this connection.
    pub refusal: RefusalLookup,
}

/// Opens a connection for one action. The connection must not reconnect indefinitely, because a buffered request must
/// never reach the server after the consumer's pause has ended.
pub type Connector = Arc<dyn Fn() -> BoxFuture<'static, std::result::Result<NatsConnection, String>> + Send + Sync>;

/// The JetStream API over one connection. Requests are never retried.
#[derive(Clone, Copy)]
pub(super) struct Api<'a> {
    pub(super) connection: &'a NatsConnection,
    pub(super) prefix: &'a str,
    pub(super) timeout: RequestTimeout,
}

/// What must hold directly before a request is sent.
pub(super) struct Checks<'a> {
    pub(super) checked: Checked<'a>,
    pub(super) server_time: Option<ServerTime>,
    pub(super) condition: Option<Condition<'a>>,
}

impl Checks<'_> {
    const NONE: Self = Checks { checked: Checked::No, server_time: None, condition: None };
}

impl Api<'_> {
    /// Sends one request to `<prefix>.<tail>`. An API error in the response becomes an error.
    pub(super) async fn request(&self, tail: &str, body: &Value) -> Result<Bytes> {
        self.request_checked(tail, body, Checks::NONE).await
    }

    pub(super) async fn request_checked(&self, tail: &str, body: &Value, checks: Checks<'_>) -> Result<Bytes> {
        let subject = format!("{}.{tail}", self.prefix);
        let span = CallSpan::rpc("jetstream", operation_of(tail), Some(&subject));
        let response = span.run(self.send_checked(&subject, body, checks)).await?;
        // List responses are large, so they are parsed here only if they may contain an error.
        if memchr::memmem::find(&response, b"\"error\"").is_none() {
            return Ok(response);
        }
        let head: ErrorEnvelope = parse_response(tail, &response)?;
        span.fail_if(head.error.is_some());
        match head.error {
            None => Ok(response),
            Some(e) => {
                let class = match e.code {
                    404 => Class::Gone,
                    503 => Class::Transient,
                    _ => Class::Refused,
                };
                let why = format!("{} (code {}, error {})", e.description, e.code, e.err_code);
                Err(TargetError::new(class, describe_request(tail), why))
            }
        }
    }

    /// Sends one request and parses its response.
    pub(super) async fn request_json<T: DeserializeOwned>(&self, tail: &str, body: &Value) -> Result<T> {
        parse_response(tail, &self.request(tail, body).await?)
    }

    /// Sends one request to any subject and returns the raw response.
    pub(super) async fn send(&self, subject: &str, body: &Value) -> Result<Bytes> {
        CallSpan::rpc("nats", "request", Some(subject)).run(self.send_checked(subject, body, Checks::NONE)).await
    }

    async fn send_checked(&self, subject: &str, body: &Value, checks: Checks<'_>) -> Result<Bytes> {
        let (started, timeout) = (Instant::now(), (self.timeout)(subject));
        let payload = if body.is_null() { Bytes::new() } else { Bytes::from(body.to_string()) };
        let request = Request::new().payload(payload).timeout(Some(timeout));
        let Checks { checked, server_time, condition } = checks;
        let response = outgoing::nats(checked, server_time, condition, &self.connection.client, subject, request);
        tokio::pin!(response);
        let error = loop {
            tokio::select! {
                response = &mut response => match response? {
                    Ok(message) => return Ok(message.payload),
                    Err(e) => break e,
                },
                () = tokio::time::sleep(REFUSAL_POLL_INTERVAL) => {
                    if let Some(why) = (self.connection.refusal)(subject, started) {
                        return Err(TargetError::new(Class::Refused, describe_request(subject), why));
                    }
                }
            }
        };
        let why = match error.kind() {
            RequestErrorKind::TimedOut => format!("no response within {} s", timeout.as_secs()),
            RequestErrorKind::NoResponders if self.prefix != "$JS.API" => {
                "no server responded; check the JetStream domain (--js-domain, jetstream.domain) and the leaf \
                     node's connection"
                    .to_owned()
            }
            RequestErrorKind::NoResponders => {
                "no server responded; check that JetStream is enabled on the servers and for this account".to_owned()
            }
            _ => error.to_string(),
        };
        Err(TargetError::new(Class::Transient, describe_request(subject), why))
    }
}

/// An API call without the names of its stream and consumer, such as `STREAM.PURGE`.
fn operation_of(tail: &str) -> &str {
    let tokens = if matches!(tail.split('.').nth(1), Some("MSG" | "DURABLE")) { 3 } else { 2 };
    tail.match_indices('.').nth(tokens - 1).map_or(tail, |(end, _)| &tail[..end])
}

pub(super) fn describe_request(tail: &str) -> String {
    format!("requesting {tail} from NATS")
}

pub(super) fn parse_response<'a, T: serde::Deserialize<'a>>(tail: &str, response: &'a [u8]) -> Result<T> {
    serde_json::from_slice(response).map_err(|e| {
        TargetError::new(Class::Invalid, describe_request(tail), format!("cannot parse the response: {e}"))
    })
}

/// Checks that a name is a single subject token, so that a request cannot address another resource.
pub(super) fn check_name(name: &str) -> Result<&str> {
    let why = "not a valid stream or consumer name";
    if is_token(name) {
        Ok(name)
    } else {
        Err(TargetError::new(Class::Invalid, format!("validating the name {name:?}"), why))
    }
}
