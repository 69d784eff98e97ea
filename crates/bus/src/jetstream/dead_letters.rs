//! Dead letters on NATS. They are stored in `TT_DLQ` as the original bytes with the reason in headers, so that they can
//! be read with `nats stream get` and republished unchanged.

use std::time::Duration;

use async_nats::header::HeaderMap;
use async_nats::jetstream::stream::Info;
use async_nats::jetstream::{AckKind, Message};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use trimtab_events::Event;

use super::compression;
use super::connect::format_error_chain;
use super::link::Link;
use super::publish::{PublishWindow, publish_with_retry};
use super::stored_message::StoredMessage;
use super::streams::{ADVISORIES, DEAD_LETTERS, JANITOR, stream_of};
use crate::dead_letter::{format_payload, max_deliver_reason};
use crate::error::unavailable;
use crate::validate::is_token;
use crate::{DeadLetter, Result, Role};

/// Longer reasons are truncated.
const MAX_REASON_BYTES: usize = 4 * 1024;
/// Space reserved for headers. A payload that would not leave this much is truncated.
const HEADER_BYTES: usize = 8 * 1024;
/// Short, because the event stays in its queue if the dead letter cannot be stored.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(30);
/// Concurrent message reads.
const CONCURRENT_READS: usize = 32;
/// The most advisories that one janitor pass handles.
const ADVISORIES_PER_PASS: usize = 1_000;

/// The number of dead letters, and the server's time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeadLetterStats {
    /// The number of dead letters.
    pub dead: u64,
    /// The clock of the server that replied. Servers before 2.10 do not report it.
    pub clock: Option<std::time::SystemTime>,
}

/// The dead-letter stream.
pub(super) struct DeadLetters {
    link: Link,
    window: PublishWindow,
}

/// The headers of a dead letter.
struct DeadLetterHeaders<'a> {
    role: &'a str,
    why: &'a str,
    tries: u64,
    /// Derived from the source message, so that dead-lettering it twice stores one copy.
    id: String,
}

impl DeadLetters {
    pub(super) fn new(link: &Link) -> DeadLetters {
        DeadLetters { link: link.clone(), window: PublishWindow::new(64) }
    }

    pub(super) fn client(&self) -> &async_nats::Client {
        &self.link.client
    }

    async fn write(&self, meta: DeadLetterHeaders<'_>, bytes: &Bytes) -> Result<()> {
        tracing::error!(role = meta.role, tries = meta.tries, why = meta.why, "event moved to the dead letters");
        let target = Event::from_bytes(bytes).ok().map(|event| event.target);
        let target = target.as_deref().filter(|target| is_token(target)).unwrap_or("unknown");
        let subject = format!("trimtab.dlq.{}.{target}", meta.role);
        let max_payload = self.link.client.max_payload().saturating_sub(HEADER_BYTES);
        let mut why = to_header_value(meta.why);
        let mut payload = bytes.clone();
        if payload.len() > max_payload {
            why.push_str(&format!(" (only the first {max_payload} of {} bytes are kept)", payload.len()));
            payload.truncate(max_payload);
        }
        let at_ms = crate::wall_clock_ms().to_string();
        let headers = || {
            let mut headers = HeaderMap::new();
            headers.insert("Content-Type", "application/cloudevents+json");
            headers.insert(async_nats::header::NATS_MESSAGE_ID, meta.id.as_str());
            headers.insert("Trimtab-Role", meta.role);
            headers.insert("Trimtab-Why", why.as_str());
            headers.insert("Trimtab-Tries", meta.tries.to_string());
            headers.insert("Trimtab-At-Ms", at_ms.as_str());
            headers
        };
        publish_with_retry(&self.link, &self.window, DEAD_LETTERS, &subject, headers, payload, PUBLISH_TIMEOUT)
            .await
            .map(drop)
    }

    /// Reads the newest `limit` dead letters, oldest first.
    pub(super) async fn read(&self, limit: usize) -> Result<Vec<DeadLetter>> {
        let what = "read dead letters";
        let state = self.link.read_stream::<Info>(what, DEAD_LETTERS).await?.state;
        let mut dead_letters: Vec<DeadLetter> = stream::iter((state.first_sequence.max(1)..=state.last_sequence).rev())
            .map(|sequence| self.link.raw_message(what, DEAD_LETTERS, sequence))
            .buffered(CONCURRENT_READS)
            .try_filter_map(|found| async move { Ok(found.as_ref().map(to_dead_letter)) })
            .take(limit)
            .try_collect()
            .await?;
        dead_letters.reverse();
        Ok(dead_letters)
    }

    /// Reads the number of dead letters and the server's time.
    pub(super) async fn dead_letter_stats(&self) -> Result<DeadLetterStats> {
        #[derive(serde::Deserialize)]
        struct State {
            messages: u64,
        }
        #[derive(serde::Deserialize)]
        struct StreamInfo {
            state: State,
            ts: Option<jiff::Timestamp>,
        }
        let info: StreamInfo = self.link.read_stream("count dead letters", DEAD_LETTERS).await?;
        Ok(DeadLetterStats { dead: info.state.messages, clock: info.ts.and_then(|ts| ts.try_into().ok()) })
    }

    /// Reads one dead letter. Its id is its stream sequence.
    pub(super) async fn get(&self, id: &str) -> Result<Option<DeadLetter>> {
        let Ok(sequence) = id.parse() else { return Ok(None) };
        let found = self.link.raw_message(&format!("read dead letter {id}"), DEAD_LETTERS, sequence).await?;
        Ok(found.as_ref().map(to_dead_letter))
    }

