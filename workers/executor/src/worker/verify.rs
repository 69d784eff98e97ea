//! Compares a decision with the target's metadata before and after its action.

use trimtab_events::{
    Candidate, Decision, LedgerSet, Position, Status, TopicState, Verdict, is_abridgement, show_ledgers,
    split_subscriber,
};
use trimtab_target_api::{Class, TargetError};

use super::{Ended, reason};
use trimtab_runtime::metrics::BEYOND_RULE;

/// Whether the metadata shows what was to be: the subscriber stands where it was to go or further (a hub or broker collects the ledgers
/// in its own time), or is gone; without one, the ledgers are gone.
fn shows(decision: &Decision, aim: Option<Position>, after: &TopicState) -> bool {
    match (&decision.consume, decision.verdict) {
        (Some(_), Verdict::DeleteSubscription) => after.position.is_none(),
        (Some(consume), _) => after.position.is_some_and(|at| at >= aim.unwrap_or(consume.to)),
        (None, _) => {
            let remaining = LedgerSet::new(&after.ledgers);
            !decision.ledgers.iter().any(|id| remaining.contains(*id))
        }
    }
}

/// Why the reasons of an outcome do not say what the calls answered.
pub(super) const RESTART: &str =
    "its executor was stopped during the act, or could not read or record what came of it; this was read afterwards";

/// What came of such an act, as far as the metadata tells.
pub(super) fn status_after_restart(
    decision: &Decision,
    before: Option<&TopicState>,
    after: Option<&TopicState>,
) -> Status {
    let Some(after) = after else { return Status::Failed };
    let changed = before.is_none_or(|before| before.ledgers != after.ledgers);
    let shown = shows(decision, None, after);
    if decision.consume.is_some() {
        return if shown { Status::Done } else { Status::Failed };
    }
    // Where no ledger was to go, the visit shows in the list alone.
    if shown && (changed || !decision.ledgers.is_empty()) { Status::Done } else { Status::Failed }
}

/// How a decision made now differs from the one that was to be carried out; none when it still says the same.
pub(super) fn difference(was: &Decision, is: &Decision) -> Option<String> {
    if is.verdict != was.verdict {
        let why = is.reasons.first().map_or("", |reason| reason.says.as_str());
        return Some(format!("it was to be {}, by now it is {}: {why}", was.verdict, is.verdict));
    }
    if is.seen.created_zxid != was.seen.created_zxid {
        return Some(format!("{} was recreated, or the plan is for another cluster; make a new plan", is.subject));
    }
    // Both are prefixes of the topic's list, so their ends and their size identify them.
    if is.ledgers != was.ledgers && !(is_abridgement(&was.ledgers, &is.ledgers) && is.bytes == was.bytes) {
        let (was, is) = (show_ledgers(&was.ledgers), show_ledgers(&is.ledgers));
        return Some(format!("it was to free ledgers {was}, by now that would be {is}"));
    }
    let bound = |d: &Decision| d.consume.as_ref().map(|consume| (consume.from, consume.to));
    if bound(is) != bound(was) {
        return Some(match (&was.consume, &is.consume) {
            (Some(was), Some(is)) => {
                format!(
                    "it was to go from {} to {}, by now that would be from {} to {}",
                    was.from, was.to, is.from, is.to
                )
            }
            _ => "what is to be consumed has changed".to_owned(),
        });
    }
    if is.expire != was.expire {
        return Some("the subscriptions whose messages expire have changed".to_owned());
    }
    (!is_abridgement(&was.offloaded_copies, &is.offloaded_copies))
        .then(|| "the copies in tiered storage have changed".to_owned())
}

/// A log's ledgers, and where the subscriber of the decision stands, for records.
pub(super) fn state_of(decision: &Decision, seen: &Candidate) -> TopicState {
    match seen {
        Candidate::Ledger(topic) => TopicState::of_topic(topic),
        Candidate::Subscriber(log) => {
            let name = split_subscriber(&decision.subject).map(|(_, name)| name).unwrap_or_default();
            TopicState::of_subscriber(log, &name, decision.seen)
        }
        Candidate::Orphan(ledger) => TopicState::of_orphan(ledger),
    }
}

