//! Evaluates the consumers of a JetStream stream. An interest stream keeps a message until every consumer of its
//! subject has acknowledged it, so an abandoned consumer holds everything after its acknowledgement floor.
//!
//! The server does not report the bytes between two sequences. Sizes are estimates: the number of messages, as far as
//! it is known, times the stream's average message size.

pub(super) mod backlog;

use std::collections::BTreeSet;

use trimtab_events::internal::units::{show_seconds, show_size};
use trimtab_events::internal::{count, large_deletion};
use trimtab_events::subjects::{covers, overlap};
use trimtab_events::{
    Consume, Evidence, Holder, ImpliedReader, JetStreamConsumer, JetStreamStream, Position, Reason, Stale, StreamOwner,
    StreamRetention, SubscriberCandidate, SubscriberClass, Verdict,
};

use super::grace::{grace_period_s, grace_verdict};
use super::readers::{self, Readers};
use super::{Evaluation, find_stale, limits, stale};
use crate::config::{Action, Rule, Trust};
use crate::context::Context;
use crate::rules::exclude::{Ruled, UNKNOWN, below_min_reclaim, keep, nothing, reason, skip, unknown};
use crate::wording::{OTHERS_IN_GRACE, keep_label};

/// The maximum number of actions on one stream's consumers in a scan. Each decision lists all that it depends on.
const MAX_ACTIONS: usize = 64;

pub(super) fn evaluate(
    log: &SubscriberCandidate,
    stream: &JetStreamStream,
    settings: &stale::Settings<'_>,
    context: &Context<'_>,
) -> Result<Vec<Evaluation>, Ruled> {
    check_stream(log, stream)?;
    let readers = Readers::of(log, stream);
    let evaluate_one = |index| evaluate_consumer(log, index, stream, &readers, settings, context);
    let (mut found, mut results) = find_stale(log, evaluate_one);
    found.sort_by_key(|candidate| (candidate.consumer.floor, candidate.index));
    let inputs = StreamInputs { log, stream, found: &found, others: others(log, stream, &found), context };
    inputs.assign_verdicts(&mut results);
    Ok(results)
}

/// Whether a consumer holds messages and is able to receive them. A paused consumer cannot show activity.
pub(super) fn holds(stream: &JetStreamStream, index: usize) -> bool {
    match stream.consumers.get(index) {
        Some(Evidence::Present(consumer)) => {
            stream.retention != StreamRetention::WorkQueue && consumer.holds() && consumer.paused_until_ms.is_none()
        }
        // A consumer with an unknown position may hold anything.
        _ => true,
    }
}

/// Fails with the verdict that applies to all consumers of a stream, if there is one.
fn check_stream(log: &SubscriberCandidate, stream: &JetStreamStream) -> Result<(), Ruled> {
    if stream.consumers.len() != log.subscribers.len() {
        return skip(UNKNOWN, "some of the stream's consumers were not read");
    }
    match stream.owner {
        StreamOwner::User => {}
        StreamOwner::System => {
            return skip("protected", "the stream is internal to the NATS server or a client library");
        }
        StreamOwner::Trimtab => return skip("protected", "the stream belongs to trimtab"),
    }
    if let Some(label) = &stream.keep {
        return keep("protected", keep_label("stream", label));
    }
    match stream.retention {
        StreamRetention::Interest | StreamRetention::Limits => {}
        StreamRetention::WorkQueue => {
            let message = "the stream keeps each message until a consumer acknowledges it, so moving a consumer frees \
                     nothing";
            return skip("work-queue", message);
        }
        StreamRetention::Unknown => {
            return skip(UNKNOWN, "the stream has a retention policy that this trimtab release does not know");
        }
    }
    if i64::try_from(stream.last).is_err() {
        return skip(UNKNOWN, "the stream's sequence numbers exceed the supported range");
    }
    if stream.sealed { nothing("sealed", "no message can be removed from the stream") } else { Ok(()) }
}

/// How a stale consumer's messages are released.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Method {
    /// The server moves the consumer forward.
    Reset,
    /// The consumer is deleted.
    Delete,
    /// The consumer cannot be moved, so the messages are removed for all consumers.
    Purge,
}

