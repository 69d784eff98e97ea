//! The data that the pages and the API show. The doc comments of the serialised types are the OpenAPI descriptions.

mod actions;
pub(crate) mod approvals;
mod dead_letters;
mod disks;
mod overview;
mod plan;
mod protections;
mod recovery;
mod recovery_progress;
mod scans;
mod targets;
mod timeline;

use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;

use crate::Console;

pub(crate) use actions::ActionsView;
pub(crate) use dead_letters::DeadLetterView;
pub(crate) use disks::{BookieDiskView, ClusterDisksView, DamageView, DisksView, ReclaimedPoint, ReclaimedView};
pub(crate) use overview::{Attention, OVERVIEW_ACTIONS, Overview, StoreStatus};
pub(crate) use plan::{CandidateView, CandidatesView, PlanView};
pub(crate) use protections::{MarkView, MarksView, ProtectionView};
pub(crate) use recovery::{ProgressView, RecoveryView};
pub(crate) use recovery_progress::ProgressCache;
pub(crate) use scans::{ApprovedView, LimitsView, MAX_SCANS, ScanView};
pub(crate) use targets::{TargetState, TargetView, TargetsView};
pub(crate) use timeline::{Step, TimelineView};

impl Console {
    /// Runs blocking work with limited concurrency, so that pages cannot starve the executor of disk and CPU.
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let _permit = self.blocking_permits.acquire().await.map_err(|e| Failure::new(Class::Bug, e))?;
        let (sender, result) = tokio::sync::oneshot::channel();
        // Boxed, because Tokio compiles its task code again for each type of closure and result.
        let task: Box<dyn FnOnce() + Send> = Box::new(move || drop(sender.send(work())));
        tokio::task::spawn_blocking(task).await.map_err(|e| Failure::new(Class::Bug, e))?;
        result.await.map_err(|e| Failure::new(Class::Bug, e))?
    }

    /// Verifies the whole audit log. The result is in the status of its files.
    pub(crate) async fn verify_audit_log(&self) -> Result<(), Failure> {
        let records = self.audit_index.clone();
        self.blocking(move || {
            records.verify();
            Ok(())
        })
        .await
    }

    fn trace_link(&self, trace_id: &str) -> Option<String> {
        let link = self.parts.trace_link.as_ref()?;
        // Audit records hold external input: put only a well-formed trace ID into a URL.
        let valid = trace_id.len() == 32 && trace_id.bytes().all(|b| b.is_ascii_hexdigit());
        valid.then(|| link.replace("{trace_id}", trace_id))
    }
}
