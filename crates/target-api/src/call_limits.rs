//! Rate and concurrency limits on the calls to each broker or hub.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard, PoisonError};

use tokio::sync::{Mutex, Notify};
use tokio::time::Instant;

use crate::rate_limit::{POLL_INTERVAL, RateLimitError, RateLimiter, Waiter};

/// Limits concurrent calls. The limit can change, and a lower limit applies only to new calls.
#[derive(Debug)]
struct Slots {
    state: parking_lot::Mutex<SlotState>,
    changed: Notify,
    queue: Mutex<()>,
    waiting: AtomicU64,
}

#[derive(Debug)]
struct SlotState {
    allowed: usize,
    used: usize,
    until: Option<Instant>,
}

/// Permission for one call in flight. Dropping it frees the slot.
#[derive(Debug)]
pub struct Slot<'a>(&'a Slots);

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.0.state.lock().used -= 1;
        self.0.changed.notify_waiters();
    }
}

impl Slots {
    fn new(allowed: usize, until: Option<Instant>) -> Slots {
        Slots {
            state: parking_lot::Mutex::new(SlotState { allowed, used: 0, until }),
            changed: Notify::new(),
            queue: Mutex::new(()),
            waiting: AtomicU64::new(0),
        }
    }

    fn lease(&self, allowed: usize, until: Instant) {
        let mut state = self.state.lock();
        (state.allowed, state.until) = (allowed, Some(until));
        self.changed.notify_waiters();
    }

    fn take(&self) -> Option<Slot<'_>> {
        let mut state = self.state.lock();
        let free = state.used < state.allowed && state.until.is_none_or(|until| Instant::now() < until);
        free.then(|| {
            state.used += 1;
            Slot(self)
        })
    }

    async fn acquire(&self) -> Slot<'_> {
        let _waiter = Waiter::new(&self.waiting);
        let _turn = self.queue.lock().await;
        loop {
            if let Some(slot) = self.take() {
                return slot;
            }
            // A notification between the check and this wait is missed, which delays the waiter by one interval.
            let _ = tokio::time::timeout(POLL_INTERVAL, self.changed.notified()).await;
        }
    }
}

/// Rate and concurrency limits that apply separately to each broker or hub. A share of them can be leased.
#[derive(Debug)]
pub struct Calls {
    per_second: f64,
    at_once: Option<usize>,
    // The standard locks keep this released type unwind safe.
    lease: std::sync::Mutex<Lease>,
    servers: std::sync::Mutex<HashMap<String, Arc<CallsTo>>>,
}

/// The share of the limits that this process may use.
#[derive(Debug, Clone, Copy)]
struct Lease {
    /// The fraction of the rate, from 0 to 1.
    share: f64,
    at_once: Option<usize>,
    until: Option<Instant>,
}

/// The limits on calls to one broker or hub.
#[derive(Debug)]
pub struct CallsTo {
    /// Limits the rate at which calls start.
    pub pace: RateLimiter,
    slots: Option<Slots>,
}

impl CallsTo {
    /// Waits until another call may be in flight. Returns `None` if concurrency is not limited.
    pub async fn slot(&self) -> Option<Slot<'_>> {
        match &self.slots {
            Some(slots) => Some(slots.acquire().await),
            None => None,
        }
    }
}

impl Calls {
    /// Allows `per_second` calls (0 means no limit) and `at_once` concurrent calls (at least 1) for each server.
    pub fn new(per_second: f64, at_once: Option<usize>) -> Result<Calls, RateLimitError> {
        RateLimiter::new(per_second)?;
        let at_once = at_once.map(|at_once| at_once.max(1));
        let lease = Lease { share: 1.0, at_once, until: None };
        Ok(Calls { per_second, at_once, lease: lease.into(), servers: Default::default() })
    }

    /// The limits for the server with this name.
    pub fn to(&self, server: &str) -> Result<Arc<CallsTo>, RateLimitError> {
        let mut servers = self.servers();
        if let Some(calls) = servers.get(server) {
            return Ok(calls.clone());
        }
        let lease = *self.lease.lock().unwrap_or_else(PoisonError::into_inner);
        let limiter = RateLimiter::new(self.per_second)?;
        if let Some(until) = lease.until {
            self.lease_rate(&limiter, lease.share, until)?;
        }
        let slots = lease.at_once.map(|at_once| Slots::new(at_once, lease.until));
        let calls = Arc::new(CallsTo { pace: limiter, slots });
        servers.insert(server.to_owned(), calls.clone());
        Ok(calls)
    }

