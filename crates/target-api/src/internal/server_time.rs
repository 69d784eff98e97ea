//! A reading of a server's clock.

use std::ops::RangeInclusive;
use std::time::Duration;

use tokio::time::Instant;

/// The bounds of a server's time. They advance with the monotonic clock, so they reveal a later jump of the local one.
#[derive(Debug, Clone, Copy)]
pub struct ServerTime {
    reported_ms: i64,
    requested: Instant,
    received: Instant,
}

/// An HTTP `Date` header has whole seconds.
const RESOLUTION: Duration = Duration::from_secs(1);

impl ServerTime {
    /// The time in a response that has just arrived, in milliseconds since the Unix epoch.
    pub fn new(reported_ms: i64, requested: Instant) -> ServerTime {
        ServerTime { reported_ms, requested, received: Instant::now() }
    }

    /// The time since the response.
    pub fn age(&self) -> Duration {
        self.received.elapsed()
    }

    /// The earliest and the latest time that the server's clock can show now.
    pub fn now_ms(&self) -> RangeInclusive<i64> {
        let after = |time: Duration| self.reported_ms.saturating_add(time.as_millis().try_into().unwrap_or(i64::MAX));
        after(self.age())..=after(self.requested.elapsed() + RESOLUTION)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn slow_response_widens_the_bounds_and_both_advance() {
        let requested = Instant::now();
        tokio::time::advance(Duration::from_secs(40)).await;
        let time = ServerTime::new(100_000, requested);
        assert_eq!(time.now_ms(), 100_000..=141_000);
        tokio::time::advance(Duration::from_secs(5)).await;
        assert_eq!(time.now_ms(), 105_000..=146_000);
    }
}
