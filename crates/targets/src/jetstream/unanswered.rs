//! Finds out whether a request without a response was executed.
//!
//! On an interest stream the server moves or deletes the consumer at once, but responds only after it has removed the
//! released messages one by one. A longer timeout would let a delayed request arrive after the pause has ended.
//!
//! Source: `resetStartingSeq` and `cleanupNoInterestMessages` in nats-server 2.15.

use tokio::sync::MutexGuard;
use trimtab_events::Verdict;

use super::admin::ConsumerAdmin;
use super::release::Release;
use trimtab_target_api::Result;

/// A reset, deletion or purge that got no response.
pub(super) struct Unanswered<'a> {
    pub(super) release: Release<'a>,
    /// `None` for a purge of messages that no consumer needs.
    pub(super) consumer: Option<String>,
    /// Keeps the next action on the stream from counting the same bytes.
    pub(super) _stream_lock: Option<MutexGuard<'a, ()>>,
}

impl Unanswered<'_> {
    /// Whether the server shows the result of the request.
    pub(super) async fn is_executed(&self, admin: &ConsumerAdmin<'_>) -> Result<bool> {
        admin.limiter.acquire_many(2).await;
        let stream = admin.stream_info().await?;
        Ok(match (self.release.decision.verdict, &self.consumer) {
            _ if stream.created_ns != self.release.before.created_ns => false,
            (Verdict::Consume, Some(name)) => {
                admin.info(name).await?.is_some_and(|info| info.floor() == self.release.end)
            }
            (Verdict::DeleteSubscription, Some(name)) => admin.info(name).await?.is_none(),
            _ => stream.first > self.release.end,
        })
    }
}
