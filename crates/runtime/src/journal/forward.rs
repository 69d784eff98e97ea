//! Sends the records that users cause to the audit worker.
//!
//! The log does this itself, so that no command, webhook or console page can leave it out. A failure is only a warning:
//! it must not prevent a protection, a stop or an undo.

use std::sync::Arc;

use tracing::{debug_span, warn};
use trimtab_bus::internal::RecordSink;
use trimtab_events::Trace;
use trimtab_events::internal::record::{PublishedRecord, RequestKind, UserRequest};
use trimtab_target_api::Class;

use super::views::kind_name;
use super::{Entry, Journal, JournalError, RecordKind};
use crate::clock::{Clock, timestamp};
use crate::telemetry;
use crate::worker::Failure;

/// Where a log sends its records.
pub struct Forwarding {
    /// The bus.
    pub sink: Arc<dyn RecordSink>,
    /// The `source` of the events.
    pub source: String,
    /// The target of a record that names none.
    pub target: String,
    /// The clock.
    pub clock: Clock,
}

impl Forwarding {
    /// Forwards the later records of `journal`. Only the first call for a log has an effect.
    pub fn attach(self, journal: &Journal) {
        journal.forwarding.get_or_init(|| std::panic::AssertUnwindSafe(self));
    }

    /// Whether the audit worker has another log than `journal`.
    pub fn is_attached(journal: &Journal) -> bool {
        journal.forwarding.get().is_some()
    }

    async fn send(&self, request: UserRequest, trace: Trace) -> Result<(), Failure> {
        let target = request.body.get("target").and_then(|name| name.as_str()).unwrap_or(&self.target).to_owned();
        let now = timestamp(self.clock.now_ms());
        let event = PublishedRecord::Request(request).to_event(&self.source, &target, now, trace)?;
        Ok(self.sink.send(&event).await?)
    }
}

/// Warns that the record of `what` was not published.
pub fn warn_unpublished(what: &str, error: &Failure) {
    let advice = match error {
        Failure::Failed { class: Class::Refused, .. } => {
            "load the current deploy/nats/pipeline.conf, or let this NATS user publish to trimtab.res.*.record"
        }
        _ => "keep the logs of this process",
    };
    warn!(%error, "the audit worker's log will lack {what}; {advice}");
}

/// `None` unless a user of this process caused the entry.
pub(super) fn request_kind(entry: &Entry) -> Option<RequestKind> {
    Some(match entry.kind {
        _ if entry.body.get("received").is_some() => return None,
        RecordKind::Approve => RequestKind::Approve,
        RecordKind::Confirm => RequestKind::Confirm,
        RecordKind::Stop => RequestKind::Stop,
        RecordKind::Protect => RequestKind::Protect,
        RecordKind::Undo => RequestKind::Undo,
        RecordKind::Undone => RequestKind::Undone,
        RecordKind::Letter => RequestKind::Letter,
        _ => return None,
    })
}

impl Journal {
    /// Writes a user's record in a span that names the user, and forwards it.
    pub(super) async fn write_request(&self, kind: RequestKind, mut entry: Entry) -> Result<u64, JournalError> {
        let name = kind_name(entry.kind);
        let span = debug_span!(
            "record",
            otel.name = format!("record {name}"),
            trimtab.by = entry.body["by"].as_str(),
            trimtab.record = entry.id,
            trimtab.subject = entry.subject,
        );
        if entry.trace_id.is_empty() {
            entry.trace_id = telemetry::trace_id(&span);
        }
        let seq = self.submit(entry.clone()).await?;
        let Entry { id, subject, trace_id, body, .. } = entry;
        if let (Some(forwarding), serde_json::Value::Object(body)) = (self.forwarding.get(), body) {
            let request = UserRequest { kind, seq, id, subject, trace_id, body };
            if let Err(e) = forwarding.send(request, telemetry::trace_of(&span)).await {
                warn_unpublished(&format!("record {seq} ({name}) of {}", self.path.display()), &e);
            }
        }
        Ok(seq)
    }
}
