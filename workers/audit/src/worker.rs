//! Records what came of decisions, scans and recoveries, and counts the first for each scan. Believes only what a trusted executor
//! (or finisher of a recovery) signed.

use std::collections::HashSet;
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use tokio::sync::Mutex;
use trimtab_bus::Role;
use trimtab_events::{Body, Event};
use trimtab_target_api::Class;

use crate::notify::Notify;
use trimtab_runtime::journal::{self, Entry, Journal, JournalError, RecordKind};
use trimtab_runtime::metrics::Metrics;
use trimtab_runtime::sign::Trusted;
use trimtab_runtime::telemetry;
use trimtab_runtime::worker::{Failure, Out, Worker};
use trimtab_state::scans::Scans;

/// The audit role.
pub struct Audit {
    journal: Arc<Journal>,
    /// Outcomes are recorded here as well; not where the executor writes the same journal.
    outcomes: bool,
    trusted: Trusted,
    scans: Scans,
    metrics: Arc<Metrics>,
    notify: Option<Notify>,
    /// What this journal has already: an event comes again after a crash or a lost acknowledgement.
    recorded: Mutex<HashSet<String>>,
}

impl Audit {
    /// Records into this journal: `outcomes` as well, unless executors of this process write the same one.
    ///
    /// # Errors
    /// When the journal cannot be read.
    pub fn new(
        journal: Arc<Journal>,
        outcomes: bool,
        trusted: Trusted,
        scans: Scans,
        metrics: Arc<Metrics>,
        notify: Option<Notify>,
    ) -> Result<Audit, JournalError> {
        let mut recorded = HashSet::new();
        journal::read(journal.path(), |record| match record.kind {
            RecordKind::Scan | RecordKind::Notice => {
                recorded.insert(record.id);
            }
            RecordKind::Recovery => {
                recorded.insert(journal::key_of_recovery(&record.body));
            }
            RecordKind::Outcome if outcomes => {
                recorded.insert(journal::key_of_outcome(&record.body));
            }
            _ => {}
        })?;
        Ok(Audit { journal, outcomes, trusted, scans, metrics, notify, recorded: Mutex::new(recorded) })
    }

    /// Writes it, unless it is there. Not under the lock: what waits is written together, and the bus hands the same event out
    /// once at a time.
    async fn once(&self, key: String, entry: Entry) -> Result<(), Failure> {
        if self.recorded.lock().await.contains(&key) {
            return Ok(());
        }
        self.journal.write(entry).await?;
        self.recorded.lock().await.insert(key);
        Ok(())
    }
}

impl Worker for Audit {
    fn role(&self) -> Role {
        Role::Audit
    }

    fn handle<'a>(&'a self, event: &'a Event, body: Body, _out: &'a Out) -> BoxFuture<'a, Result<(), Failure>> {
        async move {
            if matches!(body, Body::Outcome(_) | Body::RecoveryOutcome(_)) {
                self.trusted.check(event).map_err(|e| Failure::new(Class::Refused, e))?;
            }
            let Some((key, entry)) = recorded(event, &body, telemetry::trace_id(&tracing::Span::current()))? else {
                return Err(Failure::new(Class::Invalid, "the audit takes outcomes, notices and scan reports only"));
            };
            match body {
                Body::Outcome(outcome) => {
                    if self.outcomes {
                        self.once(key, entry).await?;
                    }
                    // Its id is the same each time it comes.
                    if self.scans.count(&event.id, &outcome).await? {
                        self.metrics.outcome(&outcome);
                    }
                    Ok(())
                }
                Body::Notice(notice) => {
                    self.once(key, entry).await?;
                    match &self.notify {
                        Some(notify) => notify.send(&notice).await,
                        None => Ok(()),
                    }
                }
                _ => self.once(key, entry).await,
            }
        }
        .boxed()
    }
}

/// What is recorded of an event, and what it is known by when it comes again; none for what is not for the record. `trace_id` is that of what
/// does not carry its own.
///
/// # Errors
/// When it cannot be written as JSON.
pub fn recorded(event: &Event, body: &Body, trace_id: String) -> Result<Option<(String, Entry)>, Failure> {
    let (kind, id, subject, trace_id) = match body {
        Body::Outcome(outcome) => {
            (RecordKind::Outcome, outcome.decision.to_string(), outcome.subject.clone(), outcome.trace_id.clone())
        }
        Body::Notice(notice) => (RecordKind::Notice, event.id.clone(), notice.subject.clone(), notice.trace_id.clone()),
        Body::ScanReport(report) => (RecordKind::Scan, report.scan.id.to_string(), String::new(), trace_id),
        Body::RecoveryOutcome(outcome) => {
            let folder = outcome.folder.iter().map(|folder| format!("/{folder}"));
            let subject = outcome.log_dir.clone() + &folder.collect::<String>();
            (RecordKind::Recovery, outcome.run.to_string(), subject, outcome.trace_id.clone())
        }
        _ => return Ok(None),
    };
    let body: serde_json::Value = serde_json::from_str(event.data.get()).map_err(|e| Failure::new(Class::Bug, e))?;
    let key = match kind {
        RecordKind::Outcome => journal::key_of_outcome(&body),
        RecordKind::Recovery => journal::key_of_recovery(&body),
        _ => id.clone(),
    };
    Ok(Some((key, Entry { kind, id, subject, trace_id, body })))
}
