//! The `candidate.orphan` event: a ledger that appears to be unreferenced, and all facts that determine whether it may
//! be deleted.

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use uuid::Uuid;

use crate::{Evidence, Seen, TopicClass};

/// Deserialises a unit variant and rejects extra fields, which `deny_unknown_fields` does not do for a tagged enum.
fn deserialize_empty<'de, D: Deserializer<'de>>(from: D) -> Result<(), D::Error> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Nothing {}
    Nothing::deserialize(from).map(|Nothing {}| ())
}

/// The observed state of a ledger that appears to be unreferenced. All times are in milliseconds since 1970, by the
/// target's clock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OrphanCandidate {
    /// The canonical name, `ledger/<id>`.
    pub subject: String,
    /// The ledger id. 0 is a valid id.
    pub ledger: i64,
    /// The path of the ledger's node.
    pub path: String,
    /// The version of the ledger's node.
    pub seen: Seen,
    /// When the ledger's node was created.
    pub created_ms: i64,
    /// The raw value of the ledger's node, in base64. `trimtab undo` restores the ledger from it.
    pub metadata: String,
    /// The decoded metadata. Unknown if it could not be decoded.
    pub content: Evidence<LedgerContent>,
    /// The ledger's owner, according to its custom metadata.
    pub marks: Marks,
    /// The references to the ledger. Absent only if everything that could reference it was read completely.
    pub references: Evidence<Vec<LedgerReference>>,
    /// The nodes that could reference the ledger, outermost first. Empty if its custom metadata does not identify them.
    pub guards: Vec<Guard>,
    /// The state of the owner's namespace. Absent if the namespace has no policies.
    pub namespace: Evidence<NamespaceState>,
    /// The ledgers that the owning topic references but BookKeeper does not have.
    pub missing: Evidence<Vec<i64>>,
    /// The bounds above which an id may belong to a ledger that is in use but not yet referenced.
    pub ceiling: Ceiling,
    /// The target's clock, as inferred from its metadata.
    pub clock: TargetClock,
    /// The observations of earlier scans, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sightings: Vec<Sighting>,
}

impl OrphanCandidate {
    /// Reason code: another cluster may use the BookKeeper.
    pub const SHARED_BOOKKEEPER: &str = "shared-bookkeeper";
    /// Reason code: the ledger holds messages, and no trim can have removed it from its topic's list.
    pub const UNLISTED_DATA: &str = "unlisted-data";
    /// Reason code: the deletion would need a transaction across two stores.
    pub const SEPARATE_STORE: &str = "separate-store";
    /// Reason code: the ledger belongs to a segment of a scalable topic.
    pub const SCALABLE_TOPIC: &str = "scalable-topic";

    /// Makes the ledger report-only, with one of the reason codes above.
    ///
    /// This is stored as unknown references, so a worker that does not know the code also keeps the ledger.
    pub fn set_report_only(&mut self, code: &str, message: &str) {
        self.references = Evidence::Unknown(format!("{code}: {message}"));
    }

    /// The reason code and message, if the ledger is report-only.
    pub fn report_only(&self) -> Option<(&'static str, &str)> {
        let (prefix, message) = self.references.unknown()?.split_once(": ")?;
        let codes = [Self::SHARED_BOOKKEEPER, Self::UNLISTED_DATA, Self::SEPARATE_STORE, Self::SCALABLE_TOPIC];
        codes.into_iter().find(|code| *code == prefix).map(|code| (code, message))
    }

    /// The ledger's owner, if its metadata identifies it as Pulsar's.
    pub fn owner(&self) -> Option<&LedgerOwner> {
        match &self.marks {
            Marks::Pulsar(owner) => Some(owner),
            Marks::None | Marks::Other { .. } | Marks::Unknown { .. } => None,
        }
    }

    /// The approximate size of the candidate's JSON, in bytes.
    pub fn about_bytes(&self) -> usize {
        let guards: usize = self.guards.iter().map(|guard| guard.path.len() + 200).sum();
        self.metadata.len() + self.path.len() + guards + 200 * self.sightings.len() + 1500
    }
}

/// The decoded metadata of a ledger.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LedgerContent {
    /// Whether the ledger is open, in recovery or closed.
    pub state: LedgerStage,
    /// The number of entries, if the ledger is closed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entries: Option<i64>,
    /// The size of the entries in bytes, for one replica, if the ledger is closed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<i64>,
    /// The creation time according to the ledger's creator. Absent if BookKeeper is not configured to store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_ms: Option<i64>,
}

/// The state of a ledger in BookKeeper.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum LedgerStage {
    /// A client may be writing to the ledger.
    Open,
    /// A client is closing the ledger after its writer failed.
    InRecovery,
    /// The ledger can no longer be written to.
    Closed,
}

/// The owner of a ledger, according to its custom metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "is", rename_all = "snake_case", deny_unknown_fields)]
pub enum Marks {
    /// The metadata names no application.
    #[serde(deserialize_with = "deserialize_empty")]
    None,
    /// The ledger belongs to an application other than Pulsar.
    Other {
        /// The application's name.
        application: String,
    },
    /// The custom metadata could not be read, or has an unknown format.
    Unknown {
        /// The cause.
        why: String,
    },
    /// The ledger belongs to Pulsar.
    Pulsar(LedgerOwner),
}

