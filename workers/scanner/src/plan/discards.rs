//! Describes what an action on a subscriber discards, and whether it can be undone.

use trimtab_events::{Candidate, Decision, Log, Reason, Verdict};

/// The reason code of that description.
pub const DISCARDS: &str = "discards";

pub(super) fn describe(candidate: &Candidate, decision: &Decision) -> Option<Reason> {
    let (Candidate::Subscriber(log), Some(consume)) = (candidate, &decision.consume) else { return None };
    let (unit, batches) = match log.log {
        Log::Pulsar(_) => ("entries", " (each a message or a batch, including delayed ones that are not due yet)"),
        Log::Hedwig(_) | Log::JetStream(_) => ("messages", ""),
    };
    let amount = format!("up to {} unacknowledged {unit}{batches}", consume.messages);
    let loss = match decision.verdict {
        Verdict::Mark if !matches!(log.log, Log::JetStream(_)) => {
            format!("nothing yet; after the grace period, {amount}, plus the last ledger and any published until then")
        }
        Verdict::Mark => format!("nothing yet; after the grace period, {amount}, plus any published until then"),
        Verdict::Consume => amount,
        Verdict::DeleteSubscription => {
            let noun = if matches!(log.log, Log::JetStream(_)) { "consumer" } else { "subscription" };
            format!("the {noun}, {amount} and all of its newer backlog")
        }
        Verdict::Purge => format!("up to {} {unit}", consume.messages),
        _ => return None,
    };
    let (undo, consequence) = match (&log.log, decision.verdict) {
        (Log::Pulsar(_), _) => ("no", "this cannot be undone, because the same action has the ledgers deleted"),
        (Log::Hedwig(_), _) | (_, Verdict::Purge) => ("no", "this cannot be undone"),
        (Log::JetStream(_), _) => {
            ("position-only", "`trimtab undo` restores the consumer, but not the deleted messages")
        }
    };
    Some(Reason {
        rule: DISCARDS.into(),
        says: format!("{loss}; {consequence}"),
        inputs: [(unit.into(), consume.messages.to_string().into()), ("undo".into(), undo.into())].into(),
    })
}
