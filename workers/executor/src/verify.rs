//! Compares a decision with the target's metadata before and after its action.

use trimtab_events::internal::shared_backlog::shared_reason;
use trimtab_events::names::Naming;
use trimtab_events::{
    Candidate, Decision, LedgerSet, Position, Reason, Status, TopicState, Verdict, show_ledgers, split_subscriber,
};
use trimtab_runtime::metrics::BEYOND_RULE;
use trimtab_target_api::{Class, TargetError};

use crate::conclusion::{Conclusion, GONE, reason};

/// Whether the metadata shows the intended effect. For a subscriber, that is its deletion, or a position at or past
/// `aim` (the hub or broker deletes the ledgers later). For any other action, the predicted ledgers must be gone.
fn shows_effect(decision: &Decision, aim: Option<Position>, after: &TopicState) -> bool {
    match (&decision.consume, decision.verdict) {
        (Some(_), Verdict::DeleteSubscription) => after.position.is_none(),
        (Some(consume), _) => after.position.is_some_and(|at| at >= aim.unwrap_or(consume.to)),
        (None, _) => {
            let remaining = LedgerSet::new(&after.ledgers);
            !decision.ledgers.iter().any(|id| remaining.contains(*id))
        }
    }
}

pub(crate) fn is_on_stream(decision: &Decision) -> bool {
    matches!(Naming::split(&decision.subject).0, Some(Naming::JetStream))
}

pub(crate) fn is_shared(decision: &Decision) -> bool {
    decision.consume.as_ref().is_some_and(|consume| consume.stale.len() > 1)
}

/// Whether a move or deletion was to free data, and the metadata shows none of it gone.
fn has_freed_nothing(decision: &Decision, before: &TopicState, after: &TopicState) -> bool {
    let (Verdict::Consume | Verdict::DeleteSubscription, Some(consume)) = (decision.verdict, &decision.consume) else {
        return false;
    };
    (decision.bytes > 0 || is_shared(decision))
        && match Naming::split(&decision.subject).0 {
            // A hub deletes ledgers on its own timer, so a move only releases them.
            Some(Naming::Hedwig) => false,
            Some(Naming::JetStream) => after.bytes >= before.bytes,
            // A load drops an empty last ledger, which is not part of the backlog.
            _ => freed_ledgers(Some(before), Some(after)).0.iter().all(|id| *id > consume.to.ledger),
        }
}

/// Names the stale subscribers that a pending action waits for. `seen` is the log after the action, and `reported` the
/// subscribers that the target has named.
pub(crate) fn name_sharers(
    decision: &Decision,
    seen: Option<&Candidate>,
    reported: Vec<String>,
    conclusion: &mut Conclusion,
) {
    let (Some(consume), Some(after)) = (&decision.consume, &conclusion.after) else { return };
    let find = || {
        let Candidate::Subscriber(log) = seen.filter(|_| shows_effect(decision, None, after))? else { return None };
        let others = consume.stale.iter().filter_map(|one| Some((log.position(&one.subscription)?, &one.subscription)));
        let behind = others.filter(|(at, _)| *at < consume.to);
        if is_on_stream(decision) {
            // With different filters, one consumer can free messages of its own and leave this backlog.
            return Some(behind.map(|(_, name)| name.clone()).collect());
        }
        // A subscriber that is further behind can free ledgers of its own and leave this backlog.
        let nearest = behind.max_by_key(|(at, _)| (at.ledger <= consume.from.ledger, *at));
        nearest.map(|(_, name)| vec![name.clone()])
    };
    if conclusion.status == Status::Pending {
        let names = if reported.is_empty() { find().unwrap_or_default() } else { reported };
        conclusion.reasons.splice(..0, names.iter().map(|name| shared_reason(&consume.log, name)));
    }
}

/// Why an interrupted action is pending.
pub(crate) const NOTHING_FREED: &str =
    "the backlog is released, but the stored size has not decreased; a new plan shows what remains";

/// The reason in an outcome that was derived after the fact, without the responses to the calls.
pub(crate) const VERIFIED_LATER: &str = "verified afterwards from the metadata: the executor stopped during the \
    action, or could not read or record its result";

/// The status of an interrupted action, as far as the metadata shows it.
pub(crate) fn status_after_restart(
    decision: &Decision,
    before: Option<&TopicState>,
    after: Option<&TopicState>,
) -> Status {
    let Some(after) = after else { return Status::Failed };
    let changed = before.is_none_or(|before| before.ledgers != after.ledgers);
    let shown = shows_effect(decision, None, after);
    if shown && before.is_some_and(|before| has_freed_nothing(decision, before, after)) {
        return Status::Pending;
    }
    if decision.consume.is_some() {
        return if shown { Status::Done } else { Status::Failed };
    }
    // If no ledger was to be deleted, only a changed ledger list shows that the action ran.
    if shown && (changed || !decision.ledgers.is_empty()) { Status::Done } else { Status::Failed }
}

/// The state that the audit log records: the log's ledgers and the position of the decision's subscriber.
pub(crate) fn state_of(decision: &Decision, seen: &Candidate) -> TopicState {
    match seen {
        Candidate::Ledger(topic) => TopicState::of_topic(topic),
        Candidate::Subscriber(log) => {
            let name = split_subscriber(&decision.subject).map(|(_, name)| name).unwrap_or_default();
            TopicState::of_subscriber(log, &name, decision.seen)
        }
        Candidate::Orphan(ledger) => TopicState::of_orphan(ledger),
    }
}