/// A stale consumer.
struct StaleConsumer<'a> {
    /// The index among the stream's consumers.
    index: usize,
    name: &'a str,
    consumer: &'a JetStreamConsumer,
    rule: Option<&'a Rule>,
    method: Method,
    /// The highest sequence that the rule's `retention` and `size` allow it to pass.
    bound: u64,
    /// Why the consumer is only reported.
    report_only: Option<String>,
    stale: Stale,
    why: Reason,
}

/// Evaluates one consumer without regard to the others.
fn evaluate_consumer<'a>(
    log: &'a SubscriberCandidate,
    index: usize,
    stream: &'a JetStreamStream,
    readers: &Readers<'_>,
    settings: &'a stale::Settings<'_>,
    context: &Context<'_>,
) -> Result<StaleConsumer<'a>, Ruled> {
    let subscriber = &log.subscribers[index];
    let consumer = match &stream.consumers[index] {
        Evidence::Present(consumer) => consumer,
        Evidence::Absent => return Err(unknown("the server returned no state for the consumer")),
        Evidence::Unknown(why) => return Err(unknown(format!("cannot read the consumer's state: {why}"))),
    };
    if let Some(reader) = ImpliedReader::parse(&subscriber.name) {
        return Err(readers::explain(reader, consumer));
    }
    if subscriber.class == SubscriberClass::System {
        return skip("protected", "the consumer belongs to a mirror or source");
    }
    let rule = stale::require_unprotected(log, index, settings, context)?;
    if let Some(label) = &consumer.keep {
        return keep("protected", keep_label("consumer", label));
    }
    if consumer.paused_until_ms.is_some() {
        return keep("paused", "the consumer is not evaluated until it is resumed");
    }
    if let Some(threshold_ms) = consumer.inactive_threshold_ms {
        let message = format!(
            "the server deletes the consumer itself after {} without a client",
            show_seconds(threshold_ms / 1000)
        );
        return keep("inactive-threshold", message);
    }
    if stream.retention == StreamRetention::Limits {
        return nothing(
            "limits",
            "the stream's retention ignores consumers, so this one holds no data; it can only delay the purge \
                 of a ttl rule",
        );
    }
    let dead_letters = readers.dead_letters(&subscriber.name, stream);
    if !consumer.holds() {
        let caught_up = || (Verdict::Nothing, reason("caught-up", "the consumer has acknowledged all its messages"));
        return Err(dead_letters.unwrap_or_else(caught_up));
    }
    if rule.is_some_and(|rule| rule.trust == Trust::Field) && consumer.last_active_ms.is_none() {
        let message = "the consumer's last use is unknown, because the server does not keep it across a restart";
        return keep("activity", message);
    }
    if rule.is_none_or(|rule| rule.stale_after_s.is_none()) && subscriber.expiration_s.is_none() {
        return keep("activity", "no stale_after rule applies");
    }
    if matches!(subscriber.connected, Evidence::Present(1..)) {
        return keep("online", "a client is connected");
    }
    let stale::Staleness { stale, why, .. } = stale::require_stale(subscriber, None, rule, context)?;
    let bound = match rule.filter(|rule| rule.retains()) {
        Some(rule) => limits::jetstream(stream, consumer.floor, rule)?,
        None => u64::MAX,
    };
    let method = match rule.map(|rule| rule.action) {
        Some(Action::Delete) => Method::Delete,
        _ if consumer.deliver.movable() && stream.can_reset => Method::Reset,
        _ => Method::Purge,
    };
    let endangers_others =
        method == Method::Delete && readers.has_dead_letters() && large_deletion::is_large(stream, consumer.floor);
    let report_only = readers
        .report_only(method == Method::Purge)
        .or(dead_letters.map(|(_, why)| why.says))
        .or_else(|| endangers_others.then(|| large_deletion::ENDANGERS_DEAD_LETTERS.to_owned()))
        .or_else(|| report_only(rule, method, stream));
    Ok(StaleConsumer { index, name: &subscriber.name, consumer, rule, method, bound, report_only, stale, why })
}

