//! Describes the backlogs of a log, and what an action discards of them. Changes no decision.

use trimtab_events::{Candidate, Decision, Log, Reason, SubscriberCandidate, SubscriberClass, Verdict};

use super::backlog::{Backlog, NO_UNDO, Terms, verdict_of};
use super::{hedwig, jetstream, pulsar};
use crate::{Context, Policy};

/// The reason code for what an action on a subscriber discards.
pub const DISCARDS: &str = "discards";

/// The terms of a log's system.
pub fn terms_of(log: &Log) -> Terms {
    match log {
        Log::Pulsar(_) => pulsar::TERMS,
        Log::Hedwig(_) => hedwig::TERMS,
        Log::JetStream(_) => jetstream::backlog::TERMS,
    }
}

/// Describes what an action on a subscriber discards, and whether it can be undone.
pub fn describe_discards(candidate: &Candidate, decision: &Decision) -> Option<Reason> {
    let (Candidate::Subscriber(log), Some(consume)) = (candidate, &decision.consume) else { return None };
    let Terms { unit, unit_note, subscriber, reaches_last_ledger, undo } = terms_of(&log.log);
    let amount = format!("up to {} unacknowledged {unit}{unit_note}", consume.messages);
    let last = if reaches_last_ledger { "the last ledger and " } else { "" };
    let loss = match decision.verdict {
        Verdict::Mark => format!("nothing yet; after the grace period, {amount}, plus {last}any published until then"),
        Verdict::Consume => amount,
        Verdict::DeleteSubscription => format!("the {subscriber}, {amount} and all of its newer backlog"),
        Verdict::Purge => format!("up to {} {unit}", consume.messages),
        _ => return None,
    };
    let (undo, consequence) = if decision.verdict == Verdict::Purge { NO_UNDO } else { undo };
    let inputs = [(unit.into(), consume.messages.to_string().into()), ("undo".into(), undo.into())].into();
    Some(Reason { rule: DISCARDS.into(), says: format!("{loss}; {consequence}"), inputs })
}

/// The backlogs of a log's subscribers, and what the log keeps by itself if there are none. `decisions` has one entry
/// per subscriber, in order, and then possibly one for the log.
pub fn list_backlogs(
    log: &SubscriberCandidate,
    decisions: &[Decision],
    policy: &Policy,
    context: &Context<'_>,
) -> (Vec<Backlog>, Option<Backlog>) {
    let mut backlogs = Vec::new();
    for (index, (subscriber, decision)) in log.subscribers.iter().zip(decisions).enumerate() {
        let held = match &log.log {
            Log::JetStream(stream) => jetstream::backlog::held_by(stream, index, subscriber, context.now_ms),
            Log::Hedwig(topic) => hedwig::held_by(topic, index, subscriber, context.now_ms),
            Log::Pulsar(_) => None,
        };
        let Some((messages, bytes, idle)) = held else { continue };
        let (verdict, code) = verdict_of(decision);
        let needs_rule = code == "activity"
            && subscriber.class == SubscriberClass::User
            && policy.effective_rule(context.target, &log.subject, false, Some(&subscriber.name)).is_none();
        let (log, holder, verdict) = (log.subject.clone(), subscriber.name.clone(), Some((verdict, code)));
        backlogs.push(Backlog { log, holder, messages, bytes, idle, verdict, needs_rule });
    }
    let (Log::JetStream(stream), true) = (&log.log, backlogs.is_empty()) else { return (backlogs, None) };
    let decision = decisions.get(log.subscribers.len());
    (backlogs, jetstream::backlog::of_stream(&log.subject, stream, decision, policy, context))
}
