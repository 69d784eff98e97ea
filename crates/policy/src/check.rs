//! The safety invariants for trims, checked independently of the rules before a decision is executed.
//!
//! Nothing here calls the rules. If this check refuses a decision that [`crate::decide`] made, one of the two has a
//! bug, and the decision is not executed.

use trimtab_events::internal::v1::{Gap, HasGap};
use trimtab_events::{
    Decision, Evidence, Expire, LastLedger, LedgerCandidate, LedgerInfo, Loaded, Partition, TopicClass, Verdict,
    show_ledgers,
};

/// A safety invariant that a decision would violate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation(pub String);

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Violation {}

/// Checks a decision against the observed state of its topic.
///
/// # Errors
/// The first invariant that the decision would violate.
pub fn check(decision: &Decision, topic: &LedgerCandidate, now_ms: i64) -> Result<(), Violation> {
    if !decision.verdict.acts() {
        return match decision.ledgers.as_slice() {
            [] => Ok(()),
            ids => violation(format!(
                "the verdict {} frees nothing, but the decision lists ledgers {}",
                decision.verdict,
                show_ledgers(ids)
            )),
        };
    }
    if decision.subject != topic.subject {
        return violation(format!("the decision is for {}, not {}", decision.subject, topic.subject));
    }
    if decision.seen != topic.seen {
        return violation("the decision was made on another version of the metadata".into());
    }
    if now_ms < decision.not_before_ms || now_ms > decision.expires_ms {
        return violation("the decision has expired or is not valid yet".into());
    }
    check_loadable(decision, topic)?;
    check_prefix(decision, topic)?;
    check_cursors(decision, topic, now_ms)?;
    check_expiry(decision, topic)?;
    check_offloaded_copies(decision, topic, now_ms)?;
    check_retention(decision, topic, now_ms)
}

fn violation(message: String) -> Result<(), Violation> {
    Err(Violation(message))
}

/// Requires a user topic that a broker can load but has not loaded, in a namespace whose policies are known.
fn check_loadable(decision: &Decision, topic: &LedgerCandidate) -> Result<(), Violation> {
    if topic.class != TopicClass::User || topic.shadow {
        return violation("the topic is a shadow topic or not a user topic".into());
    }
    match &topic.partition {
        Partition::None => {}
        Partition::Of { index, count: Evidence::Present(count) } if index < count => {}
        Partition::Of { .. } => return violation("the partitioned topic is not known to have this partition".into()),
    }
    match topic.policies.present() {
        Some(policies) if !policies.deleted && policies.topic_level_unknown.is_none() => {}
        // The broker applies topic policies that only it has read when it trims, but not when it expires messages.
        Some(policies)
            if !policies.deleted
                && policies.gap() == Some(Gap::ChangeEventsOpen)
                && decision.expire.is_empty()
                && decision.verdict != Verdict::ExpireThenTrim => {}
        _ => return violation("the topic's policies are not fully known, or its namespace is being deleted".into()),
    }
    match &topic.loaded {
        Loaded::No | Loaded::LeftOver => Ok(()),
        Loaded::Yes => violation("a broker has the topic loaded".into()),
        Loaded::Unknown { why } => violation(format!("cannot tell whether a broker has the topic loaded: {why}")),
    }
}

/// Requires a prefix of the non-empty ledgers, without an open ledger or the last ledger of a terminated topic.
fn check_prefix(decision: &Decision, topic: &LedgerCandidate) -> Result<(), Violation> {
    let Some(list) = topic.ledgers.present() else { return violation("the topic's ledger list is unknown".into()) };
    if list.windows(2).any(|pair| pair[0].id >= pair[1].id) {
        return violation("the topic's ledger list is not sorted by id".into());
    }
    let last_id = list.last().map(|info| info.id);
    let filled: Vec<i64> = list.iter().filter(|info| is_non_empty(topic, info)).map(|info| info.id).collect();
    if !filled.starts_with(&decision.ledgers) {
        return violation(format!(
            "{} is not a prefix of the topic's ledgers {}",
            show_ledgers(&decision.ledgers),
            show_ledgers(&filled)
        ));
    }
    let takes_last = decision.ledgers.last().is_some_and(|id| Some(*id) == last_id);
    if takes_last && !matches!(topic.last, LastLedger::Closed { .. }) {
        return violation("the decision frees the last ledger, which is open or unknown".into());
    }
    if takes_last && topic.terminated {
        return violation("the decision frees the last ledger of a terminated topic".into());
    }
    Ok(())
}

