//! Shows the progress of a long scan and of its actions on standard error, if that is a terminal.

mod apply;
mod inventory;

use std::convert::Infallible;
use std::io::IsTerminal;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use indicatif::{HumanDuration, ProgressBar, ProgressFinish, ProgressStyle};
use tokio::time::{Instant, sleep};
use trimtab_events::internal::count;
use trimtab_runtime::internal::systems::Profile;
use trimtab_state::scans::Scans;
use trimtab_targets::Inventory;
use uuid::Uuid;

pub(super) use self::apply::ApplyProgress;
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
        let started = Instant::now();
        match &self.inventory {
            Some(inventory) => {
                show_during(scan, async || Some(describe(&inventory.sample(), started.elapsed(), self.system))).await
            }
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
    let leader = async || scans.leader(config.target()).await.ok().flatten();
    let (started, executing_since) = (Instant::now(), OnceLock::new());
    let earlier = leader().await.filter(|leader| leader.ended).map(|leader| leader.scan.id);
    let describe_stored = async || {
        let id = match scan {
            Some(scan) => scan,
            None => leader().await.map(|leader| leader.scan.id).filter(|id| Some(*id) != earlier)?,
        };
        if let Some(gate) = scans.gate(id).await.ok()? {
            let total = Some(gate.proposed.acts).filter(|acts| *acts > 0 && gate.closed().is_none())?;
            let finished = scans.tally(id).await.ok()?.outcomes();
            let (since, before) = executing_since.get_or_init(|| (Instant::now(), finished));
            return Some(describe_actions(*before..finished, total, since.elapsed()));
        }
        let sample = scans.progress(id).await.ok()?.map(|progress| Sample {
            finished_shards: progress.report.shards,
            shards: progress.shards.into(),
            operations: progress.report.operations,
        });
        Some(describe(&sample.unwrap_or_default(), started.elapsed(), config.system))
    };
    let prefix = config.section_name().map(|name| format!("{name}: ")).unwrap_or_default();
    show_during(work, async || describe_stored().await.map(|text| format!("{prefix}{text}"))).await
}

fn is_enabled() -> bool {
    std::io::stderr().is_terminal()
}

/// `message` returns `None` while there is nothing to show.
async fn show_during<T>(work: impl Future<Output = T>, message: impl AsyncFn() -> Option<String>) -> T {
    tokio::select! {
        biased;
        result = work => result,
        never = refresh(message) => match never {},
    }
}

/// Redraws the progress line until the future is dropped, which erases the line.
async fn refresh(message: impl AsyncFn() -> Option<String>) -> Infallible {
    sleep(INITIAL_DELAY).await;
    let mut line: Option<ProgressBar> = None;
    loop {
        match message().await {
            Some(message) => {
                let line = line.get_or_insert_with(new_line);
                line.set_message(message);
                line.tick();
            }
            None => line = None,
        }
        sleep(REFRESH_INTERVAL).await;
    }
}

fn new_line() -> ProgressBar {
    let style = ProgressStyle::with_template("{spinner} [{elapsed_precise}] {wide_msg}");
    crate::terminal::add_progress(ProgressBar::new_spinner())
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

/// `finished` has the number of outcomes at the start and at the end of `elapsed`.
fn describe_actions(finished: Range<u64>, total: u64, elapsed: Duration) -> String {
    let text = format!("Executing: {} of {}", finished.end.min(total), count(total, "action"));
    if finished.is_empty() || finished.end >= total {
        return text;
    }
    let remaining = elapsed.mul_f64((total - finished.end) as f64 / (finished.end - finished.start) as f64);
    format!("{text}, ETA {}", HumanDuration(remaining))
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
    fn eta_of_actions_extrapolates_from_the_observed_ones() {
        let minute = Duration::from_secs(60);
        assert_eq!(describe_actions(5..15, 65, minute), "Executing: 15 of 65 actions, ETA 5 minutes");
        assert_eq!(describe_actions(5..5, 65, minute), "Executing: 5 of 65 actions");
    }

    #[test]
    fn no_eta_without_a_finished_shard_or_a_total() {
        assert_eq!(after_10_minutes(0, 40, 0), "Scanning: 0 of 40 namespaces");
        assert_eq!(after_10_minutes(0, 1, 1), "Scanning: 1 metadata operation");
        assert_eq!(after_10_minutes(0, 0, 0), "Scanning");
    }
}
