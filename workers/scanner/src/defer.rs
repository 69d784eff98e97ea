//! Postpones an event that waits for a scan or a lease.

use std::time::Duration;

use trimtab_events::{Event, event_id};
use trimtab_runtime::clock::timestamp;
use trimtab_runtime::worker::{Failure, Publisher};

use crate::scanner::Scanner;

/// The shortest delay before a waiting event is redelivered.
const MIN_DELAY: Duration = Duration::from_millis(500);
/// The longest such delay.
const MAX_DELAY: Duration = Duration::from_secs(30);

/// The age at which a waiting event is republished. It has been delivered at most 600 times by then.
const REPUBLISH_AGE_MS: i64 = 20 * 60 * 1000;

impl Scanner {
    /// The delay before an event is redelivered. It grows with the time since `since_ms`.
    pub(crate) fn redelivery_delay(&self, since_ms: i64) -> Duration {
        let age_ms = self.now_ms().saturating_sub(since_ms);
        Duration::from_millis(u64::try_from(age_ms / 8).unwrap_or(0)).clamp(MIN_DELAY, MAX_DELAY)
    }

    /// Has an event redelivered after a delay. An old event is republished instead, because the bus dead-letters events
    /// that are too old or were delivered too often, even if they only waited.
    pub(crate) async fn defer_event(
        &self,
        event: &Event,
        after: Duration,
        why: String,
        publisher: &Publisher,
    ) -> Result<(), Failure> {
        let now = self.now_ms();
        let age_ms = now.saturating_sub(event.time.as_millisecond());
        if age_ms > REPUBLISH_AGE_MS {
            let id = event_id("again", &[&event.id, &age_ms.to_string()]).to_string();
            publisher.emit(&Event { id, time: timestamp(now), ..event.clone() }).await?;
            return Ok(());
        }
        Err(Failure::Later { after, why })
    }
}
