//! Purges the messages of a stream that are older than a rule's `ttl`. The server does this itself for streams with
//! `max_age`; this covers streams without it, and never passes a reader that still needs the messages.

use trimtab_events::internal::units::{show_seconds, show_size};
use trimtab_events::{
    Consume, Evidence, JetStreamStream, Position, Reason, Seen, StreamOwner, StreamRetention, SubscriberCandidate,
    Verdict,
};

use super::readers::{self, Readers};
use super::{Evaluation, limits};
use crate::config::{Action, Rule};
use crate::context::Context;
use crate::policy::Policy;
use crate::protections::kept_by;
use crate::rules::exclude::{Ruled, UNKNOWN, below_min_reclaim, keep, nothing, reason, report, skip};
use crate::wording::keep_label;

/// The version of a stream, which changes with its first sequence.
pub(super) fn version_of(stream: &JetStreamStream) -> Seen {
    Seen {
        version: 0,
        created_zxid: stream.created_ns,
        modified_zxid: i64::try_from(stream.first).unwrap_or(i64::MAX),
        modified_ms: stream.read_ms,
    }
}

/// Evaluates a stream by the age of its messages. `None` if no rule sets a `ttl` for it.
pub(super) fn evaluate(
    log: &SubscriberCandidate,
    stream: &JetStreamStream,
    policy: &Policy,
    context: &Context<'_>,
) -> Option<Evaluation> {
    let rule = policy.effective_rule(context.target, &log.subject, false, None)?;
    rule.ttl_s?;
    Some(purge(log, stream, policy, &rule, context).unwrap_or_else(Evaluation::from))
}

/// The label, protection or rule that keeps a whole stream.
pub fn stream_protection(
    subject: &str,
    stream: &JetStreamStream,
    policy: &Policy,
    context: &Context<'_>,
) -> Option<Reason> {
    let label = stream.keep.as_ref().map(|label| reason("protected", keep_label("stream", label)));
    label
        .or_else(|| policy.protection(context.target, subject, None, context.now_ms))
        .or_else(|| kept_by(policy.effective_rule(context.target, subject, false, None).as_deref()))
}

/// Names the settings that a rule with a `ttl` lacks.
fn missing_settings(rule: &Rule) -> Ruled {
    let missing = match (rule.overrides, rule.allow_unguarded) {
        (true, _) => "allow_unguarded = true",
        (false, true) => "override = true",
        (false, false) => "override = true and allow_unguarded = true",
    };
    let message = format!("{} has no effect on a stream yet; add {missing} to purge old messages", rule.label());
    (Verdict::Report, reason("ttl", message))
}

/// The reader that has acknowledged the least, and its position. `None` if no reader needs a message.
fn slowest_reader(log: &SubscriberCandidate, stream: &JetStreamStream) -> Result<Option<(u64, String)>, Ruled> {
    let mut needing = Vec::new();
    for (subscriber, state) in log.subscribers.iter().zip(&stream.consumers) {
        match state {
            Evidence::Present(state) => {
                needing.extend(state.needs().then_some((state.floor, subscriber.name.as_str())))
            }
            Evidence::Absent | Evidence::Unknown(_) => {
                return skip(UNKNOWN, format!("cannot read the position of consumer {:?}", subscriber.name));
            }
        }
    }
    if stream.rest.iter().any(|rest| rest.unknown) || stream.consumers.len() != log.subscribers.len() {
        return skip(UNKNOWN, "the positions of some consumers are unknown");
    }
    let listed = needing.into_iter().min().map(|(floor, name)| (floor, readers::describe(name)));
    let unlisted = stream.rest.iter().filter_map(|rest| rest.floor).min().map(|floor| (floor, "a consumer".to_owned()));
    Ok(listed.into_iter().chain(unlisted).min_by_key(|(floor, _)| *floor))
}

