//! Scans, approved plans and safety limits.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;
use trimtab_events::Proposed;
use trimtab_runtime::worker::Failure;
use trimtab_state::internal::scans::{RecentScans, ScanState, TargetScans};
use trimtab_state::scans::Gate;
use uuid::Uuid;

use crate::Console;

/// The age of the oldest scan that is listed.
const MAX_SCAN_AGE_MS: i64 = 14 * 24 * 3600 * 1000;

/// The maximum number of scans listed.
pub(crate) const MAX_SCANS: usize = 30;

/// A scan or an approved plan, and whether its decisions may be executed.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(crate) struct ScanView {
    /// The ID of the scan or plan.
    pub(crate) id: Uuid,
    /// `under way`, `open`, `stopped` or `confirmed`; `approved` for a plan; `finished` when no further action can
    /// start.
    pub(crate) state: String,
    /// True for a plan that was approved in the console, false for a scan.
    pub(crate) plan: bool,
    /// Why the scan or plan is, or was, stopped.
    pub(crate) stopped: Option<String>,
    /// The user who confirmed the scan or approved the plan.
    pub(crate) by: Option<String>,
    /// Whether some metadata could not be read.
    pub(crate) incomplete: bool,
    /// The numbers of scanned and total shards, while the scan is running.
    pub(crate) shards: Option<[u64; 2]>,
    /// The totals of the proposed actions.
    pub(crate) proposed: Proposed,
    /// The number of actions reserved against `max_acts`.
    pub(crate) used_acts: u64,
    /// Bytes reserved against `max_bytes`.
    pub(crate) used_bytes: u64,
    /// Outcomes by status.
    pub(crate) outcomes: BTreeMap<String, u64>,
    /// Freed bytes.
    pub(crate) freed_bytes: i64,
}

/// The progress of a plan that was approved in this console.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(crate) struct ApprovedView {
    /// The plan's ID.
    pub(crate) plan: Uuid,
    /// The user who approved the plan.
    pub(crate) by: String,
    /// The time of approval, in milliseconds since the Unix epoch.
    pub(crate) at_ms: i64,
    /// The number of approved decisions.
    pub(crate) decisions: u64,
    /// The number of decisions by action status, or by the reason why they have not started.
    pub(crate) came: BTreeMap<String, u64>,
    /// Freed bytes, for one replica.
    pub(crate) freed_bytes: i64,
    /// Whether no further action of the plan will be executed.
    pub(crate) ended: bool,
}

/// The safety limits, and recent scans and approved plans.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(crate) struct LimitsView {
    /// The maximum number of actions per scan.
    pub(crate) max_acts: u64,
    /// The maximum number of bytes that one scan may free.
    pub(crate) max_bytes: u64,
    /// The maximum share of the scanned topics and bytes that one scan may act on, from 0 to 1.
    pub(crate) max_share: f64,
    /// The maximum drop in the number of topics since the previous scan, from 0 to 1.
    pub(crate) max_shrink: f64,
    /// Scans and approved plans, newest first.
    pub(crate) scans: Vec<ScanView>,
}

impl Console {
    async fn gates(&self) -> Result<Vec<Gate>, Failure> {
        let limit = if self.filter.is_some() { usize::MAX } else { MAX_SCANS };
        let gates = self.parts.scans.gates(self.parts.clock.now_ms() - MAX_SCAN_AGE_MS, limit).await?;
        let mut gates = self.keep_own_gates(gates).await?;
        // A stopped scan stays visible however many follow it.
        let waiting: Vec<Uuid> = self.recent_scans().await?.waiting().rev().map(|scan| scan.id).collect();
        for scan in waiting {
            if gates.iter().all(|gate| gate.scan.id != scan) {
                gates.extend(self.parts.scans.gate(scan).await?);
            }
        }
        Ok(gates)
    }

    async fn recent_scans(&self) -> Result<RecentScans, Failure> {
        TargetScans { scans: &self.parts.scans, target: &self.parts.target }.recent().await
    }

    /// The gate of a scan or plan, unless it belongs to another target.
    pub(crate) async fn own_gate(&self, scan: Uuid) -> Result<Option<Gate>, Failure> {
        let gate = self.parts.scans.gate(scan).await?;
        Ok(self.keep_own_gates(gate.into_iter().collect()).await?.pop())
    }

