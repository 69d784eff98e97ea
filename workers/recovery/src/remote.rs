//! The coordinator's settings for using recovery workers.

use std::sync::Arc;
use std::time::Duration;

use trimtab_bus::Bus;
use trimtab_runtime::clock::Clock;
use trimtab_runtime::sign::Trusted;

use crate::lane::LogDirLane;

/// The limits and timeouts for offering segments to workers.
#[derive(Debug, Clone)]
pub struct RemoteOptions {
    /// The most segments that may be offered or in progress, and so the most worker threads that can be used.
    pub slots: usize,
    /// The most offers that no worker has started.
    pub ahead: usize,
    /// Smaller segments are verified locally, because offering them costs more than it saves.
    pub min_bytes: u64,
    /// The heartbeat timeout, after which a worker's segment is taken back.
    pub silence: Duration,
    /// A segment is also taken back if its worker sends heartbeats but reads nothing for this long.
    pub stalled: Duration,
    /// How long an offer is valid.
    pub valid: Duration,
}

impl Default for RemoteOptions {
    fn default() -> RemoteOptions {
        RemoteOptions {
            slots: 32,
            ahead: 4,
            min_bytes: 1 << 20,
            silence: Duration::from_secs(10),
            stalled: Duration::from_secs(60),
            valid: Duration::from_secs(60),
        }
    }
}

/// The connection to the recovery workers.
pub struct RemoteWorkers {
    /// The bus.
    pub bus: Arc<dyn Bus>,
    /// The runtime that the blocking verifier threads publish on.
    pub runtime: tokio::runtime::Handle,
    /// The log directories whose segments may be offered.
    pub lanes: Vec<LogDirLane>,
    /// The keys whose reports are accepted.
    pub trusted: Trusted,
    /// Name of this process.
    pub instance: String,
    /// The clock.
    pub clock: Clock,
    /// The limits and timeouts.
    pub options: RemoteOptions,
}
