//! Makes the actions on one Pulsar topic take turns, because each loads and unloads the topic under the others.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};
use trimtab_events::names::partitioned_topic_of;
use trimtab_events::{Candidate, Decision, LedgerCandidate, Verdict};
use uuid::Uuid;

#[derive(Default)]
pub(crate) struct Turns {
    /// By partitioned topic, because the progress of a subscription spans all partitions.
    locks: Mutex<HashMap<String, Weak<RwLock<()>>>>,
    /// The latest scan, and for each topic the highest ledger that its moves, deletions and expiries have freed.
    freed: Mutex<(Uuid, HashMap<String, i64>)>,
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
        let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(topic).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(topic.to_owned(), Arc::downgrade(&lock));
        lock
    }

    /// Remembers what an action that changes subscriptions has freed.
    pub(crate) fn record_freed(&self, decision: &Decision, ledgers: &[i64]) {
        let Some(highest) = ledgers.last().filter(|_| decision.consume.is_some() || !decision.expire.is_empty()) else {
            return;
        };
        let mut freed = self.freed.lock().unwrap_or_else(PoisonError::into_inner);
        if freed.0 != decision.scan.id {
            *freed = (decision.scan.id, HashMap::new());
        }
        freed.1.insert(topic_of(decision).to_owned(), *highest);
    }

    fn highest_freed(&self, decision: &Decision) -> Option<i64> {
        let freed = self.freed.lock().unwrap_or_else(PoisonError::into_inner);
        freed.1.get(topic_of(decision)).copied().filter(|_| freed.0 == decision.scan.id)
    }

    /// Removes from a trim the ledgers and subscriptions that such actions of the same scan have deleted.
    pub(crate) fn reduce_trim(&self, decision: &mut Decision, topic: &LedgerCandidate) {
        let first = topic.ledgers.present().and_then(|list| list.first());
        let (Some(highest), Some(first)) = (self.highest_freed(decision), first) else { return };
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
            && self.highest_freed(decision) >= Some(*planned)
            && list.iter().all(|info| info.id > *planned)
    }
}
