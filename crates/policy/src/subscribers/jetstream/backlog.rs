//! The backlogs of a JetStream stream and its consumers, whether or not a rule applies to them.

use trimtab_events::{Decision, ImpliedReader, JetStreamStream, StreamOwner, StreamRetention, Subscriber};

use crate::subscribers::backlog::{Backlog, Held, Idle, Terms, verdict_of};
use crate::{Context, Policy};

pub(crate) const TERMS: Terms = Terms {
    unit: "messages",
    unit_note: "",
    subscriber: "consumer",
    reaches_last_ledger: false,
    undo: ("position-only", "`trimtab undo` restores the consumer, but not the deleted messages"),
};

pub(crate) fn held_by(stream: &JetStreamStream, index: usize, subscriber: &Subscriber, now_ms: i64) -> Option<Held> {
    let consumer = stream.consumers.get(index)?.present()?;
    let messages = consumer.pending.saturating_add(consumer.ack_pending).min(stream.messages);
    // An implied reader only prevents trimtab's actions. The server holds no message for a copy or an option.
    let holds_nothing =
        ImpliedReader::parse(&subscriber.name).is_some_and(|one| !matches!(one, ImpliedReader::DeadLetters(_)));
    if stream.owner != StreamOwner::User
        || stream.retention != StreamRetention::Interest
        || messages == 0
        || holds_nothing
    {
        return None;
    }
    let bytes = stream.estimate_bytes(messages);
    let age = |since_ms: i64| now_ms.saturating_sub(since_ms);
    let created_ms = consumer.created_ns / 1_000_000;
    // The server forgets the last activity when it restarts.
    let idle = match (consumer.last_active_ms, subscriber.history.filter(|history| history.sightings > 1)) {
        _ if ImpliedReader::parse(&subscriber.name).is_some() => Idle::Unknown,
        _ if consumer.waiting > 0 || consumer.push_bound => Idle::Connected,
        (Some(active_ms), _) => Idle::For(age(active_ms)),
        _ if consumer.delivered == 0 => Idle::For(age(created_ms)),
        (None, Some(history)) => Idle::AtLeast(age(history.since_ms)),
        (None, None) => Idle::AtMost(age(created_ms)),
    };
    Some((messages, u64::try_from(bytes).ok(), idle))
}

/// The messages that a stream keeps by itself.
pub(crate) fn of_stream(
    subject: &str,
    stream: &JetStreamStream,
    decision: Option<&Decision>,
    policy: &Policy,
    context: &Context<'_>,
) -> Option<Backlog> {
    if stream.owner != StreamOwner::User || stream.messages == 0 {
        return None;
    }
    let retention = match stream.retention {
        StreamRetention::Limits => "limits",
        StreamRetention::Interest => "interest",
        StreamRetention::WorkQueue => "work queue",
        StreamRetention::Unknown => "unknown",
    };
    let needs_rule = stream.retention == StreamRetention::Limits
        && !(stream.mirror || stream.sealed || stream.deny_purge || stream.keep.is_some())
        && policy.effective_rule(context.target, subject, false, None).is_none()
        && policy.protection(context.target, subject, None, context.now_ms).is_none();
    Some(Backlog {
        log: subject.to_owned(),
        holder: retention.to_owned(),
        messages: stream.messages,
        bytes: Some(stream.bytes),
        idle: Idle::Unknown,
        verdict: decision.map(verdict_of),
        needs_rule,
    })
}