    /// The configured rate, regardless of any lease. 0 means no limit.
    pub fn per_second(&self) -> f64 {
        self.per_second
    }

    /// The configured number of concurrent calls to one server, regardless of any lease.
    pub fn at_once(&self) -> Option<usize> {
        self.at_once
    }

    /// Leases a fraction of the rate (0 to 1) and `at_once` concurrent calls for each server, until the given time.
    pub fn lease(&self, share: f64, at_once: usize, until: Instant) -> Result<(), RateLimitError> {
        let servers = self.servers();
        let at_once = self.at_once.map(|_| at_once);
        *self.lease.lock().unwrap_or_else(PoisonError::into_inner) = Lease { share, at_once, until: Some(until) };
        for calls in servers.values() {
            self.lease_rate(&calls.pace, share, until)?;
            if let (Some(slots), Some(at_once)) = (&calls.slots, at_once) {
                slots.lease(at_once, until);
            }
        }
        Ok(())
    }

    fn lease_rate(&self, limiter: &RateLimiter, share: f64, until: Instant) -> Result<(), RateLimitError> {
        if self.per_second == 0.0 { Ok(()) } else { limiter.lease(self.per_second * share, until) }
    }

    /// The number of calls so far.
    pub fn started(&self) -> u64 {
        self.servers().values().map(|calls| calls.pace.started()).sum()
    }

    /// Whether a task is waiting for the rate limit of any server.
    pub fn has_waiters(&self) -> bool {
        self.servers().values().any(|calls| calls.pace.has_waiters())
    }

    /// The highest number of calls in flight to one server, and by how many the highest demand on one server (calls in
    /// flight and waiting) exceeds that.
    pub fn in_flight(&self) -> (usize, usize) {
        let slots = |calls: &Arc<CallsTo>| {
            let slots = calls.slots.as_ref()?;
            let waiting = usize::try_from(slots.waiting.load(Ordering::Relaxed)).unwrap_or(usize::MAX);
            Some((slots.state.lock().used, waiting))
        };
        let all: Vec<(usize, usize)> = self.servers().values().filter_map(slots).collect();
        let used = all.iter().map(|(used, _)| *used).max().unwrap_or(0);
        (used, all.iter().map(|(used, waiting)| used + waiting).max().unwrap_or(0) - used)
    }

    fn servers(&self) -> MutexGuard<'_, HashMap<String, Arc<CallsTo>>> {
        self.servers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lease_applies_to_all_servers_and_expires() {
        let calls = Calls::new(1000.0, Some(2)).unwrap();
        let to = calls.to("a").unwrap();
        calls.lease(0.0, 0, Instant::now() + Duration::from_secs(5)).unwrap();
        assert!(tokio::time::timeout(Duration::from_secs(1), to.slot()).await.is_err());
        calls.lease(0.5, 1, Instant::now() + Duration::from_secs(5)).unwrap();
        // The lease also applies to a server that is first used later.
        for server in ["a", "b"] {
            let to = calls.to(server).unwrap();
            let slot = to.slot().await;
            assert!(slot.is_some() && to.pace.per_second() == 500.0);
            assert!(tokio::time::timeout(Duration::from_secs(1), to.slot()).await.is_err(), "{:?}", calls.in_flight());
            assert_eq!(calls.in_flight(), (1, 0));
        }
        tokio::time::advance(Duration::from_secs(10)).await;
        assert!(tokio::time::timeout(Duration::from_secs(1), to.slot()).await.is_err());
        assert!(tokio::time::timeout(Duration::from_secs(1), to.pace.acquire()).await.is_err());
        assert_eq!(calls.started(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn freed_slot_goes_to_the_next_waiter() {
        let calls = Calls::new(0.0, Some(1)).unwrap();
        let to = calls.to("a").unwrap();
        let slot = to.slot().await;
        let mut other = Box::pin(to.slot());
        assert!(futures::poll!(&mut other).is_pending());
        assert_eq!(calls.in_flight(), (1, 1));
        drop(slot);
        assert!(other.await.is_some());
        assert_eq!(calls.in_flight(), (0, 0));
    }
}
