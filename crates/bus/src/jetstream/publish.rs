//! Publishes to a stream, with retries for transient failures and backpressure when the stream is full.

use std::time::Duration;

use async_nats::header::HeaderName;
use async_nats::{HeaderMap, HeaderValue, Request, RequestErrorKind};
use bytes::Bytes;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use trimtab_events::Event;

use super::connect::{REQUEST_TIMEOUT, format_error_chain, jitter};
use super::link::{ApiError, Link};
use crate::error::{refused, unavailable};
use crate::{BusError, Published, Result, Role};

/// "maximum messages exceeded", "maximum bytes exceeded" and "maximum messages per subject exceeded" share this code.
const STORE_FAILED: u64 = 10_077;
/// The subject's last sequence is not the expected one.
const WRONG_SEQUENCE: u64 = 10_071;
/// A message with the same id or subject is still being replicated, which can be an earlier attempt of this write. Or
/// the stream's inbound queue is full.
const BUSY: [u64; 3] = [10_158, 10_164, 10_167];

const FIRST_DELAY: Duration = Duration::from_millis(20);
const LONGEST_DELAY: Duration = Duration::from_secs(2);
/// The longest pause before a full stream is tried again.
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// Limits the publishes in flight to one stream. The limit grows by one with each success and is halved when the stream
/// is full. All publishers then pause together instead of retrying individually. (With a fixed window of 256 and a slow
/// consumer, 10,000 events caused 14,651 rejected publishes.)
pub(super) struct PublishWindow {
    most: usize,
    permits: Semaphore,
    state: Mutex<WindowState>,
}

struct WindowState {
    limit: usize,
    paused_until: Option<Instant>,
    delay: Duration,
}

impl PublishWindow {
    pub(super) fn new(most: usize) -> PublishWindow {
        let most = most.clamp(1, 4_096);
        let state = WindowState { limit: most, paused_until: None, delay: FIRST_DELAY };
        PublishWindow { most, permits: Semaphore::new(most), state: Mutex::new(state) }
    }

    /// Waits for a permit. Returns `None` if there is none before the deadline.
    async fn enter(&self, deadline: Instant) -> Option<SemaphorePermit<'_>> {
        loop {
            let paused_until = self.state.lock().paused_until;
            if let Some(until) = paused_until.filter(|until| *until > Instant::now()) {
                sleep_until(until.min(deadline)).await;
                if until > deadline {
                    return None;
                }
            }
            // The semaphore is never closed. Trying first avoids a timer when a permit is free.
            let permit = match self.permits.try_acquire() {
                Ok(permit) => permit,
                Err(_) => timeout_at(deadline, self.permits.acquire()).await.ok()?.ok()?,
            };
            // A pause may have started during the wait for the permit.
            if self.state.lock().paused_until.is_none_or(|until| until <= Instant::now()) {
                return Some(permit);
            }
        }
    }

    /// Releases the permit and adjusts the window. Returns the result if the attempt succeeded.
    fn leave(&self, permit: SemaphorePermit<'_>, attempt: &Attempt) -> Option<Published> {
        drop(permit);
        match attempt {
            Attempt::Stored { duplicate, .. } => {
                self.record_success();
                Some(if *duplicate { Published::Duplicate } else { Published::Stored })
            }
            Attempt::WrongSequence => Some(Published::Outstanding),
            Attempt::Full => {
                self.record_full();
                None
            }
            Attempt::Transient(_) | Attempt::Permanent(_) => None,
        }
    }

    fn record_full(&self) {
        let now = Instant::now();
        let mut state = self.state.lock();
        if state.paused_until.is_some_and(|until| until > now) {
            // The other publishes in flight get the same error. Count it once.
            return;
        }
        let take = state.limit - (state.limit / 2).max(1);
        state.limit -= self.permits.forget_permits(take);
        state.paused_until = Some(now + state.delay / 2 + jitter(state.delay / 2));
        state.delay = (state.delay * 2).min(LONGEST_PAUSE);
    }

    fn record_success(&self) {
        let mut state = self.state.lock();
        state.delay = FIRST_DELAY;
        if state.limit < self.most {
            state.limit += 1;
            self.permits.add_permits(1);
        }
    }
}

