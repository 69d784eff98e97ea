//! Builds subscriber candidates from topics. A subscription of a partitioned topic is evaluated as a whole: it is
//! active if it is active on any partition.

use std::collections::{BTreeMap, BTreeSet};

use trimtab_events::internal::v1::{Delayed, Gap};
use trimtab_events::{
    Candidate, Cursor, CursorKind, Evidence, LedgerCandidate, Loaded, Log, Partition, Policies, Subscriber,
    SubscriberCandidate, SubscriberClass, split_subscriber,
};
use trimtab_target_api::internal::respell;
use trimtab_target_api::{Class, Result, TargetError};

use super::names::TopicName;
use crate::managed_ledger::digest_of;

/// A cursor's last-active time within this distance of a ledger's closing time is attributed to a topic load.
const LOAD_WITHIN_MS: i64 = 2_000;

/// Collects the partitions of a topic before its subscriptions are evaluated. Partitions must arrive in index order.
pub(crate) struct Grouper {
    groups: BTreeMap<String, Vec<LedgerCandidate>>,
    /// Whether the input has all partitions of each topic.
    whole: bool,
}

impl Grouper {
    pub(crate) fn new(whole: bool) -> Grouper {
        Grouper { groups: BTreeMap::new(), whole }
    }

    /// Adds a topic, and returns the candidates of the groups that are now complete.
    pub(crate) fn push(&mut self, topic: LedgerCandidate) -> Vec<Candidate> {
        let base = base_of(&topic);
        // A group is complete when a topic arrives that is not one of its partitions.
        let complete: Vec<String> = self
            .groups
            .keys()
            .filter(|key| !topic.subject.starts_with(&format!("{key}-partition-")))
            .cloned()
            .collect();
        let mut done: Vec<Candidate> = complete
            .iter()
            .filter_map(|key| self.groups.remove(key))
            .flat_map(|group| candidates(&group, self.whole))
            .collect();
        if matches!(topic.partition, Partition::None) {
            done.extend(candidates(&[topic], true));
        } else {
            self.groups.entry(base).or_default().push(topic);
        }
        done
    }

    /// Returns the candidates of the remaining groups.
    pub(crate) fn finish(&mut self) -> Vec<Candidate> {
        let groups = std::mem::take(&mut self.groups).into_values();
        groups.flat_map(|group| candidates(&group, self.whole)).collect()
    }
}

fn base_of(topic: &LedgerCandidate) -> String {
    TopicName::of_subject(&topic.subject).map_or_else(|| topic.subject.clone(), |name| name.base_subject())
}

/// Builds one candidate per topic or partition that has cursors, evaluating each subscription over the whole group.
/// Unless `whole` is set, subscription progress is unknown while any partition is missing from the group.
pub(crate) fn candidates(group: &[LedgerCandidate], whole: bool) -> Vec<Candidate> {
    let count = group.iter().find_map(|part| match &part.partition {
        Partition::Of { count, .. } => count.present().map(|count| *count as usize),
        Partition::None => None,
    });
    let incomplete = !whole && count.is_none_or(|count| group.len() < count);
    let with_any = group.iter().filter(|topic| topic.cursors.present().is_some_and(|cursors| !cursors.is_empty()));
    let unasked = unasked_subscriptions(group);
    let candidate = |topic| {
        let mut log = subscribers_of(topic, group, incomplete);
        for subscriber in &mut log.subscribers {
            if subscriber.connected.is_not_read() && unasked.contains(subscriber.name.as_str()) {
                subscriber.connected = Evidence::Unknown(Gap::BrokerNotAsked.to_string());
            }
        }
        Candidate::Subscriber(Box::new(log))
    };
    with_any.map(candidate).collect()
}

/// The subscriptions that can have a consumer on some partition whose broker has not reported on them.
fn unasked_subscriptions(group: &[LedgerCandidate]) -> BTreeSet<&str> {
    let may_be_loaded = |part: &&LedgerCandidate| match &part.loaded {
        Loaded::Yes => true,
        Loaded::Unknown { why } => Gap::parse(why) != Gap::NotRead,
        Loaded::No | Loaded::LeftOver => false,
    };
    let cursors = group.iter().filter(may_be_loaded).filter_map(|part| part.cursors.present()).flatten();
    let unasked = cursors.filter(|cursor| cursor.detail.as_ref().is_none_or(|detail| detail.told.is_none()));
    unasked.map(|cursor| cursor.name.as_str()).collect()
}

