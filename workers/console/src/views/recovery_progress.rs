//! The progress of running recoveries, and detection of runs that have stopped reporting.

use std::collections::HashMap;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use super::{ProgressView, RecoveryView};
use crate::Console;
use trimtab_recovery_worker::RecoveryProgress;
use trimtab_runtime::worker::Failure;

/// A run reports every second. After this long without a report it is presumed dead.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the progress is cached for all readers.
const CACHE_TTL: Duration = Duration::from_millis(500);

/// The cached progress reports.
#[derive(Default)]
pub(crate) struct ProgressCache(Mutex<State>);

#[derive(Default)]
struct State {
    read: Option<(Instant, Vec<RecoveryView>)>,
    /// For each run: the time in its last report, when this process first saw that report, and whether the report has
    /// ever changed. Once it has, the remote clock is no longer compared with the local one.
    last_reports: HashMap<(Uuid, String), (i64, Instant, bool)>,
}

impl State {
    /// The time since the run's last report.
    fn report_age(&mut self, progress: &RecoveryProgress, now_ms: i64) -> Duration {
        let now = Instant::now();
        let key = (progress.run, progress.log_dir.clone());
        let (at_ms, since, changed) = self.last_reports.entry(key).or_insert((progress.at_ms, now, false));
        if *at_ms != progress.at_ms {
            (*at_ms, *since, *changed) = (progress.at_ms, now, true);
        }
        let by_clock = Duration::from_millis(u64::try_from(now_ms - progress.at_ms).unwrap_or(0));
        if *changed { now - *since } else { by_clock.max(now - *since) }
    }
}

impl Console {
    /// The progress of each recovery, newest first.
    pub(super) async fn recovery_progress(&self) -> Result<Vec<RecoveryView>, Failure> {
        let mut state = self.recovery_cache.0.lock().await;
        if let Some((at, known)) = &state.read
            && at.elapsed() < CACHE_TTL
        {
            return Ok(known.clone());
        }
        let mut all = self.parts.recoveries.read().await?;
        all.sort_by(|a, b| (b.stand.started_ms, &a.host, &a.log_dir).cmp(&(a.stand.started_ms, &b.host, &b.log_dir)));
        state.last_reports.retain(|(run, dir), _| all.iter().any(|one| one.run == *run && one.log_dir == *dir));
        let now_ms = self.parts.clock.now_ms();
        let views: Vec<RecoveryView> = all
            .into_iter()
            .map(|progress| {
                let report_age = state.report_age(&progress, now_ms);
                view(progress, report_age)
            })
            .collect();
        state.read = Some((Instant::now(), views.clone()));
        Ok(views)
    }
}

fn view(progress: RecoveryProgress, report_age: Duration) -> RecoveryView {
    let RecoveryProgress { run, host, log_dir, state, stand: mut counters, at_ms } = progress;
    let silent_s = (state.is_none() && report_age >= HEARTBEAT_TIMEOUT).then_some(report_age.as_secs());
    let status = match (&state, silent_s) {
        (Some(state), _) => state.clone(),
        (None, Some(_)) => "no word".to_owned(),
        (None, None) => "under way".to_owned(),
    };
    counters.seconds_left = counters.seconds_left.filter(|_| silent_s.is_none());
    RecoveryView {
        host,
        log_dir,
        run: run.to_string(),
        state: status,
        at_ms,
        segments: counters.segments[0],
        cut_bytes: None,
        partitions: std::collections::BTreeMap::new(),
        why: counters.errors.first().cloned().unwrap_or_default(),
        progress: Some(ProgressView { counters, silent_s }),
    }
}
