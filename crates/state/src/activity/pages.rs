//! The stored format of the history: pages of fixed-size entries, and their index.

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The number of entries in a full page, which has 256 KiB.
pub(super) const PAGE_ENTRIES: usize = 8192;

pub(super) const ENTRY_BYTES: usize = 32;

/// How long the state of a subscriber stays if no scan shows whether it still exists.
pub(super) const KEEP_UNOBSERVED_S: u32 = 90 * 86_400;

pub(super) const MAGIC: &[u8; 4] = b"TTH1";

/// The history entry of one subscriber.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Observation {
    /// The subscriber's progress, reduced to 64 bits.
    pub(super) progress: u64,
    /// Since when the progress has been unchanged, in seconds since 1970.
    pub(super) since: u32,
    /// When the subscriber was last observed, in seconds since 1970.
    pub(super) last: u32,
    /// Activity times up to this time were caused by trimtab's own actions or by loading the topic.
    pub(super) own_until: u32,
    /// The number of finished scans that saw this progress.
    pub(super) sightings: u16,
    /// Whether the subscriber is marked or about to be marked.
    pub(super) marked: bool,
}

impl Observation {
    /// The last millisecond of `own_until`.
    pub(super) fn explained_until_ms(&self) -> i64 {
        i64::from(self.own_until) * 1000 + 999
    }

    pub(super) fn write(&self, key: u64, to: &mut Vec<u8>) {
        to.extend_from_slice(&key.to_be_bytes());
        to.extend_from_slice(&self.progress.to_be_bytes());
        for number in [self.since, self.last, self.own_until] {
            to.extend_from_slice(&number.to_be_bytes());
        }
        to.extend_from_slice(&self.sightings.to_be_bytes());
        to.extend_from_slice(&[u8::from(self.marked), 0]);
    }

    pub(super) fn read(from: &[u8; ENTRY_BYTES]) -> (u64, Observation) {
        let long = |at: usize| u64::from_be_bytes(std::array::from_fn(|i| from[at + i]));
        let int = |at: usize| u32::from_be_bytes(std::array::from_fn(|i| from[at + i]));
        let sightings = u16::from_be_bytes([from[28], from[29]]);
        let entry = Observation {
            progress: long(8),
            since: int(16),
            last: int(20),
            own_until: int(24),
            sightings,
            marked: from[30] != 0,
        };
        (long(0), entry)
    }
}

/// The index of a shard's history pages. It contains the last page, so a shard with a few thousand subscribers needs
/// only one document.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PageIndex {
    pub(super) generation: u64,
    /// The writer's fencing token. It is part of the page keys, so concurrent readers of a shard cannot overwrite each
    /// other's pages.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) by: u64,
    /// When a scan last found a subscriber in the shard, in seconds since 1970. Release 0.1.0 does not write it.
    #[serde(default)]
    pub(super) scanned: u32,
    /// The first topic of each page.
    pub(super) firsts: Vec<String>,
    /// The entries of the last page, in base64.
    pub(super) last: String,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

pub(super) fn short_key(subject: &str) -> u64 {
    let hash = Sha256::digest(subject);
    u64::from_be_bytes(std::array::from_fn(|i| hash[i]))
}

pub(super) fn progress_number(progress: &str) -> u64 {
    u64::from_str_radix(progress, 16).unwrap_or_else(|_| short_key(progress))
}

pub(super) fn seconds(ms: i64) -> u32 {
    u32::try_from(ms / 1000).unwrap_or(if ms < 0 { 0 } else { u32::MAX })
}
