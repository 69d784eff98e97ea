//! Restores a subscriber's history and marks for revalidation.

use trimtab_events::{Decision, Evidence, Log, Mark, SubscriberCandidate, Verdict};
use trimtab_policy::{narrow, reinstate};
use trimtab_runtime::worker::Failure;
use trimtab_state::internal::{discount_loads, is_briefly_paused, is_stored_spelling};

use crate::executor::Executor;

/// For this long after a subscription was marked, its other partitions still publish their own notices.
const SAME_MARK_MS: i64 = 60_000;

impl Executor {
    /// Adds the stored marks to the subscribers of a log. Also restores the history from the decision for each
    /// subscriber that has not moved since, or was changed only by trimtab's own actions.
    pub(crate) async fn restore_history(
        &self,
        log: &mut SubscriberCandidate,
        decision: &mut Decision,
    ) -> Result<(), Failure> {
        narrow(log, decision);
        discount_pauses(log, decision);
        let activity = &self.parts.activity;
        activity.recall_marks(log).await?;
        let (is_pulsar, is_mark) = (matches!(log.log, Log::Pulsar(_)), decision.verdict == Verdict::Mark);
        for stale in decision.consume.iter_mut().flat_map(|consume| &mut consume.stale) {
            let name = &stale.subscription;
            let Some(index) = log.subscribers.iter().position(|one| one.name == *name) else { continue };
            if is_pulsar && log.subscribers[index].alive_ms > stale.history.since_ms {
                discount_loads(activity, log, index).await?;
            }
            if is_mark && log.parent_subject() != log.subject {
                let recent_ms = decision.decided_ms.max(self.now_ms().saturating_sub(SAME_MARK_MS));
                log.subscribers[index].mark.take_if(|mark| mark.marked_ms >= recent_ms);
            }
            let subscriber = &log.subscribers[index];
            let Some(now) = subscriber.progress.present().filter(|now| **now != stale.progress).cloned() else {
                continue;
            };
            if is_stored_spelling(log, subscriber, &stale.progress) {
                stale.progress = now;
            } else if activity.is_own_progress(log, name, &stale.progress).await? {
                // A trim may have carried the mark to a progress between the two.
                if let Some(mark) = subscriber.mark.clone()
                    && (mark.progress == stale.progress
                        || (is_pulsar && !is_mark && activity.is_own_progress(log, name, &mark.progress).await?))
                {
                    log.subscribers[index].mark = Some(Mark { progress: now.clone(), ..mark });
                }
                if !is_pulsar {
                    log.subscribers[index].alive_ms = 0;
                }
                stale.progress = now;
            }
        }
        reinstate(log, decision);
        Ok(())
    }
}

/// The actions on a shared backlog overlap, and the pause that one sets must not block the others. That is safe for a
/// reset or deletion, after which the server still keeps the messages of every other consumer.
fn discount_pauses(log: &mut SubscriberCandidate, decision: &Decision) {
    let (Verdict::Consume | Verdict::DeleteSubscription, Some(consume)) = (decision.verdict, &decision.consume) else {
        return;
    };
    for other in consume.stale.iter().filter(|other| other.subscription != consume.subscription) {
        if let Some(index) = log.subscribers.iter().position(|one| one.name == other.subscription)
            && is_briefly_paused(log, index)
            && let Log::JetStream(stream) = &mut log.log
            && let Evidence::Present(consumer) = &mut stream.consumers[index]
        {
            consumer.paused_until_ms = None;
        }
    }
}
