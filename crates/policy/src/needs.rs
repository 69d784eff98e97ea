//! Determines what else must be read before a topic can be decided. Metadata operations are rate limited, so a topic
//! with no data old enough to matter costs only one read.

use trimtab_events::internal::v1::{Gap, HasGap};
use trimtab_events::{CursorKind, Evidence, LedgerCandidate, LedgerInfo, Partition, Policies, Retention, TopicClass};

use crate::context::Context;
use crate::diagnose::{Overdue, is_segment};
use crate::policy::Policy;
use crate::rules::cursors::old_enough;
use crate::rules::exclude;
use crate::rules::retention::{self, AfterLoad};

/// The additional reads that a topic needs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Needs {
    /// The BookKeeper metadata of the last ledger.
    pub last: bool,
    /// The cursors.
    pub cursors: bool,
    /// The partition count of the partitioned topic.
    pub partition: bool,
    /// Whether the topic's subscribers must be evaluated.
    pub subscribers: bool,
}

/// Returns the parts marked [`NOT_READ`](trimtab_events::NOT_READ) that could change the decision. Reading the last
/// ledger first may make the cursors unnecessary.
pub fn needs(topic: &LedgerCandidate, policy: &Policy, context: &Context<'_>) -> Needs {
    // A subscription's activity spans all partitions, including those that are protected or have nothing to free.
    let in_group = topic.class == TopicClass::User
        && matches!(&topic.partition, Partition::Of { index, count } if count.present().is_none_or(|count| index < count))
        && topic.policies.present().is_some_and(|policies| has_stale_limit(topic, policies, policy, context));
    let last_unread = is_last_unread(topic);
    // The last ledger shows whether the topic is loaded, and so whether a consumer can be connected.
    let may_have_consumers = last_unread && topic.cursors != Evidence::Absent;
    let group_needs = Needs {
        last: in_group && may_have_consumers,
        cursors: in_group && topic.cursors.is_not_read(),
        partition: false,
        subscribers: in_group,
    };
    let Ok((policies, list)) = exclude::readable(topic) else { return group_needs };
    if policy.protected(context.target, topic, context.now_ms).is_some() {
        return group_needs;
    }
    let partition_unread = matches!(&topic.partition, Partition::Of { count, .. } if count.is_not_read());
    let retention = policies.retention.value;
    let copies = retention::offloaded_copies(list, policies.offload_deletion_lag_ms, &[], context.now_ms);
    let possible = if last_unread {
        !copies.is_empty() || could_be_due(topic, list, retention, context.now_ms)
    } else {
        let after = AfterLoad::of(list, &topic.last);
        let due = !retention::freed(topic, &after, retention, None, context.now_ms).is_empty();
        let starts_clock = after.ledgers.len() == 1
            && retention.minutes >= 0
            && after.ledgers.iter().all(|only| {
                only.last && old_enough(only.really_closed_ms, retention.minutes.saturating_mul(60), context.now_ms)
            });
        due || starts_clock || !copies.is_empty()
    };
    let subscribers = in_group || (has_closed_data(list) && has_stale_limit(topic, policies, policy, context));
    Needs {
        last: (possible && last_unread) || (subscribers && may_have_consumers),
        cursors: (possible || subscribers) && topic.cursors.is_not_read(),
        partition: (possible || (subscribers && has_lagging_subscription(topic, list))) && partition_unread,
        subscribers,
    }
}

/// What a report needs in addition to [`needs`], about topics that get no action. Nothing unless data may be due.
pub fn report_needs(topic: &LedgerCandidate, now_ms: i64) -> Needs {
    Needs {
        last: is_last_unread(topic) && reports_last_ledger(topic, now_ms),
        cursors: topic.cursors.is_not_read() && reports_holder(topic, now_ms),
        ..Needs::default()
    }
}

fn is_last_unread(topic: &LedgerCandidate) -> bool {
    topic.last.gap() == Some(Gap::NotRead)
}

/// Whether the size of the last ledger matters for the report on a topic that cannot be evaluated.
fn reports_last_ledger(topic: &LedgerCandidate, now_ms: i64) -> bool {
    let (Some(policies), Some(list)) = (topic.policies.present(), topic.ledgers.present()) else { return false };
    (is_segment(topic) || (topic.class == TopicClass::User && policies.topic_level_unknown.is_some()))
        && !list.is_empty()
        && could_be_due(topic, list, policies.retention.value, now_ms)
}

/// Whether a cursor may hold overdue data of a system topic or segment.
fn reports_holder(topic: &LedgerCandidate, now_ms: i64) -> bool {
    (topic.class == TopicClass::System || is_segment(topic))
        && Overdue::of(topic, now_ms).is_some_and(|overdue| !overdue.ids.is_empty())
}

/// Whether a rule or the subscription expiration defines when a subscriber of the topic is stale.
fn has_stale_limit(topic: &LedgerCandidate, policies: &Policies, policy: &Policy, context: &Context<'_>) -> bool {
    let own = policies.subscription_expiration_minutes.is_some_and(|setting| setting.value > 0);
    let partition = matches!(topic.partition, Partition::Of { .. });
    own || policy.judges_subscribers(context.target, &topic.subject, partition)
}

/// Whether a subscriber could hold any data. Only the ledgers before the last one count.
fn has_closed_data(list: &[LedgerInfo]) -> bool {
    list.split_last().is_some_and(|(_, before)| before.iter().any(|info| info.entries != Some(0)))
}

/// Whether a subscription is, or may be, positioned before the last ledger.
fn has_lagging_subscription(topic: &LedgerCandidate, list: &[LedgerInfo]) -> bool {
    let last = list.last().map_or(i64::MAX, |info| info.id);
    let cursors = topic.cursors.present().map_or(&[][..], Vec::as_slice);
    let behind = |at: &trimtab_events::Position| at.ledger < last;
    cursors
        .iter()
        .any(|cursor| cursor.kind == CursorKind::Subscription && cursor.mark_delete.present().is_none_or(behind))
}

/// Whether any ledger could be past retention, for any state of the unread last ledger.
pub(crate) fn could_be_due(
    topic: &LedgerCandidate,
    list: &[trimtab_events::LedgerInfo],
    retention: Retention,
    now_ms: i64,
) -> bool {
    if retention.minutes == 0 || retention.mib == 0 {
        return true;
    }
    let Some((last, before)) = list.split_last() else { return false };
    let first = before.iter().find(|info| info.entries != Some(0));
    if first.is_some_and(|info| retention::past_time(retention, (info.closed_ms > 0).then_some(info.closed_ms), now_ms))
    {
        return true;
    }
    if retention.mib > 0 && first.is_some() {
        // The last ledger's size is not known yet, and it may be what puts the total over the limit.
        return true;
    }
    // Unless the list records its close time, the last ledger was closed no earlier than the list was written.
    let closed_ms = if last.closed_ms > 0 { last.closed_ms } else { topic.seen.modified_ms };
    retention.minutes > 0 && now_ms.saturating_sub(closed_ms) > retention.minutes.saturating_mul(60_000)
}
