//! Finds an action in the audit log.

use std::path::PathBuf;

use trimtab_events::{Outcome, Status};
use trimtab_runtime::internal::audit::AuditEvent;
use trimtab_runtime::journal::{self, JournalError};
use trimtab_target_api::Undo;
use uuid::Uuid;

use crate::compaction::is_compaction_record;

/// What the audit log has about the last action of a decision.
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

impl PastAction {
    /// Searches the files of an audit log.
    pub fn find(files: &[PathBuf], decision: Uuid) -> Result<Result<PastAction, NoAction>, JournalError> {
        let id = decision.to_string();
        let (mut undo, mut outcome): (Option<Undo>, Option<Outcome>) = (None, None);
        let (mut cluster, mut fingerprint, mut is_compaction) = (None, Vec::new(), false);
        for file in files {
            journal::read(file, |record| {
                if record.id != id {
                    return;
                }
                is_compaction |= is_compaction_record(&record);
                match AuditEvent::of(&record) {
                    AuditEvent::Intent(intent) => {
                        let (before, evidence) = (intent.before().parse(), vec![intent.evidence().0.clone()]);
                        undo =
                            intent.decision().parse().map(|decision| Undo { decision, before, after: None, evidence });
                        outcome = None;
                        cluster = intent.cluster().map(str::to_owned);
                        fingerprint = intent.fingerprint().unwrap_or_default();
                    }
                    AuditEvent::Evidence(saved) => {
                        undo.iter_mut().for_each(|undo| undo.evidence.push(saved.evidence().0.clone()))
                    }
                    AuditEvent::Outcome(logged) => outcome = logged.parse(),
                    _ => {}
                }
            })?;
        }
        Ok(match (undo, outcome) {
            _ if is_compaction => Err(NoAction::Compaction(decision)),
            (None, Some(Outcome { status, before: None, .. })) => Err(NoAction::NotStarted(decision, status)),
            (None, _) => Err(NoAction::NotFound(decision)),
            (Some(_), None) => Err(NoAction::Unfinished(decision)),
            (Some(undo), Some(outcome)) => {
                Ok(PastAction { undo: Undo { after: outcome.after.clone(), ..undo }, outcome, cluster, fingerprint })
            }
        })
    }
}
