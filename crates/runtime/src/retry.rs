//! Retry delays. This is the only module that uses the `backoff` crate, which is unmaintained (RUSTSEC-2025-0012), and
//! it uses the crate only to compute delays.

#![expect(clippy::disallowed_types, clippy::disallowed_methods, reason = "this module wraps `backoff`")]

use std::time::Duration;

use backoff::ExponentialBackoff;
use backoff::backoff::Backoff;

/// Exponential backoff with jitter: delays double from `first` up to `most`.
#[derive(Debug, Clone, Copy)]
pub struct Delays {
    /// The first delay.
    pub first: Duration,
    /// The longest delay.
    pub most: Duration,
    /// The maximum relative jitter, from 0 to 1. Keeps callers that failed together from retrying together.
    pub vary: f64,
}

impl Default for Delays {
    fn default() -> Self {
        Delays { first: Duration::from_millis(500), most: Duration::from_secs(60), vary: 0.5 }
    }
}

impl Delays {
    /// The delay after `tries` failed attempts.
    pub fn after(self, tries: u64) -> Duration {
        let mut backoff = ExponentialBackoff {
            current_interval: self.first,
            initial_interval: self.first,
            randomization_factor: self.vary,
            multiplier: 2.0,
            max_interval: self.most,
            max_elapsed_time: None,
            ..ExponentialBackoff::default()
        };
        let mut delay = self.first;
        for _ in 0..tries.clamp(1, 32) {
            delay = backoff.next_backoff().unwrap_or(self.most);
        }
        delay.min(self.most)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_and_stay_within_bounds() {
        let delays = Delays::default();
        assert!(delays.after(1) >= Duration::from_millis(250) && delays.after(1) <= Duration::from_millis(750));
        assert!(delays.after(6) > delays.after(1));
        for tries in [0, 1, 20, u64::MAX] {
            assert!(delays.after(tries) <= delays.most, "{tries}");
        }
    }
}