    /// Deletes a dead letter. Returns false if it does not exist.
    pub(super) async fn forget(&self, id: &str) -> Result<bool> {
        if self.get(id).await?.is_none() {
            return Ok(false);
        }
        let what = format!("delete dead letter {id}");
        let request = serde_json::json!({ "seq": id.parse::<u64>().unwrap_or_default(), "no_erase": true });
        self.link.call::<serde_json::Value>(&what, &format!("STREAM.MSG.DELETE.{DEAD_LETTERS}"), &request).await?;
        Ok(true)
    }
}

/// Makes `text` fit a header: one line of at most [`MAX_REASON_BYTES`].
fn to_header_value(text: &str) -> String {
    let mut line: String = text.split(['\r', '\n']).filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ");
    line.truncate(line.floor_char_boundary(MAX_REASON_BYTES));
    line
}

fn to_dead_letter(stored: &StoredMessage) -> DeadLetter {
    let text = |name| stored.header(name).unwrap_or_default().to_owned();
    DeadLetter {
        id: stored.sequence.to_string(),
        role: text("Trimtab-Role"),
        why: text("Trimtab-Why"),
        tries: text("Trimtab-Tries").parse().unwrap_or(0),
        at_ms: text("Trimtab-At-Ms").parse().unwrap_or(0),
        event: format_payload(&stored.payload),
    }
}

/// Stores the dead letter and then terminates the delivery. A crash in between can repeat this, but cannot lose the
/// event.
pub(super) async fn dead_letter(
    dead_letters: &DeadLetters,
    role: Role,
    message: async_nats::Message,
    sequence: u64,
    tries: u64,
    why: String,
) -> Result<()> {
    let what = format!("dead-letter an event of {}", stream_of(role));
    let id = deduplication_id(stream_of(role), sequence);
    let bytes = original_payload(compression::encoding_of(&message), &message.payload);
    dead_letters.write(DeadLetterHeaders { role: role.name(), why: &why, tries, id }, &bytes).await?;
    let message = Message { message, context: dead_letters.link.context.clone() };
    message
        .double_ack_with(AckKind::Term)
        .await
        .map_err(|e| unavailable(what, format!("the dead letter is stored, but the event will be redelivered: {e}")))
}

/// Decompresses a payload so that operators can read it. One that cannot be decompressed is returned unchanged.
fn original_payload(encoding: Option<&str>, payload: &[u8]) -> Bytes {
    compression::decode(encoding, payload, Bytes::copy_from_slice).unwrap_or_else(|_| Bytes::copy_from_slice(payload))
}

fn deduplication_id(stream: &str, sequence: u64) -> String {
    format!("{stream}-{sequence}")
}

/// The server's advisory for a message that reached `max_deliver`.
#[derive(serde::Deserialize)]
struct Advisory {
    stream: String,
    stream_seq: u64,
    deliveries: u64,
}

/// Dead-letters the messages that the server has stopped delivering, and returns their number. An event that crashes
/// every worker before it can be dead-lettered would otherwise stay in its stream and block its key.
pub(super) async fn janitor_pass(dead_letters: &DeadLetters) -> Result<u64> {
    let link = &dead_letters.link;
    let what = format!("read {ADVISORIES}");
    let consumer = link
        .context
        .get_consumer_from_stream::<async_nats::jetstream::consumer::pull::Config, _, _>(JANITOR, ADVISORIES)
        .await
        .map_err(|e| unavailable(&what, format_error_chain(&e)))?;
    let mut batch = consumer
        .fetch()
        .max_messages(ADVISORIES_PER_PASS)
        .messages()
        .await
        .map_err(|e| unavailable(&what, format_error_chain(&e)))?;
    let mut moved = 0;
    while let Some(message) = batch.next().await {
        let message = message.map_err(|e| unavailable(&what, e))?;
        match serde_json::from_slice::<Advisory>(&message.payload) {
            Ok(advisory) => moved += u64::from(handle_advisory(dead_letters, &advisory).await?),
            Err(error) => tracing::error!(%error, "skipping an invalid advisory"),
        }
        message.double_ack().await.map_err(|e| unavailable(&what, e))?;
    }
    Ok(moved)
}

async fn handle_advisory(dead_letters: &DeadLetters, advisory: &Advisory) -> Result<bool> {
    let Advisory { stream, stream_seq, deliveries } = advisory;
    // The advisory names the stream to delete from. Only the bus's queues are accepted, and results are never deleted.
    let Some(role) = Role::ALL.into_iter().find(|role| stream_of(*role) == stream) else {
        return Ok(false);
    };
    let what = format!("dead-letter message {stream_seq} of {stream}");
    let Some(stored) = dead_letters.link.raw_message(&what, stream, *stream_seq).await? else {
        // It was acknowledged late, or moved by an interrupted earlier pass.
        return Ok(false);
    };
    let id = deduplication_id(stream, *stream_seq);
    let meta = DeadLetterHeaders { role: role.name(), why: &max_deliver_reason(*deliveries), tries: *deliveries, id };
    let bytes = original_payload(stored.header(compression::ENCODING), &stored.payload);
    dead_letters.write(meta, &bytes).await?;
    if role != Role::Audit {
        let request = serde_json::json!({ "seq": stream_seq, "no_erase": true });
        let answer =
            dead_letters.link.api::<serde_json::Value>(&what, &format!("STREAM.MSG.DELETE.{stream}"), &request).await?;
        if let Err(error) = answer {
            // The message may have been acknowledged in the meantime, which also removes it.
            tracing::warn!(%error, stream, stream_seq, "cannot delete a dead-lettered message from its stream");
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_fit_into_a_header() {
        assert_eq!(to_header_value("a\r\nb\n\nc"), "a b c");
        let long = to_header_value(&"\u{e9}".repeat(5_000));
        assert!(long.len() <= MAX_REASON_BYTES && long.ends_with('\u{e9}'));
    }
}
