//! The `decision` event: what to do with one resource, why, and for how long that is valid.

use std::borrow::Cow;
use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{DeleteOrphan, History, Position, ScanRef, Seen};

/// The result of evaluating a resource: an action, or the kind of reason for taking none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// Ask the broker to trim the topic.
    Trim,
    /// Ask the broker to expire messages by TTL, and then to trim the topic.
    ExpireThenTrim,
    /// Ask the broker to load the topic once, which starts the retention time of its last ledger.
    StartClock,
    /// Mark a stale subscriber, which starts its grace period.
    Mark,
    /// Move the subscriber forward to a fixed message.
    Consume,
    /// Ask the server to delete the subscription.
    DeleteSubscription,
    /// Delete an unreferenced ledger.
    DeleteOrphan,
    /// Ask the server to remove all messages up to a fixed one, for all subscribers.
    Purge,
    /// Data is past retention, but a cursor holds it.
    Blocked,
    /// The data is kept by retention, a rule or a protection.
    Keep,
    /// The resource has nothing to reclaim.
    Nothing,
    /// The resource was not evaluated further. The reasons give the cause.
    Skip,
    /// No action is taken, but an operator should review the resource.
    Report,
}

impl Verdict {
    /// All verdicts, with the actions first.
    pub const ALL: [Verdict; 13] = [
        Verdict::Trim,
        Verdict::ExpireThenTrim,
        Verdict::StartClock,
        Verdict::Mark,
        Verdict::Consume,
        Verdict::DeleteSubscription,
        Verdict::DeleteOrphan,
        Verdict::Purge,
        Verdict::Blocked,
        Verdict::Keep,
        Verdict::Nothing,
        Verdict::Skip,
        Verdict::Report,
    ];

    /// Whether the verdict is an action for an executor.
    pub fn acts(self) -> bool {
        matches!(self, Verdict::Trim | Verdict::ExpireThenTrim | Verdict::StartClock | Verdict::DeleteOrphan)
            || self.on_subscriber()
    }

    /// Whether the verdict is an action on a subscriber.
    pub fn on_subscriber(self) -> bool {
        matches!(self, Verdict::Mark | Verdict::Consume | Verdict::DeleteSubscription | Verdict::Purge)
    }

    /// The name used in events, subjects and tables.
    pub fn name(self) -> &'static str {
        match self {
            Verdict::Trim => "trim",
            Verdict::ExpireThenTrim => "expire-then-trim",
            Verdict::StartClock => "start-clock",
            Verdict::Mark => "mark",
            Verdict::Consume => "consume",
            Verdict::DeleteSubscription => "delete-subscription",
            Verdict::DeleteOrphan => "delete-orphan",
            Verdict::Purge => "purge",
            Verdict::Blocked => "blocked",
            Verdict::Keep => "keep",
            Verdict::Nothing => "nothing",
            Verdict::Skip => "skip",
            Verdict::Report => "report",
        }
    }
}

impl std::fmt::Display for Verdict {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.name())
    }
}

/// One reason for a decision or outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Reason {
    /// The reason code, such as `retention` or `protected`.
    pub rule: Cow<'static, str>,
    /// The human-readable message. Its wording may change between releases.
    pub says: String,
    /// The values that the reason is based on.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub inputs: BTreeMap<Cow<'static, str>, Cow<'static, str>>,
}

/// The cursor that prevents data from being freed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Holder {
    /// The cursor's name.
    pub cursor: String,
    /// The cursor's position.
    pub position: Position,
    /// The bytes that would be freed without this cursor.
    pub bytes: i64,
    /// When the cursor began to hold the data, in milliseconds since 1970. For Pulsar, no later than the close time of
    /// the oldest held ledger.
    pub since_ms: i64,
}

/// A request to expire the messages of one subscription.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Expire {
    /// The subscription's name.
    pub subscription: String,
    /// Messages older than this many seconds expire.
    pub ttl_s: i64,
}

/// The parameters of an action on a subscriber. The end position is fixed, so later messages are never affected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Consume {
    /// The canonical name of the log that the subscriber reads.
    pub log: String,
    /// The subscriber's name. Empty if the action applies to the whole log.
    pub subscription: String,
    /// The subscriber's current position.
    pub from: Position,
    /// The last position that is consumed, inclusive. For Hedwig, `ledger` is the range's ledger and `entry` is the
    /// message id. For JetStream, `ledger` is 0 and `entry` is the stream sequence.
    pub to: Position,
    /// The number of messages (for Pulsar, entries) between `from` and `to`. This is an upper bound of what the
    /// subscriber loses, because some may already be acknowledged. For a deleted JetStream consumer, its whole backlog.
    pub messages: i64,
    /// The grace period after the subscriber is marked, in seconds.
    pub grace_s: i64,
    /// This subscriber, and the other stale subscribers of the log that must also move for any data to be freed.
    pub stale: Vec<Stale>,
}

/// A stale subscriber and the evidence for that.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Stale {
    /// The subscriber's name.
    pub subscription: String,
    /// The subscriber's progress digest. Any other value means that it has been active.
    pub progress: String,
    /// How long, and in how many scans, the subscriber has been unchanged.
    pub history: History,
}

/// What to do with one resource, and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Decision {
    /// A deterministic id, derived from the target, resource, metadata version, policy and verdict.
    pub id: Uuid,
    /// The scan that led to the decision.
    pub scan: ScanRef,
    /// The name of the configured target.
    pub target: String,
    /// The canonical name of the resource.
    pub subject: String,
    /// The action, or the kind of reason for taking none.
    pub verdict: Verdict,
    /// The version of the metadata that the decision is based on.
    pub seen: Seen,
    /// The hash of the policy that the decision is based on.
    pub policy: String,
    /// The ledgers that the action frees, in order: always a prefix of the topic's list. An event about a topic with
    /// thousands of ledgers may omit the middle of the prefix.
    pub ledgers: Vec<i64>,
    /// The size of those ledgers in bytes, for one replica.
    pub bytes: i64,
    /// Empty or lost ledgers that are removed from the list when the topic is loaded. They free nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dropped_by_load: Vec<i64>,
    /// Ledgers whose BookKeeper copy a trim frees because a complete copy is in tiered storage.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub offloaded_copies: Vec<i64>,
    /// The subscriptions whose messages are expired before the trim.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expire: Vec<Expire>,
    /// The parameters of an action on a subscriber.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consume: Option<Consume>,
    /// The parameters for deleting an unreferenced ledger.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub orphan: Option<DeleteOrphan>,
    /// The cursor that prevents data from being freed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holder: Option<Holder>,
    /// When a later action can free the last ledger, which this one cannot, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revisit_ms: Option<i64>,
    /// The reasons for the verdict.
    pub reasons: Vec<Reason>,
    /// When the decision was made, in milliseconds since 1970.
    pub decided_ms: i64,
    /// The earliest time at which the decision may be executed, in milliseconds since 1970.
    pub not_before_ms: i64,
    /// The latest time at which the decision may be executed, in milliseconds since 1970.
    pub expires_ms: i64,
}
