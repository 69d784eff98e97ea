//! Stops all actions if BookKeeper issues ledger ids below those of existing ledgers.
//!
//! Pulsar's migration from ZooKeeper to Oxia restarts the id counter. A topic that is loaded afterwards gets a new ledger
//! that sorts before its data, which hides its backlog. The admin API does not show the counter, only its effects.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::time::Instant;
use trimtab_events::LedgerCandidate;
use trimtab_events::internal::v1::ScanStop;

use super::broker_inventory::BrokerInventory;
use super::broker_inventory::stored::{CLOCK_TOLERANCE_MS, StoredTopic};
use super::cache::TtlCache;
use super::names::TopicName;
use crate::managed_ledger::ManagedLedger;
use crate::{Effect, Skipped};
use trimtab_target_api::{Class, Result, TargetError};

const CHANGE_EVENTS: &str = "__change_events";
const HELP: &str = "see docs/pulsar.md#ledger-ids-after-a-migration";

/// A low id that is older than this stops nothing, because the counter may have been advanced since.
const RECENT_MS: i64 = 3_600_000;

/// How many topics of a namespace are read in search of an id that was issued after a migration.
const NEIGHBOURS: usize = 32;

/// What this process knows about the counter.
#[derive(Default)]
pub(super) struct LedgerIdGuard {
    /// Why no further action runs.
    stopped: OnceLock<String>,
    /// Whether a broker has reported a completed migration.
    migrated: AtomicBool,
    known: Mutex<Known>,
    /// The namespaces whose topics were searched a moment ago.
    searched: TtlCache<()>,
    /// Held during an action that could get too low an id.
    trial: tokio::sync::Mutex<()>,
}

/// A ledger, and a time by the metadata store's clock.
struct Sighting {
    topic: String,
    id: i64,
    at_ms: i64,
}

#[derive(Default)]
struct Known {
    /// The highest ledger, which existed at its time.
    highest: Option<Sighting>,
    /// The latest ledger that certainly did not exist before its time.
    fresh: Option<Sighting>,
    /// The approximate time and the id of the ledger that was opened last.
    latest: Option<(i64, i64)>,
    /// The highest id that an action has seen issued.
    tried: Option<i64>,
}

impl Known {
    fn note_fresh(&mut self, name: &TopicName, id: i64, opened_ms: i64) {
        let at_ms = opened_ms.saturating_sub(CLOCK_TOLERANCE_MS);
        if self.fresh.as_ref().is_none_or(|known| known.at_ms < at_ms) {
            self.fresh = Some(Sighting { topic: name.subject(), id, at_ms });
        }
    }
}

/// Only a trial needs the cursors, and it reads the topic again.
fn without_cursors(topic: &LedgerCandidate) -> Option<StoredTopic> {
    let list =
        ManagedLedger { ledgers: topic.ledgers.present()?.clone(), terminated: topic.terminated, shadow: topic.shadow };
    Some(StoredTopic { seen: topic.seen, list, cursors: Default::default() })
}

/// A migration gives each node a new creation time.
fn created_ms(topic: &StoredTopic) -> i64 {
    topic.seen.created_zxid
}

/// Whether the topic's node is younger than its data.
fn is_copied(topic: &StoredTopic) -> bool {
    let earlier = 1..created_ms(topic).saturating_sub(CLOCK_TOLERANCE_MS);
    topic.list.ledgers.iter().any(|info| earlier.contains(&info.closed_ms))
}

impl LedgerIdGuard {
    pub(super) fn stop_reason(&self) -> Option<String> {
        self.stopped.get().cloned()
    }

    pub(super) fn check_not_stopped(&self) -> Result<()> {
        self.stop_reason().map_or(Ok(()), |why| Err(TargetError::new(Class::Refused, "checking ledger ids", why)))
    }

    pub(super) fn note_migration(&self) {
        self.migrated.store(true, Ordering::Relaxed);
    }

    /// Learns from a topic's metadata. Stops the target if a ledger has a lower id than an older one of any topic.
    pub(super) fn inspect(&self, name: &TopicName, topic: &StoredTopic) {
        let Some((last, before)) = topic.list.ledgers.split_last() else { return };
        let own = Sighting { topic: name.subject(), id: last.id, at_ms: topic.seen.modified_ms };
        if let Some(new) = topic.misplaced_id() {
            return self.stop(&own, &own.topic, new);
        }
        let mut known = self.known.lock();
        // A trim rewrites the list too, so that time dates the last ledger only if nothing was ever trimmed. For
        // `__change_events`, a compaction comes first, and leaves a cursor property.
        let is_dated = name.base() == CHANGE_EVENTS
            && before.is_empty()
            && last.entries.is_none()
            && own.at_ms > created_ms(topic)
            && topic.cursors.values().all(|cursor| cursor.info.properties.is_empty());
        if is_dated && jiff::Timestamp::now().as_millisecond().saturating_sub(own.at_ms) < RECENT_MS {
            known.note_fresh(name, last.id, own.at_ms);
        }
        // A close time comes from a broker's clock, so it never stops the target.
        let opened_ms = if is_dated { Some(own.at_ms) } else { before.last().map(|info| info.closed_ms) };
        known.latest = known.latest.max(opened_ms.filter(|ms| *ms > created_ms(topic)).map(|ms| (ms, last.id)));
        self.check_order(&known, Some(&own));
        if known.highest.as_ref().is_none_or(|highest| highest.id < own.id) {
            known.highest = Some(own);
        }
    }

    fn check_order(&self, known: &Known, also: Option<&Sighting>) {
        let Some(fresh) = &known.fresh else { return };
        if let Some(old) = known.highest.iter().chain(also).find(|old| old.id > fresh.id && old.at_ms < fresh.at_ms) {
            self.stop(old, &fresh.topic, fresh.id);
        }
    }

