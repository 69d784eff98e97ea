//! Finds an action in the audit log.

use std::path::PathBuf;

use serde::Deserialize;
use serde_json::Value;
use trimtab_events::{Outcome, Status, Verdict};
use trimtab_runtime::internal::audit::{
    ActionCopyView, AuditEvent, EvidenceView, IntentView, OutcomeView, action_copy_of, is_reversible, received_of,
};
use trimtab_runtime::internal::systems::{KAFKA, Profile};
use trimtab_runtime::journal::{self, JournalError};
use trimtab_target_api::Undo;
use uuid::Uuid;

use crate::compaction::is_compaction_record;

/// What the audit log has about one action of a decision.
pub struct PastAction {
    /// The decision and its evidence.
    pub undo: Undo,
    /// The result of the action.
    pub outcome: Outcome,
    /// The identity of the cluster, if it was recorded.
    pub cluster: Option<String>,
    /// The fingerprint of the cluster, if it adds to the identity.
    pub fingerprint: Vec<String>,
}

/// Why a decision has nothing that could be undone.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum NoAction {
    #[error("action {0} is a request to a bookie, which cannot be undone")]
    Compaction(Uuid),
    #[error(
        "action {0} changed a Kafka broker's segments; only `trimtab disk restore` brings back ones that were moved"
    )]
    KafkaSegments(Uuid),
    #[error("decision {0} has no action to undo, because its status is {status}", status = .1.name())]
    NotStarted(Uuid, Status),
    #[error("the audit log has no action for decision {0}; see `trimtab audit list`")]
    NotFound(Uuid),
    #[error("the audit log has no outcome for decision {0}; restart its executor, which verifies unfinished actions")]
    Unfinished(Uuid),
    #[error(
        "this release cannot read the last action of decision {0} in the audit log; see `trimtab audit show {0}`, and \
         undo it with the release that ran it"
    )]
    Unreadable(Uuid),
    #[error("action {0} has the verdict {1}, which cannot be undone")]
    Final(Uuid, Verdict),
    #[error(
        "the audit log has only the outcome of action {0}; give --file with the log of executor {1:?} that has its intent"
    )]
    OnlyOutcome(Uuid, String),
}

/// An intent and the records that follow it. Every scan or plan that repeats a decision can add one.
struct Attempt {
    at_ms: i64,
    /// The id of the scan, if it is readable.
    scan: Option<String>,
    /// `None` if the decision is unreadable.
    undo: Option<Undo>,
    outcome: Option<Value>,
    cluster: Option<String>,
    fingerprint: Vec<String>,
}

impl Attempt {
    fn new(at_ms: i64, intent: IntentView<'_>) -> Attempt {
        let (before, evidence) = (intent.before().parse(), vec![intent.evidence().0.clone()]);
        Attempt {
            at_ms,
            scan: intent.decision().scan().id().map(str::to_owned),
            undo: intent.decision().parse().map(|decision| Undo { decision, before, after: None, evidence }),
            outcome: None,
            cluster: intent.cluster().map(str::to_owned),
            fingerprint: intent.fingerprint().unwrap_or_default(),
        }
    }

    fn of_copy(copy: ActionCopyView<'_>) -> Attempt {
        let mut attempt = Attempt::new(copy.intended_ms().unwrap_or(i64::MAX), copy.intent());
        copy.evidence().iter().flatten().for_each(|body| attempt.add(AuditEvent::Evidence(EvidenceView(body))));
        attempt.add(AuditEvent::Outcome(copy.outcome()));
        attempt
    }

    /// Whether `other` is the outcome of this attempt, or of an earlier one.
    fn covers(&self, other: &Outcome) -> bool {
        let ended_ms = self.outcome.as_ref().and_then(|own| OutcomeView(own).ended_ms());
        self.may_have_effect() && ended_ms.is_none_or(|own| own >= other.ended_ms)
    }

