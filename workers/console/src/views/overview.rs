//! The status overview and its cache.

use schemars::JsonSchema;
use serde::Serialize;
use trimtab_runtime::worker::Failure;

use super::plan::PlanView;
use super::scans::ScanView;
use crate::Console;
use crate::audit_index::{Action, AuditFile};
use crate::outcome_feed::FeedStatus;
use crate::planner::PlanningState;

/// The number of actions on the overview.
pub(crate) const OVERVIEW_ACTIONS: usize = 12;

/// How long the overview caches store data: slightly longer than the audit log's poll interval.
const STORE_CACHE_TTL: std::time::Duration = std::time::Duration::from_millis(500);

/// The status of the console and its target.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(crate) struct Overview {
    /// The configured target.
    pub(crate) target: String,
    /// The latest plan, if there is one.
    pub(crate) plan: Option<PlanView>,
    /// The progress of planning.
    #[serde(rename = "looking")]
    pub(crate) planning: PlanningState,
    /// The files of the audit log.
    pub(crate) record: Vec<AuditFile>,
    /// The feed of outcomes from remote executors; absent if the console does not read it.
    #[serde(rename = "hearing")]
    pub(crate) feed: Option<FeedStatus>,
    /// The current or most recent scan.
    pub(crate) scan: Option<ScanView>,
    /// Conditions that need an operator's attention.
    pub(crate) attention: Attention,
    /// The latest actions.
    pub(crate) acts: Vec<Action>,
}

/// The cached part of the overview, from the store and the bus.
#[derive(Debug, Clone)]
pub(crate) struct StoreStatus {
    attention: Attention,
    scan: Option<ScanView>,
}

/// Conditions that need an operator's attention.
#[derive(Debug, Clone, Default, Serialize, JsonSchema)]
pub(crate) struct Attention {
    /// The last scan (the last full scan when changes are followed) is stopped. Nothing is executed until an operator
    /// confirms it.
    pub(crate) stopped: bool,
    /// The number of stale subscribers in their grace period.
    pub(crate) marked: u64,
    /// The number of dead letters; absent if they could not be read.
    pub(crate) dead_letters: Option<u64>,
    /// The number of audit log files that failed verification.
    pub(crate) damaged: u64,
}

impl Console {
    pub(crate) async fn overview(&self) -> Result<Overview, Failure> {
        let plan = self.plan_runner.latest().map(|index| PlanView::of(&index));
        Ok(Overview { plan, ..self.status().await? })
    }

    /// The overview without the plan.
    pub(crate) async fn status(&self) -> Result<Overview, Failure> {
        let (stored, newest) = futures::future::try_join(self.stored(), self.newest()).await?;
        let record = self.audit_index.files();
        let damaged = record.iter().filter(|file| file.damaged.is_some()).count() as u64;
        let acts = newest.iter().take(OVERVIEW_ACTIONS).map(|act| self.act_view(act.clone())).collect();
        let attention = Attention { damaged, ..stored.attention };
        let (target, planning, feed) = (self.parts.target.clone(), self.plan_runner.state(), self.feed_status());
        Ok(Overview { target, plan: None, planning, record, feed, scan: stored.scan, attention, acts })
    }

    /// Reads the store and the bus through a short-lived shared cache. A read per visitor would compete with the
    /// executor for the store, or cost a network request.
    async fn stored(&self) -> Result<StoreStatus, Failure> {
        let mut known = self.stored.lock().await;
        if let Some((at, stored)) = &*known
            && at.elapsed() < STORE_CACHE_TTL
        {
            return stored.clone();
        }
        let stored = async {
            let stopped = self.parts.scans.stopped(&self.parts.target, true);
            let stored = futures::future::try_join3(stopped, self.leader(), self.parts.activity.marks());
            let (stored, dead_letters) = futures::future::join(stored, self.dead_letters()).await;
            let (stopped, scan, marks) = stored?;
            let attention = Attention { stopped, marked: marks.len() as u64, dead_letters, damaged: 0 };
            Ok(StoreStatus { attention, scan })
        }
        .await;
        // Cache failures too, so that queued readers do not each wait for another attempt.
        *known = Some((tokio::time::Instant::now(), stored.clone()));
        stored
    }

    /// Clears the overview's caches, so that a user sees the effect of their change.
    pub(crate) async fn clear_caches(&self) {
        *self.stored.lock().await = None;
        *self.dead.lock().await = None;
    }
}
