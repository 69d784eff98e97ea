//! The allowance of a target. Between two full scans, all triggered scans together may propose as much as one scan.

use serde::{Deserialize, Serialize};
use trimtab_events::internal::shares::{AffectedResources, ResourceCounts, ResourceShares};
use trimtab_events::{Proposed, ScanReport, Verdict, key_of};
use trimtab_policy::mutant;
use trimtab_runtime::clock::timestamp;
use trimtab_runtime::worker::Failure;
use uuid::Uuid;

use super::limits::{Resources, check_share, check_totals, check_volume};
use super::listed::ListedAction;
use super::recent::{ScanState, TargetScans};
use super::record::ScanKind;
use super::{Gate, Scans};
use crate::caps::Caps;

/// The totals of the last full scan, and what incremental scans have proposed since. Incremental scans are those that
/// alerts, webhooks, revisits and `--follow` trigger.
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
        let resources = Resources { total: 0, by_kind: None };
        let spending = Spending { report, kind: ScanKind::Followed, resources, actions: &[], period_ms: i64::MAX };
        TargetScans { scans: self, target: &report.target }.spend_allowance(&spending, caps).await
    }
}

/// The stored form, which earlier releases read as a [`Baseline`].
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Allowance {
    #[serde(flatten)]
    baseline: Baseline,
    /// The fencing token of the full scan.
    fence: u64,
    /// The start of the period.
    since_ms: Option<i64>,
    scanned: Option<ResourceCounts>,
    affected: AffectedResources,
    /// The scope of all scans that count, if that is one topic.
    only_topic: Option<String>,
}

/// A scan that uses the allowance.
#[doc(hidden)]
pub struct Spending<'a> {
    /// Its proposals include side effects.
    pub report: &'a ScanReport,
    pub kind: ScanKind,
    pub resources: Resources,
    pub actions: &'a [ListedAction],
    /// The time after which the allowance is renewed without a full scan.
    pub period_ms: i64,
}

impl Allowance {
    /// Adds a scan, or returns why it does not fit.
    fn spend(&mut self, spending: &Spending<'_>, caps: &Caps) -> Option<String> {
        let Spending { report, period_ms, .. } = *spending;
        let since_ms = self.since_ms.get_or_insert(report.ended_ms);
        if report.ended_ms.saturating_sub(*since_ms) >= period_ms || mutant!(RenewAllowance) {
            *since_ms = report.ended_ms;
            (self.baseline.followed, self.baseline.last, self.affected) = Default::default();
        }
        let until =
            since_ms.checked_add(period_ms).map(|at| format!(", or at {:.0}", timestamp(at))).unwrap_or_default();
        if self.baseline.last == Some((report.scan.id, report.proposed)) {
            return None;
        }
        let others = self.baseline.others(report.scan.id);
        let (all, mut affected) = (others.and(report.proposed), self.affected.clone());
        spending.actions.iter().for_each(|action| affected.add(&action.subject, action.verdict));
        let listed = spending.actions.iter().filter(|action| action.verdict != Verdict::Mark).count() as u64;
        affected.counts.logs += report.proposed.acts.saturating_sub(listed);
        let only_topic =
            report.scope.topic.clone().filter(|_| others.acts == 0 || self.only_topic == report.scope.topic);
        let has_totals = !self.baseline.scan.is_nil();
        let mut excess = check_totals(all, caps);
        if has_totals && only_topic.is_none() {
            excess = excess.or_else(|| self.check_share(spending, all, affected.counts, caps));
        }
        let stopped = match excess {
            Some(excess) => Some(format!(
                "counting all incremental scans since the last full scan, {excess}; the count is reset by the next \
                 full scan{until}"
            )),
            None if has_totals => None,
            None if spending.kind == ScanKind::Followed => Some(NO_FULL_SCAN.to_owned()),
            None => check_volume(report, spending.resources, caps),
        };
        if stopped.is_none() {
            (self.baseline.followed, self.baseline.last) = (all, Some((report.scan.id, report.proposed)));
            (self.affected, self.only_topic) = (affected, only_topic);
        }
        stopped
    }

    /// Compares all proposals with the full scan, or with this one where it has found more.
    fn check_share(&self, own: &Spending<'_>, all: Proposed, affected: ResourceCounts, caps: &Caps) -> Option<String> {
        let found = own.resources.by_kind.unwrap_or_default().scanned;
        // If no scan found anything, any action affects 100 %.
        let scanned = self.scanned.map(|full| ResourceCounts {
            logs: full.logs.max(found.logs).max(1),
            subscribers: full.subscribers.max(found.subscribers).max(1),
        });
        let by_kind = scanned.map(|scanned| ResourceShares { affected, scanned });
        let sum = ScanReport { proposed: all, bytes: self.baseline.bytes.max(own.report.bytes), ..own.report.clone() };
        check_share(&sum, Resources { total: self.baseline.user_topics.max(1), by_kind }, caps)
    }
}

const NO_FULL_SCAN: &str =
    "there is no full scan to check the safety limits against; the next full scan will find the same candidates";

impl TargetScans<'_> {
    /// Starts a period with the totals of a full scan. Idempotent.
    pub async fn renew_allowance(&self, report: &ScanReport, resources: Resources) -> Result<(), Failure> {
        let renew = |stored: Option<Allowance>| {
            let (scan, user_topics, bytes) = (report.scan.id, resources.total, report.bytes);
            let renewed = Allowance {
                baseline: Baseline { scan, user_topics, bytes, ..Baseline::default() },
                fence: report.scan.fence,
                since_ms: Some(report.ended_ms),
                scanned: resources.by_kind.map(|shares| shares.scanned),
                ..Allowance::default()
            };
            let is_new = stored.is_none_or(|stored| stored.fence <= renewed.fence && stored.baseline.scan != scan);
            Ok((is_new.then_some(renewed), ()))
        };
        self.scans.compare_and_set(&baseline_key(self.target), renew).await
    }

    /// Returns why a scan must be stopped; otherwise deducts its proposals. Can be repeated safely.
    pub async fn spend_allowance(&self, spending: &Spending<'_>, caps: &Caps) -> Result<Option<String>, Failure> {
        if spending.report.proposed == Proposed::default() {
            return Ok(None);
        }
        // Whatever stopped the full scan may also be the cause of these proposals.
        let full_scan = match self.recent().await?.last_full() {
            Some(full) => (full.state != ScanState::Obsolete).then_some(full.id),
            None => self.scans.baseline(self.target).await?.map(|baseline| baseline.scan).filter(|id| !id.is_nil()),
        };
        if let Some(scan) = full_scan {
            match self.scans.gate(scan).await?.as_ref().map(Gate::closed) {
                Some(None) => {}
                Some(Some(why)) => {
                    return Ok(Some(format!("incremental scans are blocked while full scan {scan} is stopped: {why}")));
                }
                None => return Ok(Some("the last full scan has not finished".to_owned())),
            }
        }
        let spend = |allowance: &mut Allowance| allowance.spend(spending, caps);
        self.scans.update_or_default(&baseline_key(self.target), spend).await
    }
}

fn baseline_key(target: &str) -> String {
    format!("last/{}", key_of(target, "whole"))
}
