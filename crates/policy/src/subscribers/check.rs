//! The safety invariants for actions on subscribers, checked independently of the rules.

use trimtab_events::subjects::overlap;
use trimtab_events::{
    Consume, Decision, Evidence, ImpliedReader, JetStreamConsumer, JetStreamRest, JetStreamStream, Log, Position,
    StreamOwner, StreamRetention, Subscriber, SubscriberCandidate, SubscriberClass, Verdict, show_ledgers,
    subscriber_subject,
};

use crate::check::Violation;

/// Checks a decision about a subscriber against the observed state of its log.
///
/// # Errors
/// The first invariant that the decision would violate.
pub fn check_subscriber(decision: &Decision, log: &SubscriberCandidate, now_ms: i64) -> Result<(), Violation> {
    let violation = |message: String| Err(Violation(message));
    if !decision.verdict.acts() {
        return match decision.ledgers.as_slice() {
            [] => Ok(()),
            ids => violation(format!(
                "the verdict {} frees nothing, but the decision lists ledgers {}",
                decision.verdict,
                show_ledgers(ids)
            )),
        };
    }
    let Some(consume) = decision.consume.as_ref().filter(|_| decision.verdict.on_subscriber()) else {
        return violation(format!("this {} decision is not an action on a subscriber", decision.verdict));
    };
    if now_ms < decision.not_before_ms || now_ms > decision.expires_ms {
        return violation("the decision has expired or is not valid yet".into());
    }
    if let (Log::JetStream(stream), true) = (&log.log, consume.subscription.is_empty()) {
        return check_stream_purge(decision, consume, log, stream);
    }
    let Some(index) = log.subscribers.iter().position(|subscriber| subscriber.name == consume.subscription) else {
        return violation("the subscriber does not exist".into());
    };
    let subscriber = &log.subscribers[index];
    if consume.log != log.subject || decision.subject != subscriber_subject(&log.subject, &subscriber.name) {
        return violation(format!("the decision is for {}, not {}", decision.subject, log.subject));
    }
    if decision.seen != subscriber.seen {
        return violation("the decision was made on another version of the subscriber".into());
    }
    if subscriber.class != SubscriberClass::User {
        return violation("the subscriber is replicated or belongs to the system".into());
    }
    if subscriber.protected.as_ref().is_some_and(|protection| protection.until_ms.is_none_or(|until| now_ms < until)) {
        return violation("the subscriber is protected".into());
    }
    if matches!(subscriber.connected, Evidence::Present(1..)) {
        return violation("a consumer is connected".into());
    }
    if log.has_delayed_messages(subscriber) {
        return violation("the subscription has pending delayed messages".into());
    }
    if !consume.stale.iter().any(|stale| stale.subscription == consume.subscription) {
        return violation("the decision has no evidence that the subscriber is stale".into());
    }
    for stale in &consume.stale {
        let Some(other) = log.subscribers.iter().find(|other| other.name == stale.subscription) else {
            return violation(format!(
                "the decision depends on subscriber {:?}, which does not exist",
                stale.subscription
            ));
        };
        if other.progress.present() != Some(&stale.progress) {
            return violation(format!("subscriber {:?} has moved", stale.subscription));
        }
        if stale.history.since_ms <= 0 || stale.history.since_ms > now_ms || other.alive_ms > stale.history.since_ms {
            return violation(format!("subscriber {:?} has been active", stale.subscription));
        }
    }
    if position_of(log, index) != Some(consume.from) {
        return violation(format!("the subscriber is not at {}", consume.from));
    }
    check_bounds(consume, log)?;
    if let Log::JetStream(stream) = &log.log {
        return check_consumer_action(decision, consume, log, stream, index);
    }
    if decision.verdict == Verdict::Purge {
        return violation("only a JetStream stream can be purged".into());
    }
    check_other_subscribers(decision, consume, log)
}

fn position_of(log: &SubscriberCandidate, index: usize) -> Option<Position> {
    match &log.log {
        Log::Pulsar(topic) => {
            let name = &log.subscribers.get(index)?.name;
            topic.cursors.present()?.iter().find(|cursor| cursor.name == *name)?.mark_delete.present().copied()
        }
        Log::Hedwig(topic) => {
            let entry = *topic.pointers.get(index)?.consumed.present()?;
            let ranges = topic.ranges.present()?;
            let holds = ranges.iter().find(|range| range.end.is_none_or(|end| entry < end));
            Some(Position { ledger: holds.or(ranges.last())?.ledger, entry })
        }
        Log::JetStream(stream) => {
            let floor = stream.consumers.get(index)?.present()?.floor;
            Some(Position { ledger: 0, entry: i64::try_from(floor).ok()? })
        }
    }
}

