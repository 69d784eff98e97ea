//! Explains the implied readers of a JetStream stream: mirrors, sources, dead letters and options.

use std::collections::BTreeMap;

use trimtab_events::internal::count;
use trimtab_events::internal::units::show_size;
use trimtab_events::{ImpliedReader, JetStreamConsumer, JetStreamStream, Reason, SubscriberCandidate, Verdict};

use crate::rules::exclude::{Ruled, reason};

/// The implied readers of one stream that affect more than a position.
pub(super) struct Readers<'a> {
    /// The maximum number of messages past `max_deliver`, by consumer; 0 if unknown.
    dead_letters: BTreeMap<&'a str, u64>,
    restrictions: Vec<ImpliedReader<'a>>,
}

impl<'a> Readers<'a> {
    pub(super) fn of(log: &'a SubscriberCandidate, stream: &JetStreamStream) -> Readers<'a> {
        let mut readers = Readers { dead_letters: BTreeMap::new(), restrictions: Vec::new() };
        for (subscriber, state) in log.subscribers.iter().zip(&stream.consumers) {
            match ImpliedReader::parse(&subscriber.name) {
                Some(ImpliedReader::DeadLetters(consumer)) => {
                    readers.dead_letters.insert(consumer, state.present().map_or(0, |state| state.ack_pending));
                }
                Some(reader) if reader.forbids(true) => readers.restrictions.push(reader),
                _ => {}
            }
        }
        readers
    }

    /// Why the stream is report-only for a purge (if `purge`), or else for a reset or deletion.
    pub(super) fn report_only(&self, purge: bool) -> Option<String> {
        self.restrictions.iter().find(|reader| reader.forbids(purge)).map(|reader| restriction(*reader))
    }

    pub(super) fn has_dead_letters(&self) -> bool {
        !self.dead_letters.is_empty()
    }

    /// The verdict for a consumer that has, or may have, messages past `max_deliver`.
    pub(super) fn dead_letters(&self, consumer: &str, stream: &JetStreamStream) -> Option<Ruled> {
        let (verdict, amount) = match *self.dead_letters.get(consumer)? {
            0 => (Verdict::Keep, "an unknown number of messages".to_owned()),
            messages => (
                Verdict::Report,
                format!("up to {} (about {})", count(messages, "message"), show_size(stream.estimate_bytes(messages))),
            ),
        };
        let message = format!(
            "{amount} reached max_deliver and are kept for dead-letter handling; process and remove them, \
             or delete the consumer yourself"
        );
        Some((verdict, reason("max-deliver", message)))
    }
}

fn restriction(reader: ImpliedReader<'_>) -> String {
    match reader {
        ImpliedReader::OldServer => "actions need nats-server 2.11 or later; upgrade the server".to_owned(),
        ImpliedReader::Option("allow_msg_schedules") => {
            "the stream has allow_msg_schedules, and removing a message could cancel a schedule".to_owned()
        }
        ImpliedReader::Option("allow_msg_counter") => {
            "the stream has allow_msg_counter, and removing a message could reset a counter".to_owned()
        }
        ImpliedReader::Option("allow_msg_ttl") => {
            "the stream has allow_msg_ttl, and a purge could remove messages that have a longer TTL of their own"
                .to_owned()
        }
        ImpliedReader::Option(option) => format!(
            "the stream or one of its consumers sets the option {option:?}, which this trimtab release does not know; \
             upgrade trimtab"
        ),
        other => describe(&other.name()),
    }
}

/// Names an entry of the reader list in a message.
pub(super) fn describe(name: &str) -> String {
    match ImpliedReader::parse(name) {
        Some(ImpliedReader::Mirror(stream)) => format!("the mirror {stream:?}"),
        Some(ImpliedReader::Source(stream)) => format!("the sourcing stream {stream:?}"),
        Some(ImpliedReader::UnreadStream(stream)) => format!("the unreadable stream {stream:?} (possibly a copy)"),
        Some(ImpliedReader::DeadLetters(consumer)) => format!("the dead-letter backlog (max_deliver) of {consumer:?}"),
        Some(_) => format!("{name:?}"),
        None => format!("consumer {name:?}"),
    }
}

/// The verdict for an implied reader's own entry.
pub(super) fn explain(reader: ImpliedReader<'_>, state: &JetStreamConsumer) -> Ruled {
    let name = describe(&reader.name());
    let message = match reader {
        _ if reader.forbids(true) => restriction(reader),
        _ if !state.needs() => format!("{name} has copied all messages"),
        _ if reader.is_copy() => {
            format!("{name} is not known to have copied the messages after sequence {}", state.floor)
        }
        _ => format!("{name} prevents any purge of that consumer's subjects"),
    };
    (Verdict::Keep, reason("reader", message))
}

/// The warning on an action that could overtake a copy that the scan cannot see.
pub(super) fn remote_copies() -> Reason {
    let message =
        "mirrors and sources in other accounts, in other domains or on leaf nodes cannot be seen and were not checked";
    reason("remote-copies", message)
}
