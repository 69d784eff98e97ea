//! Converts ZooKeeper nodes to topics, and topics to candidates, for both live metadata and snapshots.

use std::collections::BTreeSet;

use sha2::{Digest, Sha256};
use trimtab_events::{
    Candidate, Evidence, HedwigHub, HedwigPointer, HedwigRange, HedwigTopic, Log, Seen, Subscriber,
    SubscriberCandidate, SubscriberClass,
};

use super::znodes::{self, HubInfo, LedgerRange, MessageId, Subscription};
use crate::zk::Stat;

/// Children of a topic's node that are not topics themselves.
pub(super) const PARTS: [&str; 3] = ["hub", "ledgers", "subscribers"];

/// A region's location and the hub settings that the metadata does not show. The defaults are Hedwig's own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// `zk_prefix`.
    pub prefix: String,
    /// `region`.
    pub region: String,
    /// `consume_interval`. A hub keeps a move of fewer messages only in memory.
    pub consume_interval: u64,
    /// The hub subscribers (`__` plus the region name) of permanently removed regions. Every other hub subscriber
    /// represents a whole region and is never moved.
    pub gone_regions: BTreeSet<String>,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            prefix: "/hedwig".to_owned(),
            region: "standalone".to_owned(),
            consume_interval: 50,
            gone_regions: BTreeSet::new(),
        }
    }
}

impl Settings {
    /// The path of the region's node.
    pub(super) fn root(&self) -> String {
        format!("{}/{}", self.prefix.trim_end_matches('/'), self.region)
    }

    /// The canonical name of a topic.
    pub fn subject(&self, topic: &str) -> String {
        format!("hedwig://{}/{topic}", self.region)
    }

    /// Extracts the topic from a canonical name. Returns `None` if it is not a topic of this region.
    pub fn topic_of<'s>(&self, subject: &'s str) -> Option<&'s str> {
        let topic = subject.strip_prefix("hedwig://")?.strip_prefix(&self.region)?.strip_prefix('/')?;
        is_topic(topic).then_some(topic)
    }

    /// Whether a subscriber is another region's hub.
    pub(super) fn is_hub_subscriber(&self, subscriber: &str) -> bool {
        subscriber.starts_with("__")
    }
}

/// Whether the name is a valid relative ZooKeeper path.
fn is_topic(name: &str) -> bool {
    !name.is_empty() && !name.contains('\0') && name.split('/').all(|part| !matches!(part, "" | "." | ".."))
}

/// A topic's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topic {
    /// The topic name, which may contain slashes.
    pub name: String,
    /// The hub that owns the topic.
    pub owner: Evidence<Owner>,
    /// The topic's ledgers. Absent if no hub ever acquired it.
    pub ledgers: Evidence<Ledgers>,
    /// The subscribers, sorted by ID.
    pub subscribers: Vec<TopicSubscriber>,
}

/// The hub that a topic's `hub` node names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owner {
    /// The decoded value of the node.
    pub info: HubInfo,
    /// The zxid that created the node. It changes with every acquisition.
    pub acquired_zxid: i64,
    /// The node's creation time by ZooKeeper's clock, in milliseconds since the Unix epoch.
    pub since_ms: i64,
    /// Whether the hub process that acquired the topic is still registered.
    pub alive: bool,
}

/// The value of a topic's `ledgers` node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ledgers {
    /// Version of the node.
    pub seen: Seen,
    /// The ranges, in order.
    pub ranges: Vec<LedgerRange>,
}

impl Ledgers {
    /// The last closed range that ends at or before message `bound`, and its end.
    pub fn closed_up_to(&self, bound: u64) -> Option<(&LedgerRange, &MessageId)> {
        let closed = self.ranges.iter().filter_map(|range| Some((range, range.end.as_ref()?)));
        closed.filter(|(_, end)| end.local() <= bound).last()
    }
}

/// A subscriber's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicSubscriber {
    /// The subscriber ID.
    pub id: String,
    /// The version of the subscriber's node.
    pub seen: Seen,
    /// The subscriber's position and preferences.
    pub subscription: Evidence<Subscription>,
    /// A digest of the node's creation zxid, version and value. It changes with every write.
    progress: String,
}

pub(super) fn ledgers(value: &[u8], stat: Stat) -> Evidence<Ledgers> {
    match znodes::ledger_ranges(value) {
        Ok(ranges) => Evidence::Present(Ledgers { seen: stat.seen(), ranges }),
        Err(e) => Evidence::Unknown(format!("cannot decode the topic's ledgers node: {e}")),
    }
}

