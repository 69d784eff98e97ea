//! Handles a scan request: lists the shards, publishes an event for each and watches their progress.

use tracing::{info, warn};
use trimtab_bus::Lease;
use trimtab_events::{Body, Event, ScanRef, ScanReport, ScanRequest, ScanShard, Trigger, event_id};
use trimtab_policy::Coverage;
use trimtab_runtime::timers;
use trimtab_runtime::worker::{Failure, Publisher};
use trimtab_state::internal::scans::ScanRecord;
use trimtab_state::scans::{LEADER_SILENCE_MS, Leader, Progress, SHARDS_PAGE};
use trimtab_target_api::{Class, TargetError};
use uuid::Uuid;

use crate::scanner::{QUEUE_TIMEOUT, Scanner};

impl Scanner {
    /// Starts a scan or checks its progress. The request is deferred until the scan ends, so waiting blocks no worker.
    pub(crate) async fn handle_request(
        &self,
        event: &Event,
        request: &ScanRequest,
        publisher: &Publisher,
    ) -> Result<(), Failure> {
        if let Some(gate) = self.scans.gate(request.id).await? {
            return self.close_scan(gate.scan).await;
        }
        let leader = self.scans.leader(&self.parts.target).await?;
        let other = |leader: &Leader| is_other_scan_running(leader, request.id, self.now_ms());
        let leads = leader.as_ref().is_some_and(|leader| leader.scan.id == request.id && !leader.ended);
        if leader.as_ref().is_some_and(other) || (!leads && self.yields_to_executors(event, request).await?) {
            return self.wait_for_turn(event, request, publisher).await;
        }
        let progress = self.scans.progress(request.id).await?;
        // The gate of an old scan is deleted first. A second scan with its id would inherit its record.
        if progress.is_none() && ScanRecord::read(&self.scans, request.id).await?.is_some() {
            return Ok(());
        }
        // By the age of the scan and not of the request, so that the request ends soon after its scan.
        let delay = self.redelivery_delay(progress.as_ref().map_or(self.now_ms(), |known| known.report.started_ms));
        let checked = match progress.filter(|_| leads) {
            None => match self.lead_scan(request, publisher).await {
                Ok(false) if !leads => return self.wait_for_turn(event, request, publisher).await,
                led => led.map(drop),
            },
            Some(progress) if progress.finished() => self.end_scan(request.id, publisher).await,
            Some(_) => self.check_progress(request.id, publisher).await,
        };
        match checked {
            // Another process has taken over the scan or ended it.
            Ok(()) | Err(Failure::Failed { class: Class::Gone, .. }) => {}
            failed => return failed,
        }
        if let Some(gate) = self.scans.gate(request.id).await? {
            return self.close_scan(gate.scan).await;
        }
        self.defer_event(event, delay, format!("scan {} is running", request.id), publisher).await
    }

    /// Takes the lead of a scan: lists its shards unless that was done before, and publishes the unread ones. False if
    /// another request came first.
    async fn lead_scan(&self, request: &ScanRequest, publisher: &Publisher) -> Result<bool, Failure> {
        let Some(mut lease) = self.acquire_scan_lease().await? else { return Ok(false) };
        let led = self.start_or_resume_scan(&mut lease, request).await;
        // Release before publishing: the scanner that reads the last shard needs this lease to end the scan.
        self.release_lease(lease).await;
        let Some(progress) = led? else { return Ok(false) };
        if progress.finished() {
            self.end_scan(request.id, publisher).await?;
        } else {
            self.publish_unread_shards(&progress, publisher).await?;
        }
        Ok(true)
    }

