//! Settings for incremental scans.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trimtab_runtime::values::field;

use super::schema;

/// The `[follow]` section.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct FollowConfig {
    /// Between full scans, scan only what has changed or become due. Set it on all scanners of a target or on none.
    pub enabled: bool,
    /// How long changes are collected before they are scanned, from 100 ms to 1 h.
    #[serde(with = "field::duration")]
    #[schemars(with = "schema::Duration")]
    pub interval: Duration,
}

impl Default for FollowConfig {
    fn default() -> Self {
        FollowConfig { enabled: false, interval: Duration::from_secs(60) }
    }
}
