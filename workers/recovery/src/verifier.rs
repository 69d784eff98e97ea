//! The coordinator's verifier, which gives each segment to a local thread or to a worker.
//!
//! Local threads always have segments of their own. In addition, a few more segments are offered on the bus than
//! workers have started. Each start frees a slot for another offer, which keeps any number of workers busy. A segment
//! that no worker takes is verified locally, and so is one whose worker stops sending its heartbeat every second.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use tracing::Span;
use trimtab_recovery::{Control, PartitionReport, SegmentJob, SegmentReport, Spool, Verifier, verify_segment};
use trimtab_runtime::metrics::RecoveryMetrics;
use trimtab_runtime::telemetry;

use crate::remote::RemoteWorkers;
use crate::schedule::Schedule;

/// How often a waiting thread checks timeouts and cancellation without being notified.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Verifies segments on local threads and, if there is a bus, on recovery workers.
pub struct SegmentVerifier {
    /// The number of local threads that may verify concurrently.
    pub(crate) local_threads: usize,
    pub(crate) remote: Option<RemoteWorkers>,
    pub(crate) metrics: Arc<RecoveryMetrics>,
    pub(crate) state: Mutex<Schedule>,
    /// Notified when `state` changes.
    pub(crate) changed: Condvar,
    /// Ends the wait for offers that are being published.
    pub(crate) bus_lost: tokio::sync::Notify,
    pub(crate) verified_by_workers: AtomicU64,
    pub(crate) traces: Mutex<HashMap<(PathBuf, String), String>>,
}

/// Permission to verify a segment locally, released on drop. `None` if local verification is not limited.
pub(crate) struct Permit<'a>(pub(crate) Option<&'a SegmentVerifier>);

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        if let Some(verifier) = self.0 {
            verifier.state.lock().busy -= 1;
            verifier.changed.notify_all();
        }
    }
}

impl SegmentVerifier {
    /// Creates a verifier with a number of local threads and, optionally, remote workers.
    pub fn new(local_threads: usize, remote: Option<RemoteWorkers>, metrics: Arc<RecoveryMetrics>) -> SegmentVerifier {
        let (state, changed, bus_lost, verified_by_workers, traces) = Default::default();
        SegmentVerifier { local_threads, remote, metrics, state, changed, bus_lost, verified_by_workers, traces }
    }

    /// The number of segments that workers have verified.
    pub fn verified_by_workers(&self) -> u64 {
        self.verified_by_workers.load(Ordering::Relaxed)
    }

    /// The trace id of a finished partition, or an empty string.
    pub fn trace_of(&self, dir: &Path, partition_dir: &str) -> String {
        self.traces.lock().get(&(dir.to_path_buf(), partition_dir.to_owned())).cloned().unwrap_or_default()
    }

    /// Takes a permit if one is free.
    pub(crate) fn try_take_permit(&self, state: &mut Schedule) -> Option<Permit<'_>> {
        (state.busy < self.local_threads).then(|| {
            state.busy += 1;
            Permit(Some(self))
        })
    }

    /// Waits for a permit. Without local threads it returns immediately, because the segment must still be verified.
    pub(crate) fn wait_for_permit(&self, control: &Control) -> trimtab_recovery::Result<Permit<'_>> {
        let mut state = self.state.lock();
        loop {
            control.proceed()?;
            if self.local_threads == 0 {
                return Ok(Permit(None));
            }
            if let Some(permit) = self.try_take_permit(&mut state) {
                return Ok(permit);
            }
            self.wait_idle(&mut state);
        }
    }

    pub(crate) fn wait_idle(&self, state: &mut MutexGuard<'_, Schedule>) {
        state.idle += 1;
        self.changed.wait_for(state, POLL_INTERVAL);
        state.idle -= 1;
    }
}

impl Verifier for SegmentVerifier {
    fn verify(
        &self,
        job: &SegmentJob,
        spool: &dyn Spool,
        control: &Control,
    ) -> trimtab_recovery::Result<SegmentReport> {
        let _permit = match &self.remote {
            None => Permit(None),
            Some(remote) => match self.verify_remotely(remote, job, spool, control)? {
                Ok(report) => return Ok(report),
                Err(permit) => permit,
            },
        };
        let report = verify_segment(job, spool, control)?;
        self.metrics.verified("here");
        Ok(report)
    }

    fn slots(&self) -> usize {
        self.remote.as_ref().map_or(0, |remote| remote.options.slots)
    }

    fn partition_done(&self, dir: &Path, report: &PartitionReport) {
        let trace = telemetry::trace_id(&Span::current());
        if !trace.is_empty() {
            self.traces.lock().insert((dir.to_path_buf(), report.folder.clone()), trace);
        }
    }
}
