//! The `outcome` event: the result of executing a decision, verified by reading the target again.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    LastLedger, LedgerCandidate, Log, OrphanCandidate, Position, Reason, ScanRef, Seen, SubscriberCandidate, Verdict,
};

/// The result of an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Status {
    /// The metadata confirms the action.
    Done,
    /// The target accepted the request, but the metadata does not confirm the action yet.
    Pending,
    /// The action was not executed, because the decision no longer applies or a limit forbids it.
    Skipped,
    /// The request failed.
    Failed,
}

impl Status {
    /// The name used in events and subjects.
    pub fn name(self) -> &'static str {
        match self {
            Status::Done => "done",
            Status::Pending => "pending",
            Status::Skipped => "skipped",
            Status::Failed => "failed",
        }
    }
}

/// The state of a log's ledgers, and of the affected subscriber, at one time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TopicState {
    /// The version of the metadata.
    pub seen: Seen,
    /// The ledger ids, in order.
    pub ledgers: Vec<i64>,
    /// The size of the closed ledgers in bytes, for one replica.
    pub bytes: i64,
    /// The subscriber's position, if the action concerns a subscriber that exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<Position>,
}

impl TopicState {
    /// The state of a topic.
    pub fn of_topic(topic: &LedgerCandidate) -> TopicState {
        let list = topic.ledgers.present().map_or(&[][..], Vec::as_slice);
        let last_bytes = match topic.last {
            LastLedger::Closed { bytes, .. } if list.last().is_some_and(|last| last.closed_ms <= 0) => bytes.max(0),
            _ => 0,
        };
        TopicState {
            seen: topic.seen,
            ledgers: list.iter().map(|info| info.id).collect(),
            bytes: list.iter().fold(last_bytes, |sum, info| sum.saturating_add(info.bytes.unwrap_or(0).max(0))),
            position: None,
        }
    }

    /// The state of an unreferenced ledger, which is the only entry of the list.
    pub fn of_orphan(ledger: &OrphanCandidate) -> TopicState {
        let bytes = ledger.content.present().and_then(|content| content.bytes).unwrap_or(0).max(0);
        TopicState { seen: ledger.seen, ledgers: vec![ledger.ledger], bytes, position: None }
    }

    /// The state of a deleted ledger whose node last had the version `seen`.
    pub fn of_gone(seen: Seen) -> TopicState {
        TopicState { seen, ledgers: Vec::new(), bytes: 0, position: None }
    }

    /// The state of a log and one of its subscribers. `fallback` is used if the log has no version.
    pub fn of_subscriber(log: &SubscriberCandidate, name: &str, fallback: Seen) -> TopicState {
        let position = log.position(name);
        match &log.log {
            Log::Pulsar(topic) => TopicState { position, ..TopicState::of_topic(topic) },
            Log::Hedwig(topic) => TopicState {
                seen: topic.seen.present().copied().unwrap_or(fallback),
                ledgers: topic.ranges.present().into_iter().flatten().map(|range| range.ledger).collect(),
                bytes: 0,
                position,
            },
            Log::JetStream(stream) => TopicState {
                seen: Seen {
                    version: 0,
                    created_zxid: stream.created_ns,
                    modified_zxid: i64::try_from(stream.last).unwrap_or(i64::MAX),
                    modified_ms: stream.read_ms,
                },
                ledgers: Vec::new(),
                bytes: i64::try_from(stream.bytes).unwrap_or(i64::MAX),
                position,
            },
        }
    }
}

/// The result of executing one decision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Outcome {
    /// The decision's id.
    pub decision: Uuid,
    /// The scan that led to the decision.
    pub scan: ScanRef,
    /// The name of the configured target.
    pub target: String,
    /// The canonical name of the resource.
    pub subject: String,
    /// The action.
    pub verdict: Verdict,
    /// The result of the action.
    pub status: Status,
    /// The reasons for the status, and other notes for the operator.
    pub reasons: Vec<Reason>,
    /// The state before the action. Absent if it was not read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<TopicState>,
    /// The state after the action. Absent if it was not read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<TopicState>,
    /// The ledgers that the action was predicted to free.
    pub predicted: Vec<i64>,
    /// The ledgers that were removed from the list. With the reason `abridged`, only the first and last of them.
    pub freed: Vec<i64>,
    /// The bytes that the action was predicted to free.
    pub predicted_bytes: i64,
    /// The bytes that were freed, for one replica.
    pub freed_bytes: i64,
    /// Whether the topic was unloaded after the action.
    pub unloaded: bool,
    /// When a later action can free what this one could not, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revisit_ms: Option<i64>,
    /// The executor that handled the decision.
    pub executor: String,
    /// When the action started, in milliseconds since 1970.
    pub started_ms: i64,
    /// When the result was verified, in milliseconds since 1970.
    pub ended_ms: i64,
    /// The trace id, as 32 hexadecimal digits. Empty if tracing is off.
    pub trace_id: String,
}