fn is_last(topic: &LedgerCandidate, info: &LedgerInfo) -> bool {
    topic.ledgers.present().and_then(|list| list.last()).is_some_and(|last| last.id == info.id)
}

/// Whether a ledger stays in the list when the topic is loaded. An open or unknown ledger counts as non-empty.
pub(crate) fn is_non_empty(topic: &LedgerCandidate, info: &LedgerInfo) -> bool {
    match &topic.last {
        LastLedger::Missing if is_last(topic, info) => false,
        LastLedger::Open if is_last(topic, info) => true,
        LastLedger::Unknown { .. } if is_last(topic, info) && info.closed_ms <= 0 => true,
        LastLedger::Closed { entries, .. } if is_last(topic, info) && info.closed_ms <= 0 => *entries > 0,
        _ => info.entries.is_none_or(|entries| entries > 0),
    }
}

/// Allows expiry only for existing subscriptions, and only with the verdict `expire-then-trim`.
fn check_expiry(decision: &Decision, topic: &LedgerCandidate) -> Result<(), Violation> {
    if decision.verdict != Verdict::ExpireThenTrim && !decision.expire.is_empty() {
        return violation(format!("the verdict {} must not expire messages", decision.verdict));
    }
    let cursors = topic.cursors.present().map_or(&[][..], Vec::as_slice);
    let may_expire = |name: &str| {
        cursors.iter().any(|c| c.name == name) && cursors.iter().all(|c| c.name != name || c.kind.expires())
    };
    let own_ttl_s = topic.policies.present().map_or(0, |policies| policies.ttl_s.value);
    let overrides_delay = |expire: &Expire| {
        !(1..=expire.ttl_s).contains(&own_ttl_s)
            && cursors.iter().any(|c| c.name == expire.subscription && c.has_delayed_messages())
    };
    match decision
        .expire
        .iter()
        .find(|expire| expire.ttl_s < 1 || !may_expire(&expire.subscription) || overrides_delay(expire))
    {
        Some(expire) => violation(format!("the messages of {:?} must not be expired", expire.subscription)),
        None => Ok(()),
    }
}

/// Allows deleting a BookKeeper copy only if a complete copy has been in tiered storage for longer than the lag.
fn check_offloaded_copies(decision: &Decision, topic: &LedgerCandidate, now_ms: i64) -> Result<(), Violation> {
    let (list, lag_ms) = match (topic.ledgers.present(), topic.policies.present()) {
        (Some(list), Some(policies)) => (list.as_slice(), policies.offload_deletion_lag_ms),
        _ => (&[][..], -1),
    };
    let safe = |info: &LedgerInfo| {
        info.offload.is_some_and(|copy| {
            let age_ms = if copy.offloaded_ms > 0 { now_ms.saturating_sub(copy.offloaded_ms) } else { 0 };
            copy.complete && !copy.bookkeeper_deleted && lag_ms >= 0 && age_ms > lag_ms
        })
    };
    // `check_prefix` has checked the order.
    let is_safe = |id: &i64| list.binary_search_by_key(id, |info| info.id).is_ok_and(|index| safe(&list[index]));
    match decision.offloaded_copies.iter().find(|id| !is_safe(id)) {
        Some(id) => violation(format!("the BookKeeper copy of ledger {id} may be the only one")),
        None => Ok(()),
    }
}

