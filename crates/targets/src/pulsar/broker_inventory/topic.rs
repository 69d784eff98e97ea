//! Reads one topic without loading it.

use std::time::Duration;

use reqwest::Url;
use trimtab_events::internal::v1::{Delayed, Gap};
use trimtab_events::{CursorKind, Evidence, LastLedger, LedgerCandidate, Loaded, Partition, Seen, TopicClass};

use super::namespace::ListedNamespace;
use super::stored::StoredTopic;
use super::{BrokerInventory, last_ledger};
use crate::ReadsOf;
use crate::pulsar::admin::inventory::{LoadState, OfflineTotals};
use crate::pulsar::assemble::{self, Settings};
use crate::pulsar::names::TopicName;
use crate::pulsar::policies::{self, TopicLevel};
use trimtab_target_api::{Class, Result, TargetError};

/// Topics that fail within this time share one list of their namespace.
const LISTING_DELAY: Duration = Duration::from_millis(250);

/// Whether a read includes the topic's own policies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::pulsar) enum OwnLevel {
    Read,
    LeftToConfirmation,
}

/// The result of a read that reached a working broker.
pub(super) enum Found<T> {
    Topic(T),
    Deleted,
    /// The broker cannot read this topic's metadata.
    Unreadable(TargetError),
    /// The metadata was read, but the owner did not answer.
    OwnerFailed(T, TargetError),
}

impl<T> Found<T> {
    /// For callers that cannot go on without the topic.
    pub(super) fn required(self) -> Result<Option<T>> {
        match self {
            Found::Topic(topic) => Ok(Some(topic)),
            Found::Deleted => Ok(None),
            Found::Unreadable(e) | Found::OwnerFailed(_, e) => Err(e),
        }
    }
}

impl BrokerInventory {
    /// Reads the current metadata of a topic. `None` if the topic does not exist.
    pub(in crate::pulsar) async fn stored(&self, name: &TopicName) -> Result<Option<StoredTopic>> {
        let namespace = self.namespace(&name.namespace).await?;
        if namespace.policies == Evidence::Absent {
            return Ok(None);
        }
        self.prepare(&namespace).await?;
        self.read_stored(name).await?.required()
    }

    async fn read_stored(&self, name: &TopicName) -> Result<Found<StoredTopic>> {
        self.limiter.acquire().await;
        let mut stored = self.admin.internal_info(name).await?;
        if stored.as_ref().is_err_and(|e| matches!(e.class(), Class::Transient | Class::Gone)) {
            // A broker answers 500 for a missing topic, and for a cursor that is deleted during the request.
            tokio::time::sleep(LISTING_DELAY).await;
            if !self.listing(&name.namespace, LISTING_DELAY).await?.contains(&name.subject()) {
                return Ok(Found::Deleted);
            }
            stored = self.admin.internal_info(name).await?;
        }
        stored.iter().for_each(|stored| self.ledger_ids.inspect(name, stored));
        Ok(stored.map_or_else(Found::Unreadable, Found::Topic))
    }

    /// Reads a topic, with the optional parts that `reads` requests.
    pub(super) async fn read_topic(
        &self,
        namespace: &ListedNamespace,
        name: &TopicName,
        reads: ReadsOf<'_>,
        own: OwnLevel,
    ) -> Result<Found<LedgerCandidate>> {
        let prepared = self.prepare(namespace).await?;
        let stored = match self.read_stored(name).await? {
            Found::Topic(stored) | Found::OwnerFailed(stored, _) => stored,
            Found::Deleted => return Ok(Found::Deleted),
            Found::Unreadable(e) => return Ok(Found::Unreadable(e)),
        };
        let mut topic = assemble_topic(namespace, name, &stored, &prepared.settings);
        if let Partition::Of { count, .. } = &mut topic.partition {
            let (partitions, shadow) = namespace.partitioned_metadata(name).await?;
            (*count, topic.shadow) = (partitions, topic.shadow || shadow);
        }
        let level = namespace.topic_level(name, prepared, own).await;
        topic.policies = policies::effective(&namespace.policies, &level, name, &prepared.settings);
        if name.class == TopicClass::User && !stored.list.ledgers.is_empty() && reads(&topic).last {
            (topic.last, topic.loaded) = match self.read_last_ledger(name, &stored).await {
                Ok(state) => state,
                Err(e) => {
                    let why = e.to_string();
                    (topic.last, topic.loaded) = (last_ledger::unknown(&why), Loaded::Unknown { why });
                    return Ok(Found::OwnerFailed(topic, e));
                }
            };
        }
        let has_subscription = topic.cursors.present().into_iter().flatten().any(|cursor| cursor.kind.expires());
        if topic.loaded == Loaded::Yes && has_subscription && reads(&topic).subscribers {
            match self.admin.read_cursors(name).await {
                Ok(reported) => assemble::apply_broker_cursors(&mut topic, &reported),
                // Without an answer the subscriptions stay unknown, and are kept.
                Err(e) => namespace.record_failure(e),
            }
        }
        Ok(Found::Topic(topic))
    }

