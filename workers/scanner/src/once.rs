//! Requests one scan, waits until all of its actions have ended, and reports the result.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tracing::warn;
use trimtab_bus::{Bus, DeadLetter, Role};
use trimtab_events::{Body, Event, Scope, Trigger};
use trimtab_target_api::Class;
use uuid::Uuid;

use trimtab_runtime::worker::Failure;
use trimtab_state::internal::scans::{ScanRecord, TargetScans};
use trimtab_state::scans::{Gate, Scans, Tally};

#[allow(deprecated, reason = "released name")]
pub use crate::compat::{Judgement, Once, Ran};
use crate::triggers::Triggers;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long polling may keep failing before the run fails. The workers continue in the meantime.
const POLL_TIMEOUT: Duration = Duration::from_secs(60);

/// Drives one scan from its request to its last outcome.
pub struct SingleRun {
    /// The bus, whose queue depths show whether work remains.
    pub bus: Arc<dyn Bus>,
    /// The gates and outcome counts of scans.
    pub scans: Scans,
    /// Requests the scan.
    pub triggers: Triggers,
    /// Cancels the wait.
    pub stop: CancellationToken,
}

/// How a run ended.
#[derive(Debug, Clone)]
pub enum RunResult {
    /// The run was cancelled before the scan ended, so no action was executed.
    Interrupted,
    /// A safety limit stopped the scan before its first action.
    Stopped {
        /// The scan.
        scan: Uuid,
        /// The limit that was exceeded, and the next step.
        why: String,
    },
    /// The scan ended. Its actions have ended too, unless the run was cancelled.
    Through {
        /// The scan.
        scan: Uuid,
        /// The actions that the scan proposed.
        gate: Gate,
        /// The outcomes of those actions.
        tally: Tally,
    },
}

/// The overall status of a run, which determines the exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunStatus {
    /// All actions succeeded, or there were none.
    Done,
    /// All actions failed.
    Failed,
    /// A safety limit stopped the scan before its first action.
    Stopped,
    /// Some actions did not succeed, or some metadata could not be read.
    Partial,
}

impl RunResult {
    /// The overall status of the run.
    pub fn status(&self) -> RunStatus {
        let (gate, tally) = match self {
            RunResult::Interrupted => return RunStatus::Partial,
            RunResult::Stopped { .. } => return RunStatus::Stopped,
            RunResult::Through { gate, tally, .. } => (gate, tally),
        };
        let count = |status: &str| tally.statuses.get(status).copied().unwrap_or(0);
        let all = tally.outcomes();
        match (count("done"), count("failed")) {
            // Some decisions were dead-lettered, or still queued at shutdown. That is not a success.
            _ if all < gate.proposed.acts => RunStatus::Partial,
            (done, 0) if done == all && !gate.incomplete && tally.problems.is_empty() => RunStatus::Done,
            (0, failed) if failed > 0 && failed == all => RunStatus::Failed,
            _ => RunStatus::Partial,
        }
    }
}

impl SingleRun {
    /// Requests a scan of `scope` and waits until the workers' queues are empty.
    ///
    /// # Errors
    /// When the scan cannot be requested or fails, or its progress cannot be read for 60 s.
    pub async fn run(&self, scope: Scope) -> Result<RunResult, Failure> {
        let scan = self.triggers.scan(scope, Trigger::Cli).await?;
        let Some(gate) = self.wait_for_end(scan).await? else { return Ok(RunResult::Interrupted) };
        // The request may have been merged into another scan.
        let scan = gate.scan.id;
        if let Some(why) = gate.closed() {
            // Unless executors discard the decisions, wait only until the audit log has the scan's report.
            let record = self.poll_with_retries(|| ScanRecord::read(&self.scans, scan)).await?;
            let drains = record.and_then(|record| record.review).is_some_and(|review| review.rescans);
            self.wait_until_drained(if drains { &Role::ALL } else { &[Role::Scanner, Role::Audit] }).await?;
            return Ok(RunResult::Stopped { scan, why: why.to_owned() });
        }
        self.wait_until_drained(&Role::ALL).await?;
        let tally = self.poll_with_retries(|| self.scans.tally(scan)).await?;
        Ok(RunResult::Through { scan, gate, tally })
    }

    /// Waits for a scan to end and returns its gate. `None` if the wait was cancelled.
    ///
    /// # Errors
    /// When the scan request was dead-lettered, or the scan's state cannot be read for 60 s.
    pub async fn wait_for_end(&self, scan: Uuid) -> Result<Option<Gate>, Failure> {
        loop {
            if let Some(gate) = self.poll_with_retries(|| self.scans.gate(scan)).await? {
                return Ok(Some(gate));
            }
            let dead = self.poll_with_retries(|| async { Ok(self.bus.dead(1000).await?) }).await?;
            let of_target = TargetScans { scans: &self.scans, target: self.triggers.target() };
            let merged =
                if dead.is_empty() { None } else { self.poll_with_retries(|| of_target.merged_into(scan)).await? };
            let request = merged.unwrap_or(scan);
            // Only the request matters: a dead-lettered shard is republished.
            if let Some(dead_letter) = dead.iter().find(|dead_letter| is_request_of(request, dead_letter)) {
                return Err(Failure::new(Class::Refused, format!("the scan failed: {}", dead_letter.why)));
            }
            tokio::select! {
                // The scan may have ended since the last poll, and its first actions may have run.
                () = self.stop.cancelled() => return self.scans.gate(scan).await,
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
        }
    }

    /// Waits until the queues of these roles are empty, or the wait is cancelled.
    async fn wait_until_drained(&self, roles: &[Role]) -> Result<(), Failure> {
        let mut empty_polls = 0;
        while empty_polls < 3 {
            let depth = self.poll_with_retries(|| self.queue_depth(roles)).await?;
            empty_polls = if depth == 0 { empty_polls + 1 } else { 0 };
            tokio::select! {
                () = self.stop.cancelled() => return Ok(()),
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
        }
        Ok(())
    }

    async fn queue_depth(&self, roles: &[Role]) -> Result<u64, Failure> {
        let mut depth = 0;
        for role in roles {
            depth += self.bus.depth(*role).await?;
        }
        Ok(depth)
    }

    /// Calls `poll` and retries transient errors, so that one failed poll does not interrupt a running action.
    async fn poll_with_retries<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        poll: impl Fn() -> F,
    ) -> Result<T, Failure> {
        let until = tokio::time::Instant::now() + POLL_TIMEOUT;
        loop {
            match poll().await {
                Err(e @ Failure::Failed { class: Class::Transient, .. }) if tokio::time::Instant::now() < until => {
                    warn!(error = %e, "cannot read the progress of the run; retrying");
                    tokio::time::sleep(POLL_INTERVAL * 5).await;
                }
                result => return result,
            }
        }
    }
}

fn is_request_of(scan: Uuid, dead_letter: &DeadLetter) -> bool {
    let body = || Event::from_bytes(dead_letter.event.as_bytes())?.body();
    dead_letter.role == Role::Scanner.name() && matches!(body(), Ok(Body::ScanRequest(request)) if request.id == scan)
}
