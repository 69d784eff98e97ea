//! Makes the actions on one Pulsar topic take turns, because each loads and unloads the topic under the others.
//! So does a JetStream purge of a shared backlog, which pauses all its consumers.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};
use trimtab_events::names::partitioned_topic_of;
use trimtab_events::{Candidate, Decision, Evidence, LastLedger, LedgerCandidate, Loaded, Verdict};
use uuid::Uuid;

use crate::verify::{is_on_stream, is_shared};

#[derive(Default)]
pub(crate) struct Turns {
    /// By partitioned topic, because the progress of a subscription spans all partitions.
    locks: Mutex<HashMap<String, Weak<RwLock<()>>>>,
    /// The highest ledger that moves, deletions and expiries have freed.
    freed: ByTopic<i64>,
    /// The last ledger of unknown size that an action has opened, and closed without having seen a client.
    opened: ByTopic<i64>,
    /// The id and the actual close time of the last ledger, which the load of a move replaces with its own time.
    closed: ByTopic<(i64, i64)>,
}

/// The actions of several scans can be in flight together.
const KEPT_SCANS: usize = 8;

/// One value for each topic and scan. The scan that was used last is first.
#[derive(Default)]
struct ByTopic<T>(Mutex<Vec<(Uuid, HashMap<String, T>)>>);

impl<T: Copy> ByTopic<T> {
    fn set(&self, decision: &Decision, value: T) {
        let mut scans = self.0.lock();
        let known = scans.iter().position(|(scan, _)| *scan == decision.scan.id);
        let mut values = known.map(|index| scans.remove(index).1).unwrap_or_default();
        values.insert(topic_of(decision).to_owned(), value);
        scans.insert(0, (decision.scan.id, values));
        scans.truncate(KEPT_SCANS);
    }

    fn get(&self, decision: &Decision) -> Option<T> {
        self.0.lock().iter().find(|(scan, _)| *scan == decision.scan.id)?.1.get(topic_of(decision)).copied()
    }
}

/// Ends when it is dropped.
pub(crate) enum Turn {
    Shared { _guard: OwnedRwLockReadGuard<()> },
    Exclusive { _guard: OwnedRwLockWriteGuard<()> },
}

fn topic_of(decision: &Decision) -> &str {
    decision.consume.as_ref().map_or(&decision.subject, |consume| &consume.log)
}

impl Turns {
    /// Waits for the earlier actions on the topic. Plain trims of its partitions can share a turn.
    pub(crate) async fn wait(&self, decision: &Decision, is_exclusive: bool) -> Option<Turn> {
        let (lock, is_exclusive) = if is_on_stream(decision) && is_shared(decision) {
            (self.lock_of(topic_of(decision)), decision.verdict == Verdict::Purge)
        } else {
            let topic = topic_of(decision).strip_prefix("persistent://")?;
            (self.lock_of(partitioned_topic_of(topic).unwrap_or(topic)), is_exclusive)
        };
        Some(match is_exclusive {
            true => Turn::Exclusive { _guard: lock.write_owned().await },
            false => Turn::Shared { _guard: lock.read_owned().await },
        })
    }

    fn lock_of(&self, topic: &str) -> Arc<RwLock<()>> {
        let mut locks = self.locks.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(topic).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(topic.to_owned(), Arc::downgrade(&lock));
        lock
    }

    /// Remembers what an action that changes subscriptions has freed.
    pub(crate) fn record_freed(&self, decision: &Decision, ledgers: &[i64]) {
        if let Some(highest) = ledgers.last().filter(|_| decision.consume.is_some() || !decision.expire.is_empty()) {
            self.freed.set(decision, *highest);
        }
    }

    /// Call it after an action has unloaded a topic that no client used.
    pub(crate) fn record_unload(&self, decision: &Decision, before: &LedgerCandidate, after: &LedgerCandidate) {
        let [old, new] = [before, after].map(|topic| Some(topic.ledgers.present()?.last()?.id));
        if let Some(id) = new.filter(|_| new > old && after.loaded == Loaded::No)
            && matches!(before.last, LastLedger::Unknown { .. })
        {
            self.opened.set(decision, id);
        }
    }

    /// The last ledger that an earlier action of the scan has left, which the plan could not list.
    pub(crate) fn opened_ledger(&self, decision: &Decision) -> Option<i64> {
        self.opened.get(decision)
    }

