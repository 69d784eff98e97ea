//! Checks a finished scan against the safety limits. For a stopped one, stores what an operator must review.

use trimtab_events::internal::count;
use trimtab_events::{Proposed, ScanReport, Verdict};
use trimtab_runtime::worker::Failure;
use trimtab_state::internal::scan_stop;
use trimtab_state::internal::scans::{
    ActionCounts, ActionLists, ListedAction, RecentScan, Resources, Review, ScanKind, ScanRecord, Spending, StopCause,
    check_volume,
};
use trimtab_state::scans::{Progress, check_clock_skew, check_ledger_ids, check_shrink};

use crate::evaluate::has_read_errors;
use crate::scanner::Scanner;

/// The shortest time after which the allowance is renewed without a full scan.
const MIN_PERIOD_MS: i64 = 24 * 3600 * 1000;

const ONLY_APPROVED: &str = "a scan that follows a confirmation runs only the actions that were shown; the next scan \
                             checks any others against the limits";

impl Scanner {
    /// Records a finished scan. Returns its review if a limit has stopped it.
    pub(crate) async fn review_scan(
        &self,
        progress: &Progress,
        report: &ScanReport,
    ) -> Result<Option<Review>, Failure> {
        let (kind, mut counts) = (ScanKind::of(progress.trigger, &report.scope), progress.counts.clone());
        let review = match self.check_limits(kind, progress, report).await? {
            Some((cause, why)) => Some(self.prepare_review(cause, why, report, &mut counts).await?),
            None => None,
        };
        let record = ScanRecord {
            scan: report.scan,
            target: self.parts.target.clone(),
            cluster: self.settings.cluster,
            scope: report.scope.clone(),
            traceparent: trimtab_runtime::telemetry::trace_of(&tracing::Span::current()).parent,
            approvals: counts.approvals.clone(),
            review,
        };
        let record = record.write_once(&self.scans).await?;
        let mut recent = RecentScan::new(&record, report, kind, progress.list, &counts);
        recent.is_incomplete = has_read_errors(report, &progress.accounting);
        self.of_target().add(&recent, &record, self.settings.interval_ms()).await?;
        Ok(record.review)
    }

    async fn check_limits(
        &self,
        kind: ScanKind,
        progress: &Progress,
        report: &ScanReport,
    ) -> Result<Option<(StopCause, String)>, Failure> {
        if let Some(stop) = self.check_metadata(kind, progress, report).await? {
            return Ok(Some(stop));
        }
        let (caps, counts) = (&self.parts.caps, &progress.counts);
        let report = &ScanReport { proposed: report.proposed.and(progress.side_effects), ..report.clone() };
        let by_kind = (counts.shards == report.shards).then_some(counts.shares);
        let resources = Resources { total: progress.user_topics, by_kind };
        // Unreadable shards make the totals smaller. That can overstate a later scan's share, but never understate it.
        if kind == ScanKind::Full {
            self.of_target().renew_allowance(report, resources).await?;
        }
        let why = if counts.only_approved {
            (report.proposed.acts > 0).then(|| ONLY_APPROVED.to_owned())
        } else if kind.uses_allowance() {
            let period_ms = self.settings.interval_ms().unwrap_or(0).saturating_mul(2).max(MIN_PERIOD_MS);
            let actions = &self.listed_actions(report, counts).await?;
            self.of_target().spend_allowance(&Spending { report, kind, resources, actions, period_ms }, caps).await?
        } else {
            check_volume(report, resources, caps)
        };
        Ok(why.map(|why| (StopCause::Volume, why)))
    }

    /// The checks for signs that the scan has read wrong metadata.
    async fn check_metadata(
        &self,
        kind: ScanKind,
        progress: &Progress,
        report: &ScanReport,
    ) -> Result<Option<(StopCause, String)>, Failure> {
        let (caps, stop) = (&self.parts.caps, scan_stop(progress).map(ToString::to_string));
        if let Some(why) = stop.or_else(|| check_ledger_ids(report.failed_shards.values())) {
            return Ok(Some((StopCause::LedgerIds, why)));
        }
        if let Some(why) = check_clock_skew(progress.newest_ms, progress.behind_ms, report.ended_ms, caps) {
            return Ok(Some((StopCause::ClockSkew, why)));
        }
        // An alert or a revisit can outlive its topic.
        if kind.uses_allowance() && report.scope.topic.is_some() && report.topics == 0 {
            return Ok(None);
        }
        let Some(from) = self.scans.last_topics(&self.parts.target, &report.scope).await? else { return Ok(None) };
        Ok(check_shrink(report, Some(from), caps).map(|why| (StopCause::Shrink { from, to: report.topics }, why)))
    }

    async fn listed_actions(&self, report: &ScanReport, counts: &ActionCounts) -> Result<Vec<ListedAction>, Failure> {
        if counts.listed + counts.approved + counts.marks == 0 {
            Ok(Vec::new())
        } else {
            ActionLists(&self.scans, report.scan.id).read_shards().await
        }
    }

    async fn prepare_review(
        &self,
        cause: StopCause,
        mut why: String,
        report: &ScanReport,
        counts: &mut ActionCounts,
    ) -> Result<Review, Failure> {
        let mut actions = self.listed_actions(report, counts).await?;
        let approver = self.approver(cause, counts).await?;
        if approver.is_some() {
            actions.retain(|action| !action.is_approved);
        } else {
            counts.approved = 0;
            counts.approvals.values_mut().for_each(|covered| *covered = 0);
        }
        actions.truncate(usize::try_from(self.max_listed()).unwrap_or(usize::MAX));
        let unapproved = report.proposed.acts.saturating_sub(counts.approved);
        if counts.approved > 0 && unapproved > 0 {
            let (approved, rest) = (count(counts.approved, "approved action"), count(unapproved, "other"));
            why = format!("{approved} may run, but not {rest}: {why}");
        }
        let totals = |action: &ListedAction| {
            let side_effects = action.side_effects.as_ref().map_or(0, |effects| effects.bytes);
            Proposed { acts: 1, ledgers: 0, bytes: action.bytes.max(0).unsigned_abs().saturating_add(side_effects) }
        };
        let changes = actions.iter().filter(|action| action.verdict != Verdict::Mark);
        let listed = changes.map(totals).fold(Proposed::default(), Proposed::and);
        Ok(Review {
            cause,
            why,
            approved_by: approver.filter(|_| unapproved == 0),
            pages: ActionLists(&self.scans, report.scan.id).write_review(report.scan.fence, &actions).await?,
            listed,
            unlisted: unapproved.saturating_sub(listed.acts),
            rescans: self.settings.rescans,
        })
    }

    /// The user of the latest approval that covers an action. `None` unless all of them still hold and answer `cause`.
    async fn approver(&self, cause: StopCause, counts: &ActionCounts) -> Result<Option<String>, Failure> {
        let used = counts.approvals.iter().filter(|(_, covered)| **covered > 0).map(|(scan, _)| *scan).collect();
        let mut approver = None;
        for list in self.approvals.load(used).await? {
            approver = self.scans.gate(list.record.scan.id).await?.and_then(|gate| gate.confirmed_by);
            if approver.is_none() || !list.answers(self.settings.cluster, cause) {
                return Ok(None);
            }
        }
        Ok(approver)
    }
}
