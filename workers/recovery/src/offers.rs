//! Offers segments to workers and waits for their answers.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use parking_lot::MutexGuard;
use tracing::{Span, warn};
use trimtab_bus::BusError;
use trimtab_events::{Event, Invalid, RecoveryReport, RecoverySegment, RecoveryWork};
use trimtab_recovery::{Control, FileIdentity, SegmentJob, SegmentReport, Spool};
use trimtab_runtime::clock::timestamp;
use trimtab_runtime::telemetry;
use trimtab_runtime::worker::source;
use trimtab_target_api::internal::response_timeout;
use uuid::Uuid;

use crate::job::file_seen;
use crate::lane::LogDirLane;
use crate::remote::RemoteWorkers;
use crate::schedule::Offer;
use crate::verifier::{POLL_INTERVAL, Permit, SegmentVerifier};

/// The timeout for publishing one offer.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(3);
/// How long all segments are verified locally after the bus has failed.
pub(crate) const BUS_PAUSE: Duration = Duration::from_secs(30);
/// Side files usually share the log directory's disk, so no segment is offered when it has less free space than this.
const MIN_FREE_BYTES: u64 = 256 << 20;

/// How an offer ended.
enum OfferResult<'a> {
    /// The segment must be verified locally.
    Local(Permit<'a>),
    /// A worker has sent its final report.
    Answer(Box<RecoveryReport>),
}

/// Why an offer could not be published.
#[derive(Debug, thiserror::Error)]
enum PublishError {
    #[error(transparent)]
    Invalid(#[from] Invalid),
    #[error(transparent)]
    Bus(#[from] BusError),
    #[error("the bus did not answer within {} s", response_timeout(PUBLISH_TIMEOUT).as_secs())]
    Timeout,
    #[error("the connection to the bus is lost")]
    Disconnected,
}

impl SegmentVerifier {
    /// Builds the offer for a segment. `None` if the segment must be verified locally.
    fn build_offer<'a>(
        &self,
        remote: &'a RemoteWorkers,
        job: &SegmentJob,
    ) -> Option<(&'a LogDirLane, RecoverySegment)> {
        let partition_dir = job.path.parent()?;
        let log_dir = remote.lanes.iter().find(|lane| Some(lane.dir.as_path()) == partition_dir.parent())?;
        let text = |name: Option<&std::ffi::OsStr>| name.and_then(|name| name.to_str()).map(str::to_owned);
        let seen = file_seen(FileIdentity::read(&job.path).ok()?)?;
        let disk = rustix::fs::statvfs(&log_dir.dir).ok()?;
        let is_nearly_full = disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_frsize) < MIN_FREE_BYTES;
        if seen.size < remote.options.min_bytes || is_nearly_full {
            return None;
        }
        let mut segment = RecoverySegment {
            id: Uuid::nil(),
            lane: log_dir.lane.clone(),
            folder: text(partition_dir.file_name())?,
            file: text(job.path.file_name())?,
            base_offset: job.base_offset,
            index_interval_bytes: job.index_interval_bytes,
            segment_index_bytes: job.segment_index_bytes,
            seen,
            // Set when the offer is published.
            void_after_ms: 0,
        };
        segment.id = segment.id_of();
        Some((log_dir, segment))
    }

