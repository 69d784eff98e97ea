//! Makes the actions on one Pulsar topic take turns, because each loads and unloads the topic under the others.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};
use trimtab_events::names::partitioned_topic_of;
use trimtab_events::{Candidate, Decision, LastLedger, LedgerCandidate, Loaded, Verdict};
use uuid::Uuid;

#[derive(Default)]
pub(crate) struct Turns {
    /// By partitioned topic, because the progress of a subscription spans all partitions.
    locks: Mutex<HashMap<String, Weak<RwLock<()>>>>,
    /// The highest ledger that moves, deletions and expiries have freed.
    freed: TopicLedgers,
    /// The last ledger of unknown size that an action has opened, and closed without having seen a client.
    opened: TopicLedgers,
}

/// One ledger id for each topic, kept for the latest scan.
#[derive(Default)]
struct TopicLedgers(Mutex<(Uuid, HashMap<String, i64>)>);

impl TopicLedgers {
    fn set(&self, decision: &Decision, id: i64) {
        let mut latest = self.0.lock();
        if latest.0 != decision.scan.id {
            *latest = (decision.scan.id, HashMap::new());
        }
        latest.1.insert(topic_of(decision).to_owned(), id);
    }

    fn get(&self, decision: &Decision) -> Option<i64> {
        let latest = self.0.lock();
        latest.1.get(topic_of(decision)).copied().filter(|_| latest.0 == decision.scan.id)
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
        let topic = topic_of(decision).strip_prefix("persistent://")?;
        let lock = self.lock_of(partitioned_topic_of(topic).unwrap_or(topic));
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
