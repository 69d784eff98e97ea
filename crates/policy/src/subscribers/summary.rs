//! Summarises the consumers of a JetStream stream that no decision names, so that events and audit records stay small.

use std::collections::{BTreeMap, BTreeSet};

use trimtab_events::{ImpliedReader, JetStreamConsumer, JetStreamRest, Log, SubscriberCandidate};

/// The maximum number of groups of unlisted consumers. Beyond that, all are treated as reading every subject.
const MAX_GROUPS: usize = 128;

/// Lists only the consumers that `keep` selects, and summarises the others. `is_stale` marks the stale ones.
pub(super) fn summarise_consumers(
    log: &mut SubscriberCandidate,
    keep: &dyn Fn(usize, &str) -> bool,
    is_stale: &dyn Fn(usize, &str) -> bool,
) {
    let Log::JetStream(stream) = &mut log.log else { return };
    if stream.consumers.len() != log.subscribers.len() {
        return;
    }
    let mut rest: BTreeMap<(Vec<String>, bool), JetStreamRest> = BTreeMap::new();
    for known in stream.rest.drain(..) {
        rest.insert((known.filters.clone(), known.stale), known);
    }
    let (subscribers, consumers) = (std::mem::take(&mut log.subscribers), std::mem::take(&mut stream.consumers));
    let named = subscribers.iter().enumerate().filter(|(index, subscriber)| keep(*index, &subscriber.name));
    let named: BTreeSet<String> = named.map(|(_, subscriber)| subscriber.name.clone()).collect();
    for (index, (subscriber, consumer)) in subscribers.into_iter().zip(consumers).enumerate() {
        // A summary would lose the effect that an implied reader has on a reset or deletion.
        let listed = match ImpliedReader::parse(&subscriber.name) {
            None => named.contains(&subscriber.name),
            Some(ImpliedReader::DeadLetters(owner)) => named.contains(owner),
            Some(_) => true,
        };
        if listed {
            log.subscribers.push(subscriber);
            stream.consumers.push(consumer);
            continue;
        }
        let stale = is_stale(index, &subscriber.name);
        let filters = consumer.present().map(|consumer| consumer.filters.clone()).unwrap_or_default();
        add_to_group(&mut rest, filters, stale, &summarise_one(consumer.present()));
    }
    if rest.len() > MAX_GROUPS {
        for ((_, stale), known) in std::mem::take(&mut rest) {
            add_to_group(&mut rest, Vec::new(), stale, &known);
        }
    }
    stream.rest = rest.into_values().collect();
}

fn summarise_one(consumer: Option<&JetStreamConsumer>) -> JetStreamRest {
    let Some(consumer) = consumer else {
        return JetStreamRest { consumers: 1, unknown: true, ..JetStreamRest::default() };
    };
    JetStreamRest {
        consumers: 1,
        delivered: (consumer.pending > 0).then(|| consumer.delivered.max(consumer.floor)),
        floor: consumer.needs().then_some(consumer.floor),
        ack_pending: consumer.ack_pending,
        ..JetStreamRest::default()
    }
}

fn add_to_group(
    to: &mut BTreeMap<(Vec<String>, bool), JetStreamRest>,
    filters: Vec<String>,
    stale: bool,
    more: &JetStreamRest,
) {
    let lower = |one: Option<u64>, other: Option<u64>| one.into_iter().chain(other).min();
    let known = to.entry((filters.clone(), stale)).or_insert_with(|| JetStreamRest {
        filters,
        stale,
        ..JetStreamRest::default()
    });
    known.consumers += more.consumers;
    known.delivered = lower(known.delivered, more.delivered);
    known.floor = lower(known.floor, more.floor);
    known.ack_pending = known.ack_pending.saturating_add(more.ack_pending);
    known.unknown |= more.unknown;
}
