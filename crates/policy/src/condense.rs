//! Shortens a ledger list that is too long for an event.
//!
//! An action frees a prefix of the list, so a decider needs only the ledgers around the ends of that prefix and at the
//! cursors. The executor reads the complete list and decides again.

use std::collections::BTreeSet;

use trimtab_events::{Candidate, Decision, Evidence, LedgerCandidate, Log, abridge_ledgers, is_abridgement};

use crate::context::Context;
use crate::decide_any;
use crate::policy::Policy;

/// Non-empty ledgers that stay from each boundary on. They can become due before the decider runs.
const MARGIN: usize = 16;

/// Removes the ledgers that no decision depends on. `None` if the result would lead to other actions.
pub fn condense(mut candidate: Candidate, policy: &Policy, context: &Context<'_>) -> Option<Candidate> {
    let actions = |candidate: &Candidate| -> Vec<Decision> {
        decide_any(candidate, policy, context).into_iter().filter(|decision| decision.verdict.acts()).collect()
    };
    let complete = actions(&candidate);
    let topic = match &mut candidate {
        Candidate::Ledger(topic) => topic,
        Candidate::Subscriber(log) => match &mut log.log {
            Log::Pulsar(topic) => topic,
            Log::Hedwig(_) | Log::JetStream(_) => return None,
        },
        Candidate::Orphan(_) => return None,
    };
    let kept = significant_ledgers(topic, &complete)?;
    let Evidence::Present(list) = &mut topic.ledgers else { return None };
    // The next remaining ledger takes over the bytes of those removed, so every size limit has the same result.
    let mut carried = 0_i64;
    list.retain_mut(|info| {
        let stays = kept.contains(&info.id);
        if info.entries != Some(0) && (!stays || carried > 0) {
            carried = carried.saturating_add(info.bytes.unwrap_or(0).max(0));
            info.bytes = stays.then(|| std::mem::take(&mut carried));
        }
        stays
    });
    let condensed = actions(&candidate);
    let same = condensed.len() == complete.len() && condensed.iter().zip(&complete).all(|(a, b)| same_action(a, b));
    same.then_some(candidate)
}

fn significant_ledgers(topic: &LedgerCandidate, actions: &[Decision]) -> Option<BTreeSet<i64>> {
    let list = topic.ledgers.present()?;
    let filled: Vec<i64> = list.iter().filter(|info| info.entries != Some(0)).map(|info| info.id).collect();
    let mut kept: BTreeSet<i64> = abridge_ledgers(&filled).into_iter().chain([list.last()?.id]).collect();
    let mut keep_around = |id: i64, after: usize| {
        let index = filled.partition_point(|other| *other < id);
        kept.extend(filled.iter().take(index + after).skip(index.saturating_sub(1)));
    };
    for position in topic.cursors.present().into_iter().flatten().filter_map(|cursor| cursor.mark_delete.present()) {
        keep_around(position.ledger, 2);
    }
    for action in actions {
        let moved_to = action.consume.as_ref().map(|consume| &consume.to.ledger);
        let boundaries = [action.ledgers.last(), action.offloaded_copies.last(), moved_to];
        boundaries.into_iter().flatten().for_each(|id| keep_around(*id, MARGIN));
    }
    let lists = actions.iter().flat_map(|action| [&action.ledgers, &action.offloaded_copies]);
    kept.extend(lists.flat_map(|ids| abridge_ledgers(ids)));
    Some(kept)
}

fn same_action(condensed: &Decision, complete: &Decision) -> bool {
    let bounds = |decision: &Decision| decision.consume.as_ref().map(|consume| (consume.from, consume.to));
    (condensed.id, condensed.bytes, &condensed.expire) == (complete.id, complete.bytes, &complete.expire)
        && bounds(condensed) == bounds(complete)
        && is_abridgement(&condensed.ledgers, &complete.ledgers)
        && is_abridgement(&condensed.offloaded_copies, &complete.offloaded_copies)
}
