//! The records of the audit log.

use serde::{Deserialize, Serialize};

/// The type of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RecordKind {
    /// An action is about to be executed. Holds the decision and the state before the action.
    Intent,
    /// The outcome of an action.
    Outcome,
    /// The report of a scan.
    Scan,
    /// A notice was sent to the owner of a resource.
    Notice,
    /// A user added or removed a protection.
    Protect,
    /// An action is about to be undone.
    Undo,
    /// The outcome of an undo.
    Undone,
    /// The outcome of recovering a log directory or one of its partitions.
    Recovery,
    /// A user approved a scan that exceeded a safety limit.
    Confirm,
    /// A user approved a plan, so its decisions may be executed.
    Approve,
    /// A user stopped the execution of a scan or an approved plan.
    Stop,
    /// A user requeued or deleted a dead letter.
    Letter,
    /// Evidence that a later call to the target may erase.
    Evidence,
    /// A note about the audit log itself.
    Note,
}

/// One record of the audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Record {
    /// The sequence number. Starts at 0 and has no gaps.
    pub seq: u64,
    /// When the record was written, in milliseconds since 1970.
    pub at_ms: i64,
    /// The type of the record.
    pub kind: RecordKind,
    /// The id of the decision or scan that the record belongs to.
    pub id: String,
    /// The resource, or empty if there is none.
    pub subject: String,
    /// The trace id, or empty if tracing is off.
    pub trace_id: String,
    /// The content, whose fields depend on `kind`.
    pub body: serde_json::Value,
}

/// A record before it has a sequence number and a time.
#[derive(Debug, Clone)]
pub struct Entry {
    /// See [`Record::kind`].
    pub kind: RecordKind,
    /// See [`Record::id`].
    pub id: String,
    /// See [`Record::subject`].
    pub subject: String,
    /// See [`Record::trace_id`].
    pub trace_id: String,
    /// See [`Record::body`].
    pub body: serde_json::Value,
}

impl Entry {
    pub(super) fn note(body: serde_json::Value) -> Entry {
        Entry { kind: RecordKind::Note, id: String::new(), subject: String::new(), trace_id: String::new(), body }
    }
}

/// The key that identifies an outcome across audit logs. The decision id is not enough: several executors, and later
/// scans, can handle the same decision.
pub fn key_of_outcome(body: &serde_json::Value) -> String {
    let part = |value: &serde_json::Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let parts = [&body["decision"], &body["scan"]["id"], &body["executor"], &body["started_ms"]];
    parts.map(part).join("/")
}

/// The key that identifies one partition or log directory of a recovery run across audit logs.
pub fn key_of_recovery(body: &serde_json::Value) -> String {
    let part = |name: &str| body[name].as_str().unwrap_or_default().to_owned();
    [part("run"), part("lane"), part("folder")].join("/")
}
