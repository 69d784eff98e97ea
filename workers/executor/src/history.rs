//! Restores a subscriber's history and marks for revalidation.

use trimtab_events::{Decision, SubscriberCandidate};
use trimtab_policy::{narrow, reinstate};
use trimtab_runtime::worker::Failure;

use crate::executor::Executor;

impl Executor {
    /// Adds the stored marks to the subscribers of a log. Also restores the history from the decision for each
    /// subscriber that has not moved since, or was moved only by trimtab's actions on other partitions.
    pub(crate) async fn restore_history(
        &self,
        log: &mut SubscriberCandidate,
        decision: &mut Decision,
    ) -> Result<(), Failure> {
        narrow(log, decision);
        self.parts.activity.recall_marks(log).await?;
        for stale in decision.consume.iter_mut().flat_map(|consume| &mut consume.stale) {
            let now = log.subscribers.iter().find(|s| s.name == stale.subscription).and_then(|s| s.progress.present());
            let Some(now) = now.filter(|now| **now != stale.progress).cloned() else { continue };
            if self.parts.activity.is_own_progress(log, &stale.subscription, &stale.progress).await? {
                if let Some(subscriber) = log.subscribers.iter_mut().find(|s| s.name == stale.subscription) {
                    subscriber.alive_ms = 0;
                    if let Some(mark) = subscriber.mark.as_mut().filter(|mark| mark.progress == stale.progress) {
                        mark.progress.clone_from(&now);
                    }
                }
                stale.progress = now;
            }
        }
        reinstate(log, decision);
        Ok(())
    }
}
