//! When a target last had due work, and when that last advanced. Times need no sizes and no earlier sample.

use trimtab_events::{Outcome, ScanReport, Status, Verdict};

use super::{Declaration, Gauge, Kind, Label, Metrics, Values};

/// Also without `[targets]`, because an audit worker serves all targets and may not have their configuration.
const TARGET: &[Label] = &[Label { name: "target", values: Values::Few("the target's name") }];

pub(super) static WORK_DUE: Declaration = Declaration {
    name: "trimtab.work.due.timestamp",
    kind: Kind::Gauge,
    unit: "s",
    labels: TARGET,
    says: "Unix time at which a scan of any scope last proposed an action.",
};

pub(super) static WORK_DONE: Declaration = Declaration {
    name: "trimtab.work.done.timestamp",
    kind: Kind::Gauge,
    unit: "s",
    labels: TARGET,
    says: "Unix time at which an action last had its effect, or a complete full scan proposed none.",
};

pub(super) struct WorkTimes {
    due: Gauge,
    done: Gauge,
}

impl WorkTimes {
    pub(super) fn new() -> WorkTimes {
        WorkTimes { due: WORK_DUE.gauge(), done: WORK_DONE.gauge() }
    }

    pub(super) fn record_outcome(&self, outcome: &Outcome) {
        let is_done = outcome.status == Status::Done && outcome.verdict != Verdict::Mark;
        if is_done || outcome.freed_count() > 0 || outcome.freed_bytes > 0 {
            self.done.set((outcome.ended_ms / 1000) as f64, &[&outcome.target]);
        }
    }
}

/// Records whether a scan of any scope found due work.
pub fn record_due_work(metrics: &Metrics, report: &ScanReport) {
    let gauge = match report.proposed.acts {
        1.. => &metrics.work.due,
        0 if report.scope.is_all() && report.complete && report.stopped.is_none() => &metrics.work.done,
        0 => return,
    };
    gauge.set((report.ended_ms / 1000) as f64, &[&report.target]);
}
