//! The instruments of the scanner, decider, executor and follower.

use trimtab_bus::Role;
use trimtab_events::{Outcome, Status};

use super::catalog::{
    BEYOND, BEYOND_RULE, DEAD, DECISIONS, EVENTS, FOLLOW_CATCH_UPS, FOLLOW_CHANGES, FOLLOW_DUE, FOLLOW_LAG,
    FOLLOW_REQUESTS, FOLLOW_WATCHING, FREED, HANDLE, LEDGERS, OPERATIONS, OUTCOMES, SCAN_ACTS, SCAN_CANDIDATES,
    SCAN_COMPLETE, SCAN_INTERVAL, SCAN_PROPOSED, SCAN_SEEN, SCAN_TOPICS, SCAN_UNKNOWN, SCANS, SKIP_REASONS, SKIPPED,
};
use super::work::WorkTimes;
use super::{Counter, Gauge, Histogram};

/// The instruments of the workers.
pub struct Metrics {
    /// [`OPERATIONS`].
    pub operations: Counter,
    /// [`SCAN_TOPICS`].
    pub topics: Counter,
    /// [`SCAN_UNKNOWN`].
    pub unknown: Counter,
    /// [`SCAN_CANDIDATES`].
    pub candidates: Counter,
    /// [`SCANS`].
    pub scans: Counter,
    /// [`DECISIONS`].
    pub decisions: Counter,
    /// [`DEAD`].
    pub dead: Counter,
    /// [`EVENTS`].
    pub events: Counter,
    /// [`HANDLE`].
    pub handle: Histogram,
    outcomes: Counter,
    skipped: Counter,
    beyond: Counter,
    ledgers: Counter,
    bytes: Counter,
    interval: Gauge,
    complete: Gauge,
    seen: Gauge,
    proposed: Gauge,
    acts: Gauge,
    pub(super) work: WorkTimes,
}

impl Metrics {
    /// Creates the instruments on the global meter.
    pub fn new() -> Metrics {
        Metrics::for_target(None)
    }

    /// Creates the instruments, with the label `target` on the gauges if a name is given.
    pub fn for_target(target: Option<&str>) -> Metrics {
        Metrics {
            interval: SCAN_INTERVAL.gauge().for_target(target),
            operations: OPERATIONS.counter(),
            topics: SCAN_TOPICS.counter(),
            unknown: SCAN_UNKNOWN.counter(),
            candidates: SCAN_CANDIDATES.counter(),
            scans: SCANS.counter(),
            decisions: DECISIONS.counter(),
            dead: DEAD.counter(),
            events: EVENTS.counter(),
            handle: HANDLE.histogram(),
            outcomes: OUTCOMES.counter(),
            skipped: SKIPPED.counter(),
            beyond: BEYOND.counter(),
            ledgers: LEDGERS.counter(),
            bytes: FREED.counter(),
            complete: SCAN_COMPLETE.gauge().for_target(target),
            seen: SCAN_SEEN.gauge().for_target(target),
            proposed: SCAN_PROPOSED.gauge().for_target(target),
            work: WorkTimes::new(),
            acts: SCAN_ACTS.gauge().for_target(target),
        }
    }

    /// Initialises the event counters of a role to 0.
    pub fn init_role(&self, role: Role) {
        [&self.events, &self.dead].into_iter().for_each(|counter| counter.init_series(Some(role.name())));
    }

    /// Sets the interval between full scans, and resets the time of the last complete one to 0. Call this when a
    /// scanner starts.
    pub fn set_scan_interval(&self, every: Option<std::time::Duration>) {
        self.interval.set(every.unwrap_or_default().as_secs_f64(), &[]);
        self.complete.set(0.0, &[]);
    }

    /// Records the report of a full scan.
    pub fn record_full_scan(&self, report: &trimtab_events::ScanReport) {
        self.seen.set(report.bytes as f64, &[]);
        self.proposed.set(report.proposed.bytes as f64, &[]);
        self.acts.set(report.proposed.acts as f64, &[]);
        if report.complete && report.stopped.is_none() {
            self.complete.set((report.ended_ms / 1000) as f64, &[]);
        }
    }

    /// Counts an outcome.
    pub fn outcome(&self, outcome: &Outcome) {
        self.work.record_outcome(outcome);
        self.outcomes.add(1, &[outcome.status.name()]);
        if outcome.status == Status::Skipped {
            let rule = outcome.reasons.first().map(|reason| &*reason.rule).unwrap_or_default();
            self.skipped.add(1, &[SKIP_REASONS.into_iter().find(|why| *why == rule).unwrap_or("other")]);
        }
        self.beyond.add(u64::from(outcome.reasons.iter().any(|reason| reason.rule == BEYOND_RULE)), &[]);
        self.ledgers.add(outcome.freed_count(), &[]);
        self.bytes.add(u64::try_from(outcome.freed_bytes).unwrap_or(0), &[]);
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Metrics::new()
    }
}

/// The instruments of the follower, which watches for metadata changes.
pub struct FollowMetrics {
    /// [`FOLLOW_CHANGES`].
    pub changes: Counter,
    /// [`FOLLOW_DUE`].
    pub due: Counter,
    /// [`FOLLOW_REQUESTS`].
    pub requests: Counter,
    /// [`FOLLOW_CATCH_UPS`].
    pub catch_ups: Counter,
    /// [`FOLLOW_WATCHING`].
    pub watching: Gauge,
    /// [`FOLLOW_LAG`].
    pub lag: Gauge,
}

impl FollowMetrics {
    /// Creates the instruments on the global meter, with `watching` at 0.
    pub fn new() -> FollowMetrics {
        FollowMetrics::for_target(None)
    }

    /// [`FollowMetrics::new`], with the label `target` on the gauges if a name is given.
    pub fn for_target(target: Option<&str>) -> FollowMetrics {
        let watching = FOLLOW_WATCHING.gauge().for_target(target);
        watching.set(0.0, &[]);
        FollowMetrics {
            changes: FOLLOW_CHANGES.counter(),
            due: FOLLOW_DUE.counter(),
            requests: FOLLOW_REQUESTS.counter(),
            catch_ups: FOLLOW_CATCH_UPS.counter(),
            watching,
            lag: FOLLOW_LAG.gauge().for_target(target),
        }
    }
}

impl Default for FollowMetrics {
    fn default() -> Self {
        FollowMetrics::new()
    }
}
