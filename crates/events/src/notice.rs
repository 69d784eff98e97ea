//! The `notice` event, which notifies the owner of a subscriber that it was marked as stale or that the mark was
//! cleared.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The kind of notice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Announced {
    /// The subscriber is marked. trimtab will act on it after the grace period unless it becomes active.
    Marked,
    /// The subscriber became active, and its mark was removed.
    Cleared,
}

impl Announced {
    /// The name used in events and subjects.
    pub fn name(self) -> &'static str {
        match self {
            Announced::Marked => "marked",
            Announced::Cleared => "cleared",
        }
    }
}

/// A notification about a stale subscriber.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Notice {
    /// The scan that led to the notice.
    pub scan: Uuid,
    /// The name of the configured target.
    pub target: String,
    /// The canonical name of the subscriber.
    pub subject: String,
    /// The kind of notice.
    pub announced: Announced,
    /// The human-readable reason.
    pub says: String,
    /// When the notice was issued, in milliseconds since 1970.
    pub at_ms: i64,
    /// The end of the grace period, in milliseconds since 1970. Absent if the mark was cleared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_before_ms: Option<i64>,
    /// The bytes that the action would free, for one replica.
    pub bytes: i64,
    /// The trace id, as 32 hexadecimal digits. Empty if tracing is off.
    pub trace_id: String,
}
