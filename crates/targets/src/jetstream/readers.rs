//! Builds the list of everything that still needs a message of a stream: its consumers and its implied readers.

use std::collections::BTreeSet;

use trimtab_events::{
    DeliverPolicy, Evidence, ImpliedReader, JetStreamConsumer, JetStreamStream, StreamOwner, StreamRetention,
    SubscriberClass,
};

use super::account::Reader;
use super::copies::StreamCopy;
use super::responses::{self, StreamDetails};

/// The most copies that are listed by name. The last one then also stands for those that are further ahead.
const LISTED_COPIES: usize = 32;

/// A consumer from the server's list.
pub(super) struct Consumer {
    pub(super) listed: Reader,
    /// `max_deliver`; zero or negative means unlimited.
    pub(super) max_deliver: i64,
    /// `num_redelivered`, which includes the messages past `max_deliver`.
    pub(super) redelivered: u64,
    /// Its options that make the stream report-only.
    pub(super) restricting: Vec<String>,
}

impl Consumer {
    pub(super) fn unknown(name: &str, why: impl Into<String>) -> Consumer {
        Consumer { listed: responses::unknown(name, why), max_deliver: 0, redelivered: 0, restricting: Vec::new() }
    }

    pub(super) fn name(&self) -> &str {
        &self.listed.0.name
    }

    /// An entry for the stored messages that may have reached `max_deliver`.
    ///
    /// The server does not say which they are, and the acknowledgement floor moves past them. A purge of any
    /// overlapping subject also makes the server forget them. So the entry needs all messages on the consumer's
    /// subjects.
    pub(super) fn dead_letters(&self, stream: &JetStreamStream) -> Option<Reader> {
        let state = self.listed.1.present()?;
        // The server does not count them with a single delivery. Before 2.14, it also forgets them at a restart or
        // leader change: an interest stream then drops them, and a limits stream keeps them.
        let uncounted = self.max_deliver == 1 || (!stream.can_reset && stream.retention == StreamRetention::Limits);
        // They also remain after `max_deliver` is removed from the consumer.
        let possible =
            (self.max_deliver > 0 && (uncounted || self.redelivered > 0)) || self.redelivered > state.ack_pending;
        let stored_and_delivered = state.delivered.saturating_sub(stream.first.saturating_sub(1));
        let entry = JetStreamConsumer {
            delivered: state.delivered,
            ack_pending: self.redelivered,
            ..implied_state(stream, 0, 0)
        };
        let entry = JetStreamConsumer { filters: state.filters.clone(), ..entry };
        (possible && stream.messages > 0 && stored_and_delivered > state.ack_pending)
            .then(|| implied_reader(ImpliedReader::DeadLetters(self.name()), entry))
    }
}

fn implied_state(stream: &JetStreamStream, floor: u64, pending: u64) -> JetStreamConsumer {
    JetStreamConsumer {
        created_ns: stream.created_ns,
        floor,
        delivered: floor,
        pending,
        ack_pending: 0,
        waiting: 0,
        push_bound: false,
        paused_until_ms: None,
        inactive_threshold_ms: None,
        deliver: DeliverPolicy::Unknown,
        filters: Vec::new(),
        last_active_ms: None,
        keep: None,
    }
}

fn implied_reader(reader: ImpliedReader<'_>, state: JetStreamConsumer) -> Reader {
    let (mut subscriber, _) = responses::unknown(&reader.name(), "an implied reader has no consumer state");
    subscriber.class = SubscriberClass::System;
    subscriber.progress = Evidence::Present(state.floor.to_string());
    (subscriber, Evidence::Present(state))
}

/// Whether a reader stands for messages past `max_deliver`, or is unknown.
pub(super) fn may_be_dead_letters((reader, state): &Reader) -> bool {
    state.present().is_none() || matches!(ImpliedReader::parse(&reader.name), Some(ImpliedReader::DeadLetters(_)))
}

/// Whether trimtab ever removes messages of this stream.
pub(super) fn is_reclaimable(stream: &JetStreamStream) -> bool {
    stream.owner == StreamOwner::User && matches!(stream.retention, StreamRetention::Interest | StreamRetention::Limits)
}

/// Whether releasing a stale consumer could overtake a mirror or source. From 2.14 on, a copy of an interest stream has
/// a durable consumer that keeps its messages, unless they are purged.
pub(super) fn may_overtake_copies(stream: &JetStreamStream, consumers: &[Consumer]) -> bool {
    let immovable = |consumer: &Consumer| consumer.listed.1.present().is_some_and(|state| !state.deliver.movable());
    stream.retention == StreamRetention::Interest && (!stream.can_reset || consumers.iter().any(immovable))
}

fn copy_readers(stream: &JetStreamStream, mut copies: Vec<StreamCopy>) -> Vec<Reader> {
    // A copy with several filters affects the choice of a purge's filter even if it needs nothing.
    copies.retain(|copy| copy.copied < stream.last || copy.filters.len() > 1);
    copies.sort_by_key(|copy| copy.copied);
    if copies.len() > LISTED_COPIES {
        copies.truncate(LISTED_COPIES);
        copies[LISTED_COPIES - 1].filters.clear();
    }
    let entry = |copy: &StreamCopy| {
        let state = implied_state(stream, copy.copied, stream.last.saturating_sub(copy.copied));
        implied_reader(copy.reader(), JetStreamConsumer { filters: copy.filters.clone(), ..state })
    };
    copies.iter().map(entry).collect()
}

/// All readers of a stream, sorted by name.
pub(super) fn list(details: &StreamDetails, consumers: Vec<Consumer>, copies: Vec<StreamCopy>) -> Vec<Reader> {
    let stream = &details.stream;
    let mut all = Vec::new();
    if is_reclaimable(stream) && stream.messages > 0 {
        let options: BTreeSet<&String> =
            consumers.iter().flat_map(|consumer| &consumer.restricting).chain(&details.restricting).collect();
        let old_server = details.is_old_server().then_some(ImpliedReader::OldServer);
        let restrictions = options.into_iter().map(|option| ImpliedReader::Option(option)).chain(old_server);
        all.extend(restrictions.map(|reader| implied_reader(reader, implied_state(stream, 0, stream.messages))));
        all.extend(consumers.iter().filter_map(|consumer| consumer.dead_letters(stream)));
        all.extend(copy_readers(stream, copies));
    }
    all.extend(consumers.into_iter().map(|consumer| consumer.listed));
    all.sort_by(|one, other| one.0.name.cmp(&other.0.name));
    all
}
