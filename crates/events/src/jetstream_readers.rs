//! Everything that still needs a message of a stream, and the limits that follow for a purge.
//!
//! The list is [`JetStreamStream::consumers`] and [`JetStreamStream::rest`]. Besides the consumers that the server
//! lists, it has a system entry for each [`ImpliedReader`]. A worker of an older release treats that entry as a
//! consumer, and so also keeps its messages.

use crate::internal::units::show_size;
use crate::subjects::overlap;
use crate::{Decision, Evidence, JetStreamConsumer, JetStreamStream, Reason};

/// Something that needs messages and is not in the server's consumer list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ImpliedReader<'a> {
    /// A stream that mirrors this one.
    Mirror(&'a str),
    /// A stream that has this one as a source.
    Source(&'a str),
    /// A stream that could not be read, and may be a mirror or have this one as a source.
    UnreadStream(&'a str),
    /// The messages of a consumer that reached `max_deliver`. `ack_pending` is their maximum count, or 0 if unknown.
    DeadLetters(&'a str),
    /// A stream or consumer option that is unknown, or that gives stored messages a purpose besides delivery.
    Option(&'a str),
    /// The server is older than 2.11 and cannot pause a consumer.
    OldServer,
}

impl<'a> ImpliedReader<'a> {
    /// The name in the list. It contains a dot, which no consumer name does.
    pub fn name(self) -> String {
        match self {
            ImpliedReader::Mirror(stream) => format!("mirror.{stream}"),
            ImpliedReader::Source(stream) => format!("source.{stream}"),
            ImpliedReader::UnreadStream(stream) => format!("unread.{stream}"),
            ImpliedReader::DeadLetters(consumer) => format!("max_deliver.{consumer}"),
            ImpliedReader::Option(option) => format!("option.{option}"),
            ImpliedReader::OldServer => "server.version".to_owned(),
        }
    }

    /// Parses a name in the list. Returns `None` for a consumer. An unknown kind counts as an unknown option.
    pub fn parse(name: &'a str) -> Option<ImpliedReader<'a>> {
        Some(match name.split_once('.')? {
            ("mirror", stream) => ImpliedReader::Mirror(stream),
            ("source", stream) => ImpliedReader::Source(stream),
            ("unread", stream) => ImpliedReader::UnreadStream(stream),
            ("max_deliver", consumer) => ImpliedReader::DeadLetters(consumer),
            ("option", option) => ImpliedReader::Option(option),
            ("server", "version") => ImpliedReader::OldServer,
            _ => ImpliedReader::Option(name),
        })
    }

    /// Whether it copies messages. The server may drop those messages when a consumer is moved or deleted.
    pub fn is_copy(self) -> bool {
        matches!(self, ImpliedReader::Mirror(_) | ImpliedReader::Source(_) | ImpliedReader::UnreadStream(_))
    }

    /// Whether it forbids a purge (if `purge`), or else a reset or deletion of a consumer, at any position.
    pub fn forbids(self, purge: bool) -> bool {
        match self {
            // A message with `Nats-TTL: never` must outlive any age limit, but goes once it is acknowledged.
            ImpliedReader::Option("allow_msg_ttl") => purge,
            ImpliedReader::Option(_) | ImpliedReader::OldServer => true,
            _ => false,
        }
    }
}

impl JetStreamStream {
    /// The smallest stored message: 16 bytes of overhead in a memory stream and a subject of one character.
    pub const SMALLEST_MESSAGE: u64 = 17;

    /// The subjects that a purge for this consumer removes: its only filter, or all subjects if the result is empty.
    ///
    /// After a filtered purge, nats-server 2.11 moves a consumer with several filters past messages of its other
    /// filters. The purge has no filter if such a consumer overlaps.
    pub fn purge_filter<'a>(&self, consumer: &'a JetStreamConsumer) -> &'a [String] {
        let own = consumer.filters.as_slice();
        let listed = self.consumers.iter().filter_map(Evidence::present).map(|other| &other.filters);
        let mut all = listed.chain(self.rest.iter().map(|rest| &rest.filters));
        if own.len() > 1 || all.any(|filters| filters.len() > 1 && overlap(filters, own)) { &[] } else { own }
    }

    /// The highest sequence up to which messages can be removed so that at least `bytes` remain.
    ///
    /// The server does not report the size of a range, so this holds for any distribution of message sizes.
    pub fn last_removable(&self, bytes: u64) -> u64 {
        let if_removed_are_largest = self.bytes.saturating_sub(bytes) / self.largest.max(1);
        let if_kept_are_smallest = self.messages.saturating_sub(bytes.div_ceil(Self::SMALLEST_MESSAGE));
        self.first.saturating_sub(1).saturating_add(if_removed_are_largest.max(if_kept_are_smallest))
    }

    /// The estimated size of this many messages, from the stream's average.
    pub fn estimate_bytes(&self, messages: u64) -> i64 {
        let bytes = u128::from(messages) * u128::from(self.bytes) / u128::from(self.messages.max(1));
        i64::try_from(bytes).unwrap_or(i64::MAX)
    }
}

const STEPS: &str = "measured-steps";
const KEEP_BYTES: &str = "keep_bytes";

impl Reason {
    /// Tells the executor to purge in steps and to stop before fewer than `bytes` remain.
    pub fn measured_steps(bytes: u64) -> Reason {
        Reason {
            rule: STEPS.into(),
            says: format!("the purge runs in measured steps and stops before less than {} remains", show_size(bytes)),
            inputs: [(KEEP_BYTES.into(), bytes.to_string().into())].into(),
        }
    }
}

impl Decision {
    /// The bytes that a purge in measured steps must leave; `None` for any other decision. An unreadable limit keeps
    /// everything.
    pub fn bytes_to_keep(&self) -> Option<u64> {
        let reason = self.reasons.iter().find(|reason| reason.rule == STEPS)?;
        Some(reason.inputs.get(KEEP_BYTES).and_then(|text| text.parse().ok()).unwrap_or(u64::MAX))
    }
}
