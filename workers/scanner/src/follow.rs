//! Follows changes and due times between full scans, and requests scans of the affected topics only.

mod pending;
mod watcher;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, info, warn};
use trimtab_bus::internal::signed;
use trimtab_bus::{BusError, Lease, Store};
use trimtab_events::{Scope, Trigger};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::metrics::FollowMetrics;
use trimtab_runtime::timers;
use trimtab_runtime::worker::Failure;
use trimtab_state::internal::scans::{Retention, TargetScans};
use trimtab_state::scans::Scans;
use trimtab_target_api::{Class, Inventory, TargetError};
use uuid::Uuid;

use self::pending::PendingScans;
use self::watcher::{ReceivedChanges, collect_changes};
use crate::clean_up::warn_on_error;
use crate::due::DueIndex;
use crate::triggers::Triggers;

/// The most requested scans that may be unfinished at one time.
const MAX_IN_FLIGHT: usize = 16;
/// The number of intervals before a step is repeated that did not help: a full scan after missed changes, a watch that
/// the server refused, or a scan that left the due times unchanged.
const BACKOFF_INTERVALS: u32 = 10;
/// How often all due times are reloaded from the store.
const RELOAD_INTERVAL: Duration = Duration::from_secs(3600);

/// The dependencies and settings of a [`Follower`].
pub struct FollowerParts {
    /// Name of the target.
    pub target: String,
    /// Watches the target's metadata.
    pub inventory: Arc<dyn Inventory>,
    /// Requests scans.
    pub triggers: Triggers,
    /// Holds leases and due times.
    pub store: Arc<dyn Store>,
    /// The clock.
    pub clock: Clock,
    /// Name of this process.
    pub instance: String,
    /// How long changes are collected before their scans are requested.
    pub interval: Duration,
    /// The interval between full scans.
    pub every: Duration,
}

/// Follows the changes of one target. Several may run; only the one that holds the lease is active.
pub struct Follower {
    parts: FollowerParts,
    scans: Scans,
    due: DueIndex,
    metrics: FollowMetrics,
    state: FollowState,
}

/// The health of a [`Follower`], for health checks.
#[derive(Clone, Default)]
pub struct FollowState(Arc<std::sync::Mutex<Option<String>>>);

impl FollowState {
    /// Checks that the follower is not failing to watch for changes.
    ///
    /// # Errors
    /// With the reason why changes cannot be watched.
    pub fn check(&self) -> Result<(), String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone().map_or(Ok(()), Err)
    }

    fn set(&self, why: Option<String>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = why;
    }
}

/// A requested scan that has not ended.
struct RequestedScan {
    scan: Uuid,
    /// The shards whose due times are reloaded after the scan. `None` for a full scan.
    shards: Option<BTreeSet<String>>,
    at: Instant,
}

/// The state of the follower that holds the lease.
#[derive(Default)]
struct LeaderState {
    received: Arc<Mutex<ReceivedChanges>>,
    watch_task: Option<AbortOnDropHandle<()>>,
    /// The earliest time to set the watches again.
    watch_at: Option<Instant>,
    due_topics: PendingScans,
    /// The earliest due time of each shard.
    earliest: BTreeMap<String, i64>,
    /// The due time of each shard at the moment when it was queued for a scan.
    queued_due_ms: BTreeMap<String, i64>,
    requested: Vec<RequestedScan>,
    /// A full scan is needed, because changes may have been missed.
    needs_full_scan: bool,
    last_full_scan: Option<Instant>,
    reloaded: Option<Instant>,
}

impl Follower {
    /// Creates a follower. Start it with [`Follower::run`].
    pub fn new(parts: FollowerParts) -> Follower {
        Follower::with_metrics(parts, FollowMetrics::new())
    }

    /// [`Follower::new`] with these instruments.
    pub fn with_metrics(parts: FollowerParts, metrics: FollowMetrics) -> Follower {
        let due = DueIndex::new(parts.store.clone(), &parts.target);
        let scans = Scans::new(parts.store.clone());
        Follower { scans, due, metrics, state: FollowState::default(), parts }
    }

    fn backoff(&self) -> Duration {
        self.parts.interval * BACKOFF_INTERVALS
    }

    /// A handle to the follower's health, which stays valid while it runs.
    pub fn state(&self) -> FollowState {
        self.state.clone()
    }

    /// Runs until `stop`. Follows changes while it holds the lease, and otherwise waits for the lease.
    pub async fn run(self, stop: CancellationToken) {
        let name = format!("follow.{}", self.parts.target);
        while !stop.is_cancelled() {
            let lease = match self.parts.store.acquire(&name, &self.parts.instance, timers::lease()).await {
                Ok(lease) => lease,
                Err(e) => {
                    warn!(error = %e, "cannot acquire the follower's lease; retrying");
                    None
                }
            };
            if let Some(mut lease) = lease {
                info!(target = self.parts.target, "following changes");
                let followed = stop.run_until_cancelled(self.follow_under_lease(&mut lease)).await;
                if let Some(Err(e)) = followed {
                    warn!(error = %e, "lost the follower's lease; another process will follow changes");
                }
                self.metrics.watching.set(0.0, &[]);
                self.state.set(None);
                if let Err(e) = self.parts.store.release(lease).await {
                    warn!(error = %e, "cannot release the follower's lease; it will expire");
                }
            }
            let wait = timers::lease() / 3;
            tokio::select! { biased; () = stop.cancelled() => {}, () = tokio::time::sleep(wait) => {} }
        }
    }

