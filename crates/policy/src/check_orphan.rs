//! The safety invariants for deleting an unreferenced ledger.

use std::collections::BTreeSet;

use trimtab_events::{
    Decision, Evidence, GuardKind, LedgerContent, LedgerOwner, LedgerStage, Marks, OrphanCandidate, TopicClass, Verdict,
};

use crate::check::Violation;
use crate::config::OrphanRules;

/// Checks the safety invariants for deleting a ledger, independently of the rules.
///
/// # Errors
/// The first invariant that the deletion would violate.
pub fn check_orphan(
    decision: &Decision,
    ledger: &OrphanCandidate,
    rules: &OrphanRules,
    now_ms: i64,
) -> Result<(), Violation> {
    let violation = |message: &str| Err(Violation(format!("ledger {}: {message}", ledger.ledger)));
    if decision.verdict != Verdict::DeleteOrphan {
        return violation("delete-orphan is the only action on an unreferenced ledger");
    }
    if decision.subject != ledger.subject || decision.ledgers != [ledger.ledger] || decision.seen != ledger.seen {
        return violation("the decision is for another ledger, or another version of it");
    }
    if decision.orphan.as_ref().is_none_or(|orphan| orphan.path != ledger.path || Some(&orphan.owner) != ledger.owner())
    {
        return violation("the decision is for another node or another owner");
    }
    if now_ms < decision.not_before_ms || now_ms > decision.expires_ms {
        return violation("the decision has expired or is not valid yet");
    }
    let Marks::Pulsar(LedgerOwner { class: TopicClass::User, .. }) = &ledger.marks else {
        return violation("the ledger is not known to belong to a user topic");
    };
    if ledger.references != Evidence::Absent || ledger.missing != Evidence::Absent {
        return violation("the ledger may be referenced, or its topic may have missing ledgers");
    }
    let Evidence::Present(LedgerContent { state: LedgerStage::Closed, created_ms, .. }) = ledger.content else {
        return violation("the ledger is not known to be closed");
    };
    if !matches!(ledger.namespace, Evidence::Present(state) if !state.deleted) {
        return violation("the ledger's namespace is not known to exist");
    }
    if ledger.guards.is_empty() || ledger.guards.iter().any(|guard| guard.node.unknown().is_some()) {
        return violation("the state of a node that may reference the ledger is unknown");
    }
    let topic_absent = |guard: &trimtab_events::Guard| guard.kind == GuardKind::Topic && guard.node == Evidence::Absent;
    if !rules.absent_topics && ledger.guards.iter().any(topic_absent) {
        return violation("the ledger's topic does not exist, and absent_topics is not set");
    }
    let named = ledger.ceiling.highest_named.present().copied().unwrap_or(0);
    let handed_out = match ledger.ceiling.handed_out {
        Evidence::Present(next) => next,
        Evidence::Absent if ledger.ledger >= i64::from(i32::MAX) => i64::MAX,
        Evidence::Absent | Evidence::Unknown(_) => 0,
    };
    if ledger.ledger < 0 || ledger.ledger >= named.min(handed_out) {
        return violation("the id is so high that the ledger may still be in creation");
    }
    let newest = [ledger.created_ms, ledger.seen.modified_ms, created_ms.unwrap_or(1), ledger.clock.written_after_ms];
    let age_ms = |now: i64| now.saturating_sub(newest.into_iter().max().unwrap_or(now));
    let zero = ledger.created_ms <= 0 || ledger.seen.modified_ms <= 0 || created_ms.is_some_and(|ms| ms <= 0);
    if zero || age_ms(now_ms).min(age_ms(ledger.clock.newest_ms)) < rules.min_age_s.max(0).saturating_mul(1000) {
        return violation("the ledger is so young that it may still be in creation");
    }
    let earlier = || ledger.sightings.iter().filter(|s| s.seen == ledger.seen && s.scan != decision.scan.id);
    let grace_ms = rules.grace_s.max(0).saturating_mul(1000);
    let old = earlier().any(|s| now_ms.saturating_sub(s.at_ms) >= grace_ms);
    let scans: BTreeSet<_> = earlier().map(|s| s.scan).collect();
    if !old || scans.len() < rules.sightings.max(2) as usize - 1 {
        return violation("too few earlier scans observed the ledger as unreferenced, or the grace period is not over");
    }
    Ok(())
}
