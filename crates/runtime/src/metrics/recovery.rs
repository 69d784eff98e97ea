//! The instruments of Kafka log recovery.

use trimtab_recovery::DirProgress;

use super::catalog::{
    RECOVERY_DONE, RECOVERY_PARTITIONS, RECOVERY_PARTITIONS_DONE, RECOVERY_RATE, RECOVERY_READ, RECOVERY_REFUSED,
    RECOVERY_REMAINING, RECOVERY_RUNS, RECOVERY_SEGMENTS, RECOVERY_SEGMENTS_DONE, RECOVERY_SIZE, RECOVERY_VERIFIED,
};
use super::{Counter, Declaration, Gauge};

/// The instruments of a recovering process and of recovery workers.
pub struct RecoveryMetrics {
    /// [`RECOVERY_READ`].
    pub read: Counter,
    segments: Counter,
    reports: Counter,
    runs: Counter,
    gauges: Vec<(Gauge, ProgressValue)>,
}

/// Extracts one gauge value from the progress of a log directory, if it is known.
type ProgressValue = fn(&DirProgress) -> Option<u64>;

static PROGRESS: [(&Declaration, ProgressValue); 8] = [
    (&RECOVERY_DONE, |dir| Some(dir.bytes.0)),
    (&RECOVERY_SIZE, |dir| Some(dir.bytes.1)),
    (&RECOVERY_SEGMENTS_DONE, |dir| Some(dir.segments.0)),
    (&RECOVERY_SEGMENTS, |dir| Some(dir.segments.1)),
    (&RECOVERY_PARTITIONS_DONE, |dir| Some(dir.partitions.0)),
    (&RECOVERY_PARTITIONS, |dir| Some(dir.partitions.1)),
    (&RECOVERY_RATE, |dir| Some(dir.bytes_per_second)),
    (&RECOVERY_REMAINING, |dir| dir.seconds_left),
];

impl RecoveryMetrics {
    /// Creates the instruments on the global meter.
    pub fn new() -> RecoveryMetrics {
        RecoveryMetrics {
            read: RECOVERY_READ.counter(),
            segments: RECOVERY_VERIFIED.counter(),
            reports: RECOVERY_REFUSED.counter(),
            runs: RECOVERY_RUNS.counter(),
            gauges: PROGRESS.iter().map(|(declaration, of)| (declaration.gauge(), *of)).collect(),
        }
    }

    /// Counts a verified segment. `by` is `here` or `worker`.
    pub fn verified(&self, by: &'static str) {
        self.segments.add(1, &[by]);
    }

    /// Counts a rejected worker report.
    pub fn refused(&self, why: &'static str) {
        self.reports.add(1, &[why]);
    }

    /// Counts a finished run.
    pub fn ended(&self, outcome: &'static str) {
        self.runs.add(1, &[outcome]);
    }

    /// Updates the progress gauges.
    pub fn progress(&self, dirs: &[DirProgress]) {
        for dir in dirs {
            let path = dir.path.display().to_string();
            for (gauge, of) in &self.gauges {
                if let Some(value) = of(dir) {
                    gauge.set(value as f64, &[&path]);
                }
            }
        }
    }
}

impl Default for RecoveryMetrics {
    fn default() -> Self {
        RecoveryMetrics::new()
    }
}
