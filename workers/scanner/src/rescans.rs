//! Requests the scans that earlier ones make necessary: after a confirmation, and if the queue refused their decisions.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::warn;
use trimtab_events::Trace;
use trimtab_events::internal::cause::Cause;
use trimtab_policy::mutant;
use trimtab_runtime::clock::Clock;
use trimtab_runtime::timers;
use trimtab_runtime::worker::Failure;
use trimtab_state::internal::scans::{OpenOverlap, Rescan, ScanRecord, ScanState, TargetScans, last_announcement};
use trimtab_state::scans::{LEADER_SILENCE_MS, Scans};
use uuid::Uuid;

use crate::triggers::Triggers;

/// How often all stopped scans are read, because an earlier release's `confirm` does not announce itself.
const GATES_INTERVAL: Duration = Duration::from_secs(60);
/// How long executors must be idle before a missing outcome counts as a refused decision.
const OVERLAP_INTERVAL: Duration = Duration::from_secs(10);

/// Runs beside a long-running scanner.
#[doc(hidden)]
pub struct Rescans {
    pub scans: Scans,
    pub triggers: Triggers,
    pub clock: Clock,
    /// How often confirmations are polled.
    pub interval: Duration,
}

impl Rescans {
    fn of_target(&self) -> TargetScans<'_> {
        TargetScans { scans: &self.scans, target: self.triggers.target() }
    }

    /// Never returns.
    pub async fn run(self) {
        let approvals = async {
            let mut checked = None;
            loop {
                if let Err(e) = self.rescan_approved(&mut checked).await {
                    warn!(error = %e, "cannot request the scans for confirmed actions; retrying");
                    sleep(OVERLAP_INTERVAL).await;
                }
                sleep(self.interval).await;
            }
        };
        let overlaps = async {
            let mut previous = None;
            loop {
                sleep(timers::scaled(OVERLAP_INTERVAL).max(self.interval)).await;
                if let Err(e) = self.repeat_overlapped(&mut previous).await {
                    warn!(error = %e, "cannot check whether a scan must be repeated; retrying");
                }
            }
        };
        futures::future::join(approvals, overlaps).await;
    }

    /// `checked` has the revision of the announcements at the last read of the gates, and its time.
    async fn rescan_approved(&self, checked: &mut Option<(u64, Instant)>) -> Result<(), Failure> {
        let revision = last_announcement(&self.scans).await?;
        let max_age = GATES_INTERVAL.max(self.interval * 4);
        if checked.is_some_and(|(known, at)| known == revision && at.elapsed() < max_age) || mutant!(SkipRescan) {
            return Ok(());
        }
        let now_ms = self.clock.now_ms();
        for scan in self.of_target().update_approvals(now_ms).await?.scans {
            let is_due = match scan.state {
                ScanState::Approved { rescan: Rescan::Needed, .. } => true,
                // The request may be lost, unless its scan is still running.
                ScanState::Approved { rescan: Rescan::Requested { at_ms }, .. } => {
                    let is_old = |at_ms: i64| now_ms.abs_diff(at_ms) > LEADER_SILENCE_MS.unsigned_abs();
                    let leader = self.scans.leader(self.triggers.target()).await?;
                    is_old(at_ms) && leader.is_none_or(|leader| leader.ended || is_old(leader.at_ms))
                }
                _ => false,
            };
            if is_due
                && let Some(by) = self.scans.gate(scan.id).await?.and_then(|gate| gate.confirmed_by)
                && self.of_target().claim_rescan(&scan, now_ms).await?
            {
                self.scan_again(scan.id, Cause::Approval { scan: scan.id, by }).await?;
            }
        }
        *checked = Some((revision, Instant::now()));
        Ok(())
    }

    async fn repeat_overlapped(&self, previous: &mut Option<OpenOverlap>) -> Result<(), Failure> {
        let current = self.of_target().open_overlap().await?;
        if let Some(idle) = current.as_ref().filter(|_| current == *previous) {
            for scan in self.of_target().resolve_overlap(idle).await? {
                self.scan_again(scan, Cause::Repeat { scan }).await?;
            }
        }
        *previous = current;
        Ok(())
    }

    /// Continues the scan's trace, so that it leads from the first trigger to the calls.
    async fn scan_again(&self, scan: Uuid, cause: Cause) -> Result<(), Failure> {
        let Some(record) = ScanRecord::read(&self.scans, scan).await? else { return Ok(()) };
        self.triggers.scan_for(record.scope, cause, &Trace { parent: record.traceparent, state: None }).await.map(drop)
    }
}
