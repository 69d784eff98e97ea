//! Finds an action in the audit log.

use std::path::PathBuf;

use trimtab_events::{Outcome, Status};
use trimtab_runtime::internal::audit::AuditEvent;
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
    #[error("decision {0} has no action to undo, because its status is {status}", status = .1.name())]
    NotStarted(Uuid, Status),
    #[error("the audit log has no action for decision {0}; see `trimtab audit list`")]
    NotFound(Uuid),
    #[error("the audit log has no outcome for decision {0}; restart its executor, which verifies unfinished actions")]
    Unfinished(Uuid),
}

/// An intent and the records that follow it. Every scan or plan that repeats a decision can add one.
struct Attempt {
    at_ms: i64,
    undo: Undo,
    outcome: Option<Outcome>,
    cluster: Option<String>,
    fingerprint: Vec<String>,
}

impl Attempt {
    /// A repeated decision that does not start has an outcome, but no intent of its own.
    fn add_outcome(&mut self, outcome: Outcome) {
        let has_started = outcome.before.is_some() && outcome.status != Status::Skipped;
        if self.outcome.is_none() || has_started {
            self.outcome = Some(outcome);
        }
    }

    fn may_have_effect(&self) -> bool {
        self.outcome.as_ref().is_none_or(|outcome| matches!(outcome.status, Status::Done | Status::Pending))
    }
}

impl PastAction {
    /// Searches the files of an audit log for the last attempt that may have had an effect, or else the last one.
    pub fn find(files: &[PathBuf], decision: Uuid) -> Result<Result<PastAction, NoAction>, JournalError> {
        let id = decision.to_string();
        let (mut attempts, mut not_started, mut is_compaction) = (Vec::new(), None, false);
        for file in files {
            // An executor writes all records of an attempt to its own file.
            let mut own: Vec<Attempt> = Vec::new();
            journal::read(file, |record| {
                if record.id != id {
                    return;
                }
                is_compaction |= is_compaction_record(&record);
                match AuditEvent::of(&record) {
                    AuditEvent::Intent(intent) => {
                        let (before, evidence) = (intent.before().parse(), vec![intent.evidence().0.clone()]);
                        own.extend(intent.decision().parse().map(|decision| Attempt {
                            at_ms: record.at_ms,
                            undo: Undo { decision, before, after: None, evidence },
                            outcome: None,
                            cluster: intent.cluster().map(str::to_owned),
                            fingerprint: intent.fingerprint().unwrap_or_default(),
                        }));
                    }
                    AuditEvent::Evidence(saved) => own
                        .last_mut()
                        .into_iter()
                        .for_each(|attempt| attempt.undo.evidence.push(saved.evidence().0.clone())),
                    AuditEvent::Outcome(logged) => {
                        let Some(outcome) = logged.parse::<Outcome>() else { return };
                        match own.iter_mut().rfind(|attempt| attempt.undo.decision.scan.id == outcome.scan.id) {
                            Some(attempt) => attempt.add_outcome(outcome),
                            None => not_started = outcome.before.is_none().then_some(outcome.status),
                        }
                    }
                    _ => {}
                }
            })?;
            attempts.extend(own);
        }
        Ok(match attempts.into_iter().max_by_key(|attempt| (attempt.may_have_effect(), attempt.at_ms)) {
            _ if is_compaction => Err(NoAction::Compaction(decision)),
            None => {
                Err(not_started.map_or(NoAction::NotFound(decision), |status| NoAction::NotStarted(decision, status)))
            }
            Some(Attempt { outcome: None, .. }) => Err(NoAction::Unfinished(decision)),
            Some(Attempt { undo, outcome: Some(outcome), cluster, fingerprint, .. }) => {
                Ok(PastAction { undo: Undo { after: outcome.after.clone(), ..undo }, outcome, cluster, fingerprint })
            }
        })
    }
}
