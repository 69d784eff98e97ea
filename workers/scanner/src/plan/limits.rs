//! Checks a plan against the safety limits.

use trimtab_events::{Plan, PlanNotes, Proposed, ScanRef, ScanReport};
use trimtab_runtime::internal::systems::Profile;
use trimtab_state::caps::Caps;
use trimtab_state::internal::describe_excess;
use trimtab_state::internal::scans::{Resources, check_volume};
use trimtab_state::scans::check_ledger_ids;

/// The safety limit that `proposed` exceeds, if any. `proposed` may be the whole plan or a part of it.
pub fn stopped(plan: &Plan, proposed: Proposed, scan: ScanRef, caps: &Caps) -> Option<String> {
    exceeded_limit(plan, &PlanNotes::default(), proposed, scan, caps)
}

/// [`stopped`], with the same count of user resources as a scanner if the plan file has it.
pub fn exceeded_limit(
    plan: &Plan,
    notes: &PlanNotes,
    proposed: Proposed,
    scan: ScanRef,
    caps: &Caps,
) -> Option<String> {
    let (report, resources) = as_scan(plan, notes, proposed, scan);
    check_ledger_ids(&plan.problems).or_else(|| check_volume(&report, resources, caps))
}

/// Why a plan does not run as it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Excess {
    /// It exceeds these limits, and needs an approval.
    Limit(String),
    /// Its input cannot be trusted, so no approval applies.
    Stop(String),
}

impl std::fmt::Display for Excess {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Excess::Limit(why) => write!(f, "The plan exceeds a safety limit: {why}."),
            Excess::Stop(why) => write!(f, "The plan cannot be applied: {why}."),
        }
    }
}

/// [`exceeded_limit`] for a reviewer, in the terms of `system`.
pub fn find_excess(
    plan: &Plan,
    notes: &PlanNotes,
    proposed: Proposed,
    system: &Profile,
    caps: &Caps,
) -> Option<Excess> {
    let (report, resources) = as_scan(plan, notes, proposed, ScanRef { id: uuid::Uuid::nil(), fence: 0 });
    let report = ScanReport { target: system.name.to_owned(), ..report };
    let stop = check_ledger_ids(&plan.problems).map(Excess::Stop);
    stop.or_else(|| describe_excess(&report, resources, caps).map(Excess::Limit))
}

fn as_scan(plan: &Plan, notes: &PlanNotes, proposed: Proposed, scan: ScanRef) -> (ScanReport, Resources) {
    let totals = &plan.totals;
    let report = ScanReport {
        topics: totals.topics,
        bytes: totals.bytes,
        proposed: proposed.and(notes.side_effects.unwrap_or_default()),
        survey: plan.survey.clone(),
        ..ScanReport::begun(scan, &plan.target, &plan.scope, plan.now_ms)
    };
    // Where logs are not candidates themselves, actions apply to subscribers, so those are counted.
    let counts_subscribers = totals.verdicts.is_empty() || plan.cluster.starts_with("jetstream ");
    let resources = if counts_subscribers {
        totals.subscribers.values().chain(totals.verdicts.values()).sum()
    } else {
        totals.topics
    };
    // A part of the plan affects at most one resource for each of its actions.
    let by_kind = notes.shares.map(|mut shares| {
        shares.affected.logs = shares.affected.logs.min(proposed.acts);
        shares.affected.subscribers = shares.affected.subscribers.min(proposed.acts);
        shares
    });
    (report, Resources { total: notes.user_resources.unwrap_or(resources), by_kind })
}
