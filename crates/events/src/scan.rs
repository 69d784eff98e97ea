//! The events of a scan: `scan.request` starts it, `scan.shard` assigns one part of it, and `scan.report` is its
//! result.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::SurveyReport;

/// Identifies the scan that an event belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ScanRef {
    /// The scan's id, a version 7 UUID that sorts by time.
    pub id: Uuid,
    /// The fencing token of the leader's lease. Events with a token below the highest one seen are ignored.
    pub fence: u64,
}

/// The part of a target to scan. An empty field does not restrict the scope.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Scope {
    /// One tenant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// One namespace, `tenant/namespace`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// One topic, `persistent://tenant/namespace/topic`. A partitioned topic's name stands for all its partitions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// Exact topic names, at most 500. The name of a partitioned topic does not select its partitions here.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub topics: Vec<String>,
    /// Globs over `tenant/namespace/topic`. Only resources that match one of them are scanned.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub include: Vec<String>,
    /// Globs over `tenant/namespace/topic`. Resources that match one of them are excluded.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exclude: Vec<String>,
}

impl Scope {
    /// The maximum length of [`Scope::topics`].
    pub const MOST_TOPICS: usize = 500;

    /// Whether the scope covers the whole target.
    pub fn is_all(&self) -> bool {
        *self == Scope::default()
    }

    /// Whether the scope covers each namespace either completely or not at all.
    pub fn whole_namespaces(&self) -> bool {
        self.topic.is_none() && self.topics.is_empty() && self.include.is_empty() && self.exclude.is_empty()
    }
}

impl std::fmt::Display for Scope {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (&self.topic, &self.namespace, &self.tenant) {
            (Some(topic), _, _) => write!(f, "topic {topic}")?,
            (_, Some(namespace), _) => write!(f, "namespace {namespace}")?,
            (_, _, Some(tenant)) => write!(f, "tenant {tenant}")?,
            _ => f.write_str("everything")?,
        }
        match self.topics.as_slice() {
            [] => {}
            [one] => write!(f, ", limited to topic {one}")?,
            [first, ..] => write!(f, ", limited to {} topics starting with {first}", self.topics.len())?,
        }
        if !self.include.is_empty() {
            write!(f, ", only {}", self.include.join(", "))?;
        }
        if !self.exclude.is_empty() {
            write!(f, ", without {}", self.exclude.join(", "))?;
        }
        Ok(())
    }
}

/// The cause of a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Trigger {
    /// The command line.
    Cli,
    /// The timer (`--every`).
    Timer,
    /// A NATS request.
    Nats,
    /// An HTTP call.
    Http,
    /// An alert webhook.
    Alert,
    /// A follow-up action that became due.
    Revisit,
    /// A change notification from the target's metadata store.
    Change,
    /// Topics that became due through the passing of time.
    Due,
    /// Change notifications were, or may have been, missed.
    CatchUp,
}

impl Trigger {
    /// Whether this is an incremental scan of changed or due topics. Such scans share the limits of the last full scan.
    pub fn follows(self) -> bool {
        matches!(self, Trigger::Change | Trigger::Due)
    }
}

/// A request to start a scan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ScanRequest {
    /// The id that the scan will have.
    pub id: Uuid,
    /// The name of the configured target.
    pub target: String,
    /// The part of the target to scan.
    #[serde(default)]
    pub scope: Scope,
    /// The cause of the request.
    pub trigger: Trigger,
}

/// A request to read one shard of a scan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ScanShard {
    /// The scan, with its leader's fencing token.
    pub scan: ScanRef,
    /// The name of the configured target.
    pub target: String,
    /// The shard's name. For Pulsar, a namespace.
    pub shard: String,
    /// The index in the scan's stored list of shards. That entry determines what is read.
    pub index: u32,
}

/// The totals of the actions that a scan proposes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Proposed {
    /// The number of actions.
    pub acts: u64,
    /// The number of ledgers that they would free.
    pub ledgers: u64,
    /// The bytes that they would free, for one replica.
    pub bytes: u64,
}

impl Proposed {
    /// The sum of both totals.
    #[must_use]
    pub fn and(self, other: Proposed) -> Proposed {
        Proposed {
            acts: self.acts.saturating_add(other.acts),
            ledgers: self.ledgers.saturating_add(other.ledgers),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }
}

/// The result of a scan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ScanReport {
    /// The scan.
    pub scan: ScanRef,
    /// The name of the configured target.
    pub target: String,
    /// The scope of the scan.
    pub scope: Scope,
    /// Whether everything in the scope was read, apart from `unknown` topics and `failed_shards`.
    pub complete: bool,
    /// The number of finished shards. For Pulsar, a shard is a namespace.
    pub shards: u64,
    /// The shards that could not be read, each with the cause.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub failed_shards: BTreeMap<String, String>,
    /// The number of scanned topics.
    pub topics: u64,
    /// The size of all scanned closed ledgers in bytes, for one replica.
    pub bytes: u64,
    /// The number of topics and subscribers that were not evaluated, and are kept.
    pub unknown: u64,
    /// The number of topics, by verdict.
    pub verdicts: BTreeMap<String, u64>,
    /// The number of evaluated subscribers, by verdict.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub subscribers: BTreeMap<String, u64>,
    /// The survey of all ledgers, if the scan was for unreferenced ledgers. `verdicts` then counts those ledgers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub survey: Option<SurveyReport>,
    /// The totals of the proposed actions.
    pub proposed: Proposed,
    /// The number of published candidates.
    pub candidates: u64,
    /// The number of metadata operations.
    pub operations: u64,
    /// When the scan started, in milliseconds since 1970.
    pub started_ms: i64,
    /// When the scan ended, in milliseconds since 1970.
    pub ended_ms: i64,
    /// The safety limit that the scan exceeded, if any. Executors then wait for an operator to confirm the scan.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped: Option<String>,
}

impl ScanReport {
    /// The empty report of a scan that has just started.
    pub fn begun(scan: ScanRef, target: &str, scope: &Scope, started_ms: i64) -> ScanReport {
        ScanReport {
            scan,
            target: target.to_owned(),
            scope: scope.clone(),
            complete: true,
            shards: 0,
            failed_shards: BTreeMap::new(),
            topics: 0,
            bytes: 0,
            unknown: 0,
            verdicts: BTreeMap::new(),
            subscribers: BTreeMap::new(),
            survey: None,
            proposed: Proposed::default(),
            candidates: 0,
            operations: 0,
            started_ms,
            ended_ms: started_ms,
            stopped: None,
        }
    }
}
