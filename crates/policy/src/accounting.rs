//! Assigns every scanned byte to one part of an [`Accounting`].

use trimtab_events::internal::load::{LastSize, LoadEffects};
use trimtab_events::{
    Accounting, Candidate, Decision, LastLedger, LedgerCandidate, Loaded, Log, TopicClass, TopicState,
    subscriber_subject,
};

use crate::context::Context;
use crate::decide::decide;
use crate::diagnose::Overdue;
use crate::policy::Policy;
use crate::unevaluated::{OWNER_UNKNOWN, SEGMENT, next_step, not_evaluated};

/// Keeps the progress document of a scan small.
const MAX_EXAMPLE_BYTES: usize = 1000;

/// Adds a candidate and its decisions. A Pulsar topic must be added before its subscribers.
pub fn account(
    total: &mut Accounting,
    candidate: &Candidate,
    decisions: &[Decision],
    policy: &Policy,
    context: &Context<'_>,
) {
    let freed = decisions
        .iter()
        .filter(|one| one.verdict.acts())
        .map(|one| unsigned_bytes(one.bytes))
        .fold(0, u64::saturating_add);
    let mut part = match (candidate, decisions) {
        (Candidate::Ledger(topic), [decision]) => account_topic(topic, decision, context.now_ms),
        (Candidate::Subscriber(log), _) => match &log.log {
            Log::Pulsar(topic) if freed > 0 => {
                reassign_moved(total, &account_topic(topic, &decide(topic, policy, context), context.now_ms), freed);
                Accounting::default()
            }
            _ => divide(&log.subject, log.standalone_bytes().unwrap_or(0), freed, u64::MAX, decisions),
        },
        _ => Accounting::default(),
    };
    for decision in decisions {
        let Some((reason, _)) = not_evaluated(&decision.reasons) else { continue };
        let entry = part.not_evaluated.entry(reason.rule.to_string()).or_default();
        entry.resources += 1;
        entry.example = format!("{}: {}", decision.subject, reason.says);
        entry.example.truncate(entry.example.floor_char_boundary(MAX_EXAMPLE_BYTES));
        entry.next_step = next_step(&decision.subject, &decision.reasons).unwrap_or_default().to_owned();
    }
    total.merge(&part);
}

fn unsigned_bytes(bytes: i64) -> u64 {
    u64::try_from(bytes).unwrap_or(0)
}

/// Subtracts up to `wanted` and returns the amount.
fn take(from: &mut u64, wanted: u64) -> u64 {
    let taken = wanted.min(*from);
    *from -= taken;
    taken
}

/// Divides the bytes of one log. Only the oldest `uncertain` bytes can count as not evaluated.
fn divide(subject: &str, scanned: u64, freed: u64, uncertain: u64, decisions: &[Decision]) -> Accounting {
    let (mut part, mut rest) = (Accounting::default(), scanned);
    part.scanned_bytes = scanned;
    part.reclaimable_bytes = take(&mut rest, freed);
    if let Some(holder) = decisions.iter().filter_map(|one| one.holder.as_ref()).max_by_key(|holder| holder.bytes) {
        part.held_bytes = take(&mut rest, unsigned_bytes(holder.bytes));
        if part.held_bytes > 0 {
            part.holders.insert(subscriber_subject(subject, &holder.cursor), part.held_bytes);
        }
    }
    if let Some((reason, _)) = decisions.iter().find_map(|one| not_evaluated(&one.reasons)) {
        part.not_evaluated_bytes = take(&mut rest, uncertain.saturating_sub(part.held_bytes));
        part.not_evaluated.entry(reason.rule.to_string()).or_default().bytes = part.not_evaluated_bytes;
    }
    part.retained_bytes = rest;
    part
}

