//! Lists the actions of a shard, in case its scan is stopped, and finds those that are already approved.

use std::sync::Arc;

use trimtab_events::{Decision, Verdict};
use trimtab_state::internal::scans::{ActionCounts, ListedAction, ReviewedScan};
use uuid::Uuid;

pub(crate) struct ShardActions {
    /// Newest last.
    approvals: Vec<Arc<ReviewedScan>>,
    /// How many actions without an approval may be listed.
    capacity: u64,
    pub(crate) listed: Vec<ListedAction>,
    pub(crate) counts: ActionCounts,
}

/// An action, and the confirmed scan that covers it.
pub(crate) type Matched = (ListedAction, Option<Uuid>);

impl ShardActions {
    pub(crate) fn new(approvals: Vec<Arc<ReviewedScan>>, capacity: u64) -> ShardActions {
        ShardActions { approvals, capacity, listed: Vec::new(), counts: ActionCounts::default() }
    }

    /// Discards the results of a failed pass.
    pub(crate) fn clear(&mut self) {
        (self.listed, self.counts) = Default::default();
    }

    pub(crate) fn match_approvals(&self, decisions: &[Decision]) -> Vec<Matched> {
        let matched = |action: ListedAction| {
            let approval = self.approvals.iter().rfind(|list| list.covering(&action).is_some());
            (action, approval.map(|list| list.record.scan.id))
        };
        decisions.iter().filter(|decision| decision.verdict.acts()).map(ListedAction::of).map(matched).collect()
    }

    pub(crate) fn add(&mut self, actions: Vec<Matched>) {
        for (mut action, approval) in actions {
            let is_mark = action.verdict == Verdict::Mark;
            self.counts.marks += u64::from(is_mark);
            if let Some(scan) = approval {
                *self.counts.approvals.entry(scan).or_default() += 1;
                self.counts.approved += u64::from(!is_mark);
                action.is_approved = true;
            } else if self.counts.listed < self.capacity {
                self.counts.listed += 1;
            } else {
                continue;
            }
            self.listed.push(action);
        }
    }
}
