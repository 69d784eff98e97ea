//! Writes the intent and the outcome of each change to a partition to the audit log.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tracing::Span;
use trimtab_events::internal::count;
use trimtab_events::{Reason, Status};
use trimtab_recovery::internal::{Broker, ExpiredSegment, Kept, Removal};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::internal::audit::IntentView;
use trimtab_runtime::internal::systems::KAFKA;
use trimtab_runtime::journal::{Entry, Journal, JournalError, Record, RecordKind};
use trimtab_runtime::telemetry;
use uuid::Uuid;

use super::protections::subject_of;
use crate::api::execution::Approval;
use crate::cli::table::{printable, size};
use crate::wiring;

/// The name of the audit log.
pub(super) const LOG: &str = "kafka";
/// The verdict of `disk restore`.
pub(super) const RESTORE: &str = "restore-segments";
const INTERRUPTED: &str = "interrupted";

/// The records of one run on one broker.
pub(super) struct Records<'a> {
    pub(super) journal: Arc<Journal>,
    pub(super) broker: &'a Broker,
    /// The id of the plan or of the restore.
    pub(super) run: Uuid,
    pub(super) verdict: &'a str,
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
    segments: Vec<i64>,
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

    /// Sets the segments that were removed or restored.
    pub(super) fn count(&mut self, segments: &[ExpiredSegment]) {
        self.segments = segments.iter().map(|segment| segment.base).collect();
        self.bytes = segments.iter().map(|segment| segment.bytes).sum();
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
            print_wrapped!("{:<8} {}{amount}{why}", self.status.name(), printable(&self.directory));
        }
        Ok(())
    }
}

impl Records<'_> {
    /// Names the user who started the run.
    pub(super) async fn approve(&self, acts: usize, bytes: u64, approval: &Approval) -> Result<u64, JournalError> {
        let body = json!({
            "by": wiring::user_name(), "target": KAFKA.name, "cluster": self.broker.cluster_id(), "acts": acts, "bytes": bytes,
        });
        self.write(RecordKind::Approve, self.run, "", approval.add_to(body)).await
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

    pub(super) async fn conclude(&self, change: &Change, freed_bytes: Option<u64>) -> Result<u64, JournalError> {
        let reasons = change.reason.iter().map(|why| json!({ "rule": why.reason, "says": why.message }));
        let body = json!({
            "decision": change.id, "scan": { "id": self.run }, "target": KAFKA.name, "subject": change.subject,
            "verdict": self.verdict, "status": change.status, "reasons": Vec::from_iter(reasons),
            "executor": wiring::instance_name(), "started_ms": change.started_ms, "ended_ms": Clock::system().now_ms(),
            "freed_bytes": freed_bytes, "segments": change.segments,
        });
        self.write(RecordKind::Outcome, change.id, &change.subject, body).await
    }

    /// Records what earlier runs on this broker had done when they were killed. The broker must be locked.
    pub(super) async fn conclude_interrupted(&self) -> Result<(), JournalError> {
        for open in self.journal.open_intents()? {
            let Some(intent) = self.journal.read_open_intent(&open.key).await? else { continue };
            if let Some((earlier, change, freed_bytes)) = self.examine(&intent) {
                earlier.conclude(&change, freed_bytes).await?;
            }
        }
        Ok(())
    }

    /// The run, the result and the freed bytes of an intent. `None` if it is incomplete or for other log dirs.
    fn examine<'a>(&'a self, intent: &'a Record) -> Option<(Records<'a>, Change, Option<u64>)> {
        let (body, broker) = (IntentView(&intent.body), self.broker);
        let removal = Removal::deserialize(&body.evidence().0["removal"]).ok()?;
        let is_same_broker = body.cluster() == Some(broker.cluster_id()) && body.0["broker"]["id"] == broker.node_id();
        if !is_same_broker || !broker.paths().contains(&removal.log_dir) {
            return None;
        }
        let run = body.decision().scan().id()?.parse().ok()?;
        let verdict = Some(body.decision().verdict()).filter(|verdict| !verdict.is_empty())?;
        let earlier = Records { journal: self.journal.clone(), broker, run, verdict };
        let mut change = Change { id: intent.id.parse().ok()?, started_ms: intent.at_ms, ..Change::of(&removal) };
        let Some(absent) = removal.count_absent(intent.at_ms) else {
            let why = "the command was interrupted, and the partition no longer shows how far it got";
            change.end_with(Status::Failed, Kept::new(INTERRUPTED, why));
            return Some((earlier, change, None));
        };
        let (removed, present) = removal.segments.split_at(absent);
        let (changed, planned) = (if verdict == RESTORE { present } else { removed }, removal.segments.len());
        change.count(changed);
        let status = if changed.len() == planned { Status::Done } else { Status::Failed };
        let why = format!("the command was interrupted after {} of {}", changed.len(), count(planned, "segment"));
        change.end_with(status, Kept::new(INTERRUPTED, why));
        let freed_bytes = if verdict == RESTORE { 0 } else { change.bytes };
        Some((earlier, change, Some(freed_bytes)))
    }

    async fn write(&self, kind: RecordKind, id: Uuid, subject: &str, body: Value) -> Result<u64, JournalError> {
        let trace_id = telemetry::trace_id(&Span::current());
        self.journal.write(Entry { kind, id: id.to_string(), subject: subject.to_owned(), trace_id, body }).await
    }
}
