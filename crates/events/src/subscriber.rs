//! The `candidate.subscriber` event: the subscribers of a log, at least one of which may be stale.
//!
//! Stored timestamps select candidates but prove nothing: a slow, connected Hedwig subscriber has an old node, and
//! Pulsar resets `lastActive` whenever it loads the topic. The proof is an unchanged position over several scans; see
//! [`History`].

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::internal::v1::Delayed;
use crate::{Evidence, JetStreamStream, LedgerCandidate, Partition, Position, Seen};

/// Why a scan does not know the consumers of a subscriber. Revalidation never reports this: another action may have
/// loaded the topic, and the action itself checks for consumers.
pub const BROKER_NOT_ASKED: &str = "the topic may be loaded, and no broker reported whether a consumer is connected";

/// The subscribers of one log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SubscriberCandidate {
    /// The canonical name of the log: a Pulsar topic or partition, `hedwig://region/topic` or
    /// `jetstream://account/stream`.
    pub subject: String,
    /// The log that the subscribers read.
    pub log: Log,
    /// The durable subscribers, sorted by name.
    pub subscribers: Vec<Subscriber>,
}

impl SubscriberCandidate {
    /// The name of the partitioned topic for a partition, and the log's own name otherwise.
    pub fn parent_subject(&self) -> &str {
        match &self.log {
            Log::Pulsar(topic) if matches!(topic.partition, Partition::Of { .. }) => {
                self.subject.rsplit_once("-partition-").map_or(&self.subject, |(base, _)| base)
            }
            Log::Pulsar(_) | Log::Hedwig(_) | Log::JetStream(_) => &self.subject,
        }
    }

    /// A subscriber's position, if known. A position at the end of a ledger refers to that ledger. For a stream, an
    /// empty name gives the position up to which messages have been removed.
    pub fn position(&self, name: &str) -> Option<Position> {
        match &self.log {
            Log::Pulsar(topic) => {
                topic.cursors.present()?.iter().find(|cursor| cursor.name == name)?.mark_delete.present().copied()
            }
            Log::Hedwig(topic) => {
                let index = self.subscribers.iter().position(|subscriber| subscriber.name == name)?;
                let entry = *topic.pointers.get(index)?.consumed.present()?;
                let ranges = topic.ranges.present()?;
                let holds = ranges.iter().find(|range| range.end.is_none_or(|end| entry <= end)).or(ranges.last())?;
                Some(Position { ledger: holds.ledger, entry })
            }
            Log::JetStream(stream) if name.is_empty() => {
                let entry = i64::try_from(stream.first.saturating_sub(1)).ok()?;
                Some(Position { ledger: 0, entry })
            }
            Log::JetStream(stream) => {
                let index = self.subscribers.iter().position(|subscriber| subscriber.name == name)?;
                let floor = stream.consumers.get(index)?.present()?.floor;
                Some(Position { ledger: 0, entry: i64::try_from(floor).ok()? })
            }
        }
    }

    /// The known size of a log that has no ledger candidate of its own. `None` for a Pulsar topic, which has one.
    pub fn standalone_bytes(&self) -> Option<u64> {
        match &self.log {
            Log::Pulsar(_) => None,
            Log::Hedwig(_) => Some(0),
            Log::JetStream(stream) => Some(stream.bytes),
        }
    }

    /// Whether a Pulsar subscription has pending delayed messages, in this partition or another.
    pub fn has_delayed_messages(&self, subscriber: &Subscriber) -> bool {
        let Log::Pulsar(topic) = &self.log else { return false };
        let mut cursors = topic.cursors.present().into_iter().flatten();
        subscriber.progress.present().is_some_and(|progress| Delayed::parse(progress) != Delayed::None)
            || cursors.any(|cursor| cursor.name == subscriber.name && cursor.has_delayed_messages())
    }

    /// The approximate size of the candidate's JSON, in bytes.
    pub fn about_bytes(&self) -> usize {
        let log = match &self.log {
            Log::Pulsar(topic) => topic.about_bytes(),
            Log::Hedwig(topic) => 512 + topic.ranges.present().map_or(0, Vec::len) * 40,
            Log::JetStream(stream) => 512 + (stream.consumers.len() + stream.rest.len()) * 300,
        };
        log + self.subscribers.iter().map(|one| 600 + 2 * (one.name.len() + self.subject.len())).sum::<usize>()
    }
}

/// The log that subscribers read, by system.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Log {
    /// A Pulsar topic. Its cursors have the subscribers' positions.
    Pulsar(Box<LedgerCandidate>),
    /// A Hedwig topic.
    Hedwig(HedwigTopic),
    /// A NATS JetStream stream.
    JetStream(JetStreamStream),
}

/// A Hedwig topic, from its nodes in ZooKeeper.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HedwigTopic {
    /// The version of the node that has the ledger ranges. Absent if no hub has ever owned the topic.
    pub seen: Evidence<Seen>,
    /// The ledger ranges, in order. Absent if the topic has none.
    pub ranges: Evidence<Vec<HedwigRange>>,
    /// The hub that owns the topic. Absent if there is none.
    pub hub: Evidence<HedwigHub>,
    /// The position of each subscriber, in the order of the candidate's `subscribers`.
    pub pointers: Vec<HedwigPointer>,
    /// The hubs' `consume_interval`. A hub does not persist a CONSUME that advances by fewer messages.
    pub consume_interval: u64,
}