/// The state of a resource that no longer exists, if the decision was to delete it.
pub(crate) fn state_if_deleted(decision: &Decision) -> Option<TopicState> {
    (decision.verdict == Verdict::DeleteOrphan).then(|| TopicState::of_gone(decision.seen))
}

/// The ledgers that are gone, and their size in bytes.
pub(crate) fn freed_ledgers(before: Option<&TopicState>, after: Option<&TopicState>) -> (Vec<i64>, i64) {
    let (Some(before), Some(after)) = (before, after) else { return (Vec::new(), 0) };
    let remaining = LedgerSet::new(&after.ledgers);
    let gone = before.ledgers.iter().copied().filter(|id| !remaining.contains(*id)).collect::<Vec<_>>();
    let bytes = if gone.is_empty() { 0 } else { (before.bytes - after.bytes).max(0) };
    (gone, bytes)
}

/// The reason for ledgers with data that are gone although the decision does not list them.
pub(crate) fn excess_reason(ids: &[i64]) -> Reason {
    reason(BEYOND_RULE, format!("the action freed ledgers that were not predicted: {}", show_ledgers(ids)))
}

/// Derives the result of an action from the call's response and the metadata before and after it.
pub(crate) fn verify_action(
    decision: &Decision,
    before: TopicState,
    result: Result<trimtab_target_api::Effect, TargetError>,
    after: Option<TopicState>,
) -> Conclusion {
    let mut reasons = Vec::new();
    let (mut unloaded, mut pending, mut skipped, mut aim, mut freed_bytes) = (false, false, false, None, None);
    // The ledger is gone although its deletion was refused: it turned out to be referenced and could not be restored.
    let lost = decision.verdict == Verdict::DeleteOrphan && result.as_ref().is_err_and(|e| e.class() == Class::Refused);
    let failed = match result {
        Ok(effect) => {
            if let Some(why) = &effect.skipped {
                reasons.push(reason(why.rule, why.says.clone()));
                skipped = true;
            }
            reasons.extend(effect.notes.iter().map(|note| reason("call", note.clone())));
            (unloaded, pending, aim, freed_bytes) = (effect.unloaded, effect.pending, effect.aim, effect.freed_bytes);
            false
        }
        Err(e) => {
            reasons.push(reason("call", e.to_string()));
            true
        }
    };
    let shown = after.as_ref().is_some_and(|after| shows_effect(decision, aim, after));
    let is_unfreed = after.as_ref().is_some_and(|after| has_freed_nothing(decision, &before, after));
    let status = match (shown, failed, pending) {
        _ if skipped => Status::Skipped,
        _ if lost => Status::Failed,
        _ if after.is_none() => {
            reasons.push(reason("verify", GONE));
            Status::Failed
        }
        (true, true, _) if decision.ledgers.is_empty() && decision.consume.is_none() => Status::Failed,
        // A stream is measured by the action, because publishers change its size too.
        (true, _, true) if is_unfreed || is_on_stream(decision) => Status::Pending,
        (true, true, _) if is_unfreed => Status::Pending,
        (true, _, _) if is_unfreed && is_shared(decision) && !is_on_stream(decision) => Status::Pending,
        (true, _, _) => Status::Done,
        (false, true, _) => Status::Failed,
        (false, false, true) => Status::Pending,
        (false, false, false) => Status::Failed,
    };
    if decision.verdict == Verdict::StartClock && status == Status::Done {
        reasons.push(reason(
            "start-clock",
            "the retention period of the topic's last ledger starts now; a later action will free the ledger",
        ));
    }
    Conclusion { status, reasons, before: Some(before), after, unloaded, freed_bytes, storage: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn move_that_leaves_its_ledgers_is_pending() {
        let example = concat!(env!("CARGO_MANIFEST_DIR"), "/../../schemas/examples/0.1.0/decision.consume.json");
        let event: serde_json::Value = serde_json::from_slice(&std::fs::read(example).unwrap()).unwrap();
        let decision =
            Decision { bytes: 10, ledgers: vec![1], ..serde_json::from_value(event["data"].clone()).unwrap() };
        let before = TopicState { ledgers: vec![1, 2], bytes: 10, ..TopicState::of_gone(decision.seen) };
        for (ledgers, status) in [(vec![1, 2], Status::Pending), (vec![2, 3], Status::Done)] {
            let after = TopicState { ledgers, position: decision.consume.as_ref().map(|one| one.to), ..before.clone() };
            assert_eq!(status_after_restart(&decision, Some(&before), Some(&after)), status);
            let effect = trimtab_target_api::Effect { pending: true, ..Default::default() };
            assert_eq!(verify_action(&decision, before.clone(), Ok(effect), Some(after)).status, status);
        }
    }

    #[test]
    fn missing_orphan_is_done_after_a_lost_answer_and_failed_after_a_failed_restore() {
        let example = concat!(env!("CARGO_MANIFEST_DIR"), "/../../schemas/examples/0.1.0/decision.delete-orphan.json");
        let event: serde_json::Value = serde_json::from_slice(&std::fs::read(example).unwrap()).unwrap();
        let decision: Decision = serde_json::from_value(event["data"].clone()).unwrap();
        let before = TopicState { ledgers: decision.ledgers.clone(), ..TopicState::of_gone(decision.seen) };
        for (class, status) in [(Class::Transient, Status::Done), (Class::Refused, Status::Failed)] {
            let error = TargetError::new(class, "deleting the ledger", "cause");
            assert_eq!(
                verify_action(&decision, before.clone(), Err(error), state_if_deleted(&decision)).status,
                status
            );
        }
    }
}
