//! Verifies the segments of one log directory for the coordinator. Only reads the log directory, and writes its results
//! to side files.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use tokio::sync::Semaphore;
use tracing::{Span, debug, warn};
use trimtab_bus::Role;
use trimtab_events::{Body, Event, RecoveryReport, RecoverySegment, RecoveryWork, SegmentFound, SideFile};
use trimtab_recovery::{Control, ScanEnd, SegmentReport, Stop};
use trimtab_runtime::clock::{Clock, timestamp};
use trimtab_runtime::metrics::RecoveryMetrics;
use trimtab_runtime::sign::Signer;
use trimtab_runtime::telemetry;
use trimtab_runtime::worker::{Failure, Publisher, Worker, source};
use trimtab_target_api::Class;
use trimtab_target_api::internal::response_timeout;

use crate::lane::LogDirLane;
use crate::side_file::{SideError, build};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// A heartbeat that takes longer is abandoned; the next one replaces it.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(1);

/// The dependencies that the workers of several log directories share.
pub struct RecoveryParts {
    /// Signs reports.
    pub signer: Signer,
    /// Limits the segments that are read concurrently, across all log directories.
    pub at_once: Semaphore,
    /// The clock.
    pub clock: Clock,
    /// Name of this process.
    pub instance: String,
    /// The recovery metrics of this process.
    pub metrics: Arc<RecoveryMetrics>,
}

/// The worker that verifies the segments of one log directory.
pub struct RecoveryWorker {
    log_dir: LogDirLane,
    parts: Arc<RecoveryParts>,
    sequence: AtomicU64,
}

/// Cancels the blocking read when its handler is dropped.
struct StopReading(Stop);

impl Drop for StopReading {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

impl RecoveryWorker {
    /// Creates the worker for a log directory.
    pub fn new(log_dir: LogDirLane, parts: Arc<RecoveryParts>) -> RecoveryWorker {
        RecoveryWorker { log_dir, parts, sequence: AtomicU64::new(0) }
    }

    /// Signs and publishes a report.
    async fn publish_report(&self, report: RecoveryReport, publisher: &Publisher) -> Result<(), Failure> {
        let sequence = self.sequence.fetch_add(1, Ordering::Relaxed);
        let now_ms = self.parts.clock.now_ms();
        let id = format!("{}/{}/{now_ms}-{sequence}", report.job, self.parts.instance);
        let (source, trace) = (source("recovery", &self.parts.instance), telemetry::trace_of(&Span::current()));
        let mut event = Event::new(id, &source, &self.log_dir.lane, timestamp(now_ms), trace, report)?;
        self.parts.signer.sign(&mut event).map_err(|e| Failure::new(Class::Bug, e))?;
        publisher.emit(&event).await.map(|_| ())
    }

    fn build_report(&self, job: &RecoverySegment, state: RecoveryWork, bytes: u64) -> RecoveryReport {
        RecoveryReport {
            job: job.id,
            lane: self.log_dir.lane.clone(),
            worker: self.parts.instance.clone(),
            state,
            bytes,
            seen: None,
            found: None,
            images: None,
            why: None,
        }
    }

    /// Reports progress. A lost heartbeat can only cause the coordinator to verify the segment itself.
    async fn send_heartbeat(&self, job: &RecoverySegment, bytes: u64, publisher: &Publisher) {
        let published = self.publish_report(self.build_report(job, RecoveryWork::Working, bytes), publisher);
        match tokio::time::timeout(response_timeout(HEARTBEAT_TIMEOUT), published).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => warn!(job = %job.id, %error, "cannot publish the heartbeat for a segment"),
            Err(_) => warn!(job = %job.id, "publishing the heartbeat for a segment timed out"),
        }
    }

    async fn verify_job(&self, job: &RecoverySegment, publisher: &Publisher) -> Result<(), Failure> {
        self.send_heartbeat(job, 0, publisher).await;
        let stop = Stop::default();
        let _stop = StopReading(stop.clone());
        let control = Arc::new(Control::new(&stop));
        let mut reading = {
            let (log_dir, job, control) = (self.log_dir.clone(), job.clone(), control.clone());
            let sequence = self.sequence.fetch_add(1, Ordering::Relaxed);
            let unique = format!("{}-{}-{sequence}", std::process::id(), self.parts.clock.now_ms());
            let span = tracing::info_span!("read segment", trimtab.segment = job.base_offset);
            tokio::task::spawn_blocking(move || span.in_scope(|| build(&log_dir, &job, &unique, &control)))
        };
        let built = loop {
            tokio::select! {
                built = &mut reading => break built.unwrap_or_else(|e| Err(SideError(e.to_string()))),
                () = tokio::time::sleep(HEARTBEAT_INTERVAL) => {
                    self.send_heartbeat(job, control.bytes(), publisher).await;
                }
            }
        };
        self.parts.metrics.read.add(control.bytes(), &[]);
        let report = match built {
            Ok((found, images)) => {
                with_findings(self.build_report(job, RecoveryWork::Verified, control.bytes()), job, &found, images)
            }
            Err(why) => {
                warn!(folder = job.folder, file = job.file, %why, "cannot verify a segment");
                let failed = self.build_report(job, RecoveryWork::Failed, control.bytes());
                RecoveryReport { why: Some(why.to_string()), ..failed }
            }
        };
        self.publish_report(report, publisher).await
    }
}

fn with_findings(
    report: RecoveryReport,
    job: &RecoverySegment,
    found: &SegmentReport,
    images: SideFile,
) -> RecoveryReport {
    RecoveryReport {
        seen: Some(job.seen),
        found: Some(SegmentFound {
            whole: found.end == ScanEnd::Complete,
            valid_bytes: found.valid_bytes,
            next_offset: found.next_offset,
            batches: found.batches,
            records: found.records,
        }),
        images: Some(images),
        ..report
    }
}

impl Worker for RecoveryWorker {
    fn role(&self) -> Role {
        Role::Recovery
    }

    fn lane(&self) -> Option<&str> {
        Some(&self.log_dir.lane)
    }

    /// Not ready while all permits are in use, so that an idle worker gets the segment instead.
    fn ready<'a>(&'a self, _publisher: &'a Publisher) -> BoxFuture<'a, bool> {
        Box::pin(futures::future::ready(self.parts.at_once.available_permits() > 0))
    }

    fn handle<'a>(
        &'a self,
        _event: &'a Event,
        body: Body,
        publisher: &'a Publisher,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        async move {
            let Body::RecoverySegment(job) = body else {
                return Err(Failure::new(Class::Invalid, "a recovery worker accepts only segments"));
            };
            if job.id != job.id_of() {
                let why = format!("job id {} does not match the segment that the job names", job.id);
                return Err(Failure::new(Class::Invalid, why));
            }
            let _permit = self.parts.at_once.acquire().await.map_err(|e| Failure::new(Class::Transient, e))?;
            if self.parts.clock.now_ms() > job.void_after_ms {
                debug!(folder = job.folder, file = job.file, "the offer of a segment has expired");
                return self.publish_report(self.build_report(&job, RecoveryWork::Void, 0), publisher).await;
            }
            self.verify_job(&job, publisher).await
        }
        .boxed()
    }
}
