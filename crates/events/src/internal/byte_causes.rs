//! Why the bytes that no action frees are still stored.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::PlanNotes;

/// The name of [`ByteCauses`] in a plan's annotations.
pub const BYTE_CAUSES: &str = "causes";

/// The kept bytes of a scan, by the code of their cause. Each byte counts once.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ByteCauses(pub BTreeMap<String, ByteCause>);

/// The data that is stored for one cause.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ByteCause {
    /// A phrase of up to 45 characters that can follow a size, such as "held for offline MQTT sessions".
    pub description: String,
    /// The size for one replica.
    pub bytes: u64,
    /// The number of messages.
    pub messages: u64,
    /// The canonical name of the stream or consumer with the largest part.
    pub largest: String,
    /// The size of that part.
    pub largest_bytes: u64,
    /// What the operator can do about that part.
    pub next_step: String,
}

impl ByteCauses {
    /// The causes that a plan records, if any.
    pub fn of(notes: &PlanNotes) -> Option<ByteCauses> {
        ByteCauses::deserialize(notes.annotations.get(BYTE_CAUSES)?).ok()
    }
}