    /// The first [`MAX_SCANS`] gates of this target. A gate does not name its target; the audit log does, and the store
    /// names the scans that can block the target.
    async fn keep_own_gates(&self, gates: Vec<Gate>) -> Result<Vec<Gate>, Failure> {
        let Some(filter) = self.filter.clone() else { return Ok(gates) };
        let leader = self.parts.scans.leader(&filter.target).await?.map(|leader| leader.scan.id);
        let baseline = self.parts.scans.baseline(&filter.target).await?.map(|baseline| baseline.scan);
        // A very recent approval is not indexed yet.
        let approved = self.approved(1).await?.pop().map(|approved| approved.plan);
        let (records, recent) = (self.audit_index.clone(), self.recent_scans().await?);
        self.blocking(move || {
            let mut own = Vec::new();
            for gate in gates {
                let id = gate.scan.id;
                if [leader, baseline, approved].contains(&Some(id))
                    || recent.get(id).is_some()
                    || records.has_scan(&filter.target, &id.to_string())?
                {
                    own.push(gate);
                }
                if own.len() == MAX_SCANS {
                    break;
                }
            }
            Ok(own)
        })
        .await
    }

    pub(super) async fn leader(&self) -> Result<Option<ScanView>, Failure> {
        let Some(leader) = self.parts.scans.leader(&self.parts.target).await? else { return Ok(None) };
        let progress = if leader.ended { None } else { self.parts.scans.progress(leader.scan.id).await? };
        let shards = progress.as_ref().map(|progress| {
            let failed = progress.report.failed_shards.len() as u64 + progress.more_failed;
            [progress.report.shards + failed, u64::from(progress.shards)]
        });
        let gate = self.parts.scans.gate(leader.scan.id).await?;
        let mut view = match gate {
            Some(gate) => self.scan(&gate, &[]).await?,
            None => ScanView {
                id: leader.scan.id,
                state: "open".to_owned(),
                plan: false,
                stopped: None,
                by: None,
                incomplete: false,
                shards,
                proposed: progress.map(|progress| progress.report.proposed).unwrap_or_default(),
                used_acts: 0,
                used_bytes: 0,
                outcomes: BTreeMap::new(),
                freed_bytes: 0,
            },
        };
        if !leader.ended {
            "under way".clone_into(&mut view.state);
        }
        Ok(Some(view))
    }

    /// Builds the view of a scan or approved plan from its gate.
    pub(crate) async fn scan(&self, gate: &Gate, approved: &[ApprovedView]) -> Result<ScanView, Failure> {
        let id = gate.scan.id;
        let (budget, tally) =
            futures::future::try_join(self.parts.scans.budget(id), self.parts.scans.tally(id)).await?;
        let plan = approved.iter().find(|approved| approved.plan == id);
        let ended = plan.map_or(tally.outcomes() >= gate.proposed.acts, |plan| plan.ended);
        let is_obsolete = gate.stopped.is_some()
            && self.recent_scans().await?.get(id).is_some_and(|scan| scan.state == ScanState::Obsolete);
        let state = match (gate.closed(), &gate.stopped, &gate.confirmed_by) {
            _ if is_obsolete => "finished",
            (Some(_), ..) => "stopped",
            _ if ended => "finished",
            (_, Some(_), Some(_)) if plan.is_none() => "confirmed",
            (.., Some(_)) => "approved",
            _ => "open",
        };
        let (outcomes, freed_bytes) =
            plan.map_or((tally.statuses, tally.bytes), |plan| (plan.came.clone(), plan.freed_bytes));
        Ok(ScanView {
            id,
            state: state.to_owned(),
            plan: plan.is_some(),
            stopped: gate.stopped.clone(),
            by: plan.map(|plan| plan.by.clone()).or_else(|| gate.confirmed_by.clone()),
            incomplete: gate.incomplete,
            shards: None,
            proposed: gate.proposed,
            used_acts: budget.acts,
            used_bytes: budget.bytes,
            outcomes,
            freed_bytes,
        })
    }

    pub(crate) async fn limits(&self) -> Result<LimitsView, Failure> {
        let mut scans = Vec::new();
        let leader = self.leader().await?.filter(|scan| scan.state == "under way");
        let approved = self.approved(MAX_SCANS).await?;
        for gate in self.gates().await? {
            scans.push(self.scan(&gate, &approved).await?);
        }
        let caps = &self.parts.caps;
        Ok(LimitsView {
            max_acts: caps.max_acts,
            max_bytes: caps.max_bytes,
            max_share: caps.max_share,
            max_shrink: caps.max_shrink,
            scans: leader.into_iter().chain(scans).collect(),
        })
    }
}
