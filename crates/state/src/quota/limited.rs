//! The local limiters that a quota controls.

use std::sync::Arc;

use tokio::time::Instant;
use trimtab_target_api::{Calls, RateLimitError, RateLimiter};

/// A local limiter that can be restricted to a leased part of a shared limit.
pub trait Limited: Send + Sync + 'static {
    /// The shared limit in operations per second, or 0 if the rate is unlimited.
    fn rate(&self) -> f64;
    /// The shared limit on concurrent operations, if there is one.
    fn at_once(&self) -> Option<usize> {
        None
    }
    /// The number of operations so far.
    fn made(&self) -> u64;
    /// Whether any task is waiting to start an operation.
    fn awaited(&self) -> bool;
    /// The number of operations in flight, and the number that wait for a slot. Both are 0 if concurrency is unlimited.
    fn under_way(&self) -> (usize, usize) {
        (0, 0)
    }
    /// Leases the fraction `rate` (0 to 1) of the shared rate and `at_once` concurrent operations until `until`.
    ///
    /// # Errors
    /// If the rate is invalid.
    fn lend(&self, rate: f64, at_once: usize, until: Instant) -> Result<(), RateLimitError>;
}

/// A local rate limiter and the shared limit that it gets a part of.
pub struct Paced {
    /// The local rate limiter.
    pub pace: Arc<RateLimiter>,
    /// The shared limit in operations per second.
    pub limit: f64,
}

impl Limited for Paced {
    fn rate(&self) -> f64 {
        self.limit
    }

    fn made(&self) -> u64 {
        self.pace.started()
    }

    fn awaited(&self) -> bool {
        self.pace.has_waiters()
    }

    fn lend(&self, rate: f64, _at_once: usize, until: Instant) -> Result<(), RateLimitError> {
        self.pace.lease(self.limit * rate, until)
    }
}

impl Limited for Calls {
    fn rate(&self) -> f64 {
        Calls::per_second(self)
    }

    fn at_once(&self) -> Option<usize> {
        Calls::at_once(self)
    }

    fn made(&self) -> u64 {
        Calls::started(self)
    }

    fn awaited(&self) -> bool {
        Calls::has_waiters(self)
    }

    fn under_way(&self) -> (usize, usize) {
        Calls::in_flight(self)
    }

    fn lend(&self, rate: f64, at_once: usize, until: Instant) -> Result<(), RateLimitError> {
        Calls::lease(self, rate, at_once, until)
    }
}
