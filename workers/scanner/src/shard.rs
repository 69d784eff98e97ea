//! Handles a shard event: takes the shard's lease, reads it with retries and merges its totals into the scan.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tracing::{info, warn};
use trimtab_bus::Lease;
use trimtab_events::internal::shares::{ResourceCounts, ResourceShares};
use trimtab_events::{Event, Proposed, ScanRef, ScanReport, ScanShard, Trigger, key_of};
use trimtab_runtime::timers;
use trimtab_runtime::worker::{Failure, Publisher};
use trimtab_state::activity::ScanHistory;
use trimtab_state::caps::Caps;
use trimtab_state::cluster::SHARD_TRIES;
use trimtab_state::internal::scans::ActionLists;
use trimtab_state::internal::wakes::Wakes;
use trimtab_state::scans::{MergeResult, Progress, SHARDS_PAGE, ShardResult};
use trimtab_target_api::Class;
use uuid::Uuid;

use crate::due::DueRecorder;
use crate::evaluate::{PassError, Summary, loads};
use crate::pages::Pages;
use crate::scanner::{QUEUE_TIMEOUT, Scanner};
use crate::shard_actions::ShardActions;

enum ShardStart {
    Read(Box<ShardScan>),
    /// The shard was read before. `finished` is true if all shards were.
    Done {
        finished: bool,
    },
}

/// The state of a shard while it is read.
pub(crate) struct ShardScan {
    pub(crate) shard: String,
    pub(crate) publisher: Publisher,
    /// The fencing token of the shard's lease.
    pub(crate) fence: u64,
    pub(crate) trigger: Trigger,
    /// The totals of this shard alone.
    pub(crate) report: ScanReport,
    /// The shard's position in the scan's shard list.
    pub(crate) index: u32,
    /// The actions that other shards had proposed or published at the last check.
    pub(crate) other_actions: u64,
    /// The actions in the candidates that this shard has published.
    pub(crate) emitted: u64,
    /// The candidates with actions that any pass has published, by version.
    pub(crate) published: BTreeMap<String, Proposed>,
    /// `max_acts` is reached, so no more candidates are published.
    pub(crate) full: bool,
    /// The candidates of this shard, and of those that ended before it began.
    pub(crate) traced: u64,
    pub(crate) page: u32,
    pub(crate) pages: Pages,
    pub(crate) actions: ShardActions,
    pub(crate) history: Arc<ScanHistory>,
    pub(crate) summary: Summary,
    /// The due times found in this shard.
    pub(crate) due: Option<DueRecorder>,
}

impl ShardScan {
    /// Whether the actions proposed by all shards are within `max_acts`.
    pub(crate) fn has_capacity(&self, caps: &Caps) -> bool {
        !self.full && self.other_actions.saturating_add(self.report.proposed.acts) <= caps.max_acts
    }
}

