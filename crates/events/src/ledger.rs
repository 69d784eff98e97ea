//! The `candidate.ledger` event: the ledgers of a topic, and all facts that determine whether they can be freed.

use schemars::JsonSchema;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

use crate::Evidence;
use crate::internal::v1::{Delayed, Gap, HasGap};

/// Deserialises a field that may be missing but must not be `null`.
fn deserialize_non_null<'de, T: Deserialize<'de>, D: Deserializer<'de>>(from: D) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

/// Deserialises a tagged enum through one struct that has the fields of all variants. Serde's derived code buffers all
/// fields until it has seen the tag, which is slow for a page of candidates, and it does not apply
/// `deny_unknown_fields` to unit variants.
macro_rules! tagged {
    ($name:ident as $flat:ident, $of:ident { $($field:ident: $type:ty),+ }
        $($variant:ident { $($needs:ident),* } else { $($none:ident),* })+) => {
        #[derive(Deserialize)]
        #[serde(rename_all = "snake_case")]
        enum $of { $($variant),+ }

        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct $flat {
            is: $of,
            $(#[serde(default, deserialize_with = "deserialize_non_null")] $field: Option<$type>,)+
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<$name, D::Error> {
                let flat = $flat::deserialize(from)?;
                match flat.is {
                    $($of::$variant => {
                        $(if flat.$none.is_some() {
                            let (field, variant) = (stringify!($none), stringify!($variant));
                            return Err(D::Error::custom(format_args!("{variant} has no field {field:?}")));
                        })*
                        Ok($name::$variant { $($needs: flat.$needs.ok_or_else(|| D::Error::missing_field(stringify!($needs)))?),* })
                    })+
                }
            }
        }
    };
}

tagged! {
    Partition as FlatPartition, PartitionIs { index: u32, count: Evidence<u32> }
    None {} else { index, count }
    Of { index, count } else {}
}

tagged! {
    LastLedger as FlatLastLedger, LastLedgerIs { why: String, entries: i64, bytes: i64, closed_ms: i64 }
    Unknown { why } else { entries, bytes, closed_ms }
    Missing {} else { why, entries, bytes, closed_ms }
    Closed { entries, bytes, closed_ms } else { why }
    Open {} else { why, entries, bytes, closed_ms }
}

tagged! {
    Loaded as FlatLoaded, LoadedIs { why: String }
    No {} else { why }
    Yes {} else { why }
    LeftOver {} else { why }
    Unknown { why } else {}
}

/// The observed state of one topic. All times are in milliseconds since 1970, by the target's clock. A time of 0 or
/// less has the meaning that its field documents, and is never a date.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LedgerCandidate {
    /// The canonical name, `persistent://tenant/namespace/topic`.
    pub subject: String,
    /// The kind of topic.
    pub class: TopicClass,
    /// The version of the metadata that was read.
    pub seen: Seen,
    /// Whether the topic is a partition.
    pub partition: Partition,
    /// The topic's ledgers as its metadata lists them, sorted by id. The last one may lack its entry count and size.
    /// Unknown if the list could not be decoded.
    pub ledgers: Evidence<Vec<LedgerInfo>>,
    /// The state of the last ledger in BookKeeper.
    pub last: LastLedger,
    /// Whether a broker has the topic loaded.
    pub loaded: Loaded,
    /// The durable cursors of every kind. Absent if the topic has none.
    pub cursors: Evidence<Vec<Cursor>>,
    /// Whether the topic is terminated. The last ledger of a terminated topic is never trimmed.
    pub terminated: bool,
    /// Whether this is a shadow topic, which lists the ledgers of its source topic.
    pub shadow: bool,
    /// The effective policies. Absent if the namespace has no policies.
    pub policies: Evidence<Policies>,
}

impl LedgerCandidate {
    /// Whether the topic has a `pulsar.dedup` cursor. A broker deletes that cursor on loading if deduplication is
    /// disabled.
    pub fn has_dedup_cursor(&self) -> bool {
        self.cursors.present().into_iter().flatten().any(|cursor| cursor.kind == CursorKind::Dedup)
    }

    /// The approximate size of the candidate's JSON, in bytes.
    pub fn about_bytes(&self) -> usize {
        let ledgers = self.ledgers.present().map_or(0, Vec::len);
        let cursor = |cursor: &Cursor| 220 + cursor.name.len() + cursor.detail.as_ref().map_or(0, |_| 260);
        1024 + self.subject.len()
            + ledgers * 120
            + self.cursors.present().into_iter().flatten().map(cursor).sum::<usize>()
    }
}

/// The version of a metadata node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Seen {
    /// The node's data version.
    pub version: i32,
    /// The transaction that created the node. Distinguishes a recreated node from its predecessor.
    pub created_zxid: i64,
    /// The transaction that last modified the node.
    pub modified_zxid: i64,
    /// When the node was last modified, in milliseconds since 1970.
    pub modified_ms: i64,
}