/// The subject that an event is published to.
pub(super) fn subject_of(role: Role, event: &Event, shard: u32) -> String {
    let Event { target, action, key, .. } = event;
    match role {
        Role::Scanner => format!("trimtab.req.{target}"),
        Role::Decider => format!("trimtab.cand.{target}.{action}.{shard}"),
        Role::Executor => format!("trimtab.dec.{target}.{action}.{shard}.{key}"),
        Role::Audit => format!("trimtab.res.{target}.{action}"),
        Role::Recovery => format!("trimtab.job.{target}.{shard}.{key}"),
        Role::Finisher => format!("trimtab.rep.{target}.{action}"),
    }
}

/// The headers of an event. `id` replaces the event's own id for deduplication.
pub(super) fn headers_of(
    role: Role,
    event: &Event,
    id: Option<&str>,
    shard: u32,
    encoding: Option<&'static str>,
) -> HeaderMap {
    let mut headers = HeaderMap::new();
    // Constant header names cost nothing at run time.
    headers.insert(const { HeaderName::from_static("Content-Type") }, "application/cloudevents+json");
    if let Some(encoding) = encoding {
        headers.insert(const { HeaderName::from_static(super::compression::ENCODING) }, encoding);
    }
    for (name, value) in [("traceparent", &event.traceparent), ("tracestate", &event.tracestate)] {
        // A value that is not a valid header is still available in the event itself.
        if let Some(value) = value.as_deref().and_then(|value| value.parse::<HeaderValue>().ok()) {
            headers.insert(name, value);
        }
    }
    if role == Role::Recovery {
        // The stream allows one message per key. There is no message id, because a dead-lettered job may be requested
        // again immediately.
    } else if role == Role::Executor {
        // Require that the key has no message for any action. The stream's limit of one message per subject would allow
        // two different actions on one resource, so it is only a second safeguard.
        headers.insert(async_nats::header::NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, "0");
        let any_action = format!("trimtab.dec.{}.*.{shard}.{}", event.target, event.key);
        headers.insert(const { HeaderName::from_static("Nats-Expected-Last-Subject-Sequence-Subject") }, any_action);
    } else {
        headers.insert(async_nats::header::NATS_MESSAGE_ID, id.unwrap_or(&event.id));
    }
    headers
}

/// The result of one publish attempt.
pub(crate) enum Attempt {
    /// The message is in the stream.
    Stored {
        /// The message's stream sequence.
        sequence: u64,
        /// An earlier publish had already stored the message.
        duplicate: bool,
    },
    /// The subject's last sequence is not the expected one.
    WrongSequence,
    /// The stream is full.
    Full,
    /// A failure that a retry may fix.
    Transient(String),
    /// A failure that a retry cannot fix.
    Permanent(String),
}

#[derive(Deserialize)]
struct PublishAck {
    seq: Option<u64>,
    #[serde(default)]
    duplicate: bool,
    error: Option<ApiError>,
}

impl Link {
    /// Publishes once and waits for the acknowledgement.
    pub(crate) async fn attempt(&self, subject: &str, headers: HeaderMap, payload: Bytes) -> Attempt {
        let started = Instant::now();
        // The client's own timeout does not cover sending, which can block indefinitely while it is disconnected.
        let request = Request::new().headers(headers).payload(payload).timeout(None);
        let reply = tokio::select! {
            biased;
            why = self.health.wait_for_refusal(subject, started) => return Attempt::Permanent(why),
            reply = timeout(REQUEST_TIMEOUT, self.client.send_request(subject.to_owned(), request)) => reply,
        };
        let error = match reply {
            Ok(Ok(reply)) => return parse_ack(&reply.payload),
            Ok(Err(error)) => error,
            Err(_) => return Attempt::Transient("timed out waiting for the publish acknowledgement".to_owned()),
        };
        let cause = format_error_chain(&error);
        match error.kind() {
            RequestErrorKind::NoResponders => Attempt::Transient(format!(
                "no stream listens on {subject}: the stream is missing (run `trimtab nats setup`) or is electing a \
                 leader"
            )),
            RequestErrorKind::MaxPayloadExceeded => {
                Attempt::Permanent(format!("{cause}; raise max_payload of the servers to 1 MB"))
            }
            _ => Attempt::Transient(cause),
        }
    }
}

fn parse_ack(payload: &[u8]) -> Attempt {
    match serde_json::from_slice(payload) {
        Ok(PublishAck { error: Some(error), .. }) => classify_error(&error),
        Ok(PublishAck { seq: Some(sequence), duplicate, .. }) => Attempt::Stored { sequence, duplicate },
        Ok(_) => Attempt::Transient("the publish acknowledgement has no sequence".to_owned()),
        Err(e) => Attempt::Transient(format!("invalid publish acknowledgement: {e}")),
    }
}

