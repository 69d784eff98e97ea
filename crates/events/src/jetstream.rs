//! The JetStream part of the `candidate.subscriber` event.
//!
//! All sequences are stream sequences. JetStream has no ledgers, so a position in a decision is `0:<sequence>`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Evidence, Position};

impl Position {
    /// The position of a stream sequence. Saturates at `i64::MAX`; streams beyond that are skipped.
    pub fn of_sequence(sequence: u64) -> Position {
        Position { ledger: 0, entry: i64::try_from(sequence).unwrap_or(i64::MAX) }
    }
}

/// A stream and its consumers, as the server describes them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct JetStreamStream {
    /// The creation time, in nanoseconds since 1970. Distinguishes a recreated stream from its predecessor.
    pub created_ns: i64,
    /// The server's time when the stream was read, in milliseconds since 1970.
    pub read_ms: i64,
    /// The retention policy.
    pub retention: StreamRetention,
    /// The stream's owner.
    pub owner: StreamOwner,
    /// The value of the stream's `trimtab.keep` label, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep: Option<String>,
    /// The sequence of the first message. For an empty stream, the sequence of the next message.
    pub first: u64,
    /// The sequence of the last message, even if that message was removed.
    pub last: u64,
    /// The number of stored messages.
    pub messages: u64,
    /// The size of those messages in bytes, for one replica.
    pub bytes: u64,
    /// Whether the stream is sealed, so that no message can be removed.
    pub sealed: bool,
    /// Whether the stream forbids purges.
    pub deny_purge: bool,
    /// Whether the stream mirrors another stream.
    pub mirror: bool,
    /// The number of streams that this stream has as sources.
    pub sources: u32,
    /// Whether the server can reset a consumer, as version 2.14 and later can.
    pub can_reset: bool,
    /// The consumers, in the order of the candidate's `subscribers`.
    pub consumers: Vec<Evidence<JetStreamConsumer>>,
    /// Summaries of the consumers that are not listed, grouped by their filters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rest: Vec<JetStreamRest>,
    /// An upper bound of the size of one message, in bytes.
    pub largest: u64,
    /// The boundary of the messages that are older than a rule's `ttl` or `retention`, if a rule sets one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aged: Option<Aged>,
    /// The highest sequence that a decision may affect. Set when a decision is revalidated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
}

/// The boundary between the messages that are older and younger than an age.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Aged {
    /// The age, in seconds.
    pub age_s: i64,
    /// The sequence of the first younger message or, if there is none, of the next message.
    pub first_younger: u64,
}

/// The retention policy of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum StreamRetention {
    /// Messages stay until they exceed the stream's limits.
    Limits,
    /// Messages stay until all consumers have acknowledged them.
    Interest,
    /// Messages stay until one consumer has acknowledged them.
    WorkQueue,
    /// A policy that this release does not know.
    Unknown,
}

/// The owner of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum StreamOwner {
    /// A user.
    User,
    /// The server or a client library. The name or a subject starts with `$`, as for buckets and MQTT.
    System,
    /// trimtab itself. A subject starts with `trimtab.`.
    Trimtab,
}

/// The configuration and state of a consumer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct JetStreamConsumer {
    /// The creation time, in nanoseconds since 1970.
    pub created_ns: i64,
    /// The sequence up to which all messages are acknowledged (`ack_floor.stream_seq`).
    pub floor: u64,
    /// The sequence up to which all messages were delivered (`delivered.stream_seq`).
    pub delivered: u64,
    /// The number of undelivered messages (`num_pending`).
    pub pending: u64,
    /// The number of delivered but unacknowledged messages (`num_ack_pending`).
    pub ack_pending: u64,
    /// The number of waiting pull requests (`num_waiting`). Any request proves that a client is connected. 0 proves
    /// nothing, because a client may fetch only occasionally.
    pub waiting: u64,
    /// Whether a client is subscribed to the delivery subject of a push consumer.
    pub push_bound: bool,
    /// The end of the consumer's pause, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused_until_ms: Option<i64>,
    /// The time without a client after which the server deletes the consumer, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inactive_threshold_ms: Option<i64>,
    /// The deliver policy, which determines whether the consumer can be reset.
    pub deliver: DeliverPolicy,
    /// The filter subjects. Empty if the consumer reads all subjects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub filters: Vec<String>,
    /// The time of the last delivery or acknowledgement, in milliseconds since 1970. The server keeps it only in
    /// memory, so an absent value means unknown, not never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_active_ms: Option<i64>,
    /// The value of the consumer's `trimtab.keep` label, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep: Option<String>,
}

impl JetStreamConsumer {
    /// Whether the consumer has undelivered or unacknowledged messages, which the stream keeps for it.
    pub fn holds(&self) -> bool {
        self.pending > 0 || self.ack_pending > 0
    }

    /// Whether the consumer still needs messages after its floor: those that it holds, and those that reached
    /// `max_deliver` and are kept for dead-letter handling.
    pub fn needs(&self) -> bool {
        self.holds() || self.floor < self.delivered
    }
}

/// Where a consumer started (`deliver_policy`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DeliverPolicy {
    /// At the first message.
    All,
    /// At a sequence.
    ByStartSequence,
    /// At a time.
    ByStartTime,
    /// At the first message after its creation.
    New,
    /// At the last message.
    Last,
    /// At the last message of each subject.
    LastPerSubject,
    /// A policy that this release does not know.
    Unknown,
}

impl DeliverPolicy {
    /// Whether the server can reset such a consumer to a later sequence. That requires a fixed starting point.
    pub fn movable(self) -> bool {
        matches!(self, DeliverPolicy::All | DeliverPolicy::ByStartSequence | DeliverPolicy::ByStartTime)
    }
}

/// A summary of consumers that have the same filters and are not listed individually.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct JetStreamRest {
    /// The number of consumers.
    pub consumers: u64,
    /// The filter subjects of each consumer. Empty if they read all subjects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub filters: Vec<String>,
    /// Whether the consumers are stale.
    pub stale: bool,
    /// The lowest delivered sequence among the consumers that have undelivered messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delivered: Option<u64>,
    /// The lowest acknowledgement floor among the consumers that still need messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub floor: Option<u64>,
    /// The total number of delivered but unacknowledged messages.
    pub ack_pending: u64,
    /// Whether the state of any of the consumers is unknown.
    pub unknown: bool,
}
