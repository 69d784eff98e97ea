//! Counts and reports the progress of a run.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use crate::dir_run::DirRun;
use crate::report::DirProgress;

const REPORT_INTERVAL: Duration = Duration::from_millis(500);
const PHASES: [&str; 4] = ["plan", "verify", "flush", "done"];

/// Runs `work` while a separate thread reports the progress to `observer`.
pub(crate) fn run_with_progress<T: Send>(
    runs: &[DirRun],
    observer: &(dyn Fn(&[DirProgress]) + Sync),
    work: impl FnOnce() -> T + Send,
) -> T {
    let started = Instant::now();
    let report = || {
        let progress: Vec<_> = runs.iter().map(|run| progress(run, started)).collect();
        if !progress.is_empty() {
            observer(&progress);
        }
    };
    let (done, wait) = mpsc::channel::<()>();
    let result = std::thread::scope(|scope| {
        scope.spawn(|| {
            while let Err(mpsc::RecvTimeoutError::Timeout) = wait.recv_timeout(REPORT_INTERVAL) {
                report();
            }
            drop(wait);
        });
        let result = work();
        drop(done);
        result
    });
    report();
    result
}

fn progress(run: &DirRun, started: Instant) -> DirProgress {
    let get = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    let counters = &run.counters;
    let (read, total) = (run.control.bytes(), get(&counters.bytes_total));
    let bytes = (read + get(&counters.bytes_remembered)).min(total);
    let seconds = started.elapsed().as_secs_f64().max(0.001);
    let rate = read as f64 / seconds;
    DirProgress {
        path: run.dir().path.clone(),
        phase: PHASES[counters.phase.load(Ordering::Relaxed).min(PHASES.len() - 1)],
        bytes: (bytes, total),
        segments: (get(&counters.segments), get(&counters.segments_total)),
        partitions: (get(&counters.partitions), get(&counters.partitions_total)),
        failed: get(&counters.failed),
        bytes_per_second: rate as u64,
        seconds_left: (rate >= 1.0).then(|| ((total - bytes) as f64 / rate).ceil() as u64),
    }
}

pub(crate) fn set_phase(runs: &[DirRun], phase: usize) {
    for run in runs {
        run.counters.phase.store(phase, Ordering::Relaxed);
    }
}
