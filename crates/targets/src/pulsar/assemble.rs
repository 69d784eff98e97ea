//! Builds candidates from metadata nodes. Live scans and snapshots share this code.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use trimtab_events::internal::load::DEDUP_CURSOR;
use trimtab_events::internal::v1::{Delayed, Gap};
use trimtab_events::{
    Cursor, CursorDetail, CursorKind, Evidence, LastLedger, LedgerCandidate, Loaded, Partition, Retention, TopicClass,
};

use super::admin::topics::BrokerCursor;
use super::inventory::CursorNode;
use super::names::{self, SegmentName, TopicName};
use super::policies::{self, NamespacePolicies, TopicLevel, TopicPolicies};
use crate::bookkeeper::{LedgerState, ledger_metadata};
use crate::managed_ledger;
use crate::zk::Stat;

/// Broker settings that are not in the metadata store. The defaults are Pulsar's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// `defaultRetentionTimeInMinutes` and `defaultRetentionSizeInMB`.
    pub default_retention: Retention,
    /// `ttlDurationDefaultInSeconds`.
    pub default_ttl_s: i64,
    /// `managedLedgerOffloadDeletionLagMs`.
    pub default_offload_deletion_lag_ms: i64,
    /// `subscriptionExpirationTimeMinutes`.
    pub default_subscription_expiration_minutes: i64,
    /// `replicatorPrefix`.
    pub replicator_prefix: String,
    /// `additionalSystemCursorNames`.
    pub system_cursors: Vec<String>,
    /// Root of BookKeeper's ledgers.
    pub ledgers_root: String,
    /// Topic policies from the `--topic-policies` file.
    pub topic_policies: Option<Arc<BTreeMap<String, TopicPolicies>>>,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            default_retention: Retention { minutes: 0, mib: 0 },
            default_ttl_s: 0,
            default_offload_deletion_lag_ms: 4 * 3600 * 1000,
            default_subscription_expiration_minutes: 0,
            replicator_prefix: "pulsar.repl".to_owned(),
            system_cursors: Vec::new(),
            ledgers_root: "/ledgers".to_owned(),
            topic_policies: None,
        }
    }
}

/// The metadata that all topics of a namespace share.
#[derive(Debug, Clone)]
pub(crate) struct Namespace {
    pub(crate) policies: Evidence<NamespacePolicies>,
    pub(crate) boundaries: Evidence<Vec<u32>>,
    pub(crate) topic_level: TopicLevel,
    /// The encoded names of its scalable topics.
    pub(crate) scalable: BTreeSet<String>,
}

/// Why a topic's bundle is unknown.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoBundle {
    #[error("the topic's hash is in none of the namespace's bundles")]
    Outside,
    #[error("the namespace has no bundles")]
    Absent,
    #[error("{0}")]
    Unknown(String),
}

impl Namespace {
    /// A namespace of which nothing has been read.
    pub(crate) fn unread() -> Namespace {
        Namespace {
            policies: Evidence::not_read(),
            boundaries: Evidence::not_read(),
            topic_level: TopicLevel::Unknown(Gap::NotRead.to_string()),
            scalable: BTreeSet::new(),
        }
    }

    /// Makes the cursors of a topic that was converted to a scalable one immovable: a subscription spans all segments.
    pub(crate) fn pin_converted(&self, name: &TopicName, cursors: &mut Evidence<Vec<Cursor>>) {
        if let Evidence::Present(cursors) = cursors
            && !self.scalable.is_empty()
            && self.scalable.contains(&names::encode(name.base()))
        {
            cursors
                .iter_mut()
                .filter(|cursor| cursor.kind.expires())
                .for_each(|cursor| cursor.kind = CursorKind::System);
        }
    }

