//! A fair rate limiter on top of `governor`. A process can lease a share of a rate for a limited time, so that several
//! processes keep one limit together.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use governor::Quota;
use governor::clock::{Clock, DefaultClock};
use parking_lot::RwLock;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// The longest time that a waiter sleeps before it checks the limit again.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);

type Limiter = governor::DefaultDirectRateLimiter;

/// A rate that is out of range.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid rate of {0} per second: expected a number from 0 (no limit) to 1000000")]
pub struct RateLimitError(pub String);

/// Limits the operations per second, and counts them.
///
/// Operations are evenly spaced. A burst has at most 5 % of one second's operations, so no second has more than 1.05
/// times the limit.
#[derive(Debug)]
pub struct RateLimiter {
    current: RwLock<CurrentLimit>,
    clock: DefaultClock,
    /// Serves waiters in order of arrival. Only the first one sleeps.
    queue: Mutex<()>,
    waiting: AtomicU64,
    started: AtomicU64,
}

/// The limit in force.
#[derive(Debug, Clone)]
struct CurrentLimit {
    limit: Limit,
    /// The end of the lease, after which no operation may start.
    until: Option<Instant>,
}

#[derive(Debug, Clone)]
enum Limit {
    None,
    /// No operation may start.
    Blocked,
    /// Operations per second.
    Rate(f64, Arc<Limiter>),
}

impl Limit {
    /// A rate of 0 means no limit.
    fn of(per_second: f64) -> Result<Limit, RateLimitError> {
        if per_second == 0.0 {
            return Ok(Limit::None);
        }
        if !(per_second > 0.0 && per_second <= 1_000_000.0) {
            return Err(RateLimitError(per_second.to_string()));
        }
        Ok(Limit::Rate(per_second, Arc::new(limiter(per_second)?)))
    }

    fn per_second(&self) -> f64 {
        match self {
            Limit::None | Limit::Blocked => 0.0,
            Limit::Rate(per_second, _) => *per_second,
        }
    }
}

/// Counts a waiter until it is dropped, so that cancellation is counted too.
pub(crate) struct Waiter<'a>(&'a AtomicU64);

impl<'a> Waiter<'a> {
    pub(crate) fn new(waiting: &'a AtomicU64) -> Waiter<'a> {
        waiting.fetch_add(1, Ordering::Relaxed);
        Waiter(waiting)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl RateLimiter {
    /// Creates a limiter for `per_second` operations. 0 means no limit.
    pub fn new(per_second: f64) -> Result<RateLimiter, RateLimitError> {
        Ok(RateLimiter {
            current: RwLock::new(CurrentLimit { limit: Limit::of(per_second)?, until: None }),
            clock: DefaultClock::default(),
            queue: Mutex::new(()),
            waiting: AtomicU64::new(0),
            started: AtomicU64::new(0),
        })
    }

    /// Leases a rate until the given time. Here, 0 allows no operations. Renewing the current rate keeps the limiter's
    /// state, and a different rate starts without a saved burst.
    pub fn lease(&self, per_second: f64, until: Instant) -> Result<(), RateLimitError> {
        let mut current = self.current.write();
        if per_second == 0.0 {
            current.limit = Limit::Blocked;
        } else if current.limit.per_second() != per_second {
            current.limit = Limit::of(per_second)?;
        }
        current.until = Some(until);
        Ok(())
    }

    /// Waits until one more operation may start, and counts it.
    pub async fn acquire(&self) {
        self.acquire_many(1).await;
    }

    /// Waits until `count` operations that are sent together may start, and counts them.
    ///
    /// They share one place in the queue. With a place for each, all waiters would collect their first operations and
    /// then send in a burst above the limit.
    pub async fn acquire_many(&self, count: usize) {
        let free = matches!(*self.current.read(), CurrentLimit { limit: Limit::None, until: None });
        if !free {
            let _waiter = Waiter::new(&self.waiting);
            let _turn = self.queue.lock().await;
            for _ in 0..count {
                // Read the limit in every round, because it may change during the wait.
                while let Some(wait) = self.try_acquire() {
                    // Sleep in short steps, because a very low limit may be raised during the wait.
                    tokio::time::sleep(wait.min(POLL_INTERVAL)).await;
                }
            }
        }
        self.started.fetch_add(count as u64, Ordering::Relaxed);
    }

    /// Takes one operation from the quota and returns `None`, or returns how long to wait before trying again.
    fn try_acquire(&self) -> Option<Duration> {
        let CurrentLimit { limit, until } = self.current.read().clone();
        if until.is_some_and(|until| Instant::now() >= until) {
            return Some(POLL_INTERVAL);
        }
        match limit {
            Limit::None => None,
            Limit::Blocked => Some(POLL_INTERVAL),
            Limit::Rate(_, limiter) => {
                limiter.check().err().map(|not_until| not_until.wait_time_from(self.clock.now()))
            }
        }
    }

    /// The number of operations so far.
    pub fn started(&self) -> u64 {
        self.started.load(Ordering::Relaxed)
    }

    /// Whether a task is waiting for the limiter.
    pub fn has_waiters(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }

    /// The current rate. 0 if there is no limit, or if no operation is allowed.
    pub fn per_second(&self) -> f64 {
        self.current.read().limit.per_second()
    }
}

fn limiter(per_second: f64) -> Result<Limiter, RateLimitError> {
    let invalid = || RateLimitError(per_second.to_string());
    // A very small share could have a longer period than a quota can represent.
    let period = Duration::from_secs_f64((1.0 / per_second).min(1e6));
    let burst = NonZeroU32::new((per_second / 20.0) as u32).unwrap_or(NonZeroU32::MIN);
    let quota = Quota::with_period(period).ok_or_else(invalid)?.allow_burst(burst);
    let limiter = Limiter::direct(quota);
    // A new limiter starts with a full burst. Spend it, or every change of the limit would allow a burst.
    let _ = limiter.check_n(burst);
    Ok(limiter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn batch_is_not_interleaved_with_other_waiters() {
        let limiter = RateLimiter::new(19.0).unwrap();
        let count_at_start = async || {
            limiter.acquire_many(2).await;
            limiter.started()
        };
        assert_eq!(futures::future::join_all((0..4).map(|_| count_at_start())).await, [2, 4, 6, 8]);
    }

    #[tokio::test]
    async fn no_limit_only_counts() {
        let limiter = RateLimiter::new(0.0).unwrap();
        for _ in 0..1000 {
            limiter.acquire().await;
        }
        assert_eq!(limiter.started(), 1000);
    }

    #[tokio::test]
    async fn cancelled_waiter_is_no_longer_counted() {
        let limiter = RateLimiter::new(0.01).unwrap();
        assert!(!limiter.has_waiters());
        let mut acquire = Box::pin(limiter.acquire());
        assert!(futures::poll!(&mut acquire).is_pending() && limiter.has_waiters());
        drop(acquire);
        assert!(!limiter.has_waiters());
    }

    #[test]
    fn invalid_rates_are_refused() {
        for rate in [-1.0, f64::NAN, f64::INFINITY, 2e6] {
            assert!(RateLimiter::new(rate).is_err(), "{rate}");
        }
    }
}
