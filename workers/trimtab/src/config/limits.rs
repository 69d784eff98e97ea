//! Rate limits, concurrency and timeouts.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trimtab_runtime::values::field;

use super::schema;

/// The `[limits]` section.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// Maximum metadata operations per second, shared by all workers of a cluster. 0 means unlimited.
    pub metadata_rate: f64,
    /// Number of ZooKeeper sessions per scanner.
    pub sessions: usize,
    /// Maximum requests in flight per ZooKeeper session.
    pub window: usize,
    /// Maximum calls started per second on each broker, shared by all workers of a cluster. 0 means unlimited.
    pub broker_rate: f64,
    /// Maximum calls in flight on each broker, shared by all executors of a cluster. At least 1 is always allowed.
    pub broker_concurrency: usize,
    /// Timeout of one call to a broker.
    #[serde(with = "field::duration")]
    #[schemars(with = "schema::Duration")]
    pub broker_timeout: Duration,
    /// How long to wait for the metadata to reflect an action before the action is reported as pending.
    #[serde(with = "field::duration")]
    #[schemars(with = "schema::Duration")]
    pub settle: Duration,
    /// Maximum number of actions that one executor runs concurrently.
    pub acts_at_once: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            metadata_rate: 200.0,
            sessions: 2,
            window: 100,
            broker_rate: 20.0,
            broker_concurrency: 4,
            broker_timeout: Duration::from_secs(60),
            settle: Duration::from_secs(30),
            acts_at_once: 8,
        }
    }
}
