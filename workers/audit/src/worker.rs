//! Records outcomes, notices, scan reports and recovery outcomes, and counts each scan's outcomes. Accepts an outcome
//! only if a trusted executor or recovery coordinator signed it.

use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use trimtab_bus::Role;
use trimtab_events::internal::Message;
use trimtab_events::{Body, Event};
use trimtab_runtime::journal::{Entry, Journal, JournalError};
use trimtab_runtime::metrics::Metrics;
use trimtab_runtime::sign::Trusted;
use trimtab_runtime::telemetry;
use trimtab_runtime::worker::{Failure, Publisher, Worker};
use trimtab_state::scans::Scans;
use trimtab_target_api::Class;

use crate::entry::entry_for_event;
use crate::notify::Notifier;
use crate::received::entry_for_record;

/// The worker that writes outcomes, notices and scan reports to the audit log.
pub struct Audit {
    journal: Arc<Journal>,
    /// False if an executor in this process already writes outcomes to the same audit log.
    records_outcomes: bool,
    trusted: Trusted,
    scans: Scans,
    metrics: Arc<Metrics>,
    notifier: Option<Notifier>,
}

impl Audit {
    /// Creates a worker that writes to `journal`. Set `records_outcomes` unless an executor in this process writes to
    /// the same journal.
    ///
    /// # Errors
    /// When the audit log cannot be read.
    pub fn new(
        journal: Arc<Journal>,
        records_outcomes: bool,
        trusted: Trusted,
        scans: Scans,
        metrics: Arc<Metrics>,
        notifier: Option<Notifier>,
    ) -> Result<Audit, JournalError> {
        journal.check_index()?;
        Ok(Audit { journal, records_outcomes, trusted, scans, metrics, notifier })
    }

    /// Writes an entry unless the audit log has it already: an event is redelivered after a crash or a lost
    /// acknowledgement. No lock is needed, because the bus delivers an event to one handler at a time.
    async fn write_once(&self, entry: Entry) -> Result<(), Failure> {
        if !self.journal.contains(&entry).await? {
            self.journal.write(entry).await?;
        }
        Ok(())
    }
}

impl Worker for Audit {
    fn role(&self) -> Role {
        Role::Audit
    }

    fn handle_message<'a>(
        &'a self,
        event: &'a Event,
        message: Message,
        publisher: &'a Publisher,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        async move {
            match message {
                Message::V1(body) => self.handle(event, body, publisher).await,
                Message::Record(record) => self.write_once(entry_for_record(event, &record, &self.trusted)?).await,
                _ => Err(Failure::new(
                    Class::Invalid,
                    format!("the audit worker does not handle events of type {:?}", event.kind),
                )),
            }
        }
        .boxed()
    }

    fn handle<'a>(
        &'a self,
        event: &'a Event,
        body: Body,
        _publisher: &'a Publisher,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        async move {
            if matches!(body, Body::Outcome(_) | Body::RecoveryOutcome(_)) {
                self.trusted.check(event).map_err(|e| Failure::new(Class::Refused, e))?;
            }
            let Some((_, entry)) = entry_for_event(event, &body, telemetry::trace_id(&tracing::Span::current()))?
            else {
                return Err(Failure::new(
                    Class::Invalid,
                    "the audit worker accepts only outcomes, notices and scan reports",
                ));
            };
            match body {
                Body::Outcome(outcome) => {
                    if self.records_outcomes {
                        self.write_once(entry).await?;
                    }
                    // A redelivered event has the same id, so it is counted once.
                    if self.scans.count(&event.id, &outcome).await? {
                        self.metrics.outcome(&outcome);
                    }
                    Ok(())
                }
                Body::Notice(notice) => {
                    self.write_once(entry).await?;
                    match &self.notifier {
                        Some(notifier) => notifier.send(&notice).await,
                        None => Ok(()),
                    }
                }
                _ => self.write_once(entry).await,
            }
        }
        .boxed()
    }
}
