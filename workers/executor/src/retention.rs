//! Determines which audit records are still needed, and therefore must not be archived.

use std::time::Duration;

use trimtab_runtime::clock::timestamp;
use trimtab_runtime::internal::audit::AuditEvent;
use trimtab_runtime::journal::Record;

use crate::compaction::undo_deadline_of;

/// How long the bus queues a decision. It is added to every deadline, which also covers a clock that is set back.
const MARGIN_MS: i64 = 2 * 24 * 3600 * 1000;

/// Why a record is still needed at `now_ms`, if it is. `gc_wait` is the undo period of an orphan deletion whose record
/// specifies none.
pub fn reason_to_keep(record: &Record, gc_wait: Duration, now_ms: i64) -> Option<String> {
    let id = &record.id;
    // Only the log prevents a second execution until the decision expires.
    let expires_ms = match AuditEvent::of(record) {
        AuditEvent::Intent(intent) => match intent.decision().expires_ms() {
            None => return Some(format!("the expiry of decision {id} is unknown")),
            expires_ms => expires_ms,
        },
        _ => None,
    };
    let deadlines = [
        (undo_deadline_of(record, None, gc_wait), "to undo the deletion of a ledger"),
        (expires_ms, "to keep a decision from being executed again"),
        (Some(record.at_ms), "to recognise redelivered events"),
    ];
    let deadlines = deadlines.into_iter().filter_map(|(ms, purpose)| Some((ms?.saturating_add(MARGIN_MS), purpose)));
    let (until_ms, purpose) = deadlines.max().filter(|(until_ms, _)| *until_ms > now_ms)?;
    Some(format!("record {} is needed until {} {purpose}", record.seq, timestamp(until_ms)))
}
