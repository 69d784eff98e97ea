//! The event that carries a record to the audit worker.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use uuid::Uuid;

use super::cause::Cause;
use crate::envelope::Address;
use crate::{Data, Event, Invalid, MAX_EVENT_BYTES, Trace, event_id};

/// The last token of the NATS subject.
const ACTION: &str = "record";

/// A record for the audit worker's log. Only `action` is signed, so nothing may act on the others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PublishedRecord {
    /// A scan was requested.
    Trigger(Triggered),
    /// A request is served by another request's scan.
    Merge(Merged),
    /// A user changed something.
    Request(UserRequest),
    /// What `undo` needs to reverse an action.
    Action(ActionCopy),
}

/// The request of a scan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Triggered {
    /// The id of the request and its scan.
    pub scan: Uuid,
    /// A description of the scope.
    pub scope: String,
    /// Who or what requested it.
    pub cause: Cause,
}

/// A request that gets no scan of its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Merged {
    /// The id of the request.
    pub request: Uuid,
    /// The scan that serves it.
    pub scan: Uuid,
}

/// A record from the audit log of a command, a console or a webhook.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserRequest {
    /// The kind of the record.
    pub kind: RequestKind,
    /// Its sequence number in the sender's log.
    pub seq: u64,
    /// The id of the scan, plan, decision, protection or dead letter.
    pub id: String,
    /// The resource, or empty.
    pub subject: String,
    /// The trace id, or empty.
    pub trace_id: String,
    /// The content, whose fields depend on `kind`.
    pub body: Map<String, Value>,
}

/// The kinds of audit records that users cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "the audit log describes its kinds")]
pub enum RequestKind {
    Approve,
    Confirm,
    Stop,
    Protect,
    Undo,
    Undone,
    Letter,
}

/// The bodies of an executor's records of one action. One signature covers all, so none can be left out or replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ActionCopy {
    /// The id of the decision.
    pub decision: Uuid,
    /// The resource.
    pub subject: String,
    /// When the intent was written, in milliseconds since 1970.
    pub intended_ms: i64,
    /// The intent.
    pub intent: Value,
    /// The evidence after the intent, in order.
    pub evidence: Vec<Value>,
    /// The outcome.
    pub outcome: Value,
}

impl PublishedRecord {
    /// The event type.
    pub const KIND: &str = "dev.trimtab.audit.record.v1";
    /// The file name of the data's schema.
    pub const SCHEMA: &str = "audit.record.v1.json";

    /// The `id` of the record in the audit log.
    pub fn id(&self) -> String {
        match self {
            Self::Trigger(Triggered { scan, .. }) | Self::Merge(Merged { scan, .. }) => scan.to_string(),
            Self::Request(request) => request.id.clone(),
            Self::Action(action) => action.decision.to_string(),
        }
    }

    /// Wraps the record in an event. Fails if that would be too large.
    pub fn to_event(&self, source: &str, target: &str, time: Timestamp, trace: Trace) -> Result<Event, Invalid> {
        let subject = self.id();
        let data = Data::of(self).map_err(|e| Invalid(format!("cannot serialise the record of {subject}: {e}")))?;
        let length = data.get().len();
        if length > MAX_EVENT_BYTES - 4096 {
            return Err(Invalid(format!(
                "the record of {subject} has {length} bytes, over the event size limit of {MAX_EVENT_BYTES}"
            )));
        }
        // A user can repeat a request. Any other repeated record is a duplicate.
        let occasion = if matches!(self, Self::Request(_)) { format!("{source} {time}") } else { String::new() };
        let id = event_id(ACTION, &[target, &occasion, data.get()]).to_string();
        let names = [Self::KIND.into(), format!("schemas/{}", Self::SCHEMA).into()];
        let event =
            Event::with_data(id, source, time, names, Address { target, subject: &subject, action: ACTION }, data);
        Ok(Event { traceparent: trace.parent, tracestate: trace.state, ..event })
    }

    pub(super) fn of_event(event: &Event) -> Result<PublishedRecord, Invalid> {
        event.check_version()?;
        let record: PublishedRecord = serde_json::from_str(event.data.get())
            .map_err(|e| Invalid(format!("the event data does not match the schema {}: {e}", Self::SCHEMA)))?;
        event.check_address(Address { target: "", subject: &record.id(), action: ACTION })?;
        Ok(record)
    }
}