    /// Waits for a permit or a free offer slot. Returns `None` after it has taken a slot.
    fn wait_for_permit_or_slot(
        &self,
        remote: &RemoteWorkers,
        id: Uuid,
        control: &Control,
    ) -> trimtab_recovery::Result<Option<Permit<'_>>> {
        let mut state = self.state.lock();
        loop {
            control.proceed()?;
            if let Some(permit) = self.try_take_permit(&mut state) {
                return Ok(Some(permit));
            }
            let bus_paused = state.bus_paused();
            if !bus_paused && state.unstarted < remote.options.ahead && !state.offers.contains_key(&id) {
                state.unstarted += 1;
                state.offers.insert(id, Offer::new());
                return Ok(None);
            }
            if self.local_threads == 0 && bus_paused {
                return Ok(Some(Permit(None)));
            }
            self.wait_idle(&mut state);
        }
    }

    /// Publishes an offer. After a failure, all segments are verified locally for [`BUS_PAUSE`].
    fn publish_offer(&self, remote: &RemoteWorkers, segment: &RecoverySegment) {
        let now_ms = remote.clock.now_ms();
        let void_after_ms = now_ms + i64::try_from(remote.options.valid.as_millis()).unwrap_or(0);
        let event = Event::new(
            // The time keeps a repeated offer from being dropped as a duplicate.
            format!("{}-{now_ms}", segment.id),
            &source("recover", &remote.instance),
            &segment.lane,
            timestamp(now_ms),
            telemetry::trace_of(&Span::current()),
            RecoverySegment { void_after_ms, ..segment.clone() },
        );
        let published = event.map_err(PublishError::from).and_then(|event| {
            remote.runtime.block_on(async {
                tokio::select! {
                    result = tokio::time::timeout(response_timeout(PUBLISH_TIMEOUT), remote.bus.publish(&event)) => {
                        result.map_err(|_| PublishError::Timeout)
                    }
                    () = self.bus_lost.notified() => Err(PublishError::Disconnected),
                }
            })??;
            Ok(())
        });
        if let Err(why) = published {
            let mut state = self.state.lock();
            if !state.bus_paused() {
                warn!(
                    why = why.to_string(),
                    "cannot offer segments to workers; verifying locally for {} s",
                    BUS_PAUSE.as_secs()
                );
            }
            state.bus_paused_until = Some(Instant::now() + BUS_PAUSE);
        }
    }

    /// Waits until a worker has answered or the offered segment must be verified locally. `counted` tracks the
    /// segment's bytes that were added to the progress.
    fn wait_for_answer(
        &self,
        remote: &RemoteWorkers,
        segment: &RecoverySegment,
        control: &Control,
        counted: &mut u64,
    ) -> trimtab_recovery::Result<OfferResult<'_>> {
        let mut state = self.state.lock();
        loop {
            let (bus_paused, no_thread_idle) = (state.bus_paused(), state.idle == 0);
            let mut result = None;
            if let Some(offer) = state.offers.get_mut(&segment.id) {
                let bytes = offer.bytes.min(segment.seen.size);
                control.count(bytes.saturating_sub(*counted));
                *counted = bytes.max(*counted);
                let timed_out = offer.has_timed_out(&remote.options);
                let take_back = if offer.started { timed_out } else { no_thread_idle || bus_paused };
                let answer = offer.answer.take();
                if answer.as_ref().is_some_and(|report| report.state == RecoveryWork::Void) && !bus_paused {
                    *offer = Offer::new();
                    state.unstarted += 1;
                    MutexGuard::unlocked(&mut state, || self.publish_offer(remote, segment));
                    continue;
                }
                result = answer.map(|report| OfferResult::Answer(Box::new(report)));
                if result.is_none() && take_back {
                    result = self.try_take_permit(&mut state).map(OfferResult::Local);
                }
                if result.is_none() && self.local_threads == 0 && (timed_out || bus_paused) {
                    result = Some(OfferResult::Local(Permit(None)));
                }
            }
            let stopped = control.proceed();
            if result.is_some() || stopped.is_err() {
                if state.offers.remove(&segment.id).is_some_and(|offer| !offer.started) {
                    state.unstarted -= 1;
                }
                drop(state);
                self.changed.notify_all();
                stopped?;
                if let Some(result) = result {
                    return Ok(result);
                }
                return self.wait_for_permit(control).map(OfferResult::Local);
            }
            self.changed.wait_for(&mut state, POLL_INTERVAL);
        }
    }

    /// Has a worker verify the segment if possible. Otherwise returns a permit to verify it locally.
    pub(crate) fn verify_remotely(
        &self,
        remote: &RemoteWorkers,
        job: &SegmentJob,
        spool: &dyn Spool,
        control: &Control,
    ) -> trimtab_recovery::Result<Result<SegmentReport, Permit<'_>>> {
        let Some((log_dir, segment)) = self.build_offer(remote, job) else {
            return self.wait_for_permit(control).map(Err);
        };
        if let Some(permit) = self.wait_for_permit_or_slot(remote, segment.id, control)? {
            return Ok(Err(permit));
        }
        self.publish_offer(remote, &segment);
        let mut counted = 0;
        let report = match self.wait_for_answer(remote, &segment, control, &mut counted)? {
            OfferResult::Answer(report) => report,
            OfferResult::Local(permit) => {
                control.uncount(counted);
                return Ok(Err(permit));
            }
        };
        match self.import_report(log_dir, job, &segment, &report, spool) {
            Ok(found) => {
                control.count(segment.seen.size.saturating_sub(counted));
                self.verified_by_workers.fetch_add(1, Ordering::Relaxed);
                self.metrics.verified("worker");
                Ok(Ok(found))
            }
            Err(rejection) => {
                let (path, why) = (job.path.display(), rejection.to_string());
                warn!(segment = %path, worker = report.worker, why, "cannot use a worker's report; verifying locally");
                self.metrics.refused(rejection.label());
                control.uncount(counted);
                self.wait_for_permit(control).map(Err)
            }
        }
    }
}