/// Why a stale consumer may only be reported, if that is the case.
fn report_only(rule: Option<&Rule>, method: Method, stream: &JetStreamStream) -> Option<String> {
    if let Some(rule) = rule.filter(|rule| rule.action == Action::Report) {
        return Some(format!("{} sets action = \"report\"", rule.label()));
    }
    if !rule.is_some_and(|rule| rule.allow_unguarded) {
        let how = match method {
            Method::Reset => "move a consumer",
            Method::Delete => "delete a consumer",
            Method::Purge => "purge a stream",
        };
        return Some(format!(
            "JetStream would {how} even if a client has reconnected; set allow_unguarded = true in a rule to \
                 accept that"
        ));
    }
    (method == Method::Purge && stream.deny_purge).then(|| {
        "the consumer's deliver_policy or the server's version allows no reset, and the stream has deny_purge; \
             use action = \"delete\" to delete the consumer"
            .to_owned()
    })
}

/// A reader that stays in place, and so keeps messages that a stale consumer releases.
#[derive(Clone, Copy)]
struct OtherReader<'a> {
    name: &'a str,
    filters: &'a [String],
    /// The last delivered sequence. The reader holds everything after it.
    delivered: Option<u64>,
    /// The acknowledgement floor. The reader still needs the messages after it.
    floor: Option<u64>,
    ack_pending: u64,
    since_ms: i64,
    /// The reader is stale too, but gets no action in this scan.
    stale: bool,
    /// The reader is a mirror or source that the server may not keep messages for.
    copy: bool,
    /// Why the reader's state is unknown.
    unknown: Option<&'a str>,
}

impl<'a> OtherReader<'a> {
    fn of(name: &'a str, consumer: &'a JetStreamConsumer, stale: bool) -> OtherReader<'a> {
        OtherReader {
            name,
            filters: &consumer.filters,
            delivered: (consumer.pending > 0).then(|| consumer.delivered.max(consumer.floor)),
            floor: consumer.needs().then_some(consumer.floor),
            ack_pending: consumer.ack_pending,
            since_ms: consumer.last_active_ms.unwrap_or(consumer.created_ns / 1_000_000),
            stale,
            copy: ImpliedReader::parse(name).is_some_and(ImpliedReader::is_copy),
            unknown: None,
        }
    }
}

/// The readers that are not stale.
fn others<'a>(
    log: &'a SubscriberCandidate,
    stream: &'a JetStreamStream,
    found: &[StaleConsumer<'_>],
) -> Vec<OtherReader<'a>> {
    let stale_indexes: BTreeSet<usize> = found.iter().map(|candidate| candidate.index).collect();
    let unknown_reader = |name, why| OtherReader {
        name,
        filters: &[],
        delivered: Some(0),
        floor: Some(0),
        ack_pending: 0,
        since_ms: 0,
        stale: false,
        copy: false,
        unknown: Some(why),
    };
    let listed = log.subscribers.iter().zip(&stream.consumers).enumerate();
    let listed =
        listed.filter(|(index, _)| !stale_indexes.contains(index)).map(|(_, (subscriber, consumer))| match consumer {
            Evidence::Present(consumer) => OtherReader::of(&subscriber.name, consumer, false),
            Evidence::Absent => unknown_reader(&subscriber.name, "the server returned no state for it"),
            Evidence::Unknown(why) => unknown_reader(&subscriber.name, why.as_str()),
        });
    let rest = stream.rest.iter().map(|rest| {
        if rest.unknown {
            return unknown_reader(UNLISTED, "the event does not list it");
        }
        OtherReader {
            name: UNLISTED,
            filters: &rest.filters,
            delivered: rest.delivered,
            floor: rest.floor,
            ack_pending: rest.ack_pending,
            since_ms: 0,
            stale: rest.stale,
            copy: false,
            unknown: None,
        }
    });
    // A restriction makes the consumer report-only, and must not hide how much it holds.
    let restriction = |name| ImpliedReader::parse(name).is_some_and(|reader| reader.forbids(true));
    listed.chain(rest).filter(|other| other.floor.is_some() && !restriction(other.name)).collect()
}

/// The name that stands for the summarised consumers.
const UNLISTED: &str = "(others)";

/// The inputs for deciding the stale consumers of a stream.
struct StreamInputs<'a> {
    log: &'a SubscriberCandidate,
    stream: &'a JetStreamStream,
    /// Sorted by acknowledgement floor.
    found: &'a [StaleConsumer<'a>],
    others: Vec<OtherReader<'a>>,
    context: &'a Context<'a>,
}

/// Where a stale consumer is moved, and what that frees.
struct Estimate {
    to: u64,
    /// The estimated number of its messages that are freed once all actions are executed.
    messages: u64,
    /// The part of `messages` that is attributed to this consumer: up to the position of the next stale one.
    share: u64,
    /// The reader that keeps the rest.
    holder: Option<Holder>,
}