/// The topic that the subject of a decision names, or whose subscription it names.
pub(super) fn topic_of_subject(subject: &str) -> Result<TopicName> {
    TopicName::of_subject(split_subscriber(subject).map_or(subject, |(log, _)| log)).ok_or_else(|| {
        let why = "not a topic name; expected persistent://tenant/namespace/topic";
        TargetError::new(Class::Invalid, format!("reading {subject:?}"), why)
    })
}

/// The other partitions of the topic that `topic` is a partition of.
pub(super) fn other_partitions(name: &TopicName, topic: &LedgerCandidate) -> Vec<TopicName> {
    let Partition::Of { index, count: Evidence::Present(count) } = &topic.partition else { return Vec::new() };
    (0..*count).filter(|other| other != index).map(|other| name.sibling(other)).collect()
}

/// Builds the subscriber candidate of a topic, given all its other partitions.
pub(super) fn of_partition(topic: LedgerCandidate, others: impl Iterator<Item = LedgerCandidate>) -> Candidate {
    let mut group: Vec<LedgerCandidate> = others.chain([topic.clone()]).collect();
    group.sort_by_key(|part| match &part.partition {
        Partition::Of { index, .. } => *index,
        Partition::None => 0,
    });
    Candidate::Subscriber(Box::new(subscribers_of(&topic, &group, false)))
}

/// Builds the subscriber candidate of one topic in a group.
fn subscribers_of(topic: &LedgerCandidate, group: &[LedgerCandidate], incomplete: bool) -> SubscriberCandidate {
    let cursors = topic.cursors.present().map_or(&[][..], Vec::as_slice);
    let subscribers = cursors.iter().map(|cursor| subscriber(group, topic, cursor, incomplete)).collect();
    let mut log = without_details(topic.clone());
    if let Evidence::Present(kept) = &mut log.cursors {
        // Histories, marks and plans can have the digest of the stored spelling.
        for (kept, cursor) in kept.iter_mut().zip(cursors).filter(|(_, one)| respelled_progress(topic, one).is_some()) {
            kept.detail.clone_from(&cursor.detail);
        }
    }
    let log = Log::Pulsar(Box::new(log));
    SubscriberCandidate { subject: topic.subject.clone(), log, subscribers }
}

/// Drops the cursor details that a ledger candidate does not need.
pub(crate) fn without_details(mut topic: LedgerCandidate) -> LedgerCandidate {
    if let Evidence::Present(cursors) = &mut topic.cursors {
        // Expiry needs to know which subscriptions are replicated or have delayed messages.
        cursors.iter_mut().for_each(|cursor| {
            drop(
                cursor.detail.take_if(|detail| !detail.replicated && Delayed::parse(&detail.progress) == Delayed::None),
            )
        });
    }
    topic
}

fn subscriber(group: &[LedgerCandidate], topic: &LedgerCandidate, own: &Cursor, incomplete: bool) -> Subscriber {
    let parts: Vec<(&LedgerCandidate, Option<&Cursor>)> = group
        .iter()
        .map(|part| {
            let cursors = part.cursors.present().map_or(&[][..], Vec::as_slice);
            (part, cursors.iter().find(|cursor| cursor.name == own.name))
        })
        .collect();
    let detail = own.detail.as_ref();
    let replicated =
        parts.iter().filter_map(|(_, cursor)| cursor.and_then(|c| c.detail.as_ref())).any(|d| d.replicated);
    let class = match own.kind {
        CursorKind::Subscription if replicated => SubscriberClass::Replicated,
        CursorKind::Subscription => SubscriberClass::User,
        _ => SubscriberClass::System,
    };
    let cursors = || parts.iter().filter_map(|(part, cursor)| Some((*part, (*cursor)?)));
    let expiration = topic.policies.present().and_then(|policies: &Policies| policies.subscription_expiration_minutes);
    Subscriber {
        name: own.name.clone(),
        class,
        seen: detail.map_or(topic.seen, |detail| detail.seen),
        progress: match incomplete {
            true => Evidence::Unknown("only some of the topic's partitions were read".to_owned()),
            false => progress(&parts),
        },
        stored_ms: cursors().map(|(_, cursor)| stored_activity_ms(cursor)).max().unwrap_or(0),
        alive_ms: cursors().map(|(part, cursor)| consumer_activity_ms(part, cursor)).max().unwrap_or(0),
        connected: connected(&parts),
        history: None,
        mark: None,
        protected: None,
        stood: None,
        expiration_s: expiration.map(|setting| setting.value.saturating_mul(60)),
    }
}