    /// The node name of a topic's bundle.
    pub(crate) fn bundle(&self, name: &TopicName) -> Result<String, NoBundle> {
        match &self.boundaries {
            Evidence::Present(bounds) => policies::bundle_of(bounds, name.bundle_hash()).ok_or(NoBundle::Outside),
            Evidence::Absent => Err(NoBundle::Absent),
            Evidence::Unknown(why) => Err(NoBundle::Unknown(why.clone())),
        }
    }
}

/// Builds a candidate from the topic's node. The cursors, last ledger and partition count are marked as not read.
pub(crate) fn topic(
    name: &TopicName,
    stat: Stat,
    value: &[u8],
    namespace: &Namespace,
    settings: &Settings,
) -> LedgerCandidate {
    let list = managed_ledger::managed_ledger_info(value);
    let (terminated, shadow) = list.as_ref().map_or((false, false), |list| (list.terminated, list.shadow));
    let partition = match name.partition {
        Some(index) => Partition::Of { index, count: Evidence::not_read() },
        None => Partition::None,
    };
    LedgerCandidate {
        subject: name.subject(),
        class: name.class,
        seen: stat.seen(),
        partition,
        ledgers: match list {
            Ok(list) => Evidence::Present(list.ledgers),
            Err(e) => Evidence::Unknown(format!("cannot decode the topic's node: {e}")),
        },
        last: LastLedger::Unknown { why: Gap::NotRead.to_string() },
        loaded: Loaded::Unknown { why: Gap::NotRead.to_string() },
        cursors: if stat.children == 0 { Evidence::Absent } else { Evidence::not_read() },
        terminated,
        shadow,
        policies: policies::effective(&namespace.policies, &namespace.topic_level, name, settings),
    }
}

/// Turns the candidate that [`topic`] made from a segment's node into that segment. Its class rules out every action.
pub(crate) fn segment(name: SegmentName, topic: LedgerCandidate, last: LastLedger) -> LedgerCandidate {
    let loaded = if matches!(last, LastLedger::Closed { .. }) { Loaded::No } else { topic.loaded };
    LedgerCandidate {
        subject: name.subject,
        class: TopicClass::UnknownName,
        partition: Partition::None,
        last,
        loaded,
        ..topic
    }
}

/// Why no topic can be evaluated if the BookKeeper metadata is empty.
pub(crate) const NO_LEDGERS: &str =
    "the BookKeeper metadata has no ledgers; give the brokers' bookkeeperMetadataServiceUri with --bookkeeper-metadata";

/// Decodes the state of a topic's last ledger from its BookKeeper node.
pub(crate) fn last_ledger(value: &[u8], stat: Stat) -> LastLedger {
    match ledger_metadata(value) {
        Ok(LedgerState::Open) => LastLedger::Open,
        Ok(LedgerState::Closed { entries, bytes }) => {
            LastLedger::Closed { entries, bytes, closed_ms: stat.modified_ms }
        }
        Err(e) => LastLedger::Unknown { why: format!("cannot decode the last ledger's metadata: {e}") },
    }
}

/// Whether a topic with an open last ledger is loaded. Loading writes the ledger list, so a list that is older than the
/// bundle's lock was left by a broker that died. Unlike the ledger, both nodes are in the local store.
///
/// A split also creates locks, just before it writes the local policies at `split_zxid`, and can leave topics loaded.
pub(crate) fn loaded(list_modified_zxid: i64, lock: &Evidence<i64>, split_zxid: Option<i64>) -> Loaded {
    match lock {
        Evidence::Present(lock_created_zxid) if list_modified_zxid > *lock_created_zxid => Loaded::Yes,
        Evidence::Present(lock_created_zxid) if Some(*lock_created_zxid) <= split_zxid => {
            let why = "its bundle may have been split since it was loaded; use --ask-brokers with Pulsar 4.0 or \
                       later, or wait until the bundle is unloaded";
            Loaded::Unknown { why: why.to_owned() }
        }
        Evidence::Present(_) | Evidence::Absent => Loaded::LeftOver,
        Evidence::Unknown(why) => Loaded::Unknown { why: why.clone() },
    }
}

