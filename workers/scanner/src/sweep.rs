//! Once a day, deletes the stored state of topics, streams and namespaces that scans no longer find.

use tracing::warn;
use trimtab_events::{ScanReport, Trigger};
use trimtab_runtime::worker::Failure;
use trimtab_state::activity::Activity;
use trimtab_state::internal::Sweep;
use trimtab_state::scans::Gate;

use crate::scanner::Scanner;

impl Scanner {
    /// Call it before the scan ends, so that no other scan writes meanwhile. A failure does not fail the scan.
    pub(crate) async fn sweep_resources(&self, trigger: Trigger, report: &ScanReport, gate: &Gate) {
        // Orphan scans and those that follow changes renew no history. A stopped scan may have a wrong clock or cluster.
        if self.parts.target != self.parts.cluster || trigger.follows() || gate.stopped.is_some() {
            return;
        }
        let is_full = report.scope.is_all() && report.complete && !gate.incomplete;
        if let Err(e) = self.sweep(report.started_ms, is_full).await {
            warn!(error = %e, "cannot delete the state of deleted resources; a scan tries again in a day");
        }
    }

    async fn sweep(&self, started_ms: i64, is_full: bool) -> Result<(), Failure> {
        let activity = Activity::new(self.parts.store.clone(), &self.parts.cluster);
        let Some(sweep) = Sweep::if_due(&activity, started_ms, is_full).await? else { return Ok(()) };
        sweep.run().await?;
        self.due.remove_before(sweep.cutoff_ms).await?;
        // Only a timer takes revisits, so those of single runs and of removed targets would stay.
        for revisit in self.scans.due(sweep.cutoff_ms, usize::MAX).await? {
            if revisit.target == self.parts.target || revisit.due_ms < sweep.abandoned_ms {
                self.scans.remove_revisit(&revisit).await?;
            }
        }
        Ok(())
    }
}
