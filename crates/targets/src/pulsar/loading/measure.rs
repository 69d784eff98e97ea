//! Reads what a plan reports about a topic, and what no decision needs.

use trimtab_events::internal::load::{Acknowledgements, LastSize};
use trimtab_events::internal::v1::{Gap, HasGap};
use trimtab_events::{Evidence, LastLedger, LedgerCandidate, Loaded, TopicClass, TopicState};
use trimtab_target_api::Result;
use trimtab_target_api::internal::loading::Measure;

use super::{Metadata, Reader};
use crate::outgoing::Checked;
use crate::pulsar::LedgerSequence;
use crate::pulsar::admin::inventory::LoadState;
use crate::pulsar::names::TopicName;

pub(super) const WINDOW: usize = 16;
/// An action can have loaded a topic whose list is newer than this. A request just after its unload would load it again.
const SETTLED_AFTER_MS: i64 = 60_000;

/// The part of a broker's total that the ledger list does not have. `None` if a trim came between the two.
fn unlisted(topic: &LedgerCandidate, total: u64) -> Option<u64> {
    total.checked_sub(TopicState::of_topic(topic).bytes.unsigned_abs())
}

impl Reader<'_> {
    pub(super) async fn last_size(self, topic: &LedgerCandidate, how: Measure) -> Result<Option<LastSize>> {
        let Some(list) = topic.ledgers.present() else { return Ok(None) };
        let is_unread = topic.last.gap() == Some(Gap::NotRead);
        if let (Metadata::Store(store), true) = (self.metadata, is_unread) {
            match store.last_ledger(list).await? {
                LastLedger::Closed { bytes, .. } => return Ok(bytes.try_into().ok().map(LastSize::Closed)),
                LastLedger::Missing => return Ok(Some(LastSize::Closed(0))),
                LastLedger::Unknown { .. } => return Ok(None),
                LastLedger::Open => {}
            }
        }
        let can_ask = topic.class == TopicClass::User && (is_unread || topic.loaded == Loaded::Yes);
        match TopicName::of_subject(&topic.subject).filter(|_| can_ask && how != Measure::Metadata) {
            Some(name) => Box::pin(self.ask_for_size(topic, &name, how)).await,
            None => Ok(None),
        }
    }

    async fn ask_for_size(self, topic: &LedgerCandidate, name: &TopicName, how: Measure) -> Result<Option<LastSize>> {
        let Some(admin) = self.admin else { return Ok(None) };
        let _turn = self.caches.measuring.acquire().await;
        let age_ms = jiff::Timestamp::now().as_millisecond().saturating_sub(topic.seen.modified_ms);
        let is_settled = age_ms > SETTLED_AFTER_MS;
        let may_ask_loaded = how == Measure::AnyTopic && is_settled;
        match self.metadata {
            Metadata::Store(store) if may_ask_loaded => drop(self.assign(store, admin, &name.namespace).await?),
            Metadata::Brokers(brokers) if may_ask_loaded || topic.loaded != Loaded::Yes => {
                brokers.prepare(&*brokers.namespace(&name.namespace).await?).await?;
            }
            _ => return Ok(None),
        }
        // Asking whether a topic is loaded gives its bundle an owner, which makes the release check all its topics.
        let state = match admin.homes.home(&name.namespace).filter(|_| how == Measure::IdleNamespace && is_settled) {
            Some(owner) => LoadState::Unloaded { owner },
            None => admin.load_state(name).await?,
        };
        Ok(match (state, self.metadata) {
            (LoadState::Loaded, _) if may_ask_loaded => {
                let total = admin.topic_stats(name, Checked::No).await?.bytes;
                total.and_then(|total| unlisted(topic, total)).map(LastSize::Open)
            }
            (LoadState::Unloaded { owner }, Metadata::Brokers(brokers)) => {
                let totals = brokers.read_totals(&owner, name, topic.cursors != Evidence::Absent).await?.transpose()?;
                let cursors = topic.cursors.present().into_iter().flatten();
                let modified_ms = cursors.map(|cursor| cursor.modified_ms).fold(topic.seen.modified_ms, i64::max);
                let current = totals.filter(|totals| totals.stat_generated_at >= modified_ms);
                current.and_then(|totals| unlisted(topic, totals.storage_size.try_into().ok()?)).map(LastSize::Closed)
            }
            _ => None,
        })
    }

    pub(super) async fn acknowledgements(
        self,
        topic: &LedgerCandidate,
        cursor: &str,
    ) -> Result<Option<Acknowledgements>> {
        let Some((name, list)) = TopicName::of_subject(&topic.subject).zip(topic.ledgers.present()) else {
            return Ok(None);
        };
        let node = match self.metadata {
            Metadata::Store(store) => store.cursor(&name, cursor).await?,
            Metadata::Brokers(brokers) => brokers.stored(&name).await?.and_then(|mut all| all.cursors.remove(cursor)),
        };
        let Some(info) = node.map(|node| node.info).filter(|info| !info.lower_bound()) else { return Ok(None) };
        let ledgers = LedgerSequence::new(list, &topic.last);
        let Some(end) = info.holes.iter().map(|hole| hole.last).max() else { return Ok(None) };
        let after = |position, holes| ledgers.backlog(position, holes).entries;
        let unacknowledged = after(info.mark_delete, &info.holes);
        Ok(ledgers.after(info.mark_delete).map(|first| Acknowledgements {
            first,
            skipped: unacknowledged - after(end, &[]),
            acknowledged: after(info.mark_delete, &[]) - unacknowledged,
        }))
    }
}
