//! Writes intents, evidence and outcomes to the audit log, and reads them back.

use std::sync::atomic::Ordering;

use futures::future::{BoxFuture, FutureExt};
use serde_json::Value;
use tracing::{Span, warn};
use trimtab_events::{Candidate, Decision, Outcome, TopicState};
use trimtab_runtime::journal::{Entry, Journal, JournalError, RecordKind};
use trimtab_runtime::telemetry;
use trimtab_runtime::worker::Failure;
use trimtab_target_api::{Class, Confirmation, Record, TargetError};

use crate::executor::Executor;
use crate::records::{EvidenceBody, IntentBody, StoredIntent, action_key, read_outcome};

impl Executor {
    /// The intent of an action that has no outcome yet.
    pub(crate) async fn read_open_intent(&self, key: &str) -> Result<Option<StoredIntent>, Failure> {
        Ok(self.parts.journal.read_open_intent(key).await?.map(|record| StoredIntent::read(&record.body)))
    }

    /// The latest outcome of an action. `None` if there is none or it is malformed.
    pub(crate) async fn read_last_outcome(&self, key: &str) -> Result<Option<Outcome>, Failure> {
        Ok(self.parts.journal.read_last_outcome(key).await?.and_then(|record| read_outcome(&record.body)))
    }

    /// Writes the intent to disk. The action must not start unless this succeeds.
    ///
    /// The intent includes the metadata that justified the action, because loading a topic rewrites the timestamps in
    /// its cursor nodes.
    pub(crate) async fn record_intent(
        &self,
        decision: &Decision,
        before: &TopicState,
        evidence: &Candidate,
        confirmation: &Confirmation,
    ) -> Result<(), Failure> {
        let body = IntentBody {
            decision,
            before,
            evidence,
            cluster: self.cluster.as_deref(),
            fingerprint: &self.fingerprint,
            confirmation: &confirmation.answers,
        };
        let entry = Entry {
            kind: RecordKind::Intent,
            id: decision.id.to_string(),
            subject: decision.subject.clone(),
            trace_id: telemetry::trace_id(&Span::current()),
            body: serde_json::to_value(body).map_err(|e| Failure::new(Class::Bug, e))?,
        };
        self.check_write(self.parts.journal.write(entry).await)?;
        self.intents.start(action_key(decision));
        Ok(())
    }

    /// Writes the outcome to disk, which closes the action's intent.
    pub(crate) async fn record_outcome(&self, decision: &Decision, outcome: &Outcome) -> Result<(), Failure> {
        let entry = Entry {
            kind: RecordKind::Outcome,
            id: decision.id.to_string(),
            subject: decision.subject.clone(),
            trace_id: outcome.trace_id.clone(),
            body: serde_json::to_value(outcome).map_err(|e| Failure::new(Class::Bug, e))?,
        };
        self.check_write(self.parts.journal.write(entry).await)?;
        self.intents.close(&action_key(decision));
        Ok(())
    }

    fn check_write(&self, result: Result<u64, JournalError>) -> Result<(), Failure> {
        self.audit_log_failed.store(result.is_err(), Ordering::Relaxed);
        if let Err(e) = &result {
            warn!(error = %e, "no action is executed until the audit log can be written");
        }
        result.map(|_| ()).map_err(Failure::from)
    }
}

/// Writes the evidence that an action collects to the audit log, under the decision's id.
pub(crate) struct EvidenceRecorder<'a> {
    pub(crate) journal: &'a Journal,
    pub(crate) decision: &'a Decision,
}

impl Record for EvidenceRecorder<'_> {
    fn record(&self, evidence: Value) -> BoxFuture<'_, Result<(), TargetError>> {
        async move {
            let context = format!("recording evidence for {}", self.decision.subject);
            let body = EvidenceBody { scan: self.decision.scan, evidence };
            let entry = Entry {
                kind: RecordKind::Evidence,
                id: self.decision.id.to_string(),
                subject: self.decision.subject.clone(),
                trace_id: telemetry::trace_id(&Span::current()),
                body: serde_json::to_value(body).map_err(|e| TargetError::new(Class::Bug, &context, e))?,
            };
            self.journal.write(entry).await.map(|_| ()).map_err(|e| TargetError::new(Class::Transient, context, e))
        }
        .boxed()
    }
}
