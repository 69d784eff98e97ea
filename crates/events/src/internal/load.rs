//! What determines the effects of loading a Pulsar topic, and those effects.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{LedgerCandidate, Position, Reason, Retention};

/// The reason code that carries [`LoadEffects`] in a decision.
pub const LOAD_EFFECTS: &str = "load-effects";
/// The name of the deduplication cursor.
pub const DEDUP_CURSOR: &str = "pulsar.dedup";

/// The policies of one level that matter when a topic is loaded. `None` or empty means that the level does not set one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LoadPolicies {
    /// The retention.
    pub retention: Option<Retention>,
    /// The message TTL. 0 disables it.
    pub ttl_s: Option<i64>,
    /// The subscription expiration. 0 disables it.
    pub subscription_expiration_minutes: Option<i64>,
    /// The backlog quota in bytes.
    pub size_quota: Option<Quota>,
    /// The backlog quota in seconds.
    pub age_quota: Option<Quota>,
    /// The deletion of inactive topics.
    pub inactivity: Option<Inactivity>,
    /// The backlog in bytes that starts a compaction. 0 disables it.
    pub compaction_threshold: Option<i64>,
    /// How long the bookie copy of an offloaded ledger stays. Negative is forever.
    pub offload_lag_ms: Option<i64>,
    /// The replication clusters.
    pub clusters: Vec<String>,
    /// The clusters in which the namespace's topics may exist without replication.
    pub allowed_clusters: Vec<String>,
    /// The shadow topics.
    pub shadows: Vec<String>,
    /// The names of the fields or settings that are set and not known to be harmless.
    pub unclassified: Vec<String>,
}

impl LoadPolicies {
    /// The level of a broker with stock settings.
    pub fn stock_broker() -> LoadPolicies {
        LoadPolicies {
            retention: Some(Retention { minutes: 0, mib: 0 }),
            inactivity: Some(Inactivity::WithoutSubscriptions { after_s: 60 }),
            ..LoadPolicies::default()
        }
    }
}

/// What a backlog quota does to a backlog.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quota {
    /// It has no limit, or acts only on producers.
    Keeps,
    /// It discards the backlog beyond this limit.
    EvictsAbove(i64),
}

/// When a broker deletes a loaded topic that has no clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Inactivity {
    /// Never.
    Keeps,
    /// If it has no subscriptions.
    WithoutSubscriptions {
        /// The time without clients.
        after_s: i64,
    },
    /// If no subscription has a backlog.
    CaughtUp {
        /// The time without clients.
        after_s: i64,
    },
}

/// Where the brokers' settings come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Basis {
    /// A broker has reported them.
    Read,
    /// No broker was asked. They are the configured or stock ones, and an executor reads them before it acts.
    Assumed,
    /// A broker did not show them to this role.
    Hidden,
}

/// What all topics of a namespace share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamespaceFacts {
    /// `tenant/namespace`.
    pub name: String,
    /// The name of the local cluster, if known.
    pub cluster: Option<String>,
    /// The brokers' major and minor version, if known.
    pub release: Option<(u32, u32)>,
    /// Where `broker` comes from.
    pub basis: Basis,
    /// The brokers' settings.
    pub broker: LoadPolicies,
    /// The namespace's policies.
    pub policies: LoadPolicies,
}

impl NamespaceFacts {
    /// The name of the local cluster, if the namespace is known to list only others.
    pub fn omitted_local_cluster(&self) -> Option<&String> {
        let LoadPolicies { clusters, allowed_clusters, .. } = &self.policies;
        let is_listed =
            |name: &String| clusters.is_empty() || clusters.contains(name) || allowed_clusters.contains(name);
        self.cluster.as_ref().filter(|local| !is_listed(local))
    }

    /// Whether opening any topic of the namespace starts a replicator.
    pub fn is_replicated(&self) -> bool {
        match &self.cluster {
            Some(local) => self.policies.clusters.iter().any(|cluster| cluster != local),
            None => self.policies.clusters.len() > 1,
        }
    }
}

/// What determines the effects of any request about a topic of a namespace.
#[derive(Debug, Clone)]
pub struct WakeFacts {
    /// The namespace and the brokers.
    pub namespace: Arc<NamespaceFacts>,
    /// Whether a broker already reads the namespace's `__change_events`, or the brokers never preload.
    pub is_awake: bool,
    /// Whether this process can leave the namespace without owners again.
    pub can_release: bool,
    /// Why requests could give `__change_events` a reader that outlives its owner, in a bundle that this role
    /// cannot split.
    pub reader_risk: Option<ReaderRisk>,
    /// A topic that opening a partitioned `__change_events` would preload.
    pub preloads: Option<String>,
    /// All user topics, as far as they can be read without waking the namespace. `None` if they were not read.
    pub topics: Option<Arc<[Neighbour]>>,
}

