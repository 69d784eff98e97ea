//! Loads the history for a plan and builds its header.

use std::sync::Arc;
use std::time::Duration;

use trimtab_bus::Store;
use trimtab_bus::internal::signed;
use trimtab_events::{PLAN_FORMAT, Plan, PlanItem, PlanNotes, PlanTotals, ScanRef, Scope};
use trimtab_policy::Policy;
use trimtab_runtime::worker::Failure;
use trimtab_state::activity::Activity;
use trimtab_target_api::Inventory;

use super::{Backlogs, PlanSummary, Planning};

/// Makes plans for one target, and loads the history that each plan needs.
pub struct Planner {
    /// Reads the target's metadata.
    pub inventory: Arc<dyn Inventory>,
    /// The rules.
    pub policy: Policy,
    /// Name of the target.
    pub target: String,
    /// Name of the cluster that the target belongs to.
    pub cluster: String,
    /// Whether the target's candidates are unreferenced ledgers.
    pub orphans: bool,
    /// The store with the history of subscribers and unreferenced ledgers. Without it, plans have no history.
    pub store: Option<Arc<dyn Store>>,
    /// Whether a plan adds its observations to the history.
    pub remember: bool,
    /// How long a plan may be applied. Default: 24 h.
    pub valid: Option<Duration>,
}

impl Planner {
    /// Makes a plan and passes each item to `each`. `scan` identifies the plan in its decisions.
    ///
    /// # Errors
    /// As [`Planning::run`], and when the history cannot be read.
    pub async fn plan(
        &self,
        scan: ScanRef,
        scope: &Scope,
        now_ms: i64,
        explain: bool,
        each: &mut dyn FnMut(PlanItem),
    ) -> Result<PlanSummary, Failure> {
        Ok(self.plan_with_notes(scan, scope, now_ms, explain, each).await?.0)
    }

    /// [`Planner::plan`], with the optional fields of the plan file and the largest backlogs.
    pub async fn plan_with_notes(
        &self,
        scan: ScanRef,
        scope: &Scope,
        now_ms: i64,
        explain: bool,
        each: &mut dyn FnMut(PlanItem),
    ) -> Result<(PlanSummary, PlanNotes, Backlogs), Failure> {
        let history = match &self.store {
            Some(store) => Some(Activity::new(store.clone(), &self.cluster).begin().await?),
            None => None,
        };
        let sightings = self.store.clone().map(|store| (store, self.remember && scope.is_all()));
        let planning = Planning {
            inventory: self.inventory.as_ref(),
            policy: &self.policy,
            target: &self.target,
            scope,
            now_ms,
            explain,
            watch: history.as_ref().map(|history| (history, self.remember)),
            sightings: sightings.filter(|_| self.orphans),
        };
        Ok(planning.run_with_notes(scan, each).await?)
    }

    /// The plan without its items. `identity` is the cluster's identity, read before planning.
    pub fn head(&self, identity: String, scope: Scope, now_ms: i64, planned: &PlanSummary) -> Plan {
        let report = &planned.report;
        let valid = self.valid.map_or(24 * 3600 * 1000, |d| signed(d.as_millis()));
        Plan {
            format_version: PLAN_FORMAT.to_owned(),
            made_by: format!("trimtab {}", env!("CARGO_PKG_VERSION")),
            target: self.target.clone(),
            cluster: identity,
            scope,
            policy: self.policy.hash().to_owned(),
            now_ms,
            expires_ms: now_ms.saturating_add(valid),
            complete: report.complete,
            totals: PlanTotals {
                topics: report.topics,
                bytes: report.bytes,
                verdicts: report.verdicts.clone(),
                subscribers: report.subscribers.clone(),
                unknown: report.unknown,
                proposed: report.proposed,
            },
            problems: planned.problems.clone(),
            survey: report.survey.clone(),
            items: Vec::new(),
        }
    }
}