/// `registered` is the creation zxid of the hub's node below `hosts`, if that node exists.
pub(super) fn owner(info: HubInfo, stat: Stat, registered: Option<i64>) -> Owner {
    let alive = match (info.registered_zxid, registered) {
        (Some(recorded), Some(current)) => recorded == current,
        // Older releases do not record their registration, but their ephemeral node ends with their session.
        (None, Some(_)) => stat.ephemeral,
        (_, None) => false,
    };
    Owner { info, acquired_zxid: stat.created_zxid, since_ms: stat.created_ms, alive }
}

pub(super) fn subscriber(id: &str, value: &[u8], stat: Stat) -> TopicSubscriber {
    let mut hash = Sha256::new();
    hash.update(stat.created_zxid.to_be_bytes());
    hash.update(stat.version.to_be_bytes());
    hash.update(value);
    TopicSubscriber {
        id: id.to_owned(),
        seen: stat.seen(),
        subscription: match znodes::subscription(value) {
            Ok(subscription) => Evidence::Present(subscription),
            Err(e) => Evidence::Unknown(format!("cannot decode the subscriber's node: {e}")),
        },
        progress: hex::encode(&hash.finalize()[..8]),
    }
}

/// Converts a message ID. It cannot overflow, because IDs are at most [`znodes::MAX_ID`].
pub(super) fn signed(id: u64) -> i64 {
    i64::try_from(id).unwrap_or(i64::MAX)
}

/// Builds the candidate for a topic. Returns `None` if the topic has no subscribers.
pub(super) fn candidate(topic: &Topic, settings: &Settings) -> Option<Candidate> {
    if topic.subscribers.is_empty() {
        return None;
    }
    let range = |range: &LedgerRange| HedwigRange {
        ledger: range.ledger,
        end: range.end.as_ref().map(|end| signed(end.local())),
    };
    let seen = map(&topic.ledgers, |ledgers| ledgers.seen);
    let ranges = map(&topic.ledgers, |ledgers| ledgers.ranges.iter().map(range).collect());
    let hub = map(&topic.owner, |owner| HedwigHub {
        address: owner.info.address.to_string(),
        alive: owner.alive,
        since_ms: owner.since_ms,
    });
    let pointer = |subscriber: &TopicSubscriber| HedwigPointer {
        consumed: map(&subscriber.subscription, |subscription| signed(subscription.pointer)),
        bound: subscriber.subscription.present().map_or(0, |subscription| subscription.bound.into()),
    };
    let log = Log::Hedwig(HedwigTopic {
        seen,
        ranges,
        hub,
        pointers: topic.subscribers.iter().map(pointer).collect(),
        consume_interval: settings.consume_interval,
    });
    let subscribers = topic.subscribers.iter().map(|subscriber| Subscriber {
        name: subscriber.id.clone(),
        class: match settings.is_hub_subscriber(&subscriber.id) && !settings.gone_regions.contains(&subscriber.id) {
            true => SubscriberClass::System,
            false => SubscriberClass::User,
        },
        seen: subscriber.seen,
        progress: Evidence::Present(subscriber.progress.clone()),
        stored_ms: subscriber.seen.modified_ms,
        // Releasing a topic also writes its pointers, so a recent write is not activity. Consuming changes `progress`.
        alive_ms: 0,
        connected: Evidence::not_read(),
        history: None,
        mark: None,
        protected: None,
        stood: None,
        expiration_s: None,
    });
    Some(Candidate::Subscriber(Box::new(SubscriberCandidate {
        subject: settings.subject(&topic.name),
        log,
        subscribers: subscribers.collect(),
    })))
}

fn map<T, U>(evidence: &Evidence<T>, convert: impl FnOnce(&T) -> U) -> Evidence<U> {
    match evidence {
        Evidence::Present(value) => Evidence::Present(convert(value)),
        Evidence::Absent => Evidence::Absent,
        Evidence::Unknown(why) => Evidence::Unknown(why.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subjects_round_trip_and_invalid_ones_are_rejected() {
        let settings = Settings { region: "r".to_owned(), ..Settings::default() };
        for topic in ["t", "ns/t", "t?subscription=x", "zażółć"] {
            assert_eq!(settings.topic_of(&settings.subject(topic)), Some(topic));
        }
        for invalid in [
            "hedwig://r/",
            "hedwig://r",
            "hedwig://other/t",
            "persistent://r/t/x",
            "hedwig://r/a//b",
            "hedwig://r/../x",
        ] {
            assert_eq!(settings.topic_of(invalid), None, "{invalid}");
        }
    }
}