/// The stored time of last use. A recent time does not prove that a consumer was active.
fn stored_activity_ms(cursor: &Cursor) -> i64 {
    match cursor.detail.as_ref().map(|detail| detail.idle_since_ms) {
        Some(idle_since_ms) if idle_since_ms > 0 => idle_since_ms,
        _ => cursor.modified_ms.max(cursor.last_active_ms),
    }
}

/// The time of the last consumer activity. A stored time is ignored if a topic load explains it: loading marks every
/// cursor as active, and writes the same time as the closing time of the last ledger. An empty ledger is
/// dropped instead, so only the time of the ledger list shows that load.
fn consumer_activity_ms(topic: &LedgerCandidate, cursor: &Cursor) -> i64 {
    let reported = cursor.detail.as_ref().and_then(|detail| detail.told).map_or(0, |stats| stats.active_ms);
    let at = cursor.last_active_ms;
    let ledgers = topic.ledgers.present().map_or(&[][..], Vec::as_slice);
    let load = |closed_ms: i64| closed_ms > 0 && (at - closed_ms).abs() <= LOAD_WITHIN_MS;
    if load(topic.seen.modified_ms) || ledgers.iter().any(|info| load(info.closed_ms)) {
        reported
    } else {
        at.max(reported)
    }
}

/// The number of consumers that brokers reported. A total of 0 counts only if every partition was reported.
fn connected(parts: &[(&LedgerCandidate, Option<&Cursor>)]) -> Evidence<u32> {
    let reported = |cursor: &Cursor| cursor.detail.as_ref().and_then(|detail| detail.told).map(|stats| stats.consumers);
    let reported: Vec<Option<u32>> = parts.iter().filter_map(|(_, cursor)| cursor.map(reported)).collect();
    match reported.iter().flatten().fold(0_u32, |sum, count| sum.saturating_add(*count)) {
        0 if reported.is_empty() || reported.contains(&None) => Evidence::not_read(),
        sum => Evidence::Present(sum),
    }
}

/// The progress that a cursor at the end of a ledger will have after the next load. Not for a partition: its candidate
/// lacks the other partitions' cursors, so a digest that is already in a history could not be recognised.
fn respelled_progress(topic: &LedgerCandidate, cursor: &Cursor) -> Option<String> {
    let (stored, detail) = (*cursor.mark_delete.present()?, cursor.detail.as_ref()?);
    let respelled = Some(respell(topic, stored)).filter(|at| *at != stored && topic.partition == Partition::None)?;
    let without_holes = |at| format!("{:x}.{}", detail.seen.created_zxid, digest_of(at, &[]));
    (detail.progress == without_holes(stored)).then(|| without_holes(respelled))
}

fn progress(parts: &[(&LedgerCandidate, Option<&Cursor>)]) -> Evidence<String> {
    use sha2::{Digest, Sha256};
    let mut hash = Sha256::new();
    for (part, cursor) in parts {
        if let Some(why) = part.cursors.unknown() {
            return Evidence::Unknown(format!("the cursors of {} are not known: {why}", part.subject));
        }
        let Some(cursor) = cursor else { continue };
        if let Some(why) = cursor.mark_delete.unknown() {
            return Evidence::Unknown(format!("the position in {} is not known: {why}", part.subject));
        }
        if cursor.lower_bound {
            return Evidence::Unknown(format!(
                "the position in {} is in a cursor ledger, which only the topic's broker can read; use \
                     --ask-brokers",
                part.subject
            ));
        }
        let Some(detail) = &cursor.detail else { return Evidence::not_read() };
        hash.update(part.subject.as_bytes());
        hash.update([0]);
        hash.update(respelled_progress(part, cursor).as_ref().unwrap_or(&detail.progress).as_bytes());
        // A connected consumer counts as activity even if the cursor does not move, and so does its disconnection.
        if detail.told.is_some_and(|stats| stats.consumers > 0) {
            hash.update([1]);
        }
    }
    let digest = hex::encode(&hash.finalize()[..8]);
    // The other partitions may have delayed messages that are not in a bucket yet.
    let delayed = parts.iter().any(|(_, cursor)| cursor.is_some_and(Cursor::has_delayed_messages));
    Evidence::Present(Delayed::known(delayed).progress(digest))
}
