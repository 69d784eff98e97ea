//! Polls the gauges that no event updates: queue depths, readiness checks, and whether a safety limit stopped the last
//! scan. Needs no permissions beyond those of the readiness checks.

mod disks;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::MissedTickBehavior;
use trimtab_bus::{Bus, Role};
use trimtab_runtime::internal::TARGET_STOPPED;
use trimtab_runtime::metrics;
use trimtab_state::internal::Stops;
use trimtab_state::scans::Scans;

pub(crate) use self::disks::poll_disks;
use crate::http::{Check, judge};

const POLL_INTERVAL: Duration = Duration::from_secs(15);

/// The sources of the polled gauges.
pub(crate) struct GaugePoller {
    pub(crate) bus: Arc<dyn Bus>,
    /// The queues that this process is permitted to inspect.
    pub(crate) queues: Vec<Role>,
    /// The scan state and the target's name, if this process may read the store.
    pub(crate) scans: Option<(Scans, String)>,
    /// Whether `follow.enabled` is in effect.
    pub(crate) follows: bool,
    pub(crate) checks: Vec<Check>,
    /// The value of the label `target`.
    pub(crate) label: Option<String>,
}

impl GaugePoller {
    /// A poller of only these checks.
    pub(crate) fn of_checks(bus: Arc<dyn Bus>, checks: Vec<Check>) -> GaugePoller {
        GaugePoller { bus, queues: Vec::new(), scans: None, follows: false, checks, label: None }
    }

    /// Updates the gauges forever. A gauge that cannot be read keeps its last value; the checks show the failure.
    pub(crate) async fn run(self) {
        let [depth, check, stopped] = [&metrics::QUEUE, &metrics::CHECK, &metrics::SCAN_STOPPED]
            .map(|metric| metric.gauge().for_target(self.label.as_deref()));
        let mut ticks = tokio::time::interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            for (name, result) in judge(&self.checks).await {
                check.set(f64::from(u8::from(result.is_ok())), &[name]);
            }
            for role in &self.queues {
                if let Ok(events) = self.bus.depth(*role).await {
                    depth.set(events as f64, &[role.name()]);
                }
            }
            if let Some((scans, target)) = &self.scans
                && let Ok(is_stopped) = scans.stopped(target, self.follows).await
            {
                stopped.set(f64::from(u8::from(is_stopped)), &[]);
            }
        }
    }
}

/// Updates the gauge of a stopped target forever. The process must be permitted to read the protections.
pub(crate) async fn poll_stop(scans: Scans, target: String, label: Option<String>) {
    let gauge = TARGET_STOPPED.gauge().for_target(label.as_deref());
    loop {
        if let Ok(stop) = Stops(&scans).latest(&target).await {
            gauge.set(f64::from(u8::from(stop.is_some())), &[]);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod export_tests;