/// The kind of a topic, by its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TopicClass {
    /// A user topic.
    User,
    /// A topic that Pulsar manages itself.
    System,
    /// A name from before Pulsar 2.0 (`property/cluster/namespace`).
    LegacyName,
    /// A name with an unrecognised format. The topic is kept.
    UnknownName,
}

/// Whether a topic is a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(tag = "is", rename_all = "snake_case", deny_unknown_fields)]
pub enum Partition {
    /// The name does not end in `-partition-<number>`.
    None,
    /// A partition of a partitioned topic.
    Of {
        /// The partition's index, from 0.
        index: u32,
        /// The partition count of the partitioned topic. Absent if that topic's node does not exist.
        count: Evidence<u32>,
    },
}

/// One ledger in a topic's ledger list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LedgerInfo {
    /// The ledger id. 0 is a valid id.
    pub id: i64,
    /// The number of entries, if the list records it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entries: Option<i64>,
    /// The size of the entries in bytes, for one replica, if the list records it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<i64>,
    /// The close time. 0 while this is the last ledger.
    pub closed_ms: i64,
    /// The ledger's copy in tiered storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offload: Option<Offload>,
}

/// A ledger's copy in tiered storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Offload {
    /// Whether the copy is complete.
    pub complete: bool,
    /// Whether the BookKeeper copy is already deleted.
    pub bookkeeper_deleted: bool,
    /// When the ledger was offloaded, in milliseconds since 1970.
    pub offloaded_ms: i64,
}

/// The state of a topic's last ledger in BookKeeper.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(tag = "is", rename_all = "snake_case", deny_unknown_fields)]
pub enum LastLedger {
    /// The ledger's metadata was not read, or could not be read.
    Unknown {
        /// The cause.
        why: String,
    },
    /// The ledger does not exist in BookKeeper.
    Missing,
    /// The ledger is closed.
    Closed {
        /// The number of entries.
        entries: i64,
        /// The size of the entries in bytes, for one replica.
        bytes: i64,
        /// The close time, taken from the modification time of the ledger's node.
        closed_ms: i64,
    },
    /// The ledger is open or in recovery: a broker is writing it, or failed while writing it.
    Open,
}

impl LastLedger {
    /// The last ledger of an unloaded topic whose broker must not be asked about it.
    pub fn omitted() -> LastLedger {
        LastLedger::Unknown { why: Gap::Omitted.to_string() }
    }

    /// Whether this is [`LastLedger::omitted`].
    pub fn is_omitted(&self) -> bool {
        self.gap() == Some(Gap::Omitted)
    }
}

/// Whether a broker has the topic loaded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(tag = "is", rename_all = "snake_case", deny_unknown_fields)]
pub enum Loaded {
    /// Not loaded: the last ledger is closed, or there is none.
    No,
    /// Loaded: the last ledger is open and was created after the bundle's current owner took over.
    Yes,
    /// Not loaded, but a failed broker left the last ledger open: no current owner created it.
    LeftOver,
    /// The state could not be determined.
    Unknown {
        /// The cause.
        why: String,
    },
}

/// A durable cursor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Cursor {
    /// The decoded name.
    pub name: String,
    /// The kind of cursor.
    pub kind: CursorKind,
    /// The position up to which all entries are acknowledged. Unknown if the cursor's node could not be decoded.
    pub mark_delete: Evidence<Position>,
    /// Whether `mark_delete` is only a lower bound, because the current position is in a cursor ledger.
    pub lower_bound: bool,
    /// When the cursor's node was last modified.
    pub modified_ms: i64,
    /// The stored time of the last activity, or 0. It does not prove that the cursor is idle.
    pub last_active_ms: i64,
    /// Details that are needed only to evaluate the subscriber.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<CursorDetail>,
}

impl Cursor {
    /// Whether the cursor's node lists buckets of delayed messages. The in-memory tracker leaves no such trace.
    pub fn has_delayed_messages(&self) -> bool {
        Delayed::of(self) != Delayed::None
    }

    /// Whether [`Cursor::has_delayed_messages`] is only assumed, because the source of the scan does not show them.
    pub fn are_delayed_messages_unknown(&self) -> bool {
        Delayed::of(self) == Delayed::Unknown
    }
}

/// The details of a cursor that are needed only to evaluate its subscriber.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CursorDetail {
    /// The version of the cursor's node.
    pub seen: Seen,
    /// A digest of the position and of all individual acknowledgements after it, as 16 hexadecimal digits.
    pub progress: String,
    /// Whether the subscription is replicated to other clusters.
    pub replicated: bool,
    /// The stored start of the idle time (Pulsar 5.0.1), or 0.
    pub idle_since_ms: i64,
    /// The broker's statistics for the subscription, if they were requested because the position is in a cursor ledger.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub told: Option<SubscriptionStats>,
}

