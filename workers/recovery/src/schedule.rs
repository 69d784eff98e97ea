//! The state that the verifier threads and the report listener share.

use std::collections::HashMap;
use std::time::Instant;

use trimtab_events::RecoveryReport;
use uuid::Uuid;

use crate::remote::RemoteOptions;

/// The local threads and open offers.
#[derive(Default)]
pub(crate) struct Schedule {
    /// Threads that are verifying a segment.
    pub(crate) busy: usize,
    /// Threads that have a segment but can neither verify nor offer it yet.
    pub(crate) idle: usize,
    /// Offers that no worker has started.
    pub(crate) unstarted: usize,
    pub(crate) offers: HashMap<Uuid, Offer>,
    pub(crate) bus_paused_until: Option<Instant>,
}

/// A segment that was offered to the workers.
pub(crate) struct Offer {
    pub(crate) started: bool,
    pub(crate) last_heartbeat: Instant,
    pub(crate) bytes: u64,
    /// When `bytes` last grew.
    pub(crate) last_progress: Instant,
    pub(crate) answer: Option<RecoveryReport>,
    /// The connection to the bus was lost after the offer was made.
    pub(crate) is_unreachable: bool,
}

impl Offer {
    pub(crate) fn new() -> Offer {
        let now = Instant::now();
        Offer { started: false, last_heartbeat: now, bytes: 0, last_progress: now, answer: None, is_unreachable: false }
    }

    /// Whether the worker has stopped sending heartbeats or making progress, or its heartbeats cannot arrive.
    pub(crate) fn has_timed_out(&self, options: &RemoteOptions) -> bool {
        self.is_unreachable
            || self.last_heartbeat.elapsed() > options.silence
            || self.last_progress.elapsed() > options.stalled
    }
}

impl Schedule {
    pub(crate) fn bus_paused(&self) -> bool {
        self.bus_paused_until.is_some_and(|until| until > Instant::now())
    }
}