fn classify_error(ack: &ApiError) -> Attempt {
    let (code, text) = (ack.error_code().0, ack.to_string());
    if code == WRONG_SEQUENCE {
        Attempt::WrongSequence
    } else if code == STORE_FAILED && text.contains("per subject exceeded") {
        // The key is already queued. A full stream also returns this error for a key that it holds.
        Attempt::WrongSequence
    } else if code == STORE_FAILED && text.contains("exceeded") {
        Attempt::Full
    } else if ack.code() == 503 || BUSY.contains(&code) {
        Attempt::Transient(text)
    } else {
        Attempt::Permanent(text)
    }
}

/// Publishes one message, retrying until `timeout` has passed. A sequence mismatch is [`Published::Outstanding`].
pub(super) async fn publish_with_retry(
    link: &Link,
    window: &PublishWindow,
    what: &str,
    subject: &str,
    headers: impl Fn() -> HeaderMap,
    payload: Bytes,
    timeout: Duration,
) -> Result<Published> {
    let deadline = Instant::now() + timeout;
    let full = || BusError::Full { queue: what.to_owned() };
    let operation = || format!("publish to {what} ({subject})");
    let mut delay = FIRST_DELAY;
    let mut last: Option<String> = None;
    let mut failures = 0_u32;
    loop {
        let Some(permit) = window.enter(deadline).await else {
            return Err(last.map_or_else(full, |why| unavailable(operation(), why)));
        };
        let attempt = link.attempt(subject, headers(), payload.clone()).await;
        if let Some(published) = window.leave(permit, &attempt) {
            return Ok(published);
        }
        match attempt {
            Attempt::Permanent(why) => return Err(refused(operation(), why)),
            Attempt::Stored { .. } | Attempt::WrongSequence | Attempt::Full => last = None,
            Attempt::Transient(why) => {
                if Instant::now() >= deadline {
                    return Err(unavailable(operation(), why));
                }
                failures += 1;
                if u32::is_power_of_two(failures) {
                    tracing::warn!(what, subject, why, failures, "publish failed; retrying");
                }
                last = Some(why);
                sleep(delay / 2 + jitter(delay / 2)).await;
                delay = (delay * 2).min(LONGEST_DELAY);
            }
        }
        if last.is_none() && Instant::now() >= deadline {
            return Err(full());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_ack_with_a_sequence_counts_as_stored() {
        let parse = |text: &str| parse_ack(text.as_bytes());
        let stored = parse(r#"{"stream":"S","domain":"d","seq":7}"#);
        assert!(matches!(stored, Attempt::Stored { sequence: 7, duplicate: false }));
        let twice = parse(r#"{"stream":"S","seq":7,"duplicate":true}"#);
        assert!(matches!(twice, Attempt::Stored { sequence: 7, duplicate: true }));
        let error = r#"{"code":503,"err_code":10077,"description":"maximum messages exceeded"}"#;
        assert!(matches!(parse(&format!(r#"{{"error":{error},"stream":"S","seq":0}}"#)), Attempt::Full));
        for other in ["", "{}", "[]", r#"{"stream":"S"}"#, r#"{"seq":-1}"#, "+OK"] {
            assert!(matches!(parse(other), Attempt::Transient(_)), "{other}");
        }
    }

    #[test]
    fn busy_stream_is_retried_and_invalid_message_is_not() {
        let parse = |code: u16, err_code: u64, description: &str| {
            let error = serde_json::json!({ "code": code, "err_code": err_code, "description": description });
            parse_ack(serde_json::json!({ "error": error, "stream": "S", "seq": 0 }).to_string().as_bytes())
        };
        assert!(matches!(parse(409, 10_158, "duplicate message id is in process"), Attempt::Transient(_)));
        assert!(matches!(parse(429, 10_167, "too many requests"), Attempt::Transient(_)));
        assert!(matches!(parse(400, 10_054, "message size exceeds maximum allowed"), Attempt::Permanent(_)));
    }

    #[test]
    fn write_in_flight_is_no_conflict() {
        let classify = |code: u64| {
            classify_error(&serde_json::from_value(serde_json::json!({ "code": 400, "err_code": code })).unwrap())
        };
        assert!(matches!(classify(10_164), Attempt::Transient(_)));
        assert!(matches!(classify(10_071), Attempt::WrongSequence));
    }
}
