//! Converts events into audit entries.

use trimtab_events::{Body, Event};
use trimtab_runtime::journal;
use trimtab_runtime::journal::{Entry, RecordKind};
use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;

/// The audit entry for an event, and the key that identifies its duplicates. `None` for an event that is not audited.
/// `trace_id` is used if the event's body has none.
///
/// # Errors
/// When the event's data is not valid JSON.
pub fn entry_for_event(event: &Event, body: &Body, trace_id: String) -> Result<Option<(String, Entry)>, Failure> {
    let (kind, id, subject, trace_id) = match body {
        Body::Outcome(outcome) => {
            (RecordKind::Outcome, outcome.decision.to_string(), outcome.subject.clone(), outcome.trace_id.clone())
        }
        Body::Notice(notice) => (RecordKind::Notice, event.id.clone(), notice.subject.clone(), notice.trace_id.clone()),
        Body::ScanReport(report) => (RecordKind::Scan, report.scan.id.to_string(), String::new(), trace_id),
        Body::RecoveryOutcome(outcome) => {
            let partition = outcome.folder.iter().map(|partition| format!("/{partition}"));
            let subject = outcome.log_dir.clone() + &partition.collect::<String>();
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
