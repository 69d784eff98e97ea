//! Adds up what the actions of a plan free in each kind of storage.

use trimtab_events::{Candidate, Decision, Reason, STORAGE, STORAGE_AFTER_TRIM, StorageTotals, Verdict};
use trimtab_policy::{Context, Policy, predict_storage, predict_storage_after_trim};
use trimtab_target_api::Inventory;

/// The running total of one shard.
pub(super) struct StorageCounter<'a> {
    pub(super) inventory: &'a dyn Inventory,
    pub(super) policy: &'a Policy,
    pub(super) context: &'a Context<'a>,
    pub(super) total: StorageTotals,
}

impl StorageCounter<'_> {
    /// Adds a decision to the total, and returns the reasons that record its figures in the plan item.
    pub(super) fn add(&mut self, candidate: &Candidate, decision: &Decision) -> Vec<Reason> {
        if !decision.verdict.acts() || decision.verdict == Verdict::Mark {
            return Vec::new();
        }
        let replication = self.inventory.replication(candidate);
        let alone = predict_storage(candidate, decision, replication);
        if alone.is_zero() {
            return Vec::new();
        }
        // The topic's trim is another item of the plan, and what both free counts once.
        let after_trim = predict_storage_after_trim(candidate, decision, replication, self.policy, self.context);
        let after_trim = after_trim.filter(|rest| *rest != alone);
        self.total.merge(&after_trim.unwrap_or(alone));
        [alone.to_reason(STORAGE)]
            .into_iter()
            .chain(after_trim.map(|rest| rest.to_reason(STORAGE_AFTER_TRIM)))
            .collect()
    }
}