impl WakeFacts {
    /// Whether requests that load no topic leave the readers of `__change_events` as they are.
    pub fn allows_reads(&self) -> bool {
        self.is_awake && self.reader_risk.is_none()
    }
}

/// Why requests cannot be sent straight to the only broker that reads `__change_events`.
#[derive(Debug, Clone)]
pub enum ReaderRisk {
    /// The URL leads to a proxy or load balancer.
    Proxy,
    /// The request that finds the broker failed with this error.
    OwnerUnknown(String),
}

/// A topic that a broker may load together with another.
#[derive(Debug, Clone)]
pub struct Neighbour {
    /// Its metadata.
    pub topic: LedgerCandidate,
    /// As [`LoadFacts::own`].
    pub own: Option<Box<OwnPolicies>>,
}

/// The policies that a topic sets for itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OwnPolicies {
    /// For this cluster.
    pub local: LoadPolicies,
    /// For all clusters.
    pub global: LoadPolicies,
    /// Deduplication is disabled, so loading deletes a `pulsar.dedup` cursor, which the candidate omits.
    pub drops_dedup_cursor: bool,
    /// These come from the `--topic-policies` file, which lacks policies such as quotas.
    pub is_from_file: bool,
}

/// The policies of every level for one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoadFacts {
    /// The namespace and the brokers.
    pub namespace: Arc<NamespaceFacts>,
    /// `None` if the topic may have policies that were not read.
    pub own: Option<OwnPolicies>,
}

/// The size of a topic's last ledger in bytes, for one replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LastSize {
    /// The topic is not loaded.
    Closed(u64),
    /// A broker is writing the ledger.
    Open(u64),
}

/// The entries between a cursor's position and its last individual acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Acknowledgements {
    /// The first unacknowledged entry.
    pub first: Position,
    /// The number of unacknowledged entries, in ledgers of known length.
    pub skipped: i64,
    /// The number of acknowledged entries, in ledgers of known length.
    pub acknowledged: i64,
}

/// What a broker may remove by itself while an action has the topic loaded, beyond what the action requests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadEffects {
    /// The cursors that may move forward.
    pub moved_cursors: BTreeSet<String>,
    /// The cursors that may be deleted.
    pub deleted_cursors: BTreeSet<String>,
    /// An upper bound of the unacknowledged entries that one of these cursors loses. `None` if it is unknown.
    pub entries: Option<i64>,
    /// All ledgers up to this one may be deleted. `None` if only the decision's ledgers can be.
    pub through_ledger: Option<i64>,
    /// The number of those ledgers that the decision does not list.
    pub ledgers: u64,
    /// Their known size in bytes, for one replica.
    pub bytes: u64,
    /// The topic may be deleted, with its schema and policies.
    pub deletes_topic: bool,
    /// The bookie copies of offloaded ledgers may be deleted. The admin API does not show which of them are due.
    #[serde(default)]
    pub deletes_bookie_copies: bool,
}

impl LoadEffects {
    /// The effects that a decision or plan item lists.
    pub fn of(reasons: &[Reason]) -> LoadEffects {
        let decode = |reason: &Reason| {
            let fields = reason.inputs.iter().map(|(name, json)| Some((name.to_string(), json.parse().ok()?)));
            serde_json::from_value(serde_json::Value::Object(fields.collect::<Option<_>>()?)).ok()
        };
        reasons.iter().find(|reason| reason.rule == LOAD_EFFECTS).and_then(decode).unwrap_or_default()
    }

    /// The reason that lists these effects. Each input is a field, as JSON.
    pub fn to_reason(&self, says: String) -> Reason {
        let fields = serde_json::json!(self);
        let fields = fields.as_object().into_iter().flatten();
        let inputs = fields.map(|(name, value)| (name.clone().into(), value.to_string().into())).collect();
        Reason { rule: LOAD_EFFECTS.into(), says, inputs }
    }

    /// Whether `listed` includes all of these effects.
    pub fn is_within(&self, listed: &LoadEffects) -> bool {
        let may_move = |name: &String| listed.moved_cursors.contains(name) || listed.deleted_cursors.contains(name);
        self.moved_cursors.iter().all(may_move)
            && self.deleted_cursors.is_subset(&listed.deleted_cursors)
            && self.through_ledger <= listed.through_ledger
            && (listed.deletes_topic || !self.deletes_topic)
            && (listed.deletes_bookie_copies || !self.deletes_bookie_copies)
    }
}
