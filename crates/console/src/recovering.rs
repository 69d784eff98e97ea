//! Recoveries that go on: what they say of themselves, and whether they still do.

use std::collections::HashMap;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use super::Console;
use super::views::{ProgressView, RecoveryView};
use trimtab_recovery_worker::RecoveryProgress;
use trimtab_runtime::worker::Failure;

/// A recovery says something each second; after so long without a word it is not believed to go on.
const SILENT: Duration = Duration::from_secs(10);
/// How long what was read is shown to all who look.
const AGAIN: Duration = Duration::from_millis(500);

/// What was read last.
#[derive(Default)]
pub(super) struct Watched(Mutex<State>);

#[derive(Default)]
struct State {
    read: Option<(Instant, Vec<RecoveryView>)>,
    /// When each run was first seen as it is: clocks of other hosts are not compared where it is seen to change.
    heard: HashMap<(Uuid, String), (i64, Instant, bool)>,
}

impl State {
    /// For how long nothing was heard of it.
    fn silence(&mut self, progress: &RecoveryProgress, now_ms: i64) -> Duration {
        let now = Instant::now();
        let key = (progress.run, progress.log_dir.clone());
        let (at_ms, since, changed) = self.heard.entry(key).or_insert((progress.at_ms, now, false));
        if *at_ms != progress.at_ms {
            (*at_ms, *since, *changed) = (progress.at_ms, now, true);
        }
        let by_clock = Duration::from_millis(u64::try_from(now_ms - progress.at_ms).unwrap_or(0));
        if *changed { now - *since } else { by_clock.max(now - *since) }
    }
}

impl Console {
    /// What recoveries say of themselves, the newest first.
    pub(super) async fn recovering(&self) -> Result<Vec<RecoveryView>, Failure> {
        let mut state = self.recovering.0.lock().await;
        if let Some((at, known)) = &state.read
            && at.elapsed() < AGAIN
        {
            return Ok(known.clone());
        }
        let mut all = self.parts.recoveries.read().await?;
        all.sort_by(|a, b| (b.stand.started_ms, &a.host, &a.log_dir).cmp(&(a.stand.started_ms, &b.host, &b.log_dir)));
        state.heard.retain(|(run, dir), _| all.iter().any(|one| one.run == *run && one.log_dir == *dir));
        let now_ms = self.parts.clock.now_ms();
        let views: Vec<RecoveryView> = all
            .into_iter()
            .map(|progress| {
                let silence = state.silence(&progress, now_ms);
                view(progress, silence)
            })
            .collect();
        state.read = Some((Instant::now(), views.clone()));
        Ok(views)
    }
}

fn view(progress: RecoveryProgress, silence: Duration) -> RecoveryView {
    let RecoveryProgress { run, host, log_dir, state, mut stand, at_ms } = progress;
    let silent_s = (state.is_none() && silence >= SILENT).then_some(silence.as_secs());
    let is = match (&state, silent_s) {
        (Some(state), _) => state.clone(),
        (None, Some(_)) => "no word".to_owned(),
        (None, None) => "under way".to_owned(),
    };
    stand.seconds_left = stand.seconds_left.filter(|_| silent_s.is_none());
    RecoveryView {
        host,
        log_dir,
        run: run.to_string(),
        state: is,
        at_ms,
        segments: stand.segments[0],
        cut_bytes: None,
        partitions: std::collections::BTreeMap::new(),
        why: stand.errors.first().cloned().unwrap_or_default(),
        progress: Some(ProgressView { stand, silent_s }),
    }
}