/// The messages of a topic that are stored in one ledger.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HedwigRange {
    /// The ledger id.
    pub ledger: i64,
    /// The id of the last message. Absent while the range is open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<i64>,
}

/// The hub that owns a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HedwigHub {
    /// The hub's advertised address, `host:port:ssl-port`.
    pub address: String,
    /// Whether the hub's own node exists and belongs to the instance that acquired the topic.
    pub alive: bool,
    /// When the hub acquired the topic, in milliseconds since 1970 by ZooKeeper's clock.
    pub since_ms: i64,
}

/// The position of a Hedwig subscriber.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HedwigPointer {
    /// The id of the last consumed message, or 0. Unknown if the node could not be decoded, which a hub treats as 0.
    pub consumed: Evidence<i64>,
    /// The maximum number of unconsumed messages that the hub keeps for the subscriber. 0 means no bound.
    pub bound: u64,
}

/// The identity and activity of a subscriber. Its position is part of the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Subscriber {
    /// The subscriber's name in its system.
    pub name: String,
    /// The kind of subscriber.
    pub class: SubscriberClass,
    /// The version of the subscriber's node.
    pub seen: Seen,
    /// A digest of everything that changes when the subscriber consumes: its position, its individual acknowledgements
    /// and the identity of its node, over all partitions. Unknown if a part could not be read or is not in the
    /// metadata.
    pub progress: Evidence<String>,
    /// The latest stored timestamp of use, in milliseconds since 1970. It selects candidates but proves nothing.
    pub stored_ms: i64,
    /// The latest stored timestamp of activity that neither a topic load nor trimtab can have caused, or 0.
    pub alive_ms: i64,
    /// The number of connected consumers, if it can be read without side effects.
    pub connected: Evidence<u32>,
    /// The observations of earlier scans, from trimtab's store. Absent before the second scan, or if the store was
    /// lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<History>,
    /// The mark that started the subscriber's grace period.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mark: Option<Mark>,
    /// The protection that covers the subscriber.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protected: Option<Protection>,
    /// The position that the server reported during an earlier action, if it was ahead of the metadata. From trimtab's
    /// store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stood: Option<ObservedPosition>,
    /// The subscription expiration that the target has configured, in seconds. 0 or less means never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expiration_s: Option<i64>,
}

/// The kind of a subscriber.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SubscriberClass {
    /// A user's subscription.
    User,
    /// A subscriber that belongs to the system: a replicator, compaction or the hub of another region.
    System,
    /// A user's subscription whose position is replicated to other clusters.
    Replicated,
}

/// trimtab's observations of a subscriber over several scans.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct History {
    /// The start of the idle time, in milliseconds since 1970: the later of the first scan that observed this progress
    /// and the last activity.
    pub since_ms: i64,
    /// When the previous scan observed the subscriber, in milliseconds since 1970.
    pub last_ms: i64,
    /// The number of finished scans that observed this progress.
    pub sightings: u32,
}

/// A subscriber's position as its server reported it. A hub keeps a move of less than its `consume_interval` only in
/// memory, so this can be ahead of the metadata. The subscriber then consumed at an unknown time before the action. If
/// a later action finds the same position, it has consumed nothing since.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Stood")]
pub struct ObservedPosition {
    /// The id of the last consumed message, according to the server.
    pub at: u64,
    /// When this position was first observed, in milliseconds since 1970.
    pub since_ms: i64,
}

/// The mark on a stale subscriber, which starts its grace period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Mark {
    /// The canonical name of the subscriber.
    pub subject: String,
    /// When the subscriber was marked, in milliseconds since 1970.
    pub marked_ms: i64,
    /// The subscriber's progress digest at that time. Any other value clears the mark.
    pub progress: String,
}

/// A protection, which prevents actions on a resource.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Protection {
    /// The name or glob of the protected resources.
    pub subject: String,
    /// The person or team that requested the protection.
    pub by: String,
    /// The expiry time, in milliseconds since 1970. The protection is permanent if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<i64>,
}

const SEPARATOR: &str = "?subscription=";

/// Every byte except the unreserved characters of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The canonical name of a subscriber: `LOG?subscription=NAME`, with everything in the name but letters, digits and
/// `-._~` percent-encoded.
pub fn subscriber_subject(log: &str, name: &str) -> String {
    format!("{log}{SEPARATOR}{}", utf8_percent_encode(name, RESERVED))
}

/// Splits a subscriber's canonical name into its log and its name. `None` for any other name.
pub fn split_subscriber(subject: &str) -> Option<(&str, String)> {
    let (log, encoded) = subject.rsplit_once(SEPARATOR)?;
    let name = percent_decode_str(encoded).decode_utf8().ok()?.into_owned();
    // Accept only the canonical spelling. This also rejects malformed escapes, which the decoder passes through.
    (subscriber_subject(log, &name) == subject).then_some((log, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_canonical_subscriber_names_are_parsed() {
        let log = "persistent://t/n/a?subscription=b";
        for name in ["s", "a/b", "ü#?", "100%", "x?subscription=y", ""] {
            let subject = subscriber_subject(log, name);
            assert_eq!(split_subscriber(&subject), Some((log, name.to_owned())), "{subject}");
        }
        for other in [
            "persistent://t/n/x",
            "x?subscription=%2",
            "x?subscription=%zz",
            "x?subscription=%61",
            "x?subscription=%FF",
        ] {
            assert_eq!(split_subscriber(other), None, "{other}");
        }
    }
}