    async fn follow_under_lease(&self, lease: &mut Lease) -> Result<(), Failure> {
        tokio::select! {
            biased;
            lost = self.keep_lease(lease) => Err(lost),
            never = self.run_intervals() => match never {},
        }
    }

    /// Renews the lease until it is lost, and returns the cause.
    async fn keep_lease(&self, lease: &mut Lease) -> Failure {
        let mut renewed = Instant::now();
        loop {
            tokio::time::sleep(timers::lease() / 3).await;
            match self.parts.store.renew(lease, &self.parts.instance).await {
                Ok(()) => renewed = Instant::now(),
                Err(e) if matches!(e, BusError::Conflict { .. }) || renewed.elapsed() >= timers::lease() => {
                    return e.into();
                }
                Err(e) => warn!(error = %e, "cannot renew the follower's lease; retrying"),
            }
        }
    }

    async fn run_intervals(&self) -> Infallible {
        let mut leader = LeaderState::default();
        loop {
            let started = Instant::now();
            if let Err(e) = self.run_interval(&mut leader).await {
                warn!(error = %e, "cannot request scans for all changes; retrying");
            }
            tokio::time::sleep(self.parts.interval.saturating_sub(started.elapsed())).await;
        }
    }

    /// Does the work of one interval. After an error, the next interval does the rest.
    async fn run_interval(&self, leader: &mut LeaderState) -> Result<(), Failure> {
        self.maintain_watches(leader).await;
        self.reap_finished_scans(leader).await?;
        if leader.reloaded.is_none_or(|at| at.elapsed() >= RELOAD_INTERVAL) {
            leader.earliest = self.due.earliest().await?;
            for shard in leader.queued_due_ms.keys() {
                leader.earliest.remove(shard);
            }
            leader.reloaded = Some(Instant::now());
        }
        self.queue_due_topics(leader).await?;
        self.request_scans(leader).await?;
        let oldest = [leader.received.lock().pending.since, leader.due_topics.since].into_iter().flatten().min();
        self.metrics.lag.set(oldest.map_or(0.0, |since| since.elapsed().as_secs_f64()), &[]);
        Ok(())
    }

    /// Sets the watches if there are none, and replaces them if they have ended.
    async fn maintain_watches(&self, leader: &mut LeaderState) {
        let (missed, changes) = {
            let mut received = leader.received.lock();
            (received.missed.take(), std::mem::take(&mut received.changes))
        };
        self.metrics.changes.add(changes, &[]);
        if let Some(why) = missed {
            warn!(why, "changes may have been missed; setting new watches and requesting a full scan");
            leader.watch_task = None;
        }
        if leader.watch_task.is_none() && leader.watch_at.is_none_or(|at| Instant::now() >= at) {
            match self.parts.inventory.follow().await {
                Ok(changes) => {
                    let task = tokio::spawn(collect_changes(changes, leader.received.clone()));
                    leader.watch_task = Some(AbortOnDropHandle::new(task));
                    // Only a full scan finds the changes from before the watches were set.
                    leader.needs_full_scan = true;
                    self.state.set(None);
                }
                Err(e) => self.report_watch_failure(leader, &e),
            }
        }
        self.metrics.watching.set(f64::from(u8::from(leader.watch_task.is_some())), &[]);
    }

    fn report_watch_failure(&self, leader: &mut LeaderState, error: &TargetError) {
        if error.class() != Class::Transient {
            leader.watch_at = Some(Instant::now() + self.backoff());
        }
        let why = format!("changes are found by full scans only: {error}");
        if self.state.check().as_ref().err() != Some(&why) {
            warn!(every_s = self.parts.every.as_secs(), why, "changes are not followed");
        }
        self.state.set(Some(why));
    }

    /// Removes the scans that have ended or timed out, and reloads the due times of their shards.
    async fn reap_finished_scans(&self, leader: &mut LeaderState) -> Result<(), Failure> {
        let (mut at, before) = (0, leader.requested.len());
        while let Some(requested) = leader.requested.get(at) {
            let gate = self.scans.gate(requested.scan).await?;
            if gate.is_none() && requested.at.elapsed() < self.parts.every.max(timers::lease() * 2) {
                at += 1;
                continue;
            }
            if gate.is_none() {
                let scan = requested.scan;
                warn!(%scan, "a requested scan did not end in time; requesting a full scan");
                leader.needs_full_scan = true;
                leader.requested.remove(at);
                leader.queued_due_ms.clear();
                leader.reloaded = None;
                continue;
            }
            match requested.shards.clone() {
                None => {
                    leader.earliest = self.due.earliest().await?;
                    leader.queued_due_ms.clear();
                }
                Some(shards) => {
                    for shard in &shards {
                        let first = self.due.first_ms(shard).await?;
                        let before = leader.queued_due_ms.get(shard).copied();
                        self.update_due_time(leader, shard, first, before);
                    }
                    for shard in &shards {
                        leader.queued_due_ms.remove(shard);
                    }
                }
            }
            leader.requested.remove(at);
        }
        // These scans are frequent, and a program that embeds the follower has no other clean-up.
        let of = TargetScans { scans: &self.scans, target: &self.parts.target };
        if leader.requested.len() < before {
            warn_on_error(Retention { of, now_ms: self.parts.clock.now_ms(), valid_ms: i64::MAX }.prune(false).await);
        }
        Ok(())
    }

