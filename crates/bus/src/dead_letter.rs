//! The dead-letter record, shared by both bus implementations.

use base64::Engine as _;
use trimtab_events::Event;

use crate::{BusError, Result};

/// An event that could not be handled and was removed from its queue.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct DeadLetter {
    /// The id, which is valid while the dead letter is kept.
    #[serde(default)]
    pub id: String,
    /// The role that failed to handle the event.
    pub role: String,
    /// The reason.
    pub why: String,
    /// The number of deliveries.
    pub tries: u64,
    /// When the event was dead-lettered, in milliseconds since the Unix epoch.
    pub at_ms: i64,
    /// The original event, or the message in Base64 if it was not a valid event.
    pub event: String,
}

/// Creates a dead letter with the current time. The caller assigns its id.
pub(crate) fn new_dead_letter(role: &str, why: String, tries: u64, event: String) -> DeadLetter {
    DeadLetter { id: String::new(), role: role.to_owned(), why, tries, at_ms: crate::wall_clock_ms(), event }
}

/// The text of a dead letter: the event's JSON, or Base64 if `bytes` is not a valid event.
pub(crate) fn format_payload(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) if Event::from_bytes(bytes).is_ok() => text.to_owned(),
        _ => base64::engine::general_purpose::STANDARD.encode(bytes),
    }
}

/// Parses the event in a dead letter.
pub(crate) fn event_of(dead_letter: &DeadLetter) -> Result<Event> {
    Event::from_bytes(dead_letter.event.as_bytes()).map_err(|e| BusError::Unfit {
        id: format!("of dead letter {}", dead_letter.id),
        why: format!("the dead letter is not a valid event: {e}"),
    })
}

/// The reason recorded for an event that reached `max_deliver`.
pub(crate) fn max_deliver_reason(tries: u64) -> String {
    let times = if tries == 1 { "time" } else { "times" };
    format!("delivered {tries} {times} without an acknowledgement: the workers crash or take longer than ack_wait")
}