/// Requires every durable cursor to have passed the ledgers, or to be expired past them with a TTL below their age.
fn check_cursors(decision: &Decision, topic: &LedgerCandidate, now_ms: i64) -> Result<(), Violation> {
    let Some(highest) = decision.ledgers.last().copied() else { return Ok(()) };
    let cursors = match &topic.cursors {
        Evidence::Present(cursors) => cursors.as_slice(),
        Evidence::Absent => &[],
        Evidence::Unknown(_) => return violation("the topic's cursors are unknown".into()),
    };
    let newest = topic.ledgers.present().and_then(|list| list.iter().find(|info| info.id == highest));
    let (entries, closed_ms) = (entries_of(topic, highest), newest.and_then(|info| close_time_of(topic, info)));
    for cursor in cursors {
        let Some(position) = cursor.mark_delete.present() else {
            return violation(format!("the position of cursor {:?} is unknown", cursor.name));
        };
        let passed = position.ledger > highest
            || (position.ledger == highest && Some(position.entry.saturating_add(1)) == entries);
        if passed {
            continue;
        }
        let may_expire = decision.verdict == Verdict::ExpireThenTrim && cursor.kind.expires();
        let asked = decision.expire.iter().filter(|expire| expire.subscription == cursor.name);
        let ttl_ms = asked.map(|expire| expire.ttl_s.saturating_mul(1000)).max();
        let age_ms = closed_ms.map(|closed| now_ms.saturating_sub(closed));
        let expired = ttl_ms.is_some_and(|ttl| age_ms.is_some_and(|age| age > ttl));
        if !(may_expire && expired) {
            return violation(format!("cursor {:?} is at {position}, before the end of ledger {highest}", cursor.name));
        }
    }
    Ok(())
}

fn entries_of(topic: &LedgerCandidate, id: i64) -> Option<i64> {
    let list = topic.ledgers.present()?;
    match &topic.last {
        LastLedger::Closed { entries, .. } if list.last().is_some_and(|l| l.id == id && l.closed_ms <= 0) => {
            Some(*entries)
        }
        _ => list.iter().find(|info| info.id == id)?.entries,
    }
}

pub(crate) fn close_time_of(topic: &LedgerCandidate, info: &LedgerInfo) -> Option<i64> {
    let closed_ms = match &topic.last {
        LastLedger::Closed { closed_ms, .. } if is_last(topic, info) && info.closed_ms <= 0 => *closed_ms,
        _ => info.closed_ms,
    };
    known_time(closed_ms)
}

/// A timestamp of 0 or less means that the time is unknown.
fn known_time(ms: i64) -> Option<i64> {
    (ms > 0 || mutant!(ZeroTimeInCheck)).then_some(ms)
}

/// The known size of a ledger once the topic is loaded.
pub(crate) fn bytes_of(topic: &LedgerCandidate, info: &LedgerInfo) -> i64 {
    match &topic.last {
        _ if !is_non_empty(topic, info) => 0,
        LastLedger::Open if is_last(topic, info) => 0,
        LastLedger::Closed { bytes, .. } if is_last(topic, info) && info.closed_ms <= 0 => *bytes,
        _ => info.bytes.unwrap_or(0),
    }
    .max(0)
}

/// Requires each freed ledger to be past the time limit, or the data after it to reach the size limit.
fn check_retention(decision: &Decision, topic: &LedgerCandidate, now_ms: i64) -> Result<(), Violation> {
    let (Some(list), Some(policies)) = (topic.ledgers.present(), topic.policies.present()) else {
        return violation("the topic's ledgers or policies are unknown".into());
    };
    let retention = policies.retention.value;
    let (mut rest, mut bytes) = (0_i64, 0_i64);
    for info in list.iter().rev() {
        let (id, own) = (info.id, bytes_of(topic, info));
        let behind = rest;
        rest = rest.saturating_add(own);
        if decision.ledgers.binary_search(&id).is_err() {
            continue;
        }
        bytes = bytes.saturating_add(own);
        let closed = if is_last(topic, info) { None } else { known_time(info.closed_ms) };
        let age_ms = closed.map(|closed| now_ms.saturating_sub(closed));
        let old = match retention.minutes {
            0 => age_ms.is_none_or(|age| age >= 0),
            minutes if minutes > 0 => age_ms.is_some_and(|age| age > minutes.saturating_mul(60_000)),
            _ => false,
        };
        let over = retention.mib >= 0 && behind / (1024 * 1024) >= retention.mib;
        if !old && !over {
            return violation(format!("ledger {id} is within retention"));
        }
    }
    if bytes != decision.bytes {
        return violation(format!("the decision states {} bytes, but its ledgers have {bytes}", decision.bytes));
    }
    Ok(())
}
