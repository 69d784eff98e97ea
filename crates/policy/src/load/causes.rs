//! The policies by which a broker removes data from a loaded topic, at every level that can apply.

use std::fmt;

use trimtab_events::internal::load::{Basis, Inactivity, LoadFacts, LoadPolicies, Quota};
use trimtab_events::internal::units::{show_seconds, show_size};
use trimtab_events::{Cursor, CursorKind, LedgerCandidate, Retention};

/// Why a broker may remove data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// Deletes acknowledged ledgers.
    Retention(Retention),
    /// Expires backlogs older than these seconds.
    Ttl(i64),
    /// Evicts backlogs above these bytes.
    SizeQuota(i64),
    /// Evicts backlogs older than these seconds.
    AgeQuota(i64),
    /// Deletes idle subscriptions.
    SubscriptionExpiration,
    /// Deletes the topic.
    Inactivity(Inactivity),
    /// Moves the compaction cursor.
    Compaction,
    /// Moves or deletes the deduplication cursor.
    Deduplication,
    /// Moves replicators and replicated subscriptions.
    Replication,
    /// Deletes the cursor of a cluster that is no longer listed.
    RemovedCluster,
    /// Deletes the topic, because its clusters leave out this one.
    LocalClusterRemoved,
    /// A shadow topic deletes the ledgers of its source.
    Shadow,
    /// The topic's policies were not read.
    UnknownPolicies,
    /// The brokers' settings were not read, or something unclassified is set.
    UnknownSettings,
}

impl Cause {
    /// Whether a cursor of this kind moves by processing its backlog, which loses nothing.
    pub(super) fn is_progress(self, kind: Option<CursorKind>) -> bool {
        matches!(
            (self, kind),
            (Cause::Compaction | Cause::Deduplication, _) | (Cause::Replication, Some(CursorKind::Replicator))
        )
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Cause::Retention(retention) => write!(f, "the retention of {}", crate::wording::show_retention(*retention)),
            Cause::Ttl(seconds) => write!(f, "the TTL of {}", show_seconds(*seconds)),
            Cause::SizeQuota(bytes) => write!(f, "the evicting backlog quota of {}", show_size(*bytes)),
            Cause::AgeQuota(seconds) => write!(f, "the evicting backlog quota of {}", show_seconds(*seconds)),
            Cause::SubscriptionExpiration => f.write_str("the subscription expiration"),
            Cause::Inactivity(_) => f.write_str("the deletion of inactive topics"),
            Cause::Compaction => f.write_str("compaction"),
            Cause::Deduplication => f.write_str("deduplication"),
            Cause::Replication => f.write_str("another cluster's acknowledgements"),
            Cause::RemovedCluster => f.write_str("the removal of a replication cluster"),
            Cause::LocalClusterRemoved => f.write_str("the removal of this cluster from the replication clusters"),
            Cause::Shadow => f.write_str("a shadow topic's retention"),
            Cause::UnknownPolicies => f.write_str("topic policies that were not read"),
            Cause::UnknownSettings => f.write_str("settings that are unclassified, or that only a superuser can read"),
        }
    }
}

/// Every value of a policy that can be in force. A broker applies a topic's local and global policies one after the
/// other, in an order that depends on its version, so only both together reliably override the namespace.
pub(super) fn possible<T>(facts: &LoadFacts, field: impl Fn(&LoadPolicies) -> Option<T>) -> Vec<T> {
    let mut values: Vec<T> = own_levels(facts).filter_map(&field).collect();
    if values.len() < 2 {
        values.extend(field(&facts.namespace.policies).or_else(|| field(&facts.namespace.broker)));
    }
    values
}

pub(super) fn own_levels(facts: &LoadFacts) -> impl Iterator<Item = &LoadPolicies> {
    facts.own.iter().flat_map(|own| [&own.local, &own.global])
}

/// Every list of replication clusters that can be in force.
pub(super) fn cluster_lists(facts: &LoadFacts) -> Vec<Vec<String>> {
    possible(facts, |level| Some(level.clusters.clone()).filter(|clusters| !clusters.is_empty()))
}

