//! The result of an undo, for the operator and the audit log.

use serde::Serialize;
use trimtab_events::internal::FromJson;
use trimtab_events::{Candidate, Log, Outcome, SubscriberCandidate};
use trimtab_target_api::{Effect, Inventory, Undo};

/// What became of the messages that an action released. Only JetStream restores a position without its messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs, reason = "the names suffice")]
pub enum Messages {
    Kept,
    Lost,
    Unknown,
}

/// The result of an undo.
#[derive(Debug, Clone, Serialize)]
pub struct UndoReport {
    /// Whether everything is restored.
    pub done: bool,
    /// Whether the metadata does not show that yet.
    pub pending: bool,
    /// Details from the target.
    pub notes: Vec<String>,
    /// Why nothing was changed.
    pub skipped: Option<String>,
    /// `None` unless the log is a stream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages: Option<Messages>,
}

fn first_sequence(log: &SubscriberCandidate) -> Option<u64> {
    if let Log::JetStream(stream) = &log.log { Some(stream.first) } else { None }
}

async fn find_messages(undo: &Undo, outcome: &Outcome, inventory: &dyn Inventory) -> Option<Messages> {
    let consume = undo.decision.consume.as_ref()?;
    let first_before = first_sequence(&SubscriberCandidate::from_json_value(undo.evidence.first()?).ok()?)?;
    // An interest stream can lose messages after its first one.
    if outcome.freed_bytes > 0 {
        return Some(Messages::Lost);
    }
    let Ok(Some(Candidate::Subscriber(now))) = inventory.observe(&undo.decision.subject).await else {
        return Some(Messages::Unknown);
    };
    let first_needed = first_before.max(u64::try_from(consume.from.entry).unwrap_or(0) + 1);
    Some(if first_sequence(&now)? > first_needed { Messages::Lost } else { Messages::Kept })
}

impl UndoReport {
    pub(super) async fn new(effect: Effect, undo: &Undo, outcome: &Outcome, inventory: &dyn Inventory) -> UndoReport {
        let skipped = effect.skipped.map(|skipped| skipped.says);
        let messages = if skipped.is_none() { find_messages(undo, outcome, inventory).await } else { None };
        let done = skipped.is_none() && matches!(messages, None | Some(Messages::Kept));
        UndoReport { done, pending: effect.pending, notes: effect.notes, skipped, messages }
    }
}
