//! Records which marked subscribers trimtab has acted on, so that a scan does not report trimtab's own change as
//! activity of the subscriber.
//!
//! The record is written before the action, because a scan can run at the same time and see the pause or the move.
//! It holds the mark that the action belongs to, so it has no effect on a later mark.

use tracing::warn;
use trimtab_bus::Expect;
use trimtab_events::{Candidate, Decision, Mark, Partition, Verdict, subscriber_subject};
use trimtab_runtime::worker::Failure;

use super::{Activity, MARKS, OWN};

pub(super) const ACTED: &str = "acted.";

/// The keys that one action wrote.
pub struct ActionRecords(Vec<String>);

impl Activity {
    /// Outside the prefix that scans list in the same bucket.
    fn actions_prefix(&self, subscriber: &str) -> String {
        format!("{ACTED}{}/", self.key(subscriber))
    }

    /// Records the action for each marked subscriber that it may pause, move or delete.
    pub async fn record_action(&self, decision: &Decision, seen: &Candidate) -> Result<ActionRecords, Failure> {
        let mut keys = Vec::new();
        for mark in self.affected_marks(decision, seen).await? {
            // Actions on several partitions or consumers can affect one mark. Each has its own key.
            let key = self.actions_prefix(&mark.subject) + &self.hash_subject(&decision.subject);
            self.put(OWN, &key, &mark, Expect::Anything).await?;
            keys.push(key);
        }
        Ok(ActionRecords(keys))
    }

    /// Removes the records of an action that changed nothing.
    pub async fn withdraw_action(&self, records: ActionRecords) {
        for key in records.0 {
            if let Err(e) = self.store.delete(OWN, &key, Expect::Anything).await {
                warn!(
                    key,
                    error = %e,
                    "cannot remove the record of a skipped action; no `cleared` notice will be sent"
                );
            }
        }
    }

    /// Removes a subscriber's mark. Returns whether trimtab acted on the subscriber under that mark.
    pub(super) async fn remove_mark(&self, subscriber: &str) -> Result<bool, Failure> {
        let key = self.key(subscriber);
        let records = self.list::<Mark>(OWN, &self.actions_prefix(subscriber)).await?;
        let mark = if records.is_empty() { None } else { self.document::<Mark>(MARKS, &key).await? };
        self.store.delete(MARKS, &key, Expect::Anything).await?;
        for (key, _) in &records {
            self.store.delete(OWN, key, Expect::Anything).await?;
        }
        Ok(mark.is_some_and(|(mark, _)| records.iter().any(|(_, of)| of.marked_ms == mark.marked_ms)))
    }

    async fn affected_marks(&self, decision: &Decision, seen: &Candidate) -> Result<Vec<Mark>, Failure> {
        let mut marks = Vec::new();
        match (seen, &decision.consume) {
            (Candidate::Subscriber(log), Some(consume)) => {
                // A purge also moves the other stale consumers.
                let is_purged = |name: &str| {
                    decision.verdict == Verdict::Purge && consume.stale.iter().any(|stale| stale.subscription == name)
                };
                let affected =
                    log.subscribers.iter().filter(|one| one.name == consume.subscription || is_purged(&one.name));
                marks.extend(affected.filter_map(|one| one.mark.clone()));
            }
            (Candidate::Ledger(topic), _) => {
                let base = topic.subject.rsplit_once("-partition-");
                let base = base.filter(|_| matches!(topic.partition, Partition::Of { .. }));
                let whole = base.map_or(topic.subject.as_str(), |(base, _)| base);
                for expiry in &decision.expire {
                    let key = self.key(&subscriber_subject(whole, &expiry.subscription));
                    marks.extend(self.document::<Mark>(MARKS, &key).await?.map(|(mark, _)| mark));
                }
            }
            _ => {}
        }
        Ok(marks)
    }
}
