//! Detects an idle worker, for [`LoopOptions::exit_when_idle`](super::LoopOptions::exit_when_idle).

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use trimtab_bus::Bus;

use super::{READY_POLL_INTERVAL, Worker};

/// Tracks how long no handler has been running.
pub(super) struct IdleTracker {
    busy: AtomicUsize,
    since: Mutex<tokio::time::Instant>,
}

impl IdleTracker {
    pub(super) fn new() -> IdleTracker {
        IdleTracker { busy: AtomicUsize::new(0), since: Mutex::new(tokio::time::Instant::now()) }
    }

    pub(super) fn touch(&self) {
        *self.since.lock() = tokio::time::Instant::now();
    }

    /// Counts a handler as running until the guard is dropped.
    pub(super) fn busy_guard(&self) -> BusyGuard<'_> {
        self.busy.fetch_add(1, Ordering::AcqRel);
        BusyGuard(self)
    }

    /// Waits until no handler has run for `limit` and the queue is empty, including deferred events.
    pub(super) async fn wait(&self, limit: Duration, worker: &dyn Worker, bus: &dyn Bus) {
        loop {
            let since = *self.since.lock();
            if self.busy.load(Ordering::Acquire) > 0 || since.elapsed() < limit {
                let until = (since + limit).max(tokio::time::Instant::now() + limit.min(READY_POLL_INTERVAL));
                tokio::time::sleep_until(until).await;
            } else if matches!(bus.depth(worker.role()).await, Ok(0)) {
                return;
            } else {
                self.touch();
            }
        }
    }
}

pub(super) struct BusyGuard<'a>(&'a IdleTracker);

impl Drop for BusyGuard<'_> {
    fn drop(&mut self) {
        self.0.touch();
        self.0.busy.fetch_sub(1, Ordering::AcqRel);
    }
}
