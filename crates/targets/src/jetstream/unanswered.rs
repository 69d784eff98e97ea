//! Finds out whether a request without a response was executed.
//!
//! On an interest stream the server moves or deletes the consumer at once, but responds only after it has removed the
//! released messages one by one. A longer timeout would let a delayed request arrive after the pause has ended.
//!
//! Source: `resetStartingSeq` and `cleanupNoInterestMessages` in nats-server 2.15.

use std::time::{Duration, Instant};

use tokio::sync::MutexGuard;
use trimtab_events::{JetStreamStream, Position, Verdict};

use super::admin::ConsumerAdmin;
use crate::Effect;
use trimtab_target_api::Result;

/// How long one action waits for the server to remove the released messages.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);
/// The removal counts as finished if the stream does not shrink for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A reset, deletion or purge that got no response.
pub(super) struct Unanswered<'a> {
    pub(super) verdict: Verdict,
    /// `None` for a purge of messages that no consumer needs.
    pub(super) consumer: Option<String>,
    /// The last released sequence.
    pub(super) end: u64,
    /// The stream at the final check.
    pub(super) before: JetStreamStream,
    /// Keeps the next action on the stream from counting the same bytes.
    pub(super) _stream_lock: Option<MutexGuard<'a, ()>>,
}

impl Unanswered<'_> {
    /// Whether the server shows the result of the request.
    pub(super) async fn is_executed(&self, admin: &ConsumerAdmin<'_>) -> Result<bool> {
        admin.limiter.acquire_many(2).await;
        let stream = admin.stream_info().await?;
        Ok(match (self.verdict, &self.consumer) {
            _ if stream.created_ns != self.before.created_ns => false,
            (Verdict::Consume, Some(name)) => admin.info(name).await?.is_some_and(|info| info.floor() == self.end),
            (Verdict::DeleteSubscription, Some(name)) => admin.info(name).await?.is_none(),
            _ => stream.first > self.end,
        })
    }

    /// Waits until the server has removed the released messages, and records the freed bytes.
    pub(super) async fn measure(&self, admin: &ConsumerAdmin<'_>, effect: &mut Effect) {
        effect.aim = Some(Position::of_sequence(self.end));
        let (started, mut shrunk_at, mut fewest) = (Instant::now(), Instant::now(), self.before.messages);
        while started.elapsed() < REMOVAL_TIMEOUT {
            admin.limiter.acquire().await;
            if let Ok(stream) = admin.stream_info().await {
                effect.freed_bytes = i64::try_from(self.before.bytes.saturating_sub(stream.bytes)).ok();
                if stream.messages < fewest {
                    (shrunk_at, fewest) = (Instant::now(), stream.messages);
                }
                if stream.first > self.end || shrunk_at.elapsed() > QUIET_PERIOD {
                    return;
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        effect.notes.push(format!(
            "the server may still be removing messages after {} s; the freed bytes are those measured until then",
            REMOVAL_TIMEOUT.as_secs()
        ));
    }
}