    fn stop(&self, old: &Sighting, topic: &str, new: i64) {
        let stop = ScanStop::LedgerIdsBehind(format!(
            "{} has ledger {}, but {topic} got id {new} later; loading a topic can hide its backlog, so no action \
             runs; {HELP}",
            old.topic, old.id
        ));
        if self.stopped.set(stop.to_string()).is_ok() {
            tracing::error!("{stop}");
        }
    }

    /// Whether the topic was migrated, and no id that was issued since is known to be as high as its own.
    fn is_unproven(&self, topic: &StoredTopic) -> bool {
        let is_proof = |(at_ms, id)| at_ms > created_ms(topic) && Some(id) >= topic.highest_id();
        (self.migrated.load(Ordering::Relaxed) || is_copied(topic)) && !self.known.lock().latest.is_some_and(is_proof)
    }

    /// Whether an action has shown that the counter is above the topic's ledgers.
    fn is_above(&self, topic: &StoredTopic) -> bool {
        !self.is_unproven(topic) && self.known.lock().tried.zip(topic.highest_id()).is_some_and(|(id, own)| id >= own)
    }

    /// Too low an id would hide messages from the topic's cursors, so the topic must not test the counter.
    fn forbids_trial(&self, topic: &StoredTopic) -> bool {
        !topic.cursors.is_empty() && !topic.list.terminated && self.is_unproven(topic)
    }

    /// Learns from the ledgers that an action has created.
    fn compare(&self, name: &TopicName, before: &StoredTopic, after: &StoredTopic, started: Instant) {
        let is_new = |id: &i64| before.list.ledgers.binary_search_by_key(id, |info| info.id).is_err();
        let Some(id) = after.list.ledgers.iter().map(|info| info.id).rfind(is_new) else { return };
        if let Some(highest) = before.highest_id().filter(|highest| id < *highest) {
            let old = Sighting { topic: name.subject(), id: highest, at_ms: before.seen.modified_ms };
            return self.stop(&old, &old.topic, id);
        }
        let elapsed_ms = i64::try_from(started.elapsed().as_millis()).unwrap_or(i64::MAX);
        let mut known = self.known.lock();
        known.note_fresh(name, id, after.seen.modified_ms.saturating_sub(elapsed_ms));
        known.latest = known.latest.max(Some((after.seen.modified_ms, id)));
        known.tried = known.tried.max(Some(id));
        self.check_order(&known, None);
    }

    /// The refusal of any action, once the target is stopped.
    pub(super) fn refusal(&self) -> Option<Skipped> {
        self.stop_reason().map(|says| Skipped { rule: Skipped::LEDGER_IDS, says, alive: false })
    }
}

impl BrokerInventory {
    /// Reads the topics that can show the counter without a trial. One that cannot be read shows nothing.
    async fn search_recent_ids(&self, name: &TopicName, topic: &StoredTopic) -> Result<()> {
        let (guard, namespace) = (&self.ledger_ids, self.namespace(&name.namespace).await?);
        if let Some(change_events) = namespace.topics.iter().find(|other| other.base() == CHANGE_EVENTS) {
            let _ = self.stored(change_events).await;
        }
        let search = async {
            for other in namespace.topics.iter().take(NEIGHBOURS) {
                if guard.forbids_trial(topic) {
                    let _ = self.stored(other).await;
                }
            }
            Ok(())
        };
        if guard.forbids_trial(topic) { guard.searched.get(&name.namespace, search).await } else { Ok(()) }
    }

    /// Runs an action on a topic. If it loads the topic, it runs alone until the counter is known to be above the
    /// topic's ledgers. `seen` saves the read before the action. Also returns the read after it.
    pub(super) async fn guard_ledger_ids(
        &self,
        name: &TopicName,
        is_loaded: bool,
        seen: Option<&LedgerCandidate>,
        action: impl Future<Output = Result<Effect>>,
    ) -> Result<(Effect, Option<StoredTopic>)> {
        let guard = &self.ledger_ids;
        let read = async || {
            let gone = || TargetError::new(Class::Gone, format!("loading {}", name.subject()), "the topic is gone");
            self.stored(name).await?.ok_or_else(gone)
        };
        let mut before = match seen.and_then(without_cursors) {
            Some(before) => before,
            None => read().await?,
        };
        let mut turn = None;
        if !is_loaded && !guard.is_above(&before) {
            turn = Some(guard.trial.lock().await);
            before = read().await?;
            // The action that held the lock may have answered the question.
            turn.take_if(|_| guard.is_above(&before));
        }
        if turn.is_some() && guard.refusal().is_none() {
            Box::pin(self.search_recent_ids(name, &before)).await?;
        }
        let unproven = (turn.is_some() && guard.forbids_trial(&before)).then(|| {
            let says = format!(
                "the metadata of {} was migrated, and no new ledger shows that the id counter is above its ledgers; \
                 loading it could hide messages from its subscriptions; {HELP}",
                name.subject()
            );
            Skipped { rule: Skipped::LEDGER_IDS, says, alive: false }
        });
        if let Some(refusal) = guard.refusal().or(unproven) {
            return Ok((Effect { skipped: Some(refusal), ..Effect::default() }, None));
        }
        let started = Instant::now();
        let mut effect = action.await;
        // If this read fails, nothing is learned, and the next action runs alone too.
        let after = self.stored(name).await.ok().flatten();
        if let Some(after) = &after {
            guard.compare(name, &before, after, started);
            effect.iter_mut().for_each(|effect| effect.freed_bytes = before.freed_bytes(after));
        }
        let mut effect = effect?;
        effect.notes.extend(guard.stop_reason());
        drop(turn);
        Ok((effect, after))
    }
}