/// A broker reads the retention before it opens the ledgers. Before 4.2, it may ignore the global one.
pub(super) fn retentions(facts: &LoadFacts) -> Vec<Retention> {
    let mut all = possible(facts, |level| level.retention);
    let is_local = facts.own.as_ref().is_some_and(|own| own.local.retention.is_some());
    if is_local || facts.namespace.release.is_none_or(|release| release >= (4, 2)) {
        all.truncate(1);
    }
    all
}

pub(crate) fn cursors(topic: &LedgerCandidate) -> &[Cursor] {
    topic.cursors.present().map_or(&[], Vec::as_slice)
}

/// Whether the topic is a shadow or has one. The cursor of a shadow's replicator ends in the shadow's encoded name.
pub(super) fn has_shadow(topic: &LedgerCandidate, facts: &LoadFacts) -> bool {
    topic.shadow
        || own_levels(facts).any(|level| !level.shadows.is_empty())
        || cursors(topic).iter().any(|cursor| cursor.kind == CursorKind::Replicator && cursor.name.contains(['%', '/']))
}

/// Whether a list of clusters may leave out the local one.
pub(super) fn omits_local_cluster(facts: &LoadFacts) -> bool {
    let shared = &facts.namespace.policies;
    cluster_lists(facts).iter().any(|clusters| {
        let is_listed = |cluster: &String| clusters.contains(cluster) || shared.allowed_clusters.contains(cluster);
        match &facts.namespace.cluster {
            Some(local) => !is_listed(local),
            // The local cluster serves the namespace, so it is one of the namespace's.
            None => {
                (shared.clusters.is_empty() && shared.allowed_clusters.is_empty())
                    || !shared.clusters.iter().all(is_listed)
            }
        }
    })
}

/// The causes that can move or delete a cursor.
pub(super) fn of_cursor(name: &str, kind: CursorKind, is_replicated: bool, facts: &LoadFacts) -> Vec<Cause> {
    let least = |values: Vec<i64>| values.into_iter().filter(|value| *value > 0).min();
    let limit = |quota: Quota| if let Quota::EvictsAbove(limit) = quota { Some(limit) } else { None };
    let least_quota = |quotas: Vec<Quota>| quotas.into_iter().filter_map(limit).min();
    let mut all = Vec::new();
    all.extend(least_quota(possible(facts, |level| level.size_quota)).map(Cause::SizeQuota));
    all.extend(least_quota(possible(facts, |level| level.age_quota)).map(Cause::AgeQuota));
    let ttl = least(possible(facts, |level| level.ttl_s)).map(Cause::Ttl);
    match kind {
        // The subscriptions of a converted topic count as system cursors, but the broker expires them.
        CursorKind::Subscription | CursorKind::System => {
            all.extend(ttl);
            let expiration = least(possible(facts, |level| level.subscription_expiration_minutes));
            all.extend(expiration.map(|_| Cause::SubscriptionExpiration));
            all.extend((is_replicated && facts.namespace.is_replicated()).then_some(Cause::Replication));
        }
        CursorKind::Replicator => {
            all.extend(ttl);
            let lists = cluster_lists(facts);
            let is_listed = |list: &Vec<String>| list.iter().any(|cluster| name.ends_with(&format!(".{cluster}")));
            let stays = !lists.is_empty() && lists.iter().all(is_listed);
            all.push(if stays { Cause::Replication } else { Cause::RemovedCluster });
        }
        CursorKind::Compaction => {
            all.extend(least(possible(facts, |level| level.compaction_threshold)).map(|_| Cause::Compaction));
        }
        CursorKind::Dedup => all.push(Cause::Deduplication),
        CursorKind::Transaction => {}
    }
    all.extend((facts.namespace.basis == Basis::Hidden).then_some(Cause::UnknownSettings));
    all
}

/// The policies that can delete the topic as inactive, with the time that each takes.
pub(super) fn inactivity(has_subscription: bool, facts: &LoadFacts) -> Vec<(Cause, i64)> {
    let applies = |policy: Inactivity| match policy {
        Inactivity::WithoutSubscriptions { after_s } if !has_subscription => Some((Cause::Inactivity(policy), after_s)),
        Inactivity::CaughtUp { after_s } => Some((Cause::Inactivity(policy), after_s)),
        Inactivity::Keeps | Inactivity::WithoutSubscriptions { .. } => None,
    };
    possible(facts, |level| level.inactivity).into_iter().filter_map(applies).collect()
}