/// A result for each of several stale consumers.
type PerConsumer<'a, T> = Vec<(&'a StaleConsumer<'a>, T)>;

impl<'a> StreamInputs<'a> {
    fn assign_verdicts(&self, results: &mut [Evaluation]) {
        let (reported, movable): (Vec<&'a StaleConsumer<'a>>, Vec<&'a StaleConsumer<'a>>) =
            self.found.iter().partition(|candidate| candidate.report_only.is_some());
        let (chosen, later) = movable.split_at(movable.len().min(MAX_ACTIONS));
        for candidate in later {
            let message = format!(
                "one scan handles the {MAX_ACTIONS} consumers that are furthest behind; a later scan handles this one"
            );
            results[candidate.index] = candidate.evaluation((Verdict::Keep, reason("later", message)));
        }
        for (rank, candidate) in reported.iter().enumerate() {
            results[candidate.index] = self.build_report(candidate, &reported, chosen, rank < MAX_ACTIONS);
        }
        let (effective, pinned) = self.partition_by_effect(chosen.to_vec());
        for (candidate, why) in pinned {
            results[candidate.index] = match why {
                Ok(holder) => candidate.pinned(holder),
                Err(ruled) => candidate.evaluation(ruled),
            };
        }
        let all = self.stream.estimate_bytes(effective.iter().map(|(_, estimate)| estimate.share).sum());
        let announced: Vec<&StaleConsumer<'a>> = effective.iter().map(|(candidate, _)| *candidate).collect();
        let mut ready = Vec::new();
        for (candidate, estimate) in &effective {
            let subscriber = &self.log.subscribers[candidate.index];
            let consume = || self.consume(candidate, estimate.to, &announced);
            results[candidate.index] = if let Some(rule) = candidate.rule.filter(|rule| all < rule.min_reclaim_bytes) {
                candidate.evaluation(below_min_reclaim(rule, format!("about {}", show_size(all))))
            } else if let Some(mut deferred) = grace_verdict(subscriber, candidate.rule, self.context.now_ms, consume) {
                deferred.reasons.push(candidate.why.clone());
                deferred
            } else {
                ready.push(*candidate);
                continue;
            };
        }
        let (effective, waiting) = self.partition_by_effect(ready);
        for (candidate, _) in waiting {
            results[candidate.index] = candidate.evaluation((Verdict::Keep, reason("grace", OTHERS_IN_GRACE)));
        }
        let moved: Vec<&StaleConsumer<'a>> = effective.iter().map(|(candidate, _)| *candidate).collect();
        for (candidate, estimate) in &effective {
            results[candidate.index] = self.build_action(candidate, estimate, &moved);
        }
    }

    /// Splits consumers into those that free something if all of them are moved, and the others with their holder. A
    /// consumer that would free nothing stays in place and may then block more, so this repeats until nothing changes.
    fn partition_by_effect(
        &self,
        mut moved: Vec<&'a StaleConsumer<'a>>,
    ) -> (PerConsumer<'a, Estimate>, PerConsumer<'a, Result<Option<Holder>, Ruled>>) {
        let mut staying = Vec::new();
        loop {
            let estimates: Vec<_> =
                moved.iter().map(|candidate| (*candidate, self.estimate(candidate, &moved))).collect();
            let mut effective = Vec::new();
            let before = staying.len();
            for (candidate, estimate) in estimates {
                match estimate {
                    Ok(estimate) if estimate.messages > 0 => effective.push((candidate, estimate)),
                    Ok(estimate) => staying.push((candidate, Ok(estimate.holder))),
                    Err(ruled) => staying.push((candidate, Err(ruled))),
                }
            }
            if staying.len() == before {
                return (effective, staying);
            }
            moved = effective.into_iter().map(|(candidate, _)| candidate).collect();
        }
    }