    fn add(&mut self, event: AuditEvent<'_>) {
        match (event, &mut self.undo) {
            (AuditEvent::Evidence(saved), Some(undo)) => undo.evidence.push(saved.evidence().0.clone()),
            (AuditEvent::Outcome(outcome), _) => {
                // A repeated decision that does not start has an outcome, but no intent of its own.
                let has_started = !outcome.before().0.is_null() && outcome.status() != Status::Skipped.name();
                if self.outcome.is_none() || has_started {
                    self.outcome = Some(outcome.0.clone());
                }
            }
            _ => {}
        }
    }

    fn may_have_effect(&self) -> bool {
        let status = self.outcome.as_ref().and_then(|outcome| Status::deserialize(&outcome["status"]).ok());
        status.is_none_or(|status| matches!(status, Status::Done | Status::Pending))
    }

    fn into_action(self, decision: Uuid) -> Result<PastAction, NoAction> {
        let Attempt { undo, outcome, cluster, fingerprint, .. } = self;
        let undo = undo.ok_or(NoAction::Unreadable(decision))?;
        let outcome = outcome.ok_or(NoAction::Unfinished(decision))?;
        let outcome: Outcome = OutcomeView(&outcome).parse().ok_or(NoAction::Unreadable(decision))?;
        Ok(PastAction { undo: Undo { after: outcome.after.clone(), ..undo }, outcome, cluster, fingerprint })
    }
}

impl PastAction {
    /// Searches the files of an audit log for the last attempt that may have had an effect, or else the last one.
    pub fn find(files: &[PathBuf], decision: Uuid) -> Result<Result<PastAction, NoAction>, JournalError> {
        let id = decision.to_string();
        let (mut attempts, mut lone_outcomes, mut refusal) = (Vec::new(), Vec::<Outcome>::new(), None);
        for file in files {
            // An executor writes all records of an attempt to its own file.
            let mut own: Vec<Attempt> = Vec::new();
            journal::read(file, |record| {
                if record.id != id {
                    return;
                }
                // Any user of the bus can have sent the other received records.
                if received_of(&record).is_some() {
                    return attempts.extend(action_copy_of(&record).map(Attempt::of_copy));
                }
                if is_compaction_record(&record) {
                    refusal = Some(NoAction::Compaction(decision));
                } else if Profile::of_subject(&record.subject) == Some(KAFKA) {
                    refusal = Some(NoAction::KafkaSegments(decision));
                }
                let event = AuditEvent::of(&record);
                match (event, own.iter_mut().rfind(|attempt| attempt.scan.as_deref() == event.scan())) {
                    (AuditEvent::Intent(intent), _) => own.push(Attempt::new(record.at_ms, intent)),
                    (_, Some(attempt)) => attempt.add(event),
                    (AuditEvent::Outcome(logged), None) => lone_outcomes.extend(logged.parse()),
                    _ => {}
                }
            })?;
            attempts.extend(own);
        }
        if let Some(refusal) = refusal {
            return Ok(Err(refusal));
        }
        let last = attempts.into_iter().max_by_key(|attempt| (attempt.may_have_effect(), attempt.at_ms));
        // The records of an earlier attempt would restore an outdated state.
        let uncovered = lone_outcomes.iter().rfind(|one| {
            matches!(one.status, Status::Done | Status::Pending) && !last.as_ref().is_some_and(|last| last.covers(one))
        });
        Ok(match (uncovered, last) {
            (Some(one), _) if !is_reversible(one.verdict.name()) => Err(NoAction::Final(decision, one.verdict)),
            (Some(one), _) => Err(NoAction::OnlyOutcome(decision, one.executor.clone())),
            (None, Some(attempt)) => attempt.into_action(decision),
            (None, None) => Err(lone_outcomes
                .last()
                .map_or(NoAction::NotFound(decision), |one| NoAction::NotStarted(decision, one.status))),
        })
    }
}

#[cfg(test)]
mod tests;
