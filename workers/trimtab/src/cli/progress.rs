//! Shows the progress of a long scan on standard error, if that is a terminal.

mod inventory;

use std::convert::Infallible;
use std::io::IsTerminal;
use std::sync::Arc;
use std::time::Duration;

use indicatif::{HumanDuration, ProgressBar, ProgressFinish, ProgressStyle};
use tokio::time::{Instant, sleep};
use trimtab_events::internal::count;
use trimtab_runtime::internal::systems::Profile;
use trimtab_state::scans::Scans;
use trimtab_targets::Inventory;
use uuid::Uuid;

use self::inventory::TrackedInventory;
use crate::config::ProcessConfig;

/// A scan that ends sooner shows no progress.
const INITIAL_DELAY: Duration = Duration::from_secs(1);
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);

/// The state of a scan at one moment.
#[derive(Debug, Default)]
struct Sample {
    finished_shards: u64,
    /// 0 until the shards have been listed.
    shards: u64,
    operations: u64,
}

/// Progress of a plan in this process.
pub(super) struct PlanProgress {
    /// `None` unless standard error is a terminal.
    inventory: Option<Arc<TrackedInventory>>,
    system: &'static Profile,
}

impl PlanProgress {
    /// On a terminal, wraps the planner's inventory to count the shards that it reads.
    pub(super) fn attach(read: &mut Arc<dyn Inventory>, system: &'static Profile, is_shown: bool) -> PlanProgress {
        let inventory = (is_shown && is_enabled()).then(|| Arc::new(TrackedInventory::new(read.clone())));
        if let Some(inventory) = &inventory {
            *read = inventory.clone();
        }
        PlanProgress { inventory, system }
    }

    /// Awaits the planner's scan while showing its progress.
    pub(super) async fn show_during<T>(&self, scan: impl Future<Output = T>) -> T {
        match &self.inventory {
            Some(inventory) => show_during(scan, self.system, async || Some(inventory.sample())).await,
            None => scan.await,
        }
    }
}

/// Awaits `work` while showing the progress that scanners store for `scan`, or else for the target's current scan.
pub(super) async fn show_stored_during<T>(
    work: impl Future<Output = T>,
    scans: &Scans,
    config: &ProcessConfig,
    scan: Option<Uuid>,
) -> T {
    if !is_enabled() {
        return work.await;
    }
    // Store errors only hide the progress; `work` reports those that matter.
    let sample = async || {
        let scan = match scan {
            Some(scan) => scan,
            None => scans.leader(config.target()).await.ok()?.filter(|leader| !leader.ended)?.scan.id,
        };
        let Some(progress) = scans.progress(scan).await.ok()? else { return Some(Sample::default()) };
        let report = &progress.report;
        Some(Sample { finished_shards: report.shards, shards: progress.shards.into(), operations: report.operations })
    };
    show_during(work, config.system, sample).await
}

fn is_enabled() -> bool {
    std::io::stderr().is_terminal()
}

/// `sample` returns `None` while no scan is running.
async fn show_during<T>(
    work: impl Future<Output = T>,
    system: &Profile,
    sample: impl AsyncFn() -> Option<Sample>,
) -> T {
    tokio::select! {
        biased;
        result = work => result,
        never = refresh(system, sample) => match never {},
    }
}

/// Redraws the progress line until the future is dropped, which erases the line.
async fn refresh(system: &Profile, sample: impl AsyncFn() -> Option<Sample>) -> Infallible {
    let started = Instant::now();
    sleep(INITIAL_DELAY).await;
    let mut line: Option<ProgressBar> = None;
    loop {
        match sample().await {
            Some(sample) => {
                let line = line.get_or_insert_with(new_line);
                line.set_message(describe(&sample, started.elapsed(), system));
                line.tick();
            }
            None => line = None,
        }
        sleep(REFRESH_INTERVAL).await;
    }
}

fn new_line() -> ProgressBar {
    let style = ProgressStyle::with_template("{spinner} [{elapsed_precise}] {wide_msg}");
    ProgressBar::new_spinner()
        .with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()))
        .with_finish(ProgressFinish::AndClear)
}

/// The ETA assumes that shards are of similar size. A scan of one shard, such as a snapshot, has no known total.
fn describe(sample: &Sample, elapsed: Duration, system: &Profile) -> String {
    let Sample { finished_shards: finished, shards, operations } = *sample;
    let mut parts = Vec::new();
    if shards > 1 {
        parts.push(format!("{finished} of {}", count(shards, system.shard)));
        if (1..shards).contains(&finished) {
            let remaining = elapsed.mul_f64((shards - finished) as f64 / finished as f64);
            parts.push(format!("ETA {}", HumanDuration(remaining)));
        }
    }
    if operations > 0 {
        parts.push(count(operations, "metadata operation"));
    }
    if parts.is_empty() { "Scanning".to_owned() } else { format!("Scanning: {}", parts.join(", ")) }
}

#[cfg(test)]
mod tests {
    use trimtab_runtime::internal::systems::PULSAR;

    use super::*;

    fn after_10_minutes(finished_shards: u64, shards: u64, operations: u64) -> String {
        describe(&Sample { finished_shards, shards, operations }, Duration::from_secs(600), PULSAR)
    }

    #[test]
    fn eta_extrapolates_from_the_finished_shards() {
        assert_eq!(
            after_10_minutes(10, 40, 900),
            "Scanning: 10 of 40 namespaces, ETA 30 minutes, 900 metadata operations"
        );
    }

    #[test]
    fn no_eta_without_a_finished_shard_or_a_total() {
        assert_eq!(after_10_minutes(0, 40, 0), "Scanning: 0 of 40 namespaces");
        assert_eq!(after_10_minutes(0, 1, 1), "Scanning: 1 metadata operation");
        assert_eq!(after_10_minutes(0, 0, 0), "Scanning");
    }
}