    /// Starts or resumes a scan under the scan lease. `None` if another scan is running, or another process started
    /// this one concurrently.
    async fn start_or_resume_scan(
        &self,
        lease: &mut Lease,
        request: &ScanRequest,
    ) -> Result<Option<Progress>, Failure> {
        let now = self.now_ms();
        let leader = self.scans.leader(&self.parts.target).await?;
        if leader.is_some_and(|leader| is_other_scan_running(&leader, request.id, now)) {
            return Ok(None);
        }
        let scan = ScanRef { id: request.id, fence: lease.fence };
        self.scans.lead(&self.parts.target, &Leader { scan, ended: false, at_ms: now }).await?;
        self.of_target().start_request(request).await?;
        let resumed = self.scans.advance(request.id, |progress| {
            let newer = progress.report.scan.fence < scan.fence;
            if newer {
                progress.change_leader(scan, now);
            }
            (newer, newer.then(|| progress.clone()))
        });
        if let Some(progress) = resumed.await? {
            info!(scan = %scan.id, fence = scan.fence, "resuming the scan");
            return Ok(progress);
        }
        self.begin_counting(scan.id);
        let shards = self.while_leading(lease, scan, self.parts.inventory.shards(&request.scope)).await?;
        let shards = match shards {
            Ok(shards) => shards,
            Err(e) => return self.record_failure(scan, &e).await.and(Err(e.into())),
        };
        let count = u32::try_from(shards.len()).map_err(|e| Failure::new(Class::Bug, e))?;
        let report = ScanReport::begun(scan, &self.parts.target, &request.scope, now);
        let mut progress = Progress::begun(request.trigger, report, count);
        let recent = self.while_leading(lease, scan, self.of_target().update_approvals(now)).await??;
        progress.counts.approvals = recent.approved().map(|approved| (approved, 0)).collect();
        progress.counts.only_approved = self.of_target().is_rescan(&recent, request).await?;
        // Scans that trimtab starts by itself may name topics that were deleted since.
        if !(request.trigger.follows() || request.trigger == Trigger::Revisit) {
            progress
                .coverage
                .insert(Coverage::default())
                .record_filters(&self.parts.inventory.matched_filters(&request.scope));
        }
        let begun = self.while_leading(lease, scan, self.scans.begin(&progress, &shards)).await??;
        Ok(begun.then_some(progress))
    }

    async fn record_failure(&self, scan: ScanRef, error: &TargetError) -> Result<(), Failure> {
        self.of_target().record_failure(scan.id, &error.to_string()).await?;
        if error.class() == Class::Transient {
            return Ok(());
        }
        // Other requests would wait for the heartbeat timeout.
        self.scans.lead(&self.parts.target, &Leader { scan, ended: true, at_ms: self.now_ms() }).await
    }

    /// Renews the leader's heartbeat, and republishes the unread shards if their events seem lost.
    async fn check_progress(&self, scan: Uuid, publisher: &Publisher) -> Result<(), Failure> {
        let now = self.now_ms();
        self.scans.leads(&self.parts.target, scan, now).await?;
        let lost = self.scans.advance(scan, |progress| {
            let lost = progress.retry_if_stalled(now);
            (lost, lost.then(|| progress.clone()))
        });
        let Some(Some(progress)) = lost.await? else { return Ok(()) };
        self.publish_unread_shards(&progress, publisher).await
    }

    /// Publishes the unread shards. If the queue is full, possibly of requests that wait for this scan, reads one shard
    /// here so that the scan still advances.
    async fn publish_unread_shards(&self, progress: &Progress, publisher: &Publisher) -> Result<(), Failure> {
        let shards = self.shard_events(progress, progress.missing()).await?;
        match tokio::time::timeout(timers::scaled(QUEUE_TIMEOUT), publisher.emit_all(&shards)).await {
            Ok(emitted) => emitted.map(drop),
            Err(_) => {
                let Some(first) = shards.first() else { return Ok(()) };
                let Body::ScanShard(shard_request) = first.body()? else { return Ok(()) };
                warn!(shard = shard_request.shard, "the scanners' queue is full; reading this shard directly");
                match self.handle_shard(first, &shard_request, publisher).await {
                    Err(Failure::Later { .. }) => Ok(()),
                    read => read,
                }
            }
        }
    }

    /// The events for the shards at the given positions of the scan's shard list, in order.
    pub(crate) async fn shard_events(&self, progress: &Progress, positions: Vec<u32>) -> Result<Vec<Event>, Failure> {
        let mut shards = Vec::with_capacity(positions.len());
        let mut page = (usize::MAX, Vec::new());
        for index in positions {
            let number = index as usize / SHARDS_PAGE;
            if page.0 != number {
                page = (number, self.scans.shards(progress, number).await?);
            }
            let Some(shard) = page.1.get(index as usize % SHARDS_PAGE) else { continue };
            let scan = progress.report.scan;
            let parts =
                [&scan.id.to_string(), &index.to_string(), &scan.fence.to_string(), &progress.round.to_string()];
            let body = ScanShard { scan, target: self.parts.target.clone(), shard: shard.clone(), index };
            shards.push(self.new_event(event_id("shard", &parts.map(String::as_str)), body)?);
        }
        Ok(shards)
    }
}

/// Whether another scan is running. Ignores a leader whose heartbeat has timed out, or is far in the future because of
/// a wrong clock.
fn is_other_scan_running(leader: &Leader, scan: Uuid, now_ms: i64) -> bool {
    let is_alive = now_ms.abs_diff(leader.at_ms) <= LEADER_SILENCE_MS.unsigned_abs();
    leader.scan.id != scan && !leader.ended && is_alive
}