    /// The action for one of the consumers that are moved together.
    fn build_action(
        &self,
        candidate: &StaleConsumer<'a>,
        estimate: &Estimate,
        moved: &[&StaleConsumer<'a>],
    ) -> Evaluation {
        let (verdict, how) = match candidate.method {
            Method::Reset => (Verdict::Consume, "the consumer is reset"),
            Method::Delete => (Verdict::DeleteSubscription, "the consumer is deleted"),
            Method::Purge => (
                Verdict::Purge,
                "the consumer's deliver_policy or the server's version allows no reset, so the stream is purged",
            ),
        };
        let mut one = Evaluation::from((verdict, candidate.why.clone()));
        one.bytes = self.stream.estimate_bytes(estimate.share);
        let message =
            format!("{how}; this frees about {} up to sequence {}", count(estimate.share, "message"), estimate.to);
        one.reasons.push(reason("estimate", message));
        if let (Method::Purge, [filter]) = (candidate.method, self.affected_subjects(candidate)) {
            one.reasons.push(reason("filter", format!("only the subject {filter:?} is purged")));
        }
        // From 2.14 on, the server itself keeps the messages of an interest stream for its copies.
        if candidate.method == Method::Purge || !self.stream.can_reset {
            one.reasons.push(readers::remote_copies());
        }
        one.consume = Some(self.consume(candidate, estimate.to, moved));
        one
    }

    /// The result for a report-only consumer. `with_estimate` is set only for the first ones, because the estimate
    /// compares the consumer with all others.
    fn build_report(
        &self,
        candidate: &StaleConsumer<'a>,
        reported: &[&StaleConsumer<'a>],
        chosen: &[&StaleConsumer<'a>],
        with_estimate: bool,
    ) -> Evaluation {
        let moved =
            || -> Vec<&StaleConsumer<'a>> { reported.iter().take(MAX_ACTIONS).chain(chosen).copied().collect() };
        let could = match with_estimate.then(|| self.estimate(candidate, &moved())) {
            Some(Ok(estimate)) => {
                format!("about {} could be freed", show_size(self.stream.estimate_bytes(estimate.share)))
            }
            Some(Err((_, why))) => format!("cannot estimate what could be freed: {}", why.says),
            None => format!("at most {} could be freed", show_size(self.stream.estimate_bytes(candidate.held()))),
        };
        let why = candidate.report_only.as_deref().unwrap_or_default();
        candidate.evaluation((Verdict::Report, reason("rule", format!("{why}; {could}"))))
    }

    fn consume(&self, candidate: &StaleConsumer<'a>, to: u64, moved: &[&StaleConsumer<'a>]) -> Consume {
        let subjects = self.affected_subjects(candidate);
        let depends_on = |other: &&&StaleConsumer<'a>| overlap(&other.consumer.filters, subjects);
        let messages =
            if candidate.method == Method::Delete { candidate.held() } else { self.held_up_to(candidate, to) };
        Consume {
            log: self.log.subject.clone(),
            subscription: candidate.name.to_owned(),
            from: Position::of_sequence(candidate.consumer.floor),
            to: Position::of_sequence(to),
            messages: i64::try_from(messages).unwrap_or(i64::MAX),
            grace_s: grace_period_s(candidate.rule),
            stale: moved.iter().filter(depends_on).map(|other| other.stale.clone()).collect(),
        }
    }

    /// The subjects on which the action for this consumer can remove messages; all if empty.
    fn affected_subjects(&self, candidate: &StaleConsumer<'a>) -> &'a [String] {
        match candidate.method {
            Method::Purge => self.stream.purge_filter(candidate.consumer),
            Method::Reset | Method::Delete => &candidate.consumer.filters,
        }
    }

    /// The maximum number of messages that a consumer holds up to a sequence.
    fn held_up_to(&self, candidate: &StaleConsumer<'a>, to: u64) -> u64 {
        let behind = candidate.consumer.floor.max(self.stream.first.saturating_sub(1));
        to.saturating_sub(behind).min(candidate.held())
    }

    /// How far one of `moved` can be moved, and what that frees once all of them have moved.
    fn estimate(&self, candidate: &StaleConsumer<'a>, moved: &[&StaleConsumer<'a>]) -> Result<Estimate, Ruled> {
        let unmoved = self.found.iter().filter(|other| moved.iter().all(|moved| moved.index != other.index));
        let unmoved = unmoved.map(|other| OtherReader::of(other.name, other.consumer, other.report_only.is_none()));
        let staying: Vec<OtherReader<'_>> = unmoved.chain(self.others.iter().copied()).collect();
        let filters = &candidate.consumer.filters;
        // A purge also removes the messages of the other stale consumers.
        let subjects = self.affected_subjects(candidate);
        let affected = moved
            .iter()
            .filter(|other| candidate.method == Method::Purge && overlap(&other.consumer.filters, subjects));
        let bound = affected.map(|other| other.bound).fold(candidate.bound, u64::min);
        let end = self.stream.last.min(self.stream.until.unwrap_or(u64::MAX)).min(bound);
        let (mut to, mut reach, mut in_flight) = (end, end, 0_u64);
        let mut lowest: Option<(u64, &OtherReader<'_>)> = None;
        for other in &staying {
            if let Some(why) = other.unknown {
                let message = format!(
                    "cannot predict what would be freed, because the position of consumer {:?} is unknown: \
                         {why}",
                    other.name
                );
                return Err(unknown(message));
            }
            // The server does not keep messages for this reader, so the action must stop at its position.
            let exposed = candidate.method == Method::Purge || other.copy;
            let at = match exposed {
                true => other.floor.filter(|_| overlap(other.filters, subjects)),
                false => other.delivered.filter(|_| covers(other.filters, filters)),
            };
            if let Some(at) = at {
                // A deletion cannot stop at a position.
                reach = reach.min(if exposed && candidate.method == Method::Delete { 0 } else { at });
                // Moving past another reader frees nothing now. A stale reader releases those messages later, though,
                // and a revalidated decision already has its position.
                if exposed || !(other.stale || self.stream.until.is_some()) {
                    to = to.min(at);
                }
                if lowest.is_none_or(|(lowest, _)| at < lowest) {
                    lowest = Some((at, other));
                }
            }
            if candidate.method != Method::Purge && overlap(other.filters, filters) {
                in_flight = in_flight.saturating_add(other.ack_pending);
            }
        }
        let messages = self.held_up_to(candidate, reach).saturating_sub(in_flight);
        // A consumer with a wider filter counts these messages too, wherever it is.
        let after = |other: &&&StaleConsumer<'a>| {
            ((other.consumer.floor, other.index) > (candidate.consumer.floor, candidate.index)
                || !covers(filters, &other.consumer.filters))
                && covers(&other.consumer.filters, filters)
        };
        let next = moved.iter().filter(after).map(|other| other.consumer.floor).min();
        let share = messages.min(next.map_or(u64::MAX, |next| self.held_up_to(candidate, next)));
        // The others do not count what they have acknowledged out of order.
        let uncounted = moved.iter().filter(after).map(|other| other.held()).fold(messages, u64::saturating_sub);
        let share = share.max(uncounted);
        let most_in_flight =
            || staying.iter().filter(|other| overlap(other.filters, filters)).max_by_key(|o| o.ack_pending);
        let holder = lowest.or_else(|| most_in_flight().map(|other| (other.floor.unwrap_or(0), other)));
        let holder = holder.map(|(at, other)| Holder {
            cursor: other.name.to_owned(),
            position: Position::of_sequence(at),
            bytes: self.stream.estimate_bytes(self.held_up_to(candidate, end).saturating_sub(messages)),
            since_ms: other.since_ms,
        });
        Ok(Estimate { to, messages, share, holder })
    }
}

impl StaleConsumer<'_> {
    /// The number of messages that the consumer holds.
    fn held(&self) -> u64 {
        self.consumer.pending.saturating_add(self.consumer.ack_pending)
    }

    /// The result with this verdict, followed by the reason why the consumer is stale.
    fn evaluation(&self, ruled: Ruled) -> Evaluation {
        let mut one = Evaluation::from(ruled);
        one.reasons.push(self.why.clone());
        one
    }

    /// The result for a consumer whose move would free nothing.
    fn pinned(&self, holder: Option<Holder>) -> Evaluation {
        let Some(holder) = holder else {
            return self.evaluation((
                Verdict::Nothing,
                reason("caught-up", "the consumer's unacknowledged messages are no longer in the stream"),
            ));
        };
        let mut message = format!(
            "{} is at sequence {}, so moving this consumer would discard its backlog and free nothing",
            readers::describe(&holder.cursor),
            holder.position.entry
        );
        if self.method == Method::Purge && !ImpliedReader::parse(&holder.cursor).is_some_and(ImpliedReader::is_copy) {
            message.push_str("; action = \"delete\" frees the messages that only this consumer holds");
        }
        Evaluation { holder: Some(holder), ..self.evaluation((Verdict::Blocked, reason("pinned-by-other", message))) }
    }
}
