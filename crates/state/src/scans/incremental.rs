//! Applies the safety limits to incremental scans. Between two full scans, all of them together may propose as much as
//! one full scan.

use serde::{Deserialize, Serialize};
use trimtab_events::{Proposed, ScanReport, key_of};
use trimtab_runtime::worker::Failure;
use uuid::Uuid;

use super::limits::check_incremental_caps;
use super::{Gate, Scans};
use crate::caps::Caps;

/// The totals of the last full scan, and what incremental scans have proposed since. Incremental scans are those that
/// `--follow` triggers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Baseline {
    /// The id of the full scan.
    pub scan: Uuid,
    /// The number of user topics or subscribers that `max_share` refers to.
    pub user_topics: u64,
    /// The bytes in all closed ledgers, for one replica.
    pub bytes: u64,
    /// The sum of the proposals of all incremental scans that no safety limit stopped.
    pub followed: Proposed,
    /// The last incremental scan and its contribution to `followed`.
    pub last: Option<(Uuid, Proposed)>,
}

impl Baseline {
    /// The proposals of all incremental scans except `scan`, which may be finishing for a second time.
    fn others(&self, scan: Uuid) -> Proposed {
        let of = self.last.filter(|(last, _)| *last == scan).map(|(_, part)| part).unwrap_or_default();
        Proposed {
            acts: self.followed.acts.saturating_sub(of.acts),
            ledgers: self.followed.ledgers.saturating_sub(of.ledgers),
            bytes: self.followed.bytes.saturating_sub(of.bytes),
        }
    }
}

impl Scans {
    /// The baseline for the incremental scans of a target.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn baseline(&self, target: &str) -> Result<Option<Baseline>, Failure> {
        Ok(self.get(&baseline_key(target)).await?.map(|(baseline, _)| baseline))
    }

    /// Replaces the baseline after a full scan. Earlier proposals no longer count towards the limits.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn set_baseline(&self, target: &str, baseline: &Baseline) -> Result<(), Failure> {
        self.put(&baseline_key(target), baseline).await
    }

    /// Checks an incremental scan against the safety limits. Returns why the scan must be stopped; otherwise adds its
    /// proposals to the baseline.
    ///
    /// # Errors
    /// If the store fails. The proposals may or may not have been added, and the call can be repeated safely.
    pub async fn check_incremental_scan(&self, report: &ScanReport, caps: &Caps) -> Result<Option<String>, Failure> {
        if report.proposed == Proposed::default() {
            return Ok(None);
        }
        // Whatever stopped the full scan may also be the cause of these proposals.
        if let Some(baseline) = self.baseline(&report.target).await?.filter(|baseline| !baseline.scan.is_nil()) {
            match self.gate(baseline.scan).await?.as_ref().map(Gate::closed) {
                Some(None) => {}
                Some(Some(why)) => {
                    let scan = baseline.scan;
                    return Ok(Some(format!("incremental scans are blocked while full scan {scan} is stopped: {why}")));
                }
                None => return Ok(Some("the last full scan has not finished".to_owned())),
            }
        }
        self.update_or_default(&baseline_key(&report.target), |baseline: &mut Baseline| {
            let (scan, others) = (report.scan.id, baseline.others(report.scan.id));
            let stopped = check_incremental_caps(report, baseline, others, caps);
            let part = if stopped.is_some() { Proposed::default() } else { report.proposed };
            baseline.followed = others.and(part);
            baseline.last = Some((scan, part));
            stopped
        })
        .await
    }
}

fn baseline_key(target: &str) -> String {
    format!("last/{}", key_of(target, "whole"))
}
