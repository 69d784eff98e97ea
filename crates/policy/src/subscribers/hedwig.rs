//! Evaluates the subscribers of a Hedwig topic. A range can be freed only if it is closed and every subscriber has
//! consumed it.

use trimtab_events::internal::count;
use trimtab_events::{Evidence, HedwigRange, HedwigTopic, Holder, Position, Subscriber, SubscriberCandidate, Verdict};

use super::backlog::{Held, Idle, NO_UNDO, Terms};
use super::verdicts::{Prediction, StaleSubscriber, assign_verdicts};
use super::{Evaluation, limits, stale};
use crate::config::Action;
use crate::context::Context;
use crate::rules::exclude::{Ruled, keep, nothing, reason, report, unknown};

pub(super) const TERMS: Terms =
    Terms { unit: "messages", unit_note: "", subscriber: "subscription", reaches_last_ledger: true, undo: NO_UNDO };

/// Evaluates every subscriber. The first check that applies determines the verdict.
pub(super) fn evaluate(
    log: &SubscriberCandidate,
    topic: &HedwigTopic,
    settings: &stale::Settings<'_>,
    context: &Context<'_>,
) -> Result<Vec<Evaluation>, Ruled> {
    let ranges = match &topic.ranges {
        Evidence::Present(ranges) => ranges.as_slice(),
        Evidence::Absent => &[],
        Evidence::Unknown(why) => return Err(unknown(format!("cannot read the topic's ledger ranges: {why}"))),
    };
    validate_ranges(ranges)?;
    if topic.pointers.len() != log.subscribers.len() {
        return Err(unknown("the positions of some subscribers were not read"));
    }
    let closed = ranges.iter().rev().find_map(|range| Some((range.ledger, range.end?)));
    let bounded = !topic.pointers.is_empty() && topic.pointers.iter().all(|pointer| pointer.bound > 0);
    let evaluate_one = |index: usize| {
        let (subscriber, pointer) = (&log.subscribers[index], &topic.pointers[index]);
        let consumed = match &pointer.consumed {
            Evidence::Present(consumed) => *consumed,
            Evidence::Absent => return Err(unknown("the subscriber has no stored position")),
            Evidence::Unknown(why) => {
                return Err(unknown(format!("cannot read the subscriber's position: {why}; a hub treats it as 0")));
            }
        };
        if ranges.is_empty() {
            return nothing("no-ledgers", "the topic has no ledger ranges");
        }
        let rule = stale::require_unprotected(log, index, settings, context)?;
        let stale = stale::require_stale(subscriber, None, rule, context)?;
        if rule.is_some_and(|rule| rule.action == Action::Delete) {
            let message = "a hub would delete the subscriber even while it is connected, \
                so trimtab never requests that; use action = \"reclaim\"";
            return report("no-delete", message);
        }
        if bounded {
            let message =
                "every subscriber of the topic has a message bound, so the hub releases older messages itself";
            return keep("bounded", message);
        }
        let Some((ledger, end)) = closed.filter(|(_, end)| consumed < *end) else {
            return nothing("caught-up", "the subscriber has consumed all closed ledger ranges");
        };
        let gap = end - consumed;
        if u64::try_from(gap).is_ok_and(|gap| gap < topic.consume_interval) {
            let message = format!(
                "the move of {} is below the hubs' consume_interval ({}), so a hub would not persist it",
                count(gap, "message"),
                topic.consume_interval
            );
            return nothing("gap-below-interval", message);
        }
        if let Some(rule) = rule.filter(|rule| rule.retains()) {
            limits::hedwig(topic, rule, context.now_ms)?;
        }
        let from = Position { ledger: ledger_of(ranges, consumed), entry: consumed };
        Ok(StaleSubscriber::new(log, index, stale, [from, Position { ledger, entry: end }], gap))
    };
    let predict = |moved: &[&StaleSubscriber<'_>]| predict_freed(log, topic, ranges, moved);
    Ok(assign_verdicts(log, context, &evaluate_one, &predict))
}

pub(super) fn holds(topic: &HedwigTopic, index: usize) -> bool {
    let ranges = topic.ranges.present().map_or(&[][..], Vec::as_slice);
    let end = ranges.iter().rev().find_map(|range| range.end);
    let consumed = topic.pointers.get(index).and_then(|pointer| pointer.consumed.present());
    end.is_some_and(|end| consumed.is_none_or(|consumed| *consumed < end))
}

/// Requires range ends that never decrease, and that only the last range is open. A hub rejects anything else too.
fn validate_ranges(ranges: &[HedwigRange]) -> Result<(), Ruled> {
    let mut before = 0;
    for (index, range) in ranges.iter().enumerate() {
        let invalid = |fault: &str| unknown(format!("the topic's ledger ranges are invalid: range {index} {fault}"));
        match range.end {
            Some(end) if end >= before => before = end,
            Some(end) => return Err(invalid(&format!("ends at {end}, before the previous range"))),
            None if index + 1 == ranges.len() => {}
            None => return Err(invalid("is open, but is not the last")),
        }
    }
    Ok(())
}

/// The ledger of the first unconsumed message, or else the last ledger.
fn ledger_of(ranges: &[HedwigRange], consumed: i64) -> i64 {
    let holds = |range: &&HedwigRange| range.end.is_none_or(|end| consumed < end);
    ranges.iter().find(holds).or(ranges.last()).map_or(-1, |range| range.ledger)
}

fn predict_freed(
    log: &SubscriberCandidate,
    topic: &HedwigTopic,
    ranges: &[HedwigRange],
    moved: &[&StaleSubscriber<'_>],
) -> Prediction {
    let positions = log.subscribers.iter().zip(&topic.pointers).map(|(subscriber, pointer)| {
        let moved = moved.iter().find(|candidate| candidate.consume.subscription == subscriber.name);
        // Like a hub, treat an unreadable position as 0.
        let now = pointer.consumed.present().copied().unwrap_or(0);
        (subscriber, moved.map_or(now, |candidate| now.max(candidate.consume.to.entry)))
    });
    let slowest = positions.min_by_key(|(_, at)| *at);
    let kept = slowest.map_or(i64::MAX, |(_, at)| at);
    let ledgers: Vec<i64> =
        ranges.iter().take_while(|range| range.end.is_some_and(|end| end <= kept)).map(|range| range.ledger).collect();
    if !ledgers.is_empty() {
        // Only BookKeeper knows the size of a range.
        return Prediction { ledgers, bytes: 0, refusal: None, holder: None };
    }
    let holder = slowest.map(|(subscriber, at)| Holder {
        cursor: subscriber.name.clone(),
        position: Position { ledger: ledger_of(ranges, at), entry: at },
        bytes: 0,
        since_ms: subscriber.seen.modified_ms,
    });
    let message = match &holder {
        Some(holder) => format!(
            "subscriber {:?} is at message {}, so moving this subscriber would discard its backlog and free \
                 nothing",
            holder.cursor, holder.position.entry
        ),
        None => "nothing would be freed".to_owned(),
    };
    Prediction::refused((Verdict::Blocked, reason("pinned-by-other", message)), holder)
}

pub(super) fn held_by(topic: &HedwigTopic, index: usize, subscriber: &Subscriber, now_ms: i64) -> Option<Held> {
    let end = topic.ranges.present()?.iter().rev().find_map(|range| range.end)?;
    let consumed = *topic.pointers.get(index)?.consumed.present()?;
    let messages = u64::try_from(end.saturating_sub(consumed)).ok().filter(|messages| *messages > 0)?;
    let idle = match subscriber.stored_ms {
        stored_ms if (1..=now_ms).contains(&stored_ms) => Idle::For(now_ms - stored_ms),
        _ => Idle::Unknown,
    };
    Some((messages, None, idle))
}
