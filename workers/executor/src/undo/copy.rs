//! Sends the audit worker what `undo` needs, so that an undo does not depend on an executor's disk.

use serde_json::json;
use tracing::Span;
use trimtab_events::internal::record::{ActionCopy, PublishedRecord};
use trimtab_events::{Outcome, Status};
use trimtab_runtime::clock::timestamp;
use trimtab_runtime::internal::audit::{Forwarding, is_reversible, warn_unpublished};
use trimtab_runtime::telemetry;
use trimtab_runtime::worker::{Failure, Publisher};
use trimtab_target_api::Class;

use crate::executor::Executor;

impl Executor {
    /// Publishes the records of a reversible action. Idempotent, and fails only if a retry can help.
    pub(crate) async fn publish_for_undo(&self, outcome: &Outcome, publisher: &Publisher) -> Result<(), Failure> {
        let has_effect = matches!(outcome.status, Status::Done | Status::Pending);
        if !(has_effect && is_reversible(outcome.verdict.name()) && Forwarding::is_attached(&self.parts.journal)) {
            return Ok(());
        }
        match Box::pin(self.publish_copy(outcome, publisher)).await {
            Err(e @ Failure::Failed { class, .. }) if class != Class::Transient => {
                warn_unpublished(&format!("what `undo` needs for action {}", outcome.decision), &e);
                Ok(())
            }
            result => result,
        }
    }

    async fn publish_copy(&self, outcome: &Outcome, publisher: &Publisher) -> Result<(), Failure> {
        // Read from the log, because the action may have run before a restart.
        let records =
            self.parts.journal.read_for_undo(&outcome.decision.to_string(), &outcome.scan.id.to_string()).await?;
        let mut records = records.into_iter();
        let Some(mut intent) = records.next() else { return Ok(()) };
        // The server's answers can be large, and no undo reads them.
        intent.body["confirmation"].take();
        let copy = PublishedRecord::Action(ActionCopy {
            decision: outcome.decision,
            subject: outcome.subject.clone(),
            intended_ms: intent.at_ms,
            intent: intent.body,
            evidence: records.map(|record| record.body).collect(),
            outcome: json!(outcome),
        });
        let trace = telemetry::trace_of(&Span::current());
        let mut event = copy.to_event(&self.source, &self.parts.target, timestamp(self.now_ms()), trace)?;
        self.parts.signer.sign(&mut event).map_err(|e| Failure::new(Class::Bug, e))?;
        publisher.emit(&event).await.map(drop)
    }
}
