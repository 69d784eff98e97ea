//! Writes the intent and the outcome of each change to a partition to the audit log.

use std::sync::Arc;

use serde::Serialize;
use serde_json::{Value, json};
use tracing::Span;
use trimtab_events::{Reason, Status};
use trimtab_recovery::internal::{Broker, Kept, Removal};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::internal::systems::KAFKA;
use trimtab_runtime::journal::{Entry, Journal, JournalError, RecordKind};
use trimtab_runtime::telemetry;
use uuid::Uuid;

use super::protections::subject_of;
use crate::cli::table::{printable, size};
use crate::wiring;

/// The name of the audit log.
pub(super) const LOG: &str = "kafka";

/// The records of one run on one broker.
pub(super) struct Records<'a> {
    pub(super) journal: Arc<Journal>,
    pub(super) broker: &'a Broker,
    /// The id of the plan or of the restore.
    pub(super) run: Uuid,
    pub(super) verdict: &'static str,
}

/// The change to one partition. With `--output json`, its result is one line.
#[derive(Debug, Serialize)]
pub(super) struct Change {
    id: Uuid,
    subject: String,
    directory: String,
    started_ms: i64,
    pub(super) status: Status,
    /// The base offsets of the segments that were removed or restored.
    pub(super) segments: Vec<i64>,
    pub(super) bytes: u64,
    pub(super) reason: Option<Kept>,
}

impl Change {
    /// A change that has done nothing yet.
    pub(super) fn of(removal: &Removal) -> Change {
        Change {
            id: Uuid::now_v7(),
            subject: subject_of(&removal.topic, removal.partition),
            directory: removal.directory.clone(),
            started_ms: Clock::system().now_ms(),
            status: Status::Done,
            segments: Vec::new(),
            bytes: 0,
            reason: None,
        }
    }

    pub(super) fn end_with(&mut self, status: Status, reason: Kept) {
        (self.status, self.reason) = (status, Some(reason));
    }

    pub(super) fn print(&self, json: bool, verb: &str) -> anyhow::Result<()> {
        if json {
            println!("{}", serde_json::to_string(self)?);
        } else {
            let amount = if self.bytes > 0 { format!(" {verb} {}", size(self.bytes)) } else { String::new() };
            let why = self.reason.as_ref().map(|why| format!(": {}", printable(&why.message))).unwrap_or_default();
            println!("{:<8} {}{amount}{why}", self.status.name(), printable(&self.directory));
        }
        Ok(())
    }
}

impl Records<'_> {
    /// Names the user who started the run.
    pub(super) async fn approve(&self, acts: usize, bytes: u64) -> Result<u64, JournalError> {
        let body = json!({
            "by": wiring::user_name(), "target": KAFKA.name, "cluster": self.broker.cluster_id(), "acts": acts, "bytes": bytes,
        });
        self.write(RecordKind::Approve, self.run, "", body).await
    }

    /// `evidence` describes the segments.
    pub(super) async fn intend(
        &self,
        change: &Change,
        bytes: u64,
        why: Reason,
        evidence: Value,
    ) -> Result<u64, JournalError> {
        let decision = json!({
            "id": change.id, "scan": { "id": self.run }, "target": KAFKA.name, "subject": change.subject,
            "verdict": self.verdict, "bytes": bytes, "decided_ms": change.started_ms, "reasons": [why],
        });
        let broker = json!({ "id": self.broker.node_id(), "settings_ms": self.broker.settings_ms() });
        let body = json!({ "decision": decision, "cluster": self.broker.cluster_id(), "broker": broker, "evidence": evidence });
        self.write(RecordKind::Intent, change.id, &change.subject, body).await
    }

    pub(super) async fn conclude(&self, change: &Change, freed_bytes: u64) -> Result<u64, JournalError> {
        let reasons = change.reason.iter().map(|why| json!({ "rule": why.reason, "says": why.message }));
        let body = json!({
            "decision": change.id, "scan": { "id": self.run }, "target": KAFKA.name, "subject": change.subject,
            "verdict": self.verdict, "status": change.status, "reasons": Vec::from_iter(reasons),
            "executor": wiring::instance_name(), "started_ms": change.started_ms, "ended_ms": Clock::system().now_ms(),
            "freed_bytes": freed_bytes, "segments": change.segments,
        });
        self.write(RecordKind::Outcome, change.id, &change.subject, body).await
    }

    async fn write(&self, kind: RecordKind, id: Uuid, subject: &str, body: Value) -> Result<u64, JournalError> {
        let trace_id = telemetry::trace_id(&Span::current());
        self.journal.write(Entry { kind, id: id.to_string(), subject: subject.to_owned(), trace_id, body }).await
    }
}
