//! Tells why each ledger of a topic is still on the bookies.

use trimtab_events::{Decision, DiskCause, LedgerCandidate, LedgerSet};

use crate::diagnose::Overdue;
use crate::unevaluated::{OWNER_UNKNOWN, SEGMENT, not_evaluated};

/// The cause of each ledger that the topic keeps in BookKeeper, divided as in [`account`](crate::account).
pub fn ledger_causes(topic: &LedgerCandidate, decision: &Decision, now_ms: i64) -> Vec<(i64, DiskCause)> {
    // A shadow topic lists the ledgers of its source.
    let Some(list) = topic.ledgers.present().filter(|_| !topic.shadow) else { return Vec::new() };
    let overdue = Overdue::of(topic, now_ms).map(|overdue| overdue.ids).unwrap_or_default();
    let (overdue, freed) = (LedgerSet::new(&overdue), LedgerSet::new(&decision.ledgers));
    let copies = LedgerSet::new(&decision.offloaded_copies);
    let unevaluated = not_evaluated(&decision.reasons).map(|(reason, _)| &*reason.rule);
    let cause = |id: i64| {
        if decision.verdict.acts() && (freed.contains(id) || copies.contains(id)) {
            DiskCause::Trimmable
        } else if overdue.contains(id) && decision.holder.as_ref().is_some_and(|holder| id >= holder.position.ledger) {
            DiskCause::Held
        } else if unevaluated.is_some_and(|rule| overdue.contains(id) || ![OWNER_UNKNOWN, SEGMENT].contains(&rule)) {
            DiskCause::Unknown
        } else {
            DiskCause::Retained
        }
    };
    let on_bookies = list.iter().filter(|ledger| !ledger.offload.is_some_and(|offload| offload.bookkeeper_deleted));
    on_bookies.map(|ledger| (ledger.id, cause(ledger.id))).collect()
}
