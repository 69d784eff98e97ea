//! Keeps an action that runs during a scan from erasing idle times and marks.

use trimtab_events::{Log, StreamRetention, Subscriber, SubscriberCandidate};
use trimtab_runtime::worker::Failure;

use super::ShardHistory;
use crate::activity::pages::{Observation, seconds};
use crate::activity::{OWN, in_flight};

/// An action pauses a consumer for 30 s, by the clock of one of the servers.
const BRIEF_PAUSE_MS: i64 = 35_000;

/// Whether a JetStream consumer has a backlog, and a pause that an action can have set. The server does not record who
/// paused it, and the executor may have crashed.
pub fn is_briefly_paused(log: &SubscriberCandidate, index: usize) -> bool {
    let Log::JetStream(stream) = &log.log else { return false };
    let Some(consumer) = stream.consumers.get(index).and_then(|state| state.present()) else { return false };
    let read_ms = log.subscribers[index].seen.modified_ms;
    stream.retention != StreamRetention::WorkQueue
        && consumer.holds()
        && consumer.paused_until_ms.is_some_and(|until_ms| until_ms.saturating_sub(read_ms) <= BRIEF_PAUSE_MS)
}

impl ShardHistory {
    /// The entry of a paused consumer. It gains no idle time, because the pause may be a user's and hide its clients.
    pub(super) fn without_new_idle_time(&self, key: u64, entry: Observation) -> Observation {
        let Some(known) = self.old_entry(key).filter(|_| entry.sightings > 1) else { return entry };
        let since = known.since.saturating_add(entry.last.saturating_sub(known.last));
        Observation { since, sightings: known.sightings, ..entry }
    }

    /// If `entry` ends an idle time or a mark, and an action unknown to this scan can be the cause, keeps the old entry
    /// for the next scan to judge. Returns whether it did.
    pub(super) async fn defer_restart(
        &mut self,
        (key, subject): (u64, &str),
        subscriber: &Subscriber,
        entry: Observation,
        now_ms: i64,
    ) -> Result<bool, Failure> {
        let Some(known) = self.old_entry(key).copied() else { return Ok(false) };
        let ends_mark = self.cleared.last().is_some_and(|cleared| cleared.subject == subject);
        let restarts = ends_mark || (known.sightings > 1 && entry.sightings == 1);
        let note = self.own.get(&key);
        if !restarts || note.is_some_and(|note| seconds(note.alive_ms) > known.since) {
            return Ok(false);
        }
        // In this order, because an action stores its notes before it removes its record.
        if !in_flight::may_change(&self.activity, &self.topic, subscriber, now_ms).await? {
            let current = self.activity.store.get(OWN, &self.activity.key(subject)).await?;
            if current.is_none_or(|current| note.is_some_and(|note| note.revision == current.revision)) {
                return Ok(false);
            }
        }
        self.cleared.pop_if(|_| ends_mark);
        self.topic_entries.insert(key, known);
        self.deferred.insert(key);
        Ok(true)
    }
}
