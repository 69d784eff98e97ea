//! Recoveries of Kafka log directories.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;
use trimtab_recovery_worker::LogDirProgress;
use trimtab_runtime::worker::Failure;

use crate::Console;
use crate::audit_index::Recovery;

/// The maximum number of log directories listed.
const MAX_LOG_DIRS: usize = 200;

/// A running or finished recovery of a Kafka log directory.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(crate) struct RecoveryView {
    /// The host.
    pub(crate) host: String,
    /// The log directory.
    pub(crate) log_dir: String,
    /// The ID of the run.
    pub(crate) run: String,
    /// The result; `under way` while running; `no word` if a running recovery has not reported for 10 s; empty while
    /// only partition results are recorded.
    pub(crate) state: String,
    /// The time of the latest record or progress report, in milliseconds since the Unix epoch.
    pub(crate) at_ms: i64,
    /// Segments verified.
    pub(crate) segments: u64,
    /// Bytes that were truncated from the logs and saved separately; absent if the audit log has no record.
    pub(crate) cut_bytes: Option<u64>,
    /// The number of partitions that were not clean, by state.
    pub(crate) partitions: BTreeMap<String, u64>,
    /// The first error or warning.
    pub(crate) why: String,
    /// The latest progress report, if the run publishes its progress to this console.
    pub(crate) progress: Option<ProgressView>,
}

/// A run's progress report for one log directory.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(crate) struct ProgressView {
    /// The progress counters.
    #[serde(flatten)]
    pub(crate) counters: LogDirProgress,
    /// Seconds since the last report; present only once the run is overdue.
    pub(crate) silent_s: Option<u64>,
}

impl From<Recovery> for RecoveryView {
    fn from(recovery: Recovery) -> RecoveryView {
        let Recovery { at_ms, run, host, log_dir, state, segments, cut_bytes, why, partitions, .. } = recovery;
        RecoveryView { host, log_dir, run, state, at_ms, segments, cut_bytes, partitions, why, progress: None }
    }
}

impl Console {
    pub(crate) async fn recoveries(&self) -> Result<Vec<RecoveryView>, Failure> {
        let records = self.audit_index.clone();
        let found = self.blocking(move || records.recoveries(MAX_LOG_DIRS)).await?;
        let mut recorded: Vec<RecoveryView> = found.into_iter().map(RecoveryView::from).collect();
        let mut all = Vec::new();
        // A recorded result takes precedence; the run's last progress report is attached to it.
        for running in self.recovery_progress().await? {
            let same = |one: &&mut RecoveryView| one.run == running.run && one.log_dir == running.log_dir;
            match recorded.iter_mut().find(same) {
                Some(known) if !known.state.is_empty() => known.progress = running.progress,
                _ => all.push(running),
            }
        }
        recorded.retain(|known| all.iter().all(|running| running.run != known.run || running.log_dir != known.log_dir));
        all.extend(recorded);
        Ok(all)
    }
}