impl Scanner {
    /// Reads a shard and merges its totals into the scan. Ends the scan if this was the last shard.
    pub(crate) async fn handle_shard(
        &self,
        event: &Event,
        request: &ScanShard,
        publisher: &Publisher,
    ) -> Result<(), Failure> {
        let parts = &self.parts;
        // The lease is not per scan: two scans must not read a shard concurrently, because they write the same history.
        let name = format!("shard.{}.{}", parts.target, key_of(&parts.target, &request.shard));
        let Some(mut lease) = parts.store.acquire(&name, &parts.instance, timers::lease()).await? else {
            let why = format!("shard {} is being read", request.shard);
            return self.defer_event(event, self.redelivery_delay(event.time.as_millisecond()), why, publisher).await;
        };
        let mut scan = match self.start_shard(request, lease.fence, publisher).await {
            Ok(ShardStart::Read(scan)) => *scan,
            Ok(ShardStart::Done { finished }) => {
                self.release_lease(lease).await;
                // The scanner that read the last shard may have crashed before it ended the scan.
                return if finished { self.end_scan(request.scan.id, publisher).await } else { Ok(()) };
            }
            Err(e) => {
                self.release_lease(lease).await;
                return Err(e);
            }
        };
        let read = self.read_and_merge(&mut lease, &mut scan).await;
        self.release_lease(lease).await;
        if let Err(Failure::Failed { class: Class::Gone, why }) = &read {
            info!(shard = request.shard, why, "discarding the results of a shard");
        }
        let (merged, progress) = read?;
        match merged {
            MergeResult::Before | MergeResult::In(None) => {}
            MergeResult::Outdated => return Ok(()),
            MergeResult::In(Some(next)) => {
                let events = self.shard_events(&progress, next.collect()).await?;
                match tokio::time::timeout(timers::scaled(QUEUE_TIMEOUT), publisher.emit_all(&events)).await {
                    Ok(Ok(_)) => {}
                    Ok(Err(e)) => warn!(error = %e, "cannot publish the next shards; they will be published later"),
                    Err(_) => warn!("the scanners' queue is full; the next shards will be published later"),
                }
            }
        }
        if !progress.finished() {
            return Ok(());
        }
        loads::release_and_confirm(parts.inventory.as_ref(), &Wakes::of_scan(Some(&scan.history))).await;
        self.end_scan(request.scan.id, publisher).await
    }

    /// Checks that the shard belongs to the running scan and is still unread, and prepares to read it.
    async fn start_shard(&self, request: &ScanShard, fence: u64, publisher: &Publisher) -> Result<ShardStart, Failure> {
        let ScanRef { id, .. } = request.scan;
        let gone = |why: &str| Failure::new(Class::Gone, format!("scan {id} {why}"));
        let progress = self.scans.progress(id).await?.ok_or_else(|| gone("has ended"))?;
        if progress.is_done(request.index) {
            return Ok(ShardStart::Done { finished: progress.finished() });
        }
        if progress.report.scan != request.scan {
            return Err(gone("has a new leader, which has republished the unread shards"));
        }
        // Shard events are unsigned. A forged one must not pass off another shard, or a part of one, as this shard.
        let page = self.scans.shards(&progress, request.index as usize / SHARDS_PAGE).await?;
        if page.get(request.index as usize % SHARDS_PAGE) != Some(&request.shard) {
            let why = format!("scan {id} has no shard {:?} at position {}", request.shard, request.index);
            return Err(Failure::new(Class::Invalid, why));
        }
        if !self.scans.leads(&self.parts.target, id, self.now_ms()).await? {
            return Err(gone("has ended or was superseded by another scan"));
        }
        self.begin_counting(id);
        let other_actions = progress.actions_excluding(request.index);
        let mut approvals = self.approvals.load(progress.counts.approvals.keys().copied().collect()).await?;
        approvals.retain(|list| list.record.cluster == self.settings.cluster);
        Ok(ShardStart::Read(Box::new(ShardScan {
            shard: request.shard.clone(),
            publisher: publisher.clone(),
            fence,
            report: ScanReport::begun(request.scan, &self.parts.target, &progress.report.scope, self.now_ms()),
            trigger: progress.trigger,
            index: request.index,
            other_actions,
            emitted: 0,
            published: BTreeMap::new(),
            full: false,
            traced: progress.report.candidates,
            page: 0,
            pages: Pages::default(),
            actions: ShardActions::new(approvals, self.max_listed().saturating_sub(progress.counts.listed)),
            history: self.load_history(request.scan).await?,
            summary: Summary::default(),
            due: None,
        })))
    }