fn purge(
    log: &SubscriberCandidate,
    stream: &JetStreamStream,
    policy: &Policy,
    rule: &Rule,
    context: &Context<'_>,
) -> Result<Evaluation, Ruled> {
    if stream.owner != StreamOwner::User {
        return skip("protected", "the stream is internal to the NATS server, a client library or trimtab");
    }
    if let Some(reason) = stream_protection(&log.subject, stream, policy, context) {
        return Err((Verdict::Keep, reason));
    }
    match stream.retention {
        StreamRetention::Interest | StreamRetention::Limits => {}
        StreamRetention::WorkQueue => {
            return skip("work-queue", "the stream keeps each message until a consumer acknowledges it");
        }
        StreamRetention::Unknown => {
            return skip(UNKNOWN, "the stream has a retention policy that this trimtab release does not know");
        }
    }
    let unpurgeable = [
        (stream.mirror, "the stream is a mirror"),
        (stream.sealed, "the stream is sealed"),
        (stream.deny_purge, "the stream has deny_purge"),
    ];
    if let Some((_, why)) = unpurgeable.into_iter().find(|(applies, _)| *applies) {
        return skip("not-purged", why);
    }
    if stream.messages == 0 {
        return nothing("ttl", "the stream is empty");
    }
    let ttl_s = policy.ages_out(context.target, &log.subject).ok_or_else(|| missing_settings(rule))?;
    let report_only = Readers::of(log, stream).report_only(true);
    let aged = match (stream.aged, &report_only) {
        (Some(aged), _) if aged.age_s >= ttl_s => aged,
        (_, Some(why)) => return report("ttl", why),
        (Some(_), None) => return skip(UNKNOWN, "the scan read the age boundary for a shorter ttl; scan again"),
        (None, None) => return skip(UNKNOWN, "the scan did not read which messages are older than the ttl"),
    };
    let begin = stream.first.saturating_sub(1);
    let old = aged.first_younger.saturating_sub(1).min(stream.last).min(stream.until.unwrap_or(u64::MAX));
    let slowest = slowest_reader(log, stream)?.filter(|(floor, _)| *floor < old);
    let age = show_seconds(aged.age_s);
    if old <= begin {
        return nothing("ttl", format!("the stream has no message older than {age}"));
    }
    let expired = format!("messages up to sequence {old} are older than {age}");
    if let Some(why) = report_only {
        let bytes = stream.estimate_bytes((old - begin).min(stream.messages));
        return report("ttl", format!("{expired} (about {}), but {why}", show_size(bytes)));
    }
    if let Some((_, name)) = slowest.as_ref().filter(|(floor, _)| *floor <= begin) {
        return keep("ttl", format!("{expired}, but {name} still needs them"));
    }
    let to = slowest.as_ref().map_or(old, |(floor, _)| *floor);
    let in_one_step = limits::size_bound(stream, rule);
    if in_one_step <= begin {
        let largest = show_size(stream.largest);
        return keep(
            "ttl",
            format!("{expired}, but the size of {} keeps them (a message can have {largest})", rule.label()),
        );
    }
    let keep_bytes = rule.retention_bytes.filter(|_| in_one_step < to).map(i64::unsigned_abs);
    let messages = (to - begin).min(stream.messages);
    let above_size = i64::try_from(stream.bytes.saturating_sub(keep_bytes.unwrap_or(0))).unwrap_or(i64::MAX);
    let bytes = stream.estimate_bytes(messages).min(above_size);
    let message = format!(
        "messages up to sequence {to} (about {}) are older than {age}, and no known reader needs them",
        show_size(bytes)
    );
    if rule.action == Action::Report {
        return report("ttl", message);
    }
    if bytes < rule.min_reclaim_bytes {
        return Err(below_min_reclaim(rule, format!("about {}", show_size(bytes))));
    }
    let mut one = Evaluation::from((Verdict::Purge, reason("ttl", message)));
    one.bytes = bytes;
    one.reasons.extend(slowest.map(|(_, name)| reason("reader", format!("{name} still needs the later messages"))));
    one.reasons.extend(keep_bytes.map(Reason::measured_steps));
    one.reasons.push(readers::remote_copies());
    one.consume = Some(Consume {
        log: log.subject.clone(),
        subscription: String::new(),
        from: Position::of_sequence(begin),
        to: Position::of_sequence(to),
        messages: i64::try_from(messages).unwrap_or(i64::MAX),
        grace_s: 0,
        stale: Vec::new(),
    });
    Ok(one)
}
