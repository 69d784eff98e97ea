//! The invariants of a load, checked without the code that decides it.

use trimtab_events::internal::load::{LoadEffects, LoadPolicies, OwnPolicies, Quota, WakeFacts};
use trimtab_events::{Cursor, CursorKind, Decision, LastLedger, LedgerCandidate, Loaded, Verdict};

use crate::check::{Violation, bytes_of, close_time_of, is_non_empty};
use crate::policy::Policy;

fn require(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation(otherwise())) }
}

/// Checks that an action lists what a broker may do to its topic, and that none of it is protected.
///
/// # Errors
/// The first invariant that the load would violate.
pub fn check_load(
    decision: &Decision,
    topic: &LedgerCandidate,
    wake: &WakeFacts,
    own: Option<&OwnPolicies>,
    policy: &Policy,
    now_ms: i64,
) -> Result<(), Violation> {
    let (namespace, target) = (&wake.namespace, decision.target.as_str());
    let loads_others = namespace.policies.clusters.len() > 1 || wake.preloads.is_some();
    require(!loads_others || policy.consents_to_load(target, &namespace.name), || {
        format!("no rule allows loading the other topics of {}", namespace.name)
    })?;
    if topic.loaded == Loaded::Yes || decision.verdict == Verdict::Mark {
        return Ok(());
    }
    let OwnPolicies { local, global, .. } = &own.cloned().unwrap_or_default();
    for level in [local, global, &namespace.policies, &namespace.broker] {
        let unknown = level.unclassified.iter().find(|name| !policy.is_harmless(name)).or(level.shadows.first());
        unknown.map_or(Ok(()), |name| Err(Violation(format!("{name} is not known to be harmless"))))?;
    }
    let applies = |test: &dyn Fn(&LoadPolicies) -> Option<bool>| match (test(local), test(global)) {
        (Some(true), _) | (_, Some(true)) => true,
        (Some(false), Some(false)) => false,
        _ => test(&namespace.policies).or(test(&namespace.broker)) == Some(true),
    };
    let ledgers = || topic.ledgers.present().into_iter().flatten().filter(|info| is_non_empty(topic, info));
    let size = ledgers().map(|info| bytes_of(topic, info)).fold(0, i64::saturating_add);
    let evicts = applies(&|level| level.age_quota.map(|quota| quota != Quota::Keeps))
        || applies(&|level| level.size_quota.map(|quota| matches!(quota, Quota::EvictsAbove(limit) if limit <= size)));
    let expires = applies(&|level| level.ttl_s.map(|ttl| ttl > 0));
    let unsubscribes = applies(&|level| level.subscription_expiration_minutes.map(|minutes| minutes > 0))
        && namespace.release.is_none_or(|(major, _)| major >= 5);
    let (listed, holds) = (LoadEffects::of(&decision.reasons), policy.topic_holds(target, topic, now_ms));
    for cursor in topic.cursors.present().into_iter().flatten() {
        let name = &cursor.name;
        let (is_subscription, is_replicator) = (cursor.kind.expires(), cursor.kind == CursorKind::Replicator);
        let loses = has_backlog(cursor, topic) && (evicts || (expires && (is_subscription || is_replicator)));
        let mut clusters = [local, global, &namespace.policies].into_iter().flat_map(|level| &level.clusters);
        let goes = (is_subscription && unsubscribes) || (is_replicator && !clusters.any(|one| name.ends_with(one)));
        let is_deleted = listed.deleted_cursors.contains(name);
        require(holds.reason(Some(name)).is_none() || !(loses || is_deleted || listed.deletes_topic), || {
            format!("the broker may discard the protected cursor {name:?}")
        })?;
        let is_moved = listed.moved_cursors.contains(name) || decision.expire.iter().any(|e| e.subscription == *name);
        require(is_deleted || (!goes && (is_moved || !loses)), || {
            format!("the action does not list what the broker may do to cursor {name:?}")
        })?;
    }
    let Some((last, rule)) = listed.through_ledger.zip(policy.topic_rule(target, topic, None)) else { return Ok(()) };
    let left = ledgers().filter(|info| info.id > last).map(|info| bytes_of(topic, info)).fold(0, i64::saturating_add);
    let age_s = |info| close_time_of(topic, info).map_or(0, |closed| now_ms.saturating_sub(closed).max(0) / 1000);
    let are_old = ledgers().filter(|info| info.id <= last).all(|info| Some(age_s(info)) >= rule.retention_s);
    require(are_old && Some(left) >= rule.retention_bytes, || {
        format!("the broker may delete ledgers that {} keeps", rule.label())
    })
}

fn has_backlog(cursor: &Cursor, topic: &LedgerCandidate) -> bool {
    let list = topic.ledgers.present().map_or(&[][..], Vec::as_slice);
    let Some(newest) = list.iter().rfind(|info| is_non_empty(topic, info)) else { return false };
    let entries = match topic.last {
        LastLedger::Closed { entries, .. } if list.last() == Some(newest) && newest.closed_ms <= 0 => entries,
        _ => newest.entries.unwrap_or(i64::MAX),
    };
    cursor.mark_delete.present().is_none_or(|at| (at.ledger, at.entry.saturating_add(1)) < (newest.id, entries))
}
