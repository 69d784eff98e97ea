//! Converts published records into audit entries, and recognises copies of the same record.
//!
//! An executor can share the audit worker's log, and `undo` reads it. A received record therefore never becomes an
//! intent, evidence or an outcome, and a sender chooses no field of a note.

use std::collections::{HashMap, HashSet};

use serde_json::{Value, json};
use trimtab_events::Event;
use trimtab_events::internal::record::{PublishedRecord, RequestKind};
use trimtab_runtime::internal::audit::received_of;
use trimtab_runtime::journal::{Entry, Record, RecordKind};
use trimtab_runtime::sign::Trusted;
use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;

/// The audit entry for a published record. Refuses the copy of an action that no trusted executor signed.
pub fn entry_for_record(event: &Event, record: &PublishedRecord, trusted: &Trusted) -> Result<Entry, Failure> {
    let note = |subject: &str, says: String| {
        let mut body = json!(record);
        (body["says"], body["target"]) = (says.into(), event.target.as_str().into());
        let trace_id = event.traceparent.as_deref().and_then(|parent| parent.split('-').nth(1)).unwrap_or_default();
        (RecordKind::Note, subject.to_owned(), trace_id, body)
    };
    let (kind, subject, trace_id, mut body) = match record {
        PublishedRecord::Trigger(one) => note("", format!("a scan of {} was requested: {}", one.scope, one.cause)),
        PublishedRecord::Merge(one) => note("", format!("request {} was merged into scan {}", one.request, one.scan)),
        PublishedRecord::Action(action) => {
            trusted.check(event).map_err(|e| Failure::new(Class::Refused, e))?;
            note(&action.subject, "received the executor's records of the action, for undo".to_owned())
        }
        PublishedRecord::Request(one) => {
            (kind_of(one.kind), one.subject.clone(), &*one.trace_id, one.body.clone().into())
        }
    };
    body["received"] = json!({ "event": event.id, "source": event.source, "sent_ms": event.time.as_millisecond() });
    // Not all JSON can be parsed again, and one such record would make the rest of the log unreadable.
    serde_json::from_str::<Value>(&format!("[{body}]")).map_err(|e| {
        Failure::new(Class::Invalid, format!("the record in event {} cannot be stored: {e}; drop it", event.id))
    })?;
    let is_trace_id = trace_id.len() == 32 && trace_id.bytes().all(|byte| byte.is_ascii_hexdigit());
    Ok(Entry { kind, id: record.id(), subject, trace_id: if is_trace_id { trace_id } else { "" }.to_owned(), body })
}

fn kind_of(kind: RequestKind) -> RecordKind {
    match kind {
        RequestKind::Approve => RecordKind::Approve,
        RequestKind::Confirm => RecordKind::Confirm,
        RequestKind::Stop => RecordKind::Stop,
        RequestKind::Protect => RecordKind::Protect,
        RequestKind::Undo => RecordKind::Undo,
        RequestKind::Undone => RecordKind::Undone,
        RequestKind::Letter => RecordKind::Letter,
    }
}

/// Removes each received record whose original, or another copy, is in the list. Processes can share a directory.
pub fn remove_copies<T>(all: &mut Vec<T>, record_of: impl Fn(&T) -> &Record) {
    let content = |record: &Record| {
        let fields = record.body.as_object().into_iter().flatten().filter(|(name, _)| *name != "received");
        json!([record.kind, record.id, record.subject, record.trace_id, Vec::from_iter(fields)]).to_string()
    };
    let (mut originals, mut events) = (HashMap::<String, usize>::new(), HashSet::new());
    for record in all.iter().map(&record_of).filter(|record| received_of(record).is_none()) {
        if !matches!(record.kind, RecordKind::Intent | RecordKind::Evidence | RecordKind::Outcome) {
            *originals.entry(content(record)).or_default() += 1;
        }
    }
    all.retain(|one| {
        let Some(received) = received_of(record_of(one)) else { return true };
        let content = content(record_of(one));
        events.insert((received.event().to_owned(), content.clone()))
            && originals.get_mut(&content).filter(|left| **left > 0).map(|left| *left -= 1).is_none()
    });
}
