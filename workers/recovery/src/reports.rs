//! Receives the workers' reports, checks them and imports their results.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};
use trimtab_bus::{BusError, Delivery, Role};
use trimtab_events::{Body, FileSeen, RecoveryReport, RecoverySegment, RecoveryWork};
use trimtab_recovery::{FileIdentity, ScanEnd, SegmentJob, SegmentReport, Spool};

use crate::job::file_seen;
use crate::lane::LogDirLane;
use crate::remote::RemoteWorkers;
use crate::schedule::Schedule;
use crate::side_file::{self, SideError};
use crate::verifier::SegmentVerifier;

/// Why a worker's report is not used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Rejection {
    #[error("{0}")]
    Failed(String),
    #[error(transparent)]
    Unreadable(trimtab_recovery::Error),
    #[error("the report is about {0:?}, but the file is {1:?}")]
    OtherFile(Option<FileSeen>, FileIdentity),
    #[error(transparent)]
    SideFile(#[from] SideError),
    #[error("the worker found the segment damaged at byte {0}")]
    Damage(u64),
}

impl Rejection {
    /// The label in the metric.
    pub(crate) fn label(&self) -> &'static str {
        match self {
            Rejection::Failed(_) => "failed",
            Rejection::Unreadable(_) | Rejection::OtherFile(..) => "other-file",
            Rejection::SideFile(_) => "side-file",
            Rejection::Damage(_) => "damage",
        }
    }
}

impl SegmentVerifier {
    /// Receives the workers' reports until `stop`. If there is a bus, run it concurrently with the recovery.
    pub async fn listen(self: Arc<Self>, stop: CancellationToken) {
        let lanes = self.remote.iter().flat_map(|remote| remote.lanes.iter().map(|lane| lane.lane.clone()));
        let listening = lanes.map(|lane| {
            let (verifier, stop) = (self.clone(), stop.clone());
            async move { stop.run_until_cancelled(verifier.listen_to_lane(&lane)).await }
        });
        futures::future::join_all(listening).await;
    }

    async fn listen_to_lane(&self, lane: &str) {
        let Some(remote) = &self.remote else { return };
        loop {
            match remote.bus.take_lane(Role::Finisher, lane).await {
                Ok(delivery) => self.handle_delivery(remote, delivery).await,
                Err(BusError::Closed) => return,
                Err(error) => {
                    warn!(lane, %error, "cannot receive reports from recovery workers; retrying");
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            }
        }
    }

    async fn handle_delivery(&self, remote: &RemoteWorkers, delivery: Delivery) {
        let Delivery { event, settle, .. } = delivery;
        let read = event.map_err(|malformed| anyhow::Error::msg(malformed.why)).and_then(|event| {
            remote.trusted.check(&event)?;
            Ok(event.body()?)
        });
        let acknowledged = match read {
            Ok(Body::RecoveryReport(report)) => {
                self.apply_report(report);
                settle.done().await
            }
            Ok(_) => settle.dead("a recovery coordinator accepts only segment reports".to_owned()).await,
            Err(error) => {
                let why = error.to_string();
                warn!(why, "rejected a report from a recovery worker");
                self.metrics.refused("not-believed");
                settle.dead(why).await
            }
        };
        if let Err(error) = acknowledged {
            debug!(%error, "cannot acknowledge a report; it will be redelivered and ignored");
        }
    }

    /// Applies a trusted report to its offer and wakes the waiting thread.
    fn apply_report(&self, report: RecoveryReport) {
        let mut state = self.state.lock();
        let Schedule { offers, unstarted, .. } = &mut *state;
        let Some(offer) = offers.get_mut(&report.job) else {
            debug!(job = %report.job, worker = report.worker, "ignoring a report without an open offer");
            return;
        };
        let now = Instant::now();
        if !offer.started {
            offer.started = true;
            offer.last_progress = now;
            *unstarted -= 1;
        }
        offer.last_heartbeat = now;
        if report.bytes > offer.bytes {
            (offer.bytes, offer.last_progress) = (report.bytes, now);
        }
        if report.state != RecoveryWork::Working && offer.answer.is_none() {
            offer.answer = Some(report);
        }
        drop(state);
        self.changed.notify_all();
    }

    /// Checks a worker's report and imports its images into `spool`.
    pub(crate) fn import_report(
        &self,
        log_dir: &LogDirLane,
        job: &SegmentJob,
        segment: &RecoverySegment,
        report: &RecoveryReport,
        spool: &dyn Spool,
    ) -> Result<SegmentReport, Rejection> {
        if report.state != RecoveryWork::Verified {
            return Err(Rejection::Failed(report.why.clone().unwrap_or_else(|| report.state.name().to_owned())));
        }
        let now = FileIdentity::read(&job.path).map_err(Rejection::Unreadable)?;
        if report.seen != Some(segment.seen) || file_seen(now) != Some(segment.seen) {
            return Err(Rejection::OtherFile(report.seen, now));
        }
        let images = report.images.as_ref().ok_or(SideError("the report names no side file".to_owned()))?;
        let (found, images) = side_file::open(&log_dir.side, images, job.base_offset, &segment.seen)?;
        // The open file stays readable, and its space returns as soon as it is imported.
        let _ = std::fs::remove_file(images.path());
        found.check(job, &images).map_err(SideError)?;
        if found.end != ScanEnd::Complete {
            // Only the process that truncates a segment may decide where to truncate it.
            return Err(Rejection::Damage(found.valid_bytes));
        }
        let imported = found.import(&images, spool).map_err(|e| SideError(e.to_string()))?;
        Ok(SegmentReport { identity: now, ..imported })
    }
}
