//! Ends a scan: has it reviewed, publishes the report and stores the gate that executors wait for.

use tracing::warn;
use trimtab_bus::Lease;
use trimtab_events::{NotEvaluated, ScanRef, ScanReport, event_id};
use trimtab_policy::Coverage;
use trimtab_runtime::worker::{Failure, Publisher};
use trimtab_state::internal::scans::ScanKind;
use trimtab_state::scans::{Gate, Leader, Progress};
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
        let scan = ScanRef { id, fence: lease.fence };
        self.scans.lead(&self.parts.target, &Leader { scan, ended: false, at_ms: self.now_ms() }).await?;
        let Progress { trigger, more_failed, ref accounting, .. } = progress;
        if let Some(coverage) = &progress.coverage {
            self.while_leading(lease, scan, self.report_unmatched(coverage, &progress.report)).await??;
        }
        let mut report = ScanReport { scan, ended_ms: self.now_ms(), ..progress.report.clone() };
        if more_failed > 0 {
            report.failed_shards.insert("…".to_owned(), format!("{more_failed} more could not be read"));
        }
        let review = self.while_leading(lease, scan, self.review_scan(&progress, &report)).await??;
        let (stopped, confirmed_by) = review.map_or((None, None), |review| (Some(review.why), review.approved_by));
        report.stopped = stopped.clone().filter(|_| confirmed_by.is_none());
        let gate = Gate {
            scan,
            proposed: report.proposed,
            stopped,
            confirmed_by,
            incomplete: has_read_errors(&report, accounting),
        };
        for (reason, NotEvaluated { resources, bytes, example, next_step, .. }) in &accounting.not_evaluated {
            warn!(reason, resources, bytes, example, next_step, "resources were not evaluated");
        }
        // A request of the command line may have been merged into this scan.
        if !ScanKind::of(trigger, &report.scope).uses_allowance() {
            self.scans.set_summary(&report, accounting.clone()).await?;
        }
        self.while_leading(lease, scan, self.sweep_resources(trigger, &report, &gate)).await?;
        // Publish the report before storing the gate: once the gate exists, a retry does not get this far.
        let event = self.new_event(event_id("report", &[&id.to_string()]), report.clone())?;
        let _ = self.while_leading(lease, scan, publisher.emit(&event)).await??;
        self.scans.finish(&gate, &report).await?;
        self.close_scan(scan).await?;
        self.scan_ended.notify_one();
        let result = match (&report.stopped, report.complete) {
            (Some(why), _) => {
                warn!(scan = %id, why, "a safety limit stopped the scan; review it with `trimtab confirm SCAN --list`");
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

    /// Marks the leader as ended and deletes the scan's progress. Also called for a scan that already has a gate, in
    /// case this step was missed: other requests wait while the leading scan has not ended.
    pub(crate) async fn close_scan(&self, scan: ScanRef) -> Result<(), Failure> {
        let leader = self.scans.leader(&self.parts.target).await?;
        if let Some(leader) = leader.filter(|leader| leader.scan.id == scan.id && !leader.ended) {
            let ended = Leader { ended: true, at_ms: self.now_ms(), ..leader };
            self.scans.lead(&self.parts.target, &ended).await?;
        }
        if let Err(e) = self.scans.forget(scan.id).await {
            warn!(error = %e, "cannot delete the scan's progress; it stays until the request is redelivered");
        }
        self.of_target().answer_merged(scan.id).await
    }
}
