//! Finds the pending actions whose shared backlog a later action has freed.

use std::collections::{BTreeMap, BTreeSet};

use trimtab_events::Status;
use trimtab_events::internal::shared_backlog::{SharedBacklogs, awaited_subjects};
use trimtab_runtime::internal::audit::AuditEvent;
use trimtab_runtime::journal::Record;

/// The waiting and the completed decisions of each scan.
#[derive(Default)]
pub struct SharedActions(BTreeMap<String, (SharedBacklogs<String>, BTreeSet<String>)>);

impl SharedActions {
    /// Adds a record of any kind, and returns the decisions that it completes.
    pub fn add(&mut self, record: &Record) -> Vec<String> {
        let event @ AuditEvent::Outcome(outcome) = AuditEvent::of(record) else { return Vec::new() };
        let (backlogs, complete) = self.0.entry(event.scan().unwrap_or_default().to_owned()).or_default();
        let decisions = if outcome.status() == Status::Done.name() {
            backlogs.add_done(&record.subject)
        } else if let Some(awaited) = awaited_subjects(&outcome.reasons()) {
            backlogs.add_waiting(&record.subject, &awaited, record.id.clone())
        } else {
            Vec::new()
        };
        complete.extend(decisions.iter().cloned());
        decisions
    }

    pub(crate) fn is_complete(&self, scan: &str, decision: &str) -> bool {
        self.0.get(scan).is_some_and(|(_, complete)| complete.contains(decision))
    }
}