/// Requires a forward move to the end of a closed ledger, or to a sequence within the stream.
fn check_bounds(consume: &Consume, log: &SubscriberCandidate) -> Result<(), Violation> {
    let to = consume.to;
    let end = match &log.log {
        Log::Pulsar(topic) => {
            let list = topic.ledgers.present().map_or(&[][..], Vec::as_slice);
            let before = list.split_last().map_or(&[][..], |(_, before)| before);
            before.iter().any(|info| info.id == to.ledger && info.entries == to.entry.checked_add(1))
        }
        Log::Hedwig(topic) => topic
            .ranges
            .present()
            .is_some_and(|ranges| ranges.iter().any(|r| r.ledger == to.ledger && r.end == Some(to.entry))),
        Log::JetStream(stream) => to.ledger == 0 && u64::try_from(to.entry).is_ok_and(|entry| entry <= stream.last),
    };
    let forward = match &log.log {
        Log::Pulsar(_) | Log::JetStream(_) => to > consume.from,
        Log::Hedwig(_) => to.entry > consume.from.entry,
    };
    match (end, forward) {
        (true, true) => Ok(()),
        (false, _) if matches!(log.log, Log::JetStream(_)) => {
            Err(Violation(format!("{to} is beyond the stream's end")))
        }
        (false, _) => Err(Violation(format!("{to} is not the end of a closed ledger"))),
        (_, false) => Err(Violation(format!("{to} is not beyond {}", consume.from))),
    }
}

/// Requires the freed ledgers to be a prefix that every subscriber has passed, except the stale ones.
fn check_other_subscribers(decision: &Decision, consume: &Consume, log: &SubscriberCandidate) -> Result<(), Violation> {
    let Some(highest) = decision.ledgers.last().copied() else { return Ok(()) };
    let ids: Vec<i64> = match &log.log {
        Log::Pulsar(topic) => {
            let list = topic.ledgers.present().map_or(&[][..], Vec::as_slice);
            list.iter().filter(|info| info.entries != Some(0)).map(|info| info.id).collect()
        }
        Log::Hedwig(topic) => topic.ranges.present().into_iter().flatten().map(|range| range.ledger).collect(),
        Log::JetStream(_) => Vec::new(),
    };
    if !ids.starts_with(&decision.ledgers) || ids.len() == decision.ledgers.len() {
        return Err(Violation(format!(
            "{} is not a prefix of the topic's ledgers {} without the last",
            show_ledgers(&decision.ledgers),
            show_ledgers(&ids)
        )));
    }
    let stale = |name: &str| consume.stale.iter().any(|stale| stale.subscription == name);
    let holds = |name: &str| Err(Violation(format!("{name:?} has not passed ledger {highest}")));
    match &log.log {
        Log::Pulsar(topic) => {
            let list = topic.ledgers.present().map_or(&[][..], Vec::as_slice);
            let end =
                list.iter().find(|info| info.id == highest).and_then(|info| info.entries).map(|entries| entries - 1);
            for cursor in topic.cursors.present().into_iter().flatten().filter(|cursor| !stale(&cursor.name)) {
                let Some(at) = cursor.mark_delete.present() else { return holds(&cursor.name) };
                if !(at.ledger > highest || (at.ledger == highest && end.is_some_and(|end| at.entry >= end))) {
                    return holds(&cursor.name);
                }
            }
            if consume.to.ledger < highest && decision.verdict != Verdict::DeleteSubscription {
                return holds(&consume.subscription);
            }
        }
        Log::Hedwig(topic) => {
            let ranges = topic.ranges.present().map_or(&[][..], Vec::as_slice);
            let end = ranges.iter().find(|range| range.ledger == highest).and_then(|range| range.end);
            for (subscriber, pointer) in log.subscribers.iter().zip(&topic.pointers).filter(|(s, _)| !stale(&s.name)) {
                let at = pointer.consumed.present().copied().unwrap_or(0);
                if end.is_none_or(|end| at < end) {
                    return holds(&subscriber.name);
                }
            }
        }
        Log::JetStream(_) => {}
    }
    Ok(())
}