    async fn read_and_merge(
        &self,
        lease: &mut Lease,
        scan: &mut ShardScan,
    ) -> Result<(MergeResult, Progress), Failure> {
        let id = scan.report.scan.id;
        match self.while_reading(lease, id, self.read_with_retries(scan)).await {
            Err(Failure::Failed { class, why }) if !matches!(class, Class::Transient | Class::Gone) => {
                scan.report =
                    ScanReport::begun(scan.report.scan, &self.parts.target, &scan.report.scope, self.now_ms());
                self.record_unreadable(why, scan).await?;
            }
            read => read?,
        }
        self.renew_shard_lease(lease, id).await?;
        if let Some(due) = scan.due.take() {
            due.finish().await?;
        }
        ActionLists(&self.scans, id).write_shard(scan.index, &scan.actions.listed).await?;
        scan.actions.counts.shares = scan.summary.shares;
        scan.report.operations = self.count_operations();
        let Summary { user_topics, newest_ms, behind_ms, .. } = scan.summary;
        let part = ShardResult { report: scan.report.clone(), user_topics, newest_ms, behind_ms };
        let now = self.now_ms();
        let merged = self.scans.advance(id, |progress| {
            let merged = progress.merge(scan.index, &part, now);
            progress.coverage.iter_mut().for_each(|all| all.merge(&scan.summary.coverage));
            let is_new = matches!(merged, MergeResult::In(_));
            if is_new {
                progress.counts.merge(&scan.actions.counts);
                progress.accounting.merge(&scan.summary.accounting);
                progress.side_effects = progress.side_effects.and(scan.summary.side_effects);
            }
            (is_new, (merged, progress.clone()))
        });
        let gone = || Failure::new(Class::Gone, format!("scan {id} has ended"));
        merged.await?.ok_or_else(gone)
    }

    /// Starts counting metadata operations for a scan, unless they are being counted for it already.
    pub(crate) fn begin_counting(&self, scan: Uuid) {
        let mut operation_count = self.operation_count.lock();
        if operation_count.0 != scan {
            *operation_count = (scan, self.parts.inventory.operations());
        }
    }

    /// The metadata operations since the last call. Includes some operations of shards that are read concurrently.
    fn count_operations(&self) -> u64 {
        let mut operation_count = self.operation_count.lock();
        let operations = self.parts.inventory.operations();
        let since = operations.saturating_sub(operation_count.1);
        operation_count.1 = operations;
        self.parts.metrics.operations.add(since, &[]);
        since
    }

    /// Reads a shard and retries transient errors. An unreadable shard is reported, and the scan continues.
    async fn read_with_retries(&self, scan: &mut ShardScan) -> Result<(), Failure> {
        let before = scan.report.clone();
        for tries in 1.. {
            let read = self.publish_candidates(scan).await;
            loads::release(self.parts.inventory.as_ref(), &Wakes::of_scan(Some(&scan.history))).await;
            let e = match read {
                Ok(()) => break,
                Err(PassError::Own(failure)) => return Err(failure),
                Err(PassError::Target(e)) => e,
            };
            // Discard the totals of the failed pass. A retry reads the shard from the start.
            (scan.report, scan.emitted) = (before.clone(), 0);
            if e.class() != Class::Transient || tries == SHARD_TRIES {
                return self.record_unreadable(e.to_string(), scan).await;
            }
            warn!(shard = scan.shard, error = %e, "cannot read a shard; retrying");
            tokio::time::sleep(Duration::from_secs(tries)).await;
        }
        Ok(())
    }

    /// Records a shard as unreadable, which makes the scan incomplete.
    async fn record_unreadable(&self, why: String, scan: &mut ShardScan) -> Result<(), Failure> {
        warn!(shard = scan.shard, error = why, "cannot read a shard; the scan will be incomplete");
        scan.report.complete = false;
        scan.report.failed_shards.insert(scan.shard.clone(), why);
        scan.due = None;
        scan.actions.clear();
        // Published candidates can still run, so they count towards the limits, as all that the shard is known to have.
        scan.report.proposed = scan.published.values().copied().fold(Proposed::default(), Proposed::and);
        scan.report.bytes = scan.report.proposed.bytes;
        let known = ResourceCounts { logs: scan.published.len() as u64, subscribers: 0 };
        scan.summary.shares = ResourceShares { affected: known, scanned: known };
        if self.parts.follow.is_some() {
            self.due.record_failure(&scan.shard, &scan.report.scope, self.now_ms()).await?;
        }
        Ok(())
    }
}
