//! The safety limits of one scan.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use trimtab_runtime::values::field;

/// Limits on what one scan may have carried out. Crossing one stops the executors before the first act.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Caps {
    /// Acts.
    pub max_acts: u64,
    /// Bytes freed, one replica.
    #[serde(deserialize_with = "field::bytes")]
    pub max_bytes: u64,
    /// Share of the topics, and of the bytes, that were seen: 0 to 1. Does not apply to a scan of one topic.
    pub max_share: f64,
    /// How much fewer topics than in the last scan of the same scope may be seen: 0 to 1.
    pub max_shrink: f64,
    /// How far the target's clock may be from ours: ahead, as its newest node tells; behind, as a subscriber's node tells that was
    /// written since the last scan saw it.
    #[serde(with = "field::duration")]
    pub max_clock_skew: Duration,
}

impl Default for Caps {
    fn default() -> Self {
        let max_clock_skew = Duration::from_secs(300);
        Caps { max_acts: 1_000, max_bytes: 1 << 40, max_share: 0.5, max_shrink: 0.2, max_clock_skew }
    }
}