/// Requires a user's interest stream, and a consumer that is not paused, labelled, in use or subject to an
/// `inactive_threshold`. A purge must not remove messages that a consumer needs, unless that one is stale too.
fn check_consumer_action(
    decision: &Decision,
    consume: &Consume,
    log: &SubscriberCandidate,
    stream: &JetStreamStream,
    index: usize,
) -> Result<(), Violation> {
    let violation = |message: String| Err(Violation(message));
    if stream.owner != StreamOwner::User || stream.keep.is_some() || stream.sealed {
        return violation("the stream is not a user stream, is sealed or has a trimtab.keep label".into());
    }
    if stream.retention != StreamRetention::Interest {
        return violation("the stream does not have interest retention, so moving a consumer frees nothing".into());
    }
    if !decision.ledgers.is_empty() {
        return violation("the decision lists ledgers, but a stream has none".into());
    }
    let Some(consumer) = stream.consumers.get(index).and_then(Evidence::present) else {
        return violation("the consumer's state is unknown".into());
    };
    let is_unrestricted = |consumer: &JetStreamConsumer| {
        consumer.keep.is_none() && consumer.paused_until_ms.is_none() && consumer.inactive_threshold_ms.is_none()
    };
    if !is_unrestricted(consumer) || consumer.waiting > 0 || consumer.push_bound || !consumer.holds() {
        return violation(
            "the consumer is protected, paused or in use, has an inactive_threshold, or holds no messages".into(),
        );
    }
    check_implied_readers(decision.verdict, consume, log, stream, consumer)?;
    let movable = consumer.deliver.movable() && stream.can_reset;
    match decision.verdict {
        Verdict::Consume if !movable => return violation("the server cannot reset this consumer".into()),
        Verdict::Purge if stream.deny_purge => return violation("the stream has deny_purge".into()),
        Verdict::Purge => {}
        _ => return Ok(()),
    }
    let is_stale = |subscriber: &Subscriber, other: &JetStreamConsumer| {
        consume.stale.iter().any(|stale| stale.subscription == subscriber.name)
            && subscriber.class == SubscriberClass::User
            && is_unrestricted(other)
            && other.waiting == 0
            && !other.push_bound
    };
    check_other_consumers(consume, log, stream, stream.purge_filter(consumer), &is_stale)
}

/// An action on a consumer keeps its dead letters, overtakes no copy and respects the stream's options.
fn check_implied_readers(
    verdict: Verdict,
    consume: &Consume,
    log: &SubscriberCandidate,
    stream: &JetStreamStream,
    consumer: &JetStreamConsumer,
) -> Result<(), Violation> {
    let to = if verdict == Verdict::DeleteSubscription { u64::MAX } else { consume.to.entry.unsigned_abs() };
    for (subscriber, state) in log.subscribers.iter().zip(&stream.consumers) {
        let Some(reader) = ImpliedReader::parse(&subscriber.name) else { continue };
        let overtaken = state
            .present()
            .is_none_or(|state| state.needs() && state.floor < to && overlap(&state.filters, &consumer.filters));
        if reader.forbids(verdict == Verdict::Purge)
            || reader == ImpliedReader::DeadLetters(&consume.subscription)
            || (reader.is_copy() && overtaken)
        {
            return Err(Violation(format!("{:?} still needs messages that the action releases", subscriber.name)));
        }
    }
    Ok(())
}

/// Allows a purge of a whole stream only up to what every reader has passed, and only if no setting forbids it.
fn check_stream_purge(
    decision: &Decision,
    consume: &Consume,
    log: &SubscriberCandidate,
    stream: &JetStreamStream,
) -> Result<(), Violation> {
    let violation = |message: &str| Err(Violation(message.to_owned()));
    if decision.verdict != Verdict::Purge || decision.subject != log.subject || consume.log != log.subject {
        return violation("a decision without a consumer must be a purge of this stream");
    }
    if stream.owner != StreamOwner::User || stream.keep.is_some() || stream.sealed || stream.deny_purge || stream.mirror
    {
        return violation(
            "the stream is not a user stream, is sealed or a mirror, or has deny_purge or a trimtab.keep label",
        );
    }
    if !matches!(stream.retention, StreamRetention::Interest | StreamRetention::Limits) {
        return violation("the stream is a work queue or has an unknown retention policy");
    }
    let aged = stream.aged.is_some_and(|aged| i64::try_from(aged.first_younger).is_ok_and(|at| consume.to.entry < at));
    if !aged || log.position("") != Some(consume.from) || !consume.stale.is_empty() {
        return violation(
            "the purge includes messages that are not known to be old, starts at another sequence or depends on a \
             stale consumer",
        );
    }
    check_bounds(consume, log)?;
    check_other_consumers(consume, log, stream, &[], &|_, _| false)
}

/// Requires that no consumer needs the purged messages, except those for which `is_stale` is true.
fn check_other_consumers(
    consume: &Consume,
    log: &SubscriberCandidate,
    stream: &JetStreamStream,
    subjects: &[String],
    is_stale: &dyn Fn(&Subscriber, &JetStreamConsumer) -> bool,
) -> Result<(), Violation> {
    let to = u64::try_from(consume.to.entry).unwrap_or(u64::MAX);
    let holds = |name: &str| Err(Violation(format!("{name:?} has not passed sequence {to}")));
    if stream.consumers.len() != log.subscribers.len() {
        return holds("(unknown consumer)");
    }
    for (subscriber, other) in log.subscribers.iter().zip(&stream.consumers) {
        let Some(other) = other.present() else { return holds(&subscriber.name) };
        if other.needs() && other.floor < to && overlap(&other.filters, subjects) && !is_stale(subscriber, other) {
            return holds(&subscriber.name);
        }
    }
    let needs = |rest: &JetStreamRest| rest.floor.is_some_and(|floor| floor < to) && overlap(&rest.filters, subjects);
    match stream.rest.iter().find(|rest| rest.unknown || needs(rest)) {
        Some(_) => holds("(unlisted consumer)"),
        None => Ok(()),
    }
}