/// The statistics of a subscription, from the broker that has its topic loaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Told")]
pub struct SubscriptionStats {
    /// The number of connected consumers.
    pub consumers: u32,
    /// When a consumer last requested, received or acknowledged a message, in milliseconds since 1970. 0 if none has
    /// since the topic was loaded.
    pub active_ms: i64,
}

/// The kind of a cursor, by its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CursorKind {
    /// A user's subscription.
    Subscription,
    /// A replicator.
    Replicator,
    /// The compaction cursor.
    Compaction,
    /// The deduplication cursor.
    Dedup,
    /// A cursor that Pulsar's transactions use.
    Transaction,
    /// A cursor that is listed in `additionalSystemCursorNames`.
    System,
}

impl CursorKind {
    /// Whether trimtab requests message expiry for this kind of cursor. That is so only for subscriptions. The broker's
    /// own expiry also moves replicators, but a replicator whose remote cluster is down would lose its unsent messages.
    pub fn expires(self) -> bool {
        self == CursorKind::Subscription
    }
}

/// A position in a managed ledger.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Position {
    /// The ledger id.
    pub ledger: i64,
    /// The entry id. -1 is the position before the first entry.
    pub entry: i64,
}

impl std::fmt::Display for Position {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.ledger, self.entry)
    }
}

/// The effective policies of a topic, each with the level that sets it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Policies {
    /// Whether the namespace is being deleted.
    pub deleted: bool,
    /// The retention policy.
    pub retention: Setting<Retention>,
    /// The message TTL, in seconds. 0 means no TTL.
    pub ttl_s: Setting<i64>,
    /// How long the BookKeeper copy stays after offloading, in milliseconds. A negative value means forever.
    pub offload_deletion_lag_ms: i64,
    /// The minutes after which an idle subscription expires. 0 means never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subscription_expiration_minutes: Option<Setting<i64>>,
    /// Why the topic-level policies are unknown, if they are. The other fields then have the namespace's values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_level_unknown: Option<String>,
}

/// Retention of acknowledged data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Retention {
    /// The time limit, in minutes. -1 means no limit, and 0 means no retention.
    pub minutes: i64,
    /// The size limit, in MiB. -1 means no limit, and 0 means no retention.
    pub mib: i64,
}

/// A policy value and the level that sets it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Setting<T> {
    /// The value.
    pub value: T,
    /// The level that sets the value.
    pub level: Level,
}

/// The level at which a policy is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Level {
    /// The topic.
    Topic,
    /// The namespace.
    Namespace,
    /// The broker's configuration.
    Broker,
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::de::DeserializeOwned;

    /// Asserts that a value round-trips in both field orders.
    fn assert_round_trips<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(is: &T) {
        let text = serde_json::to_string(is).expect("JSON");
        assert_eq!(serde_json::from_str::<T>(&text).expect("ours"), *is, "{text}");
        let sorted = serde_json::to_value(is).expect("JSON").to_string();
        assert_eq!(serde_json::from_str::<T>(&sorted).expect("ours"), *is, "{sorted}");
    }

    fn assert_refused<T: DeserializeOwned>(text: &str) {
        assert!(serde_json::from_str::<T>(text).is_err(), "{text}");
    }

    #[test]
    fn tagged_values_have_the_fields_of_their_variant_and_no_others() {
        assert_round_trips(&Partition::None);
        for count in [Evidence::Present(3), Evidence::Absent, Evidence::not_read()] {
            assert_round_trips(&Partition::Of { index: 2, count });
        }
        let closed = LastLedger::Closed { entries: 1, bytes: -2, closed_ms: 0 };
        for last in [LastLedger::Unknown { why: "x".into() }, LastLedger::Missing, closed, LastLedger::Open] {
            assert_round_trips(&last);
        }
        for loaded in [Loaded::No, Loaded::Yes, Loaded::LeftOver, Loaded::Unknown { why: String::new() }] {
            assert_round_trips(&loaded);
        }
        for text in [
            r#"{}"#,
            r#"{"is":"closed"}"#,
            r#"{"is":"closed","entries":1,"bytes":2}"#,
            r#"{"is":"closed","entries":1,"bytes":2,"closed_ms":null}"#,
            r#"{"is":"closed","entries":1,"bytes":2,"closed_ms":3,"why":"x"}"#,
            r#"{"is":"closed","entries":1,"entries":1,"bytes":2,"closed_ms":3}"#,
            r#"{"is":"open","why":"x"}"#,
            r#"{"is":"open","why":null}"#,
            r#"{"is":"open","is":"open"}"#,
            r#"{"is":"missing","other":1}"#,
            r#"{"is":"unknown"}"#,
            r#"{"is":"Open"}"#,
            r#""open""#,
            "null",
        ] {
            assert_refused::<LastLedger>(text);
        }
        assert_refused::<Partition>(r#"{"is":"none","index":1}"#);
        assert_refused::<Partition>(r#"{"is":"of","index":1}"#);
        assert_refused::<Loaded>(r#"{"is":"no","why":"x"}"#);
    }
}
