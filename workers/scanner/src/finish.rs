//! Ends a scan: checks the safety limits, publishes the report and stores the gate that executors wait for.

use tracing::warn;
use trimtab_bus::Lease;
use trimtab_events::{NotEvaluated, ScanRef, ScanReport, Trigger, event_id};
use trimtab_policy::Coverage;
use trimtab_runtime::worker::{Failure, Publisher};
use trimtab_state::internal::scan_stop;
use trimtab_state::scans::{Baseline, Gate, Leader, Progress, check_caps, check_clock_skew, check_shrink};
use uuid::Uuid;

use crate::evaluate::{ScanPolicy, has_read_errors};
use crate::scanner::Scanner;

impl Scanner {
    /// Ends a scan whose shards have all been merged, unless another process holds the scan lease.
    pub(crate) async fn end_scan(&self, scan: Uuid, publisher: &Publisher) -> Result<(), Failure> {
        let Some(mut lease) = self.acquire_scan_lease().await? else { return Ok(()) };
        let ended = self.end_scan_under_lease(&mut lease, scan, publisher).await;
        self.release_lease(lease).await;
        ended
    }

    async fn end_scan_under_lease(&self, lease: &mut Lease, id: Uuid, publisher: &Publisher) -> Result<(), Failure> {
        // Do not overwrite an existing gate: an operator may have confirmed the scan since.
        if let Some(gate) = self.scans.gate(id).await? {
            return self.close_scan(gate.scan).await;
        }
        // The totals are final, so any process that ends the scan reaches the same result.
        let Some(progress) = self.scans.progress(id).await?.filter(Progress::finished) else { return Ok(()) };
        if !self.scans.leads(&self.parts.target, id, self.now_ms()).await? {
            return Ok(());
        }
        let (scan, caps) = (ScanRef { id, fence: lease.fence }, &self.parts.caps);
        self.scans.lead(&self.parts.target, &Leader { scan, ended: false, at_ms: self.now_ms() }).await?;
        let stop = scan_stop(&progress).map(ToString::to_string);
        let Progress { trigger, mut report, user_topics, newest_ms, behind_ms, more_failed, accounting, .. } = progress;
        if let Some(coverage) = progress.coverage {
            self.while_leading(lease, scan, self.report_unmatched(&coverage, &report)).await??;
        }
        let last = self.scans.last_topics(&self.parts.target, &report.scope).await?;
        report.scan = scan;
        report.ended_ms = self.now_ms();
        if more_failed > 0 {
            report.failed_shards.insert("…".to_owned(), format!("{more_failed} more could not be read"));
        }
        report.stopped = stop.or_else(|| check_clock_skew(newest_ms, behind_ms, report.ended_ms, caps));
        if report.stopped.is_none() {
            let at_most = ScanReport { proposed: report.proposed.and(progress.side_effects), ..report.clone() };
            report.stopped = self.check_limits(trigger, &at_most, user_topics, last).await?;
        }
        let gate = Gate {
            scan,
            proposed: report.proposed,
            stopped: report.stopped.clone(),
            confirmed_by: None,
            incomplete: has_read_errors(&report, &accounting),
        };
        for (reason, NotEvaluated { resources, bytes, example, next_step, .. }) in &accounting.not_evaluated {
            warn!(reason, resources, bytes, example, next_step, "resources were not evaluated");
        }
        if trigger == Trigger::Cli {
            self.scans.set_summary(&report, accounting).await?;
        }
        self.while_leading(lease, scan, self.sweep_resources(trigger, &report, &gate)).await?;
        // Publish the report before storing the gate: once the gate exists, a retry does not get this far.
        let event = self.new_event(event_id("report", &[&id.to_string()]), report.clone())?;
        let _ = self.while_leading(lease, scan, publisher.emit(&event)).await??;
        self.scans.finish(&gate, &report).await?;
        self.close_scan(scan).await?;
        let result = match (&report.stopped, report.complete) {
            (Some(why), _) => {
                warn!(scan = %id, why, "a safety limit stopped the scan; no action runs until an operator confirms it");
                "stopped"
            }
            (None, true) => "complete",
            (None, false) => "incomplete",
        };
        if report.scope.is_all() {
            self.parts.metrics.record_full_scan(&report);
        }
        trimtab_runtime::internal::record_due_work(&self.parts.metrics, &report);
        self.parts.metrics.scans.add(1, &[result]);
        Ok(())
    }

    /// Logs and stores a warning for each rule, protection or filter that matched nothing in any shard.
    async fn report_unmatched(&self, coverage: &Coverage, report: &ScanReport) -> Result<(), Failure> {
        let history = self.load_history(report.scan).await?;
        let policy = ScanPolicy::new(&self.parts.policy, self.parts.inventory.as_ref(), &report.scope, Some(&history))?;
        let warnings = coverage.warnings(&policy.effective, report);
        warnings.iter().for_each(|warning| warn!("{warning}"));
        self.scans.set_warnings(&self.parts.target, report.scan.id, warnings).await
    }

    /// Checks the scan's totals against the safety limits. Returns the reason if the scan must be stopped.
    async fn check_limits(
        &self,
        trigger: Trigger,
        report: &ScanReport,
        user_topics: u64,
        last_topics: Option<u64>,
    ) -> Result<Option<String>, Failure> {
        let caps = &self.parts.caps;
        if trigger.follows() {
            return match check_shrink(report, last_topics, caps) {
                Some(why) => Ok(Some(why)),
                None => self.scans.check_incremental_scan(report, caps).await,
            };
        }
        // Unreadable shards make the totals smaller. That can overstate a later scan's share, but never understate it.
        if self.parts.follow.is_some() && report.scope.is_all() && check_shrink(report, last_topics, caps).is_none() {
            let whole = Baseline { scan: report.scan.id, user_topics, bytes: report.bytes, ..Baseline::default() };
            self.scans.set_baseline(&self.parts.target, &whole).await?;
        }
        Ok(check_caps(report, user_topics, last_topics, caps))
    }

    /// Marks the leader as ended and deletes the scan's progress. Also called for a scan that already has a gate, in
    /// case this step was missed: executors wait while the leading scan has not ended.
    pub(crate) async fn close_scan(&self, scan: ScanRef) -> Result<(), Failure> {
        let leader = self.scans.leader(&self.parts.target).await?;
        if let Some(leader) = leader.filter(|leader| leader.scan.id == scan.id && !leader.ended) {
            let ended = Leader { ended: true, at_ms: self.now_ms(), ..leader };
            self.scans.lead(&self.parts.target, &ended).await?;
        }
        if let Err(e) = self.scans.forget(scan.id).await {
            warn!(error = %e, "cannot delete the scan's progress; it stays until the request is redelivered");
        }
        Ok(())
    }
}