/// What it is where nothing is there any more, and that is what was to be.
pub(super) fn state_of_gone(decision: &Decision) -> Option<TopicState> {
    (decision.verdict == Verdict::DeleteOrphan).then(|| TopicState::of_gone(decision.seen))
}

/// Which ledgers are gone, and how many bytes that is.
pub(super) fn freed(before: Option<&TopicState>, after: Option<&TopicState>) -> (Vec<i64>, i64) {
    let (Some(before), Some(after)) = (before, after) else { return (Vec::new(), 0) };
    let remaining = LedgerSet::new(&after.ledgers);
    let gone = before.ledgers.iter().copied().filter(|id| !remaining.contains(*id)).collect::<Vec<_>>();
    let bytes = if gone.is_empty() { 0 } else { (before.bytes - after.bytes).max(0) };
    (gone, bytes)
}

pub(super) fn judge(
    decision: &Decision,
    before: TopicState,
    acted: Result<trimtab_target_api::Effect, TargetError>,
    after: Option<TopicState>,
) -> Ended {
    let mut reasons = Vec::new();
    let (mut unloaded, mut pending, mut skipped, mut aim, mut freed_bytes) = (false, false, false, None, None);
    // The ledger is gone although its deletion was refused: it turned out to be referenced and could not be restored.
    let lost = decision.verdict == Verdict::DeleteOrphan && acted.as_ref().is_err_and(|e| e.class() == Class::Refused);
    let failed = match acted {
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
    let (gone, _) = freed(Some(&before), after.as_ref());
    let (predicted, dropped) = (LedgerSet::new(&decision.ledgers), LedgerSet::new(&decision.dropped_by_load));
    let beyond: Vec<i64> =
        gone.iter().copied().filter(|id| !predicted.contains(*id) && !dropped.contains(*id)).collect();
    if !beyond.is_empty() {
        reasons.push(reason(BEYOND_RULE, format!("more was freed than predicted: {}", show_ledgers(&beyond))));
    }
    let shown = after.as_ref().is_some_and(|after| shows(decision, aim, after));
    let status = match (shown, failed, pending) {
        _ if skipped => Status::Skipped,
        _ if lost => Status::Failed,
        _ if after.is_none() => {
            reasons.push(reason("verify", "it does not exist any more"));
            Status::Failed
        }
        (true, true, _) if decision.ledgers.is_empty() && decision.consume.is_none() => Status::Failed,
        (true, _, _) => Status::Done,
        (false, true, _) => Status::Failed,
        (false, false, true) => Status::Pending,
        (false, false, false) => Status::Failed,
    };
    if decision.verdict == Verdict::StartClock && status == Status::Done {
        reasons.push(reason(
            "start-clock",
            "the retention time of its last ledger runs from now; a second visit frees it",
        ));
    }
    Ended { status, reasons, before: Some(before), after, unloaded, freed_bytes }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_orphan_is_done_after_a_lost_answer_and_failed_after_a_failed_restore() {
        let example = concat!(env!("CARGO_MANIFEST_DIR"), "/../../schemas/examples/0.1.0/decision.delete-orphan.json");
        let event: serde_json::Value = serde_json::from_slice(&std::fs::read(example).unwrap()).unwrap();
        let decision: Decision = serde_json::from_value(event["data"].clone()).unwrap();
        let before = TopicState { ledgers: decision.ledgers.clone(), ..TopicState::of_gone(decision.seen) };
        for (class, status) in [(Class::Transient, Status::Done), (Class::Refused, Status::Failed)] {
            let error = TargetError::new(class, "deleting the ledger", "cause");
            assert_eq!(judge(&decision, before.clone(), Err(error), state_of_gone(&decision)).status, status);
        }
    }
}
