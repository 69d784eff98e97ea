//! Names from release 0.1.0 that have since been renamed.

use tokio::time::Instant;

use crate::{Calls, RateLimitError, RateLimiter};

/// The former name of [`RateLimiter`].
#[deprecated(note = "renamed to `RateLimiter`")]
pub type Pace = RateLimiter;

// A re-export, because a type alias cannot be used to construct or match a tuple struct.
pub use crate::rate_limit::RateLimitError as PaceError;

impl RateLimiter {
    /// The former name of [`RateLimiter::lease`].
    #[deprecated(note = "renamed to `lease`")]
    pub fn lend(&self, per_second: f64, until: Instant) -> Result<(), RateLimitError> {
        self.lease(per_second, until)
    }

    /// The former name of [`RateLimiter::acquire`].
    #[deprecated(note = "renamed to `acquire`")]
    pub async fn one(&self) {
        self.acquire().await;
    }

    /// The former name of [`RateLimiter::started`].
    #[deprecated(note = "renamed to `started`")]
    pub fn made(&self) -> u64 {
        self.started()
    }

    /// The former name of [`RateLimiter::has_waiters`].
    #[deprecated(note = "renamed to `has_waiters`")]
    pub fn awaited(&self) -> bool {
        self.has_waiters()
    }
}

impl Calls {
    /// The former name of [`Calls::lease`].
    #[deprecated(note = "renamed to `lease`")]
    pub fn lend(&self, share: f64, at_once: usize, until: Instant) -> Result<(), RateLimitError> {
        self.lease(share, at_once, until)
    }

    /// The former name of [`Calls::started`].
    #[deprecated(note = "renamed to `started`")]
    pub fn made(&self) -> u64 {
        self.started()
    }

    /// The former name of [`Calls::has_waiters`].
    #[deprecated(note = "renamed to `has_waiters`")]
    pub fn awaited(&self) -> bool {
        self.has_waiters()
    }

    /// The former name of [`Calls::in_flight`].
    #[deprecated(note = "renamed to `in_flight`")]
    pub fn under_way(&self) -> (usize, usize) {
        self.in_flight()
    }
}
