//! Why the bytes that no action frees are still stored.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{JetStreamStream, PlanNotes};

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

/// Why a part of a stream is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cause {
    /// The key in [`ByteCauses`].
    pub code: &'static str,
    /// See [`ByteCause::description`].
    pub description: &'static str,
}

macro_rules! causes {
    ($($name:ident: $code:literal, $description:literal;)+) => {
        impl Cause {$(
            #[doc = concat!("Bytes ", $description, ".")]
            pub const $name: Cause = Cause { code: $code, description: $description };
        )+}
    };
}

causes! {
    BACKLOG: "consumer-backlog", "not yet acknowledged by consumers";
    EXHAUSTED: "max-deliver", "in messages past max_deliver";
    UNNEEDED: "unneeded", "in messages that no consumer needs";
    UNREAD: "work-queue-unread", "queued on subjects without a consumer";
    PASSED: "work-queue-passed", "queued behind their consumer's position";
    MQTT_OFFLINE: "mqtt-offline", "held for offline MQTT sessions";
    OBJECTS: "objects", "in stored objects";
    UNCHECKED_OBJECTS: "objects-unchecked", "in object stores, not checked for leftovers";
    ORPHAN_CHUNKS: "orphan-chunks", "in chunks that belong to no object";
    DELETE_MARKERS: "delete-markers", "in markers of deleted objects";
    KEY_VALUE: "key-value", "in key-value buckets";
    WITHIN_LIMITS: "within-limits", "within stream limits";
    NO_LIMITS: "no-limits", "in streams without limits";
    TTL_RULE: "ttl-rule", "not purged by a ttl rule";
    MIRROR: "mirror", "in mirrors";
    SEALED: "sealed", "in sealed streams";
    INTERNAL: "internal", "in internal streams of NATS or trimtab";
    PROTECTED: "protected", "protected";
    UNKNOWN: "unknown", "stored for an unknown cause";
}

/// The messages of one stream that have the same cause and holder.
#[derive(Debug, Clone)]
pub struct StoredPart {
    /// Why they are stored.
    pub cause: Cause,
    /// The name of the consumer that holds them, if one does.
    pub consumer: Option<String>,
    /// Their number.
    pub messages: u64,
    /// Their estimated size for one replica.
    pub bytes: u64,
    /// What the operator can do, in one line.
    pub next_step: String,
    /// Further facts and commands for `plan --explain`.
    pub details: Vec<String>,
}

impl StoredPart {
    /// A part with messages of the stream's average size.
    pub fn new(stream: &JetStreamStream, cause: Cause, messages: u64, next_step: impl Into<String>) -> StoredPart {
        let bytes = stream.estimate_bytes(messages).unsigned_abs();
        StoredPart { cause, consumer: None, messages, bytes, next_step: next_step.into(), details: Vec::new() }
    }

    /// Adds details.
    pub fn with(mut self, details: impl IntoIterator<Item = String>) -> StoredPart {
        self.details.extend(details);
        self
    }
}

impl ByteCauses {
    /// Adds data to the total of its cause.
    pub fn add(&mut self, code: String, more: ByteCause) {
        let sum = self.0.entry(code).or_default();
        let totals = (sum.bytes.saturating_add(more.bytes), sum.messages.saturating_add(more.messages));
        if more.largest_bytes > sum.largest_bytes {
            *sum = more;
        }
        (sum.bytes, sum.messages) = totals;
    }

    /// The causes that a plan records, if any.
    pub fn of(notes: &PlanNotes) -> Option<ByteCauses> {
        ByteCauses::deserialize(notes.annotations.get(BYTE_CAUSES)?).ok()
    }
}
