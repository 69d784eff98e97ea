//! Stops all actions if BookKeeper issues ledger ids below those of existing ledgers.
//!
//! Pulsar's migration from ZooKeeper to Oxia restarts the id counter. A topic that is loaded afterwards gets a new ledger
//! that sorts before its data, which hides its backlog. The admin API does not show the counter, only its effects.

use std::sync::{Mutex, OnceLock, PoisonError};

use tokio::time::Instant;
use trimtab_events::internal::v1::ScanStop;

use super::broker_inventory::BrokerInventory;
use super::broker_inventory::stored::{CLOCK_TOLERANCE_MS, StoredTopic};
use super::names::TopicName;
use crate::{Effect, Skipped};
use trimtab_target_api::{Class, Result, TargetError};

/// What this process knows about the counter.
#[derive(Default)]
pub(super) struct LedgerIdGuard {
    /// Why no further action runs.
    stopped: OnceLock<String>,
    issued: Mutex<Option<Issued>>,
    /// Held during an action that could get too low an id.
    trial: tokio::sync::Mutex<()>,
}

/// The highest id that an action has seen issued.
#[derive(Clone, Copy)]
struct Issued {
    id: i64,
    /// By the metadata store's clock.
    not_before_ms: i64,
}

impl LedgerIdGuard {
    pub(super) fn stop_reason(&self) -> Option<String> {
        self.stopped.get().cloned()
    }

    pub(super) fn check_not_stopped(&self) -> Result<()> {
        self.stop_reason().map_or(Ok(()), |why| Err(TargetError::new(Class::Refused, "checking ledger ids", why)))
    }

    /// Stops the target if a topic shows that it was loaded with too low an id.
    pub(super) fn inspect(&self, name: &TopicName, topic: &StoredTopic) {
        if let Some((new, highest)) = topic.misplaced_id().zip(topic.highest_id()) {
            self.stop(name, highest, new);
        }
    }

    fn stop(&self, name: &TopicName, existing: i64, new: i64) {
        let why = format!(
            "{} has ledger {existing}, but id {new} was issued later; loading a topic can hide \
             its backlog, so no action runs; see docs/pulsar-admin-api.md#ledger-ids-after-a-migration",
            name.subject()
        );
        let why = ScanStop::LedgerIdsBehind(why).to_string();
        if self.stopped.set(why.clone()).is_ok() {
            tracing::error!("{why}");
        }
    }

    fn issued(&self) -> Option<Issued> {
        *self.issued.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the counter is known to be above the topic's ledgers. Stops the target if it is known to be below.
    fn is_above(&self, name: &TopicName, topic: &StoredTopic) -> bool {
        let Some((issued, highest)) = self.issued().zip(topic.highest_id()) else { return false };
        if highest > issued.id && topic.seen.modified_ms < issued.not_before_ms {
            self.stop(name, highest, issued.id);
        }
        highest <= issued.id
    }

    /// Learns from the ledgers that an action has created.
    fn compare(&self, name: &TopicName, before: &StoredTopic, after: &StoredTopic, started: Instant) {
        let is_new = |id: &i64| before.list.ledgers.binary_search_by_key(id, |info| info.id).is_err();
        let Some(id) = after.list.ledgers.iter().map(|info| info.id).rfind(is_new) else { return };
        if let Some(highest) = before.highest_id().filter(|highest| id < *highest) {
            return self.stop(name, highest, id);
        }
        let elapsed_ms = i64::try_from(started.elapsed().as_millis()).unwrap_or(i64::MAX);
        let not_before_ms = after.seen.modified_ms.saturating_sub(elapsed_ms).saturating_sub(CLOCK_TOLERANCE_MS);
        let mut issued = self.issued.lock().unwrap_or_else(PoisonError::into_inner);
        if issued.is_none_or(|known| known.id < id) {
            *issued = Some(Issued { id, not_before_ms });
        }
    }

    /// The refusal of any action, once the target is stopped.
    pub(super) fn refusal(&self) -> Option<Skipped> {
        self.stop_reason().map(|says| Skipped { rule: Skipped::LEDGER_IDS, says, alive: false })
    }
}

impl BrokerInventory {
    /// Runs an action on a topic. If it loads the topic, it runs alone until
    /// the counter is known to be above the topic's ledgers.
    pub(super) async fn guard_ledger_ids(
        &self,
        name: &TopicName,
        is_loaded: bool,
        action: impl Future<Output = Result<Effect>>,
    ) -> Result<Effect> {
        let guard = &self.ledger_ids;
        let read = async || {
            let gone = || TargetError::new(Class::Gone, format!("loading {}", name.subject()), "the topic is gone");
            self.stored(name).await?.ok_or_else(gone)
        };
        let (mut before, mut turn) = (read().await?, None);
        if !is_loaded && !guard.is_above(name, &before) {
            turn = Some(guard.trial.lock().await);
            before = read().await?;
            // The action that held the lock may have answered the question.
            turn.take_if(|_| guard.is_above(name, &before));
        }
        if let Some(refusal) = guard.refusal() {
            return Ok(Effect { skipped: Some(refusal), ..Effect::default() });
        }
        let started = Instant::now();
        let mut effect = action.await;
        // If this read fails, nothing is learned, and the next action runs alone too.
        if let Ok(Some(after)) = self.stored(name).await {
            guard.compare(name, &before, &after, started);
            effect.iter_mut().for_each(|effect| effect.freed_bytes = before.freed_bytes(&after));
        }
        if let Ok(effect) = &mut effect {
            effect.notes.extend(guard.stop_reason());
        }
        drop(turn);
        effect
    }
}
