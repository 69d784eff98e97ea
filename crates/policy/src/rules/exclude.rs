//! Excludes topics that are not user topics, and topics with unknown facts, from further evaluation.

use trimtab_events::internal::count;
use trimtab_events::internal::units::show_size;
use trimtab_events::internal::v1::{Gap, HasGap};
use trimtab_events::{Cursor, Evidence, LedgerCandidate, LedgerInfo, Partition, Policies, Reason, TopicClass, Verdict};

use crate::config::Rule;

/// The reason code for a topic whose own policies could not be read.
pub(crate) const TOPIC_POLICIES_UNKNOWN: &str = "topic-policies-unknown";

/// The reason code for a fact that could not be read. Reports count decisions by it.
pub const UNKNOWN: &str = "unknown";

/// A verdict that ends the evaluation, with its reason.
pub type Ruled = (Verdict, Reason);

pub(crate) fn reason(rule: &'static str, message: impl Into<String>) -> Reason {
    Reason { rule: rule.into(), says: message.into(), inputs: Default::default() }
}

pub(crate) fn keep<T>(rule: &'static str, message: impl Into<String>) -> Result<T, Ruled> {
    Err((Verdict::Keep, reason(rule, message)))
}

pub(crate) fn skip<T>(rule: &'static str, message: impl Into<String>) -> Result<T, Ruled> {
    Err((Verdict::Skip, reason(rule, message)))
}

pub(crate) fn report<T>(rule: &'static str, message: impl Into<String>) -> Result<T, Ruled> {
    Err((Verdict::Report, reason(rule, message)))
}

pub(crate) fn nothing<T>(rule: &'static str, message: impl Into<String>) -> Result<T, Ruled> {
    Err((Verdict::Nothing, reason(rule, message)))
}

/// Skips a resource because a fact could not be read.
pub(crate) fn unknown(message: impl Into<String>) -> Ruled {
    (Verdict::Skip, reason(UNKNOWN, message))
}

pub(crate) fn cursors_of(topic: &LedgerCandidate) -> Result<&[Cursor], Ruled> {
    match &topic.cursors {
        Evidence::Present(cursors) => Ok(cursors),
        Evidence::Absent => Ok(&[]),
        Evidence::Unknown(why) => Err(unknown(format!("cannot read the topic's cursors: {why}"))),
    }
}

/// Excludes everything but a readable user topic of an intact namespace, in the order in which a broker checks.
///
/// # Errors
/// The verdict that ends the evaluation.
pub fn readable(topic: &LedgerCandidate) -> Result<(&Policies, &[LedgerInfo]), Ruled> {
    match topic.class {
        TopicClass::User => {}
        TopicClass::System => return skip("system-topic", "Pulsar manages this topic itself"),
        TopicClass::LegacyName => {
            return skip(
                "legacy-name",
                "the topic's name has the format from before Pulsar 2.0, which the admin API no longer serves",
            );
        }
        TopicClass::UnknownName => return skip(UNKNOWN, "the topic's name has an unrecognised format"),
    }
    let policies = match &topic.policies {
        Evidence::Present(policies) if policies.deleted => {
            return skip("namespace-deleted", "the topic's namespace is being deleted");
        }
        Evidence::Present(policies) => policies,
        Evidence::Absent => {
            return skip(
                "namespace-missing",
                "the topic's namespace has no policies; a trim would return an error and delete by the broker's \
                     defaults, so trimtab does not request one",
            );
        }
        Evidence::Unknown(why) => return skip(UNKNOWN, format!("cannot read the namespace's policies: {why}")),
    };
    exclude_stray_partition(&topic.partition)?;
    if topic.shadow {
        return skip("shadow-topic", "the listed ledgers belong to the source topic");
    }
    // A broker that has `__change_events` open applies the policies set since then when it trims. It does not apply
    // them to expiry; see `expires_unseen`.
    if let Some(why) = policies.topic_level_unknown.as_ref().filter(|_| policies.gap() != Some(Gap::ChangeEventsOpen)) {
        return Err(policies_unknown("retention or TTL", why));
    }
    match &topic.ledgers {
        Evidence::Present(ledgers) if !in_order(ledgers) => {
            skip(UNKNOWN, "the topic's ledger list is not sorted by id, or has a duplicate")
        }
        Evidence::Present(ledgers) if !ledgers.is_empty() => Ok((policies, ledgers)),
        Evidence::Present(_) | Evidence::Absent => nothing("no-ledgers", "the topic's ledger list is empty"),
        Evidence::Unknown(why) => skip(UNKNOWN, format!("cannot read the topic's ledger list: {why}")),
    }
}

