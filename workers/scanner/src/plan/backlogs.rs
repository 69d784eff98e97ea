//! The largest backlogs of a JetStream or Hedwig scan, whether or not a rule applies to them.

use std::cmp::Reverse;

use trimtab_events::{
    Decision, HedwigTopic, ImpliedReader, JetStreamStream, Log, StreamOwner, StreamRetention, Subscriber,
    SubscriberCandidate, SubscriberClass, Verdict,
};
use trimtab_policy::{Context, Policy};

/// The length of each list.
const MAX_LISTED: usize = 10;

/// The time since a subscriber's last activity, in milliseconds.
#[derive(Debug, Clone, Copy)]
pub enum Idle {
    /// A client is connected or waiting for messages.
    Connected,
    /// The time of the last activity is known.
    For(i64),
    /// No activity was observed since the history began.
    AtLeast(i64),
    /// Only the age of the subscriber is known.
    AtMost(i64),
    /// The metadata does not show it, or the holder is not a subscriber.
    Unknown,
}

/// The messages that one subscriber holds, or that a stream keeps by itself.
#[derive(Debug, Clone)]
pub struct Backlog {
    /// The canonical name of the stream or topic.
    pub log: String,
    /// The subscriber's name, or the stream's retention policy.
    pub holder: String,
    /// For Hedwig, only those in closed ledgers.
    pub messages: u64,
    /// An estimate for a consumer. Hedwig's metadata has no sizes.
    pub bytes: Option<u64>,
    /// The time since the holder's last activity.
    pub idle: Idle,
    /// The verdict and its first reason code.
    pub verdict: Option<(Verdict, String)>,
    /// No rule or protection applies, and a rule could free the messages.
    pub needs_rule: bool,
}

/// The largest backlogs of one kind.
#[derive(Debug, Default)]
pub struct Largest {
    /// Up to 10 backlogs, largest first.
    pub listed: Vec<Backlog>,
    /// The number of backlogs, including those that are not listed.
    pub count: u64,
}

impl Largest {
    fn add(&mut self, backlog: Backlog) {
        self.merge(Largest { listed: vec![backlog], count: 1 });
    }

    fn merge(&mut self, other: Largest) {
        fn rank(one: &Backlog) -> impl Ord {
            (Reverse((one.bytes, one.messages)), &one.log, &one.holder)
        }
        self.count += other.count;
        for backlog in other.listed {
            let at = self.listed.partition_point(|listed| rank(listed) <= rank(&backlog));
            self.listed.insert(at, backlog);
            self.listed.truncate(MAX_LISTED);
        }
    }
}

/// Collects backlogs in constant memory.
#[derive(Debug, Default)]
pub struct Backlogs {
    /// The backlogs of consumers and subscribers.
    pub subscribers: Largest,
    /// Streams whose messages no listed consumer accounts for.
    pub streams: Largest,
}

impl Backlogs {
    pub(super) fn merge(&mut self, other: Backlogs) {
        self.subscribers.merge(other.subscribers);
        self.streams.merge(other.streams);
    }

    /// `decisions` has one entry per subscriber, in order, and then possibly one for the log.
    pub(super) fn add(
        &mut self,
        log: &SubscriberCandidate,
        decisions: &[Decision],
        policy: &Policy,
        context: &Context<'_>,
    ) {
        let before = self.subscribers.count;
        for (index, (subscriber, decision)) in log.subscribers.iter().zip(decisions).enumerate() {
            let held = match &log.log {
                Log::JetStream(stream) => held_by_consumer(stream, index, subscriber, context.now_ms),
                Log::Hedwig(topic) => held_by_subscriber(topic, index, subscriber, context.now_ms),
                Log::Pulsar(_) => return,
            };
            let Some((messages, bytes, idle)) = held else { continue };
            let (verdict, code) = verdict_of(decision);
            let needs_rule = code == "activity"
                && subscriber.class == SubscriberClass::User
                && policy.effective_rule(context.target, &log.subject, false, Some(&subscriber.name)).is_none();
            let (log, holder, verdict) = (log.subject.clone(), subscriber.name.clone(), Some((verdict, code)));
            self.subscribers.add(Backlog { log, holder, messages, bytes, idle, verdict, needs_rule });
        }
        let Log::JetStream(stream) = &log.log else { return };
        if stream.owner != StreamOwner::User || stream.messages == 0 || self.subscribers.count > before {
            return;
        }
        let retention = match stream.retention {
            StreamRetention::Limits => "limits",
            StreamRetention::Interest => "interest",
            StreamRetention::WorkQueue => "work queue",
            StreamRetention::Unknown => "unknown",
        };
        let needs_rule = stream.retention == StreamRetention::Limits
            && !(stream.mirror || stream.sealed || stream.deny_purge || stream.keep.is_some())
            && policy.effective_rule(context.target, &log.subject, false, None).is_none()
            && policy.protection(context.target, &log.subject, None, context.now_ms).is_none();
        self.streams.add(Backlog {
            log: log.subject.clone(),
            holder: retention.to_owned(),
            messages: stream.messages,
            bytes: Some(stream.bytes),
            idle: Idle::Unknown,
            verdict: decisions.get(log.subscribers.len()).map(verdict_of),
            needs_rule,
        });
    }
}

fn verdict_of(decision: &Decision) -> (Verdict, String) {
    (decision.verdict, decision.reasons.first().map(|reason| reason.rule.to_string()).unwrap_or_default())
}

/// Messages, bytes and idle time.
type Held = (u64, Option<u64>, Idle);

fn held_by_consumer(stream: &JetStreamStream, index: usize, subscriber: &Subscriber, now_ms: i64) -> Option<Held> {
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

fn held_by_subscriber(topic: &HedwigTopic, index: usize, subscriber: &Subscriber, now_ms: i64) -> Option<Held> {
    let end = topic.ranges.present()?.iter().rev().find_map(|range| range.end)?;
    let consumed = *topic.pointers.get(index)?.consumed.present()?;
    let messages = u64::try_from(end.saturating_sub(consumed)).ok().filter(|messages| *messages > 0)?;
    let idle = match subscriber.stored_ms {
        stored_ms if (1..=now_ms).contains(&stored_ms) => Idle::For(now_ms - stored_ms),
        _ => Idle::Unknown,
    };
    Some((messages, None, idle))
}