    fn update_due_time(&self, leader: &mut LeaderState, shard: &str, first: Option<i64>, before: Option<i64>) {
        let earliest = &mut leader.earliest;
        match first {
            Some(at) if before == Some(at) => {
                warn!(
                    shard,
                    "a scan did not update the due times of this shard; check that all scanners run with --follow"
                );
                let wait = signed(self.backoff().as_millis());
                earliest.insert(shard.to_owned(), self.parts.clock.now_ms().saturating_add(wait));
            }
            Some(at) => drop(earliest.insert(shard.to_owned(), at)),
            None => drop(earliest.remove(shard)),
        }
    }

    /// Queues the topics that are due for a scan.
    async fn queue_due_topics(&self, leader: &mut LeaderState) -> Result<(), Failure> {
        let now_ms = self.parts.clock.now_ms();
        let due: Vec<String> =
            leader.earliest.iter().filter(|(_, at)| **at <= now_ms).map(|(shard, _)| shard.clone()).collect();
        for shard in due {
            let due_topics = self.due.due_topics(&shard, now_ms).await?;
            self.metrics.due.add(due_topics.topics.len() as u64, &[]);
            if due_topics.whole {
                leader.due_topics.add_shard(shard.clone());
            }
            due_topics.topics.into_iter().for_each(|topic| leader.due_topics.add_topic(shard.clone(), topic));
            if let Some(at) = leader.earliest.remove(&shard) {
                leader.queued_due_ms.insert(shard, at);
            }
        }
        Ok(())
    }

    /// Requests a full scan if one is needed, and otherwise scans of the pending resources.
    async fn request_scans(&self, leader: &mut LeaderState) -> Result<(), Failure> {
        // A full scan covers everything collected so far, but not later changes.
        let all = leader.received.lock().pending.all || leader.due_topics.all;
        let catch_up = leader.needs_full_scan || all;
        let since = leader.last_full_scan.map(|at| at.elapsed());
        let is_scheduled = since.is_none_or(|since| since >= self.parts.every);
        let full_scan_running = leader.requested.iter().any(|requested| requested.shards.is_none());
        if !full_scan_running && (is_scheduled || catch_up && since.is_none_or(|since| since >= self.backoff())) {
            leader.received.lock().pending = PendingScans::default();
            // Stays set if the request fails.
            leader.needs_full_scan = true;
            let trigger = if catch_up { Trigger::CatchUp } else { Trigger::Timer };
            let scan = self.parts.triggers.scan(Scope::default(), trigger).await?;
            self.metrics.requests.add(1, &["full"]);
            self.metrics.catch_ups.add(u64::from(catch_up), &[]);
            (leader.needs_full_scan, leader.last_full_scan, leader.due_topics) =
                (false, Some(Instant::now()), PendingScans::default());
            leader.requested.push(RequestedScan { scan, shards: None, at: Instant::now() });
            return Ok(());
        }
        // Partial scans would only wait for the full scan to end.
        if full_scan_running {
            return Ok(());
        }
        while leader.requested.len() < MAX_IN_FLIGHT {
            let changed = leader.received.lock().pending.take_batch();
            let (batch, trigger) = match changed {
                Some(batch) => (batch, Trigger::Change),
                None => match leader.due_topics.take_batch() {
                    Some(batch) => (batch, Trigger::Due),
                    None => return Ok(()),
                },
            };
            debug!(ask = ?batch, ?trigger, "requesting a scan");
            let result = self.parts.triggers.scan(batch.scope(), trigger).await;
            let shards = batch.shards();
            match result {
                Ok(scan) => leader.requested.push(RequestedScan { scan, shards: Some(shards), at: Instant::now() }),
                // An invalid name cannot be scanned by itself, so leave it to a full scan.
                Err(e @ Failure::Failed { class: Class::Invalid, .. }) => {
                    leader.needs_full_scan = true;
                    return Err(e);
                }
                Err(e) => {
                    match trigger {
                        Trigger::Due => leader.due_topics.put_back(batch),
                        _ => leader.received.lock().pending.put_back(batch),
                    }
                    return Err(e);
                }
            }
            let name = if trigger == Trigger::Due { "due" } else { "change" };
            self.metrics.requests.add(1, &[name]);
        }
        Ok(())
    }
}