    /// Call it before an action on a subscription loads the topic.
    pub(crate) fn record_close_time(&self, decision: &Decision, topic: &LedgerCandidate) {
        if let (Some(last), &LastLedger::Closed { entries: 1.., closed_ms: closed_ms @ 1.., .. }) =
            (topic.ledgers.present().and_then(|list| list.last()), &topic.last)
        {
            self.closed.set(decision, (last.id, closed_ms));
        }
    }

    /// Gives the last ledger of a trim the age that it had before such an action of the same scan. A closed ledger gets
    /// no new messages. Other ledgers keep the time that the broker measures retention from.
    pub(crate) fn restore_close_time(&self, decision: &Decision, topic: &mut LedgerCandidate) {
        let recorded = self.closed.get(decision).filter(|(id, _)| decision.ledgers.last() == Some(id));
        if let (Some((id, closed_ms)), Evidence::Present(list)) = (recorded, &mut topic.ledgers)
            && let Some(ledger) = list.iter_mut().find(|info| info.id == id)
        {
            ledger.closed_ms = ledger.closed_ms.min(closed_ms);
        }
    }

    /// Removes from a trim the ledgers and subscriptions that such actions of the same scan have deleted.
    pub(crate) fn reduce_trim(&self, decision: &mut Decision, topic: &LedgerCandidate) {
        let first = topic.ledgers.present().and_then(|list| list.first());
        let (Some(highest), Some(first)) = (self.freed.get(decision), first) else { return };
        decision.ledgers.retain(|id| *id > highest || *id >= first.id);
        if let Some(cursors) = topic.cursors.present() {
            decision.expire.retain(|expire| cursors.iter().any(|cursor| cursor.name == expire.subscription));
        }
    }

    /// Whether such an action of the same scan has left nothing for this trim or move to do.
    pub(crate) fn is_covered(&self, decision: &Decision, seen: &Candidate) -> bool {
        let list = seen.topic().and_then(|topic| topic.ledgers.present());
        let planned = decision.consume.as_ref().map(|consume| &consume.to.ledger).or(decision.ledgers.last());
        let (Some(list), Some(planned)) = (list, planned) else { return false };
        matches!(decision.verdict, Verdict::Trim | Verdict::ExpireThenTrim | Verdict::Consume)
            && decision.offloaded_copies.is_empty()
            && self.freed.get(decision) >= Some(*planned)
            && list.iter().all(|info| info.id > *planned)
    }
}

#[cfg(test)]
mod tests {
    use trimtab_events::LedgerInfo;

    use super::*;
    use crate::examples::example;

    const CLOSED_MS: i64 = 1_000;
    const LOADED_MS: i64 = 9_000;

    fn topic(close_times: &[(i64, i64)], last_entries: i64) -> LedgerCandidate {
        let info = |&(id, closed_ms)| LedgerInfo { id, entries: None, bytes: None, closed_ms, offload: None };
        LedgerCandidate {
            ledgers: Evidence::Present(close_times.iter().map(info).collect()),
            last: LastLedger::Closed { entries: last_entries, bytes: 10, closed_ms: CLOSED_MS },
            ..serde_json::from_value(example("candidate.ledger")["candidates"][0].take()).unwrap()
        }
    }

    #[test]
    fn only_a_planned_last_ledger_of_the_same_scan_gets_its_age_back() {
        let expiry = serde_json::from_value(example("decision.expire-then-trim")).unwrap();
        let expiry = Decision { ledgers: vec![1, 2], ..expiry };
        let (turns, loaded) = (Turns::default(), topic(&[(1, 500), (2, LOADED_MS), (3, 0)], 0));
        turns.record_close_time(&expiry, &topic(&[(1, 500), (2, 0)], 5));
        // A second move finds the empty ledger that the first one opened.
        turns.record_close_time(&expiry, &loaded);
        let close_times = |decision: &Decision| {
            let mut seen = loaded.clone();
            turns.restore_close_time(decision, &mut seen);
            Vec::from_iter(seen.ledgers.present().unwrap().iter().map(|info| info.closed_ms))
        };
        assert_eq!(close_times(&expiry), [500, CLOSED_MS, 0]);
        let mut others = [expiry.clone(), expiry.clone(), expiry];
        others[0].ledgers = vec![1];
        others[1].scan.id = Uuid::from_u128(1);
        others[2].subject.push('2');
        assert_eq!(others.each_ref().map(close_times), [[500, LOADED_MS, 0]; 3]);
    }
}