fn account_topic(topic: &LedgerCandidate, decision: &Decision, now_ms: i64) -> Accounting {
    let overdue = Overdue::of(topic, now_ms).map_or(0, |overdue| unsigned_bytes(overdue.bytes()));
    let knows_retention =
        not_evaluated(&decision.reasons).is_some_and(|(reason, _)| [OWNER_UNKNOWN, SEGMENT].contains(&&*reason.rule));
    let (scanned, uncertain) =
        (unsigned_bytes(TopicState::of_topic(topic).bytes), if knows_retention { overdue } else { u64::MAX });
    let mut part =
        divide(&topic.subject, scanned, unsigned_bytes(decision.bytes), uncertain, std::slice::from_ref(decision));
    let kept = overdue.min(scanned).saturating_sub(scanned - part.retained_bytes);
    if let Some(reason) = decision.reasons.first().filter(|_| kept > 0) {
        part.retained_past_retention.insert(reason.rule.to_string(), kept);
    }
    let is_assumed = topic.policies.present().is_some_and(|policies| policies.topic_level_unknown.is_some());
    let is_managed = topic.class != TopicClass::User || topic.loaded == Loaded::Yes;
    part.assumed_policies = u64::from(is_assumed && !is_managed && part.retained_bytes > 0);
    part.unmeasured_ledgers = u64::from(is_unmeasured(topic));
    let last_id = topic.ledgers.present().and_then(|list| list.last()).map(|last| last.id);
    if LoadEffects::of(&decision.reasons).through_ledger == last_id {
        part.possibly_freed_ledgers = part.unmeasured_ledgers;
    }
    part
}

/// Whether the size of a topic's last ledger is neither listed nor known from BookKeeper.
pub fn is_unmeasured(topic: &LedgerCandidate) -> bool {
    let unlisted = topic.ledgers.present().and_then(|list| list.last()).is_some_and(|last| last.closed_ms <= 0);
    unlisted && matches!(topic.last, LastLedger::Open | LastLedger::Unknown { .. })
}

/// Adds the size of a last ledger that [`account`] has counted as unmeasured.
pub fn account_last_ledger(total: &mut Accounting, decision: &Decision, size: LastSize) {
    let (LastSize::Closed(bytes) | LastSize::Open(bytes)) = size;
    let mut part = Accounting::default();
    part.scanned_bytes = bytes;
    let unevaluated = not_evaluated(&decision.reasons).and_then(|(why, _)| total.not_evaluated.get_mut(&*why.rule));
    match (size, unevaluated) {
        (LastSize::Open(_), _) => (part.retained_bytes, part.open_ledger_bytes) = (bytes, bytes),
        (LastSize::Closed(_), None) => part.retained_bytes = bytes,
        (LastSize::Closed(_), Some(entry)) => {
            (part.not_evaluated_bytes, entry.bytes) = (bytes, entry.bytes.saturating_add(bytes))
        }
    }
    total.merge(&part);
    take(&mut total.unmeasured_ledgers, 1);
}

/// Moving subscribers frees bytes that were already counted with their topic, mostly as held.
fn reassign_moved(total: &mut Accounting, topic: &Accounting, freed: u64) {
    let mut rest = freed.saturating_sub(topic.reclaimable_bytes);
    let mut reassign = |sum: &mut u64, detail: Option<&mut u64>, counted: u64| {
        let moved = take(sum, take(&mut rest, counted));
        if let Some(detail) = detail {
            take(detail, moved);
        }
        total.reclaimable_bytes = total.reclaimable_bytes.saturating_add(moved);
    };
    // Oldest first: the ledgers that a cursor holds follow those that it has passed.
    for (code, bytes) in &topic.retained_past_retention {
        reassign(&mut total.retained_bytes, total.retained_past_retention.get_mut(code), *bytes);
    }
    for (code, part) in &topic.not_evaluated {
        let detail = total.not_evaluated.get_mut(code).map(|entry| &mut entry.bytes);
        reassign(&mut total.not_evaluated_bytes, detail, part.bytes);
    }
    for (name, bytes) in &topic.holders {
        reassign(&mut total.held_bytes, total.holders.get_mut(name), *bytes);
    }
    total.holders.retain(|_, bytes| *bytes > 0);
    total.retained_past_retention.retain(|_, bytes| *bytes > 0);
}