/// The verdict for an action that would free less than the rule's `min_reclaim`.
pub(crate) fn below_min_reclaim(rule: &Rule, freed: String) -> Ruled {
    let (name, minimum) = (rule.label(), show_size(rule.min_reclaim_bytes));
    (Verdict::Keep, reason("rule", format!("{name} sets min_reclaim to {minimum}, and the action would free {freed}")))
}

pub(crate) fn policies_unknown(setting: &str, why: &str) -> Ruled {
    (
        Verdict::Skip,
        reason(TOPIC_POLICIES_UNKNOWN, format!("the topic's own policies may set another {setting}: {why}")),
    )
}

fn in_order(ledgers: &[LedgerInfo]) -> bool {
    ledgers.first().is_none_or(|first| first.id >= 0) && ledgers.windows(2).all(|pair| pair[0].id < pair[1].id)
}

/// Excludes a partition that a broker refuses to load.
fn exclude_stray_partition(partition: &Partition) -> Result<(), Ruled> {
    let Partition::Of { index, count: partition_count } = partition else { return Ok(()) };
    match partition_count {
        Evidence::Present(partitions) if index < partitions => Ok(()),
        Evidence::Present(partitions) => report(
            "stray-partition",
            format!(
                "this is partition {index} of a topic with {}, so a broker refuses to load or trim it (409); \
                     create the missing partitions or delete this one",
                count(*partitions, "partition")
            ),
        ),
        Evidence::Absent => report(
            "stray-partition",
            "the partitioned topic has no metadata, so a broker refuses to load or trim this partition \
                     (409); recreate the partitioned topic or delete the partition",
        ),
        // The count is read only if an action is possible (see `needs`). `unread` refuses to act without it.
        Evidence::Unknown(_) if partition_count.is_not_read() => Ok(()),
        Evidence::Unknown(why) => skip(UNKNOWN, format!("cannot read the topic's partition count: {why}")),
    }
}

/// Refuses expiry if the topic may have its own TTL that only its broker has read. The broker ignores that TTL in an
/// expiry request.
///
/// # Errors
/// The verdict that ends the evaluation.
pub fn expires_unseen(verdict: Verdict, policies: &Policies) -> Result<(), Ruled> {
    match (verdict, &policies.topic_level_unknown) {
        (Verdict::ExpireThenTrim, Some(why)) => Err(policies_unknown("TTL", why)),
        _ => Ok(()),
    }
}

/// Refuses to act on a partition if its topic's partition count was not read.
///
/// # Errors
/// The verdict that ends the evaluation.
pub fn unread(partition: &Partition) -> Result<(), Ruled> {
    match partition {
        Partition::Of { count, .. } if count.is_not_read() => skip(UNKNOWN, "the topic's partition count was not read"),
        Partition::Of { .. } | Partition::None => Ok(()),
    }
}

/// The first closed ledger without an entry count in the list. Its content is unknown, and loading the topic may drop
/// it. The last ledger needs no count until the list marks it as closed, because BookKeeper has the count.
pub fn unknown_entries(ledgers: &[LedgerInfo]) -> Option<i64> {
    let count = ledgers.len();
    let closed = ledgers.iter().enumerate().filter(|(i, info)| i + 1 < count || info.closed_ms > 0);
    closed.map(|(_, info)| info).find(|info| info.entries.is_none_or(|n| n < 0)).map(|info| info.id)
}
