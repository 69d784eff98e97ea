//! The safety limits of one scan.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use trimtab_runtime::values::field;

/// The safety limits of one scan. If a scan exceeds one, none of its actions is executed.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Caps {
    /// The maximum number of actions.
    pub max_acts: u64,
    /// The maximum bytes to free, for one replica.
    #[serde(deserialize_with = "field::bytes")]
    pub max_bytes: u64,
    /// The maximum fraction of the scanned resources, and of the scanned bytes, that actions may affect, from 0 to 1.
    /// Does not apply to a scan of one topic.
    pub max_share: f64,
    /// The maximum fraction by which the number of topics or streams may fall since the last scan of the same scope,
    /// from 0 to 1.
    pub max_shrink: f64,
    /// The maximum difference between the target's clock and the local clock. A clock that is ahead shows in the time
    /// of the newest node. One that is behind shows in a subscriber's node that was written since the last scan.
    #[serde(with = "field::duration")]
    pub max_clock_skew: Duration,
}

impl Default for Caps {
    fn default() -> Self {
        let max_clock_skew = Duration::from_secs(300);
        Caps { max_acts: 1_000, max_bytes: 1 << 40, max_share: 0.5, max_shrink: 0.2, max_clock_skew }
    }
}