/// The Pulsar resource that a ledger belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LedgerOwner {
    /// The ledger's content.
    pub kind: OwnedKind,
    /// The topic, `persistent://tenant/namespace/topic`. For a schema, without `-partition-<n>`.
    pub topic: String,
    /// The topic's namespace, `tenant/namespace`.
    pub namespace: String,
    /// The kind of topic.
    pub class: TopicClass,
    /// The cursor's name, if the ledger belongs to a cursor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}

/// The content of a Pulsar ledger. This is its `component`, with cursor ledgers as a separate kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum OwnedKind {
    /// Messages.
    Data,
    /// The positions of a cursor.
    Cursor,
    /// A version of a schema.
    Schema,
    /// The compacted data of a topic.
    Compacted,
    /// A bucket of delayed messages.
    DelayedBucket,
}

/// A reference to a ledger.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LedgerReference {
    /// The kind of reference.
    pub kind: ReferenceKind,
    /// The path of the node that has the reference.
    pub by: String,
}

/// Every way in which metadata can reference a ledger.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ReferenceKind {
    /// The ledger list of a user topic, system topic, transaction log or pending-ack store.
    Topic,
    /// A topic's ledger list that records the ledger as offloaded and its BookKeeper copy as deleted.
    Tiered,
    /// A cursor that stores its positions in the ledger.
    Cursor,
    /// A cursor property that names the ledger as the topic's compacted data.
    Compacted,
    /// A cursor property that names the ledger as a bucket of delayed messages.
    DelayedBucket,
    /// A schema locator that has a version in the ledger.
    Schema,
    /// A DistributedLog segment, as used for function packages, package management and the table service.
    DistributedLog,
    /// A ledger range of a Hedwig topic.
    Hedwig,
}

impl ReferenceKind {
    /// All kinds.
    pub const ALL: [ReferenceKind; 8] = [
        ReferenceKind::Topic,
        ReferenceKind::Tiered,
        ReferenceKind::Cursor,
        ReferenceKind::Compacted,
        ReferenceKind::DelayedBucket,
        ReferenceKind::Schema,
        ReferenceKind::DistributedLog,
        ReferenceKind::Hedwig,
    ];

    /// The name used in reports.
    pub fn name(self) -> &'static str {
        match self {
            ReferenceKind::Topic => "topic",
            ReferenceKind::Tiered => "tiered",
            ReferenceKind::Cursor => "cursor",
            ReferenceKind::Compacted => "compacted",
            ReferenceKind::DelayedBucket => "delayed-bucket",
            ReferenceKind::Schema => "schema",
            ReferenceKind::DistributedLog => "distributed-log",
            ReferenceKind::Hedwig => "hedwig",
        }
    }
}

/// A node that could reference a ledger. The deletion succeeds only if this node is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Guard {
    /// The kind of node.
    pub kind: GuardKind,
    /// The node's path.
    pub path: String,
    /// The version that was read. Absent if a complete listing of the parent shows that the node does not exist.
    pub node: Evidence<Seen>,
}

/// The kind of node that could reference a ledger.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum GuardKind {
    /// A topic.
    Topic,
    /// A cursor.
    Cursor,
    /// A schema locator.
    Schema,
}

/// The state of a namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NamespaceState {
    /// Whether the namespace is being deleted.
    pub deleted: bool,
}

/// Upper bounds on the ledger ids whose use a scan can determine. Ids only grow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Ceiling {
    /// The first id that was not yet allocated when the scan began. Absent for ids from 2147483647 on, which are
    /// allocated differently.
    pub handed_out: Evidence<i64>,
    /// The highest referenced id. Absent if no ledger is referenced.
    pub highest_named: Evidence<i64>,
}

/// The target's clock, as inferred from the timestamps of its nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TargetClock {
    /// The newest timestamp that the scan read, or 0. It is no later than the target's current time.
    pub newest_ms: i64,
    /// The newest timestamp among the transactions before the ledger's last write. The ledger was written no earlier,
    /// regardless of its own timestamp.
    pub written_after_ms: i64,
}

/// One scan's observation of an unreferenced ledger.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Sighting {
    /// The scan's id.
    pub scan: Uuid,
    /// The time of the observation by trimtab's clock, in milliseconds since 1970.
    pub at_ms: i64,
    /// The version of the ledger's node at that time.
    pub seen: Seen,
}

/// The parameters for deleting an unreferenced ledger, including the facts that only a full scan can establish.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteOrphan {
    /// The path of the ledger's node.
    pub path: String,
    /// The resource that the ledger belonged to.
    pub owner: LedgerOwner,
    /// The id bounds, taken before the scan's first read.
    pub ceiling: Ceiling,
    /// The target's clock during the scan.
    pub clock: TargetClock,
    /// The observations of earlier scans, oldest first.
    pub sightings: Vec<Sighting>,
    /// The longest time until the bookies' garbage collection drops the data of the deleted ledger, in seconds. It may
    /// also run immediately. The deletion can be undone only until then.
    pub collected_within_s: i64,
}

/// The canonical name of a ledger.
pub fn ledger_subject(id: i64) -> String {
    format!("ledger/{id}")
}

/// The id in a ledger's canonical name. `None` for any other name.
pub fn ledger_of_subject(subject: &str) -> Option<i64> {
    let digits = subject.strip_prefix("ledger/")?;
    // Accept only the canonical spelling.
    digits.parse().ok().filter(|id| *id >= 0 && ledger_subject(*id) == subject)
}