    async fn read_last_ledger(&self, name: &TopicName, stored: &StoredTopic) -> Result<(LastLedger, Loaded)> {
        self.limiter.acquire().await;
        let owner = match self.admin.load_state(name).await? {
            LoadState::Loaded => return Ok((LastLedger::Open, Loaded::Yes)),
            LoadState::Unknown(why) => return Ok((last_ledger::unknown(&why), Loaded::Unknown { why })),
            LoadState::Unloaded { owner } => owner,
        };
        let last = match last_ledger::from_metadata(stored) {
            Some(last) => last,
            None => match self.read_totals(&owner, name, !stored.cursors.is_empty()).await? {
                None => LastLedger::omitted(),
                Some(Ok(totals)) => last_ledger::from_totals(stored, &totals),
                Some(Err(e)) => last_ledger::unknown(&e.to_string()),
            },
        };
        let loaded = if last == LastLedger::Open { Loaded::LeftOver } else { Loaded::No };
        Ok((last, loaded))
    }

    /// `None` if the request is not safe. The owner drops its cached totals when it loads the topic, whereas other
    /// brokers keep theirs for 10 minutes.
    pub(in crate::pulsar) async fn read_totals(
        &self,
        owner: &Url,
        name: &TopicName,
        has_cursors: bool,
    ) -> Result<Option<Result<OfflineTotals>>> {
        if has_cursors && !self.admin.can_report_offline_totals(owner, &name.namespace).await? {
            return Ok(None);
        }
        self.limiter.acquire().await;
        self.admin.offline_totals(owner, name).await.map(Some)
    }

    /// Reads a topic for a scan, without a deduplication cursor that its broker would delete.
    pub(super) async fn scan_topic(
        &self,
        namespace: &ListedNamespace,
        name: &TopicName,
        reads: ReadsOf<'_>,
    ) -> Result<Option<LedgerCandidate>> {
        let mut found = self.read_topic(namespace, name, reads, OwnLevel::Read).await;
        if matches!(&found, Err(e) | Ok(Found::OwnerFailed(_, e)) if e.class() == Class::Transient) {
            // The error concerns the whole namespace only if no broker serves its `__change_events`.
            self.assigned.remove(&namespace.name).await;
            self.prepare(namespace).await?;
            found = Box::pin(self.read_topic(namespace, name, reads, OwnLevel::Read)).await;
        }
        let mut topic = match found {
            Ok(Found::Topic(topic) | Found::OwnerFailed(topic, _)) => topic,
            Ok(Found::Deleted) => return Ok(None),
            Ok(Found::Unreadable(e)) | Err(e) => return Ok(Some(unreadable_topic(namespace, name, &e.to_string()))),
        };
        if matches!(topic.loaded, Loaded::No | Loaded::LeftOver) && topic.has_dedup_cursor() {
            match self.admin.deduplicates(name).await {
                Ok(true) => {}
                Ok(false) => self.loads.drop_dedup_cursor(&mut topic).await,
                Err(e) => namespace.record_failure(e),
            }
        }
        Ok(Some(topic))
    }
}

/// A topic of which only the name is known.
pub(super) fn unreadable_topic(namespace: &ListedNamespace, name: &TopicName, why: &str) -> LedgerCandidate {
    let no_policies = TopicLevel::Known(Default::default());
    let policies = policies::effective(&namespace.policies, &no_policies, name, &Settings::default());
    LedgerCandidate { policies, ..unread_topic(name, why) }
}

pub(super) fn unread_topic(name: &TopicName, why: &str) -> LedgerCandidate {
    LedgerCandidate {
        subject: name.subject(),
        class: name.class,
        seen: Seen { version: -1, created_zxid: 0, modified_zxid: 0, modified_ms: 0 },
        partition: name.partition.map_or(Partition::None, |index| Partition::Of { index, count: Evidence::not_read() }),
        ledgers: Evidence::Unknown(why.to_owned()),
        last: LastLedger::Unknown { why: Gap::NotRead.to_string() },
        loaded: Loaded::Unknown { why: Gap::NotRead.to_string() },
        cursors: Evidence::Unknown(why.to_owned()),
        terminated: false,
        shadow: false,
        policies: Evidence::Unknown(why.to_owned()),
    }
}

fn assemble_topic(
    namespace: &ListedNamespace,
    name: &TopicName,
    stored: &StoredTopic,
    settings: &Settings,
) -> LedgerCandidate {
    // The bucket tracker records delayed messages in cursor properties, which the API omits.
    let tracker = namespace.broker.as_ref().and_then(|broker| broker.get("delayedDeliveryTrackerFactoryClassName"));
    let may_have_buckets = !tracker.is_some_and(|class| class.contains("InMemory"));
    let mut cursors: Vec<_> =
        stored.cursors.iter().map(|(name, node)| assemble::cursor_of_node(name.clone(), node, settings)).collect();
    for cursor in cursors.iter_mut().filter(|cursor| cursor.kind.expires()) {
        // A subscription of a converted topic spans all segments.
        if namespace.scalable.contains(name.base()) {
            cursor.kind = CursorKind::System;
        } else if let Some(detail) = cursor.detail.as_mut().filter(|_| may_have_buckets) {
            detail.progress = Delayed::Unknown.progress(&detail.progress);
        }
    }
    LedgerCandidate {
        seen: stored.seen,
        ledgers: Evidence::Present(stored.list.ledgers.clone()),
        cursors: if cursors.is_empty() { Evidence::Absent } else { Evidence::Present(cursors) },
        terminated: stored.list.terminated,
        shadow: stored.list.shadow,
        ..unread_topic(name, &Gap::NotRead.to_string())
    }
}
