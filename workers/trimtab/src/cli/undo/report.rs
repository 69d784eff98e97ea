//! The result of an undo, for the operator and the audit log.

use serde::Serialize;
use trimtab_events::internal::FromJson;
use trimtab_events::{Candidate, Decision, Log, Outcome, SubscriberCandidate};
use trimtab_targets::{Effect, Inventory, Undo};

use crate::cli::Exit;

/// What became of the messages that an action released. Only JetStream restores a position without its messages.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Messages {
    Kept,
    Lost,
    Unknown,
}

#[derive(Serialize)]
pub(super) struct Report {
    done: bool,
    pending: bool,
    notes: Vec<String>,
    skipped: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    messages: Option<Messages>,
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

impl Report {
    pub(super) async fn new(effect: Effect, undo: &Undo, outcome: &Outcome, inventory: &dyn Inventory) -> Report {
        let skipped = effect.skipped.map(|skipped| skipped.says);
        let messages = if skipped.is_none() { find_messages(undo, outcome, inventory).await } else { None };
        let done = skipped.is_none() && matches!(messages, None | Some(Messages::Kept));
        Report { done, pending: effect.pending, notes: effect.notes, skipped, messages }
    }

    pub(super) fn print(&self, Decision { verdict, subject, consume, .. }: &Decision) {
        match (&self.skipped, self.messages) {
            (Some(why), _) => println!("Not undone: {why}"),
            (_, Some(Messages::Lost)) => println!(
                "Partly undone: {subject} is restored, but messages that it had not acknowledged are deleted. Publish \
                 them again if they are needed."
            ),
            (_, Some(Messages::Unknown)) => println!(
                "Partly undone: {subject} is restored, but its stream could not be read afterwards. Check that its \
                 messages still exist."
            ),
            _ if self.pending => println!("Undone; the metadata does not show it yet."),
            _ => println!("Undone: {verdict} of {subject}."),
        }
        for note in &self.notes {
            println!("  {note}");
        }
        if self.skipped.is_none() && consume.is_some() {
            println!("While the subscriber stays idle, its rule applies again. Use `trimtab protect` to keep it.");
        }
    }

    /// A restored position exits with 0 even without its messages, which scripts rely on.
    pub(super) fn exit(&self) -> Exit {
        if self.skipped.is_none() { Exit::Done } else { Exit::Partial }
    }
}