/// The latest transaction that can have split a bundle, given the node of the namespace's local policies.
pub(crate) fn split_zxid(local_policies: &Stat) -> Option<i64> {
    (local_policies.version > 0).then_some(local_policies.modified_zxid)
}

/// Builds a cursor from the value of its node.
pub(crate) fn cursor(encoded: &str, stat: Stat, value: &[u8], settings: &Settings) -> Cursor {
    let name = names::decode(encoded).unwrap_or_else(|| encoded.to_owned());
    match managed_ledger::cursor_info(value) {
        Ok(info) => cursor_of_node(name, &CursorNode { seen: stat.seen(), info }, settings),
        Err(e) => {
            let (kind, modified_ms) = (cursor_kind(&name, settings), stat.modified_ms);
            let mark_delete = Evidence::Unknown(format!("cannot decode the cursor's node: {e}"));
            Cursor { name, kind, mark_delete, lower_bound: false, modified_ms, last_active_ms: 0, detail: None }
        }
    }
}

/// Builds a cursor from its decoded node.
pub(super) fn cursor_of_node(name: String, CursorNode { seen, info }: &CursorNode, settings: &Settings) -> Cursor {
    let delayed = Delayed::known(info.has_delayed_messages());
    Cursor {
        kind: cursor_kind(&name, settings),
        name,
        mark_delete: Evidence::Present(info.mark_delete),
        lower_bound: info.lower_bound(),
        modified_ms: seen.modified_ms,
        last_active_ms: info.last_active_ms,
        detail: Some(CursorDetail {
            seen: *seen,
            progress: delayed.progress(format_args!("{:x}.{}", seen.created_zxid, info.digest)),
            replicated: info.replicated(),
            idle_since_ms: info.idle_since_ms,
            told: None,
        }),
    }
}

/// Replaces the stored positions of a loaded topic's subscriptions with those that its broker has reported.
pub(super) fn apply_broker_cursors(topic: &mut LedgerCandidate, reported: &HashMap<String, BrokerCursor>) {
    let Evidence::Present(cursors) = &mut topic.cursors else { return };
    for cursor in cursors.iter_mut().filter(|cursor| cursor.kind == CursorKind::Subscription) {
        let (Some(reported), Some(detail)) = (reported.get(&cursor.name), &mut cursor.detail) else { continue };
        if cursor.lower_bound || cursor.mark_delete.present() != Some(&reported.mark_delete) {
            let digest = managed_ledger::digest_of(reported.mark_delete, &reported.holes);
            let delayed = Delayed::parse(&detail.progress);
            detail.progress = delayed.progress(format_args!("{:x}.{digest}", detail.seen.created_zxid));
        }
        detail.told = Some(reported.told);
        cursor.mark_delete = Evidence::Present(reported.mark_delete);
        cursor.lower_bound = false;
    }
}

/// Removes the cursor that a broker deletes on loading because deduplication is disabled.
pub(super) fn remove_dedup_cursor(topic: &mut LedgerCandidate) {
    if let Evidence::Present(cursors) = &mut topic.cursors {
        cursors.retain(|cursor| cursor.kind != CursorKind::Dedup);
        if cursors.is_empty() {
            topic.cursors = Evidence::Absent;
        }
    }
}

pub(super) fn cursor_kind(name: &str, settings: &Settings) -> CursorKind {
    match name {
        "__compaction" => CursorKind::Compaction,
        DEDUP_CURSOR => CursorKind::Dedup,
        "__pending_ack_state" | "transaction.subscription" => CursorKind::Transaction,
        _ if settings.system_cursors.iter().any(|system| system == name) => CursorKind::System,
        // A broker takes every cursor with the prefix for a replicator. That of a shadow topic continues with `-`.
        _ if name
            .strip_prefix(settings.replicator_prefix.as_str())
            .is_some_and(|rest| rest.starts_with(['.', '-'])) =>
        {
            CursorKind::Replicator
        }
        _ => CursorKind::Subscription,
    }
}
