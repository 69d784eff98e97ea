//! Decides when the executor takes decisions from the queue.
//!
//! It works through the decisions of finished scans while the next scan runs. The queue is in order, so it pauses at the
//! first decision that must wait for that scan.

use tracing::warn;
use trimtab_events::ScanRef;
use trimtab_runtime::worker::Failure;
use trimtab_state::internal::scans::TargetScans;
use trimtab_state::scans::{Gate, LEADER_SILENCE_MS, Leader};
use uuid::Uuid;

use crate::executor::Executor;

#[derive(Default)]
pub(crate) struct Intake {
    /// The scan whose decision was put back, and its gate at that time.
    waits_for: Option<(Uuid, Option<Gate>)>,
    /// The oldest scan with a decision that has left the queue since the leader was last read.
    finished: Option<ScanRef>,
    /// The fencing tokens of the last recorded overlap, and when it was recorded.
    overlap: Option<([u64; 2], i64)>,
    /// The leader when `doubt` was read, and whether it had ended.
    checked: Option<(Uuid, bool)>,
    /// The stopped scan that has found the target's metadata doubtful, and why.
    doubt: Option<(ScanRef, String)>,
}

/// An overlap that continues is recorded again after this time, which is shorter than a scanner takes to resolve it.
const OVERLAP_REFRESH_MS: u64 = 1000;

impl Intake {
    pub(crate) fn wait_for(&mut self, scan: Uuid, gate: Option<Gate>) {
        self.waits_for = Some((scan, gate));
    }

    /// Why a later scan rules out the decisions of `scan`, which may rest on the same wrong metadata.
    pub(crate) fn doubt_about(&self, scan: ScanRef) -> Option<String> {
        let (later, why) = self.doubt.as_ref().filter(|(later, _)| later.id != scan.id && later.fence > scan.fence)?;
        Some(format!("the later scan {} is stopped: {why}", later.id))
    }

    pub(crate) fn note_finished(&mut self, scan: ScanRef) {
        self.finished = self.finished.into_iter().chain([scan]).min_by_key(|scan| scan.fence);
    }
}

impl Executor {
    /// False before the first scan, and while the next decision waits for the latest scan.
    pub(crate) async fn may_take_decisions(&self) -> Result<bool, Failure> {
        let finished = self.intake.lock().finished.take();
        let Some(leader) = self.parts.scans.leader(&self.parts.target).await? else { return Ok(false) };
        // A plan has no fencing token.
        if let Some(older) = finished.filter(|scan| scan.id != leader.scan.id && scan.fence > 0) {
            self.record_overlap([older.fence, leader.scan.fence]).await;
        }
        self.update_doubt(&leader).await?;
        let waits_for = self.intake.lock().waits_for.clone();
        let Some((scan, gate)) = waits_for.filter(|(scan, _)| *scan == leader.scan.id) else { return Ok(true) };
        let has_changed = self.parts.scans.gate(scan).await? != gate;
        if has_changed {
            self.intake.lock().waits_for = None;
        }
        Ok(has_changed || (gate.is_none() && !self.is_running(&leader)))
    }

    async fn update_doubt(&self, leader: &Leader) -> Result<(), Failure> {
        let (checked, has_doubt) = {
            let intake = self.intake.lock();
            (intake.checked, intake.doubt.is_some())
        };
        let current = Some((leader.scan.id, leader.ended));
        if checked == current && !has_doubt {
            return Ok(());
        }
        let doubt = TargetScans { scans: &self.parts.scans, target: &self.parts.target }.doubtful_scan().await?;
        let mut intake = self.intake.lock();
        (intake.checked, intake.doubt) = (current, doubt);
        Ok(())
    }

    pub(crate) fn is_running(&self, leader: &Leader) -> bool {
        !leader.ended && self.now_ms().saturating_sub(leader.at_ms) <= LEADER_SILENCE_MS
    }

    async fn record_overlap(&self, fences: [u64; 2]) {
        {
            let (last, now_ms) = (&mut self.intake.lock().overlap, self.now_ms());
            let covers = |[older, newer]: [u64; 2]| older <= fences[0] && newer == fences[1];
            if last.is_some_and(|(known, at_ms)| covers(known) && now_ms.abs_diff(at_ms) < OVERLAP_REFRESH_MS) {
                return;
            }
            *last = Some((fences, now_ms));
        }
        let of_target = TargetScans { scans: &self.parts.scans, target: &self.parts.target };
        if let Err(e) = of_target.record_overlap(fences[0], fences[1]).await {
            warn!(error = %e, "cannot record that two scans overlap; some actions may wait for the next scan");
        }
    }
}
