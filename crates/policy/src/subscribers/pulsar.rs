//! Evaluates the subscriptions of a Pulsar topic. The last ledger is never counted as freed, so the decision does not
//! depend on whether the topic is read or loaded meanwhile. Loading adds a new last ledger, and the next scan handles
//! the old one.

use trimtab_events::internal::v1::{Gap, HasGap};
use trimtab_events::{
    Cursor, Evidence, LastLedger, LedgerCandidate, LedgerInfo, Policies, Position, Subscriber, SubscriberCandidate,
    Verdict,
};

use super::backlog::Terms;
use super::verdicts::{Prediction, StaleSubscriber, assign_verdicts};
use super::{Evaluation, limits, stale};
use crate::config::{Action, Rule};
use crate::context::Context;
use crate::pinned::check_safe_to_load;
use crate::policy::Policy;
use crate::rules::exclude::{self, Ruled, nothing, reason, report, skip, unknown};
use crate::rules::gaps;
use crate::rules::retention::{self, AfterLoad};
use crate::unevaluated::CONSUMERS_UNKNOWN;

pub(super) const TERMS: Terms = Terms {
    unit: "entries",
    unit_note: " (each a message or a batch, including delayed ones that are not due yet)",
    subscriber: "subscription",
    reaches_last_ledger: true,
    undo: ("no", "this cannot be undone, because the same action has the ledgers deleted"),
};

pub(super) fn evaluate(
    log: &SubscriberCandidate,
    topic: &LedgerCandidate,
    bound: Option<Position>,
    settings: &stale::Settings<'_>,
    policy: &Policy,
    context: &Context<'_>,
) -> Result<Vec<Evaluation>, Ruled> {
    let (policies, list) = exclude::readable(topic)?;
    if let Some(reason) = policy.protected(context.target, topic, context.now_ms) {
        return Err((Verdict::Keep, reason));
    }
    let cursors = exclude::cursors_of(topic)?;
    let evaluate_one = |index: usize| {
        let subscriber = &log.subscribers[index];
        let rule = stale::require_unprotected(log, index, settings, context)?;
        let cursor = cursors.iter().find(|cursor| cursor.name == subscriber.name);
        let position = position_of(cursor)?;
        let (mut to, mut messages) = backlog_of(list, position)?;
        exclude::unread(&topic.partition)?;
        let level = policies.subscription_expiration_minutes.map(|setting| setting.level);
        let stale = stale::require_stale(subscriber, level, rule, context)?;
        cursor.and_then(gaps::unknown_delayed_messages).map_or(Ok(()), Err)?;
        check_abandoned(log, subscriber, policies, rule)?;
        if let Some(rule) = rule.filter(|rule| rule.retains()) {
            let first_kept = limits::pulsar(topic, list, rule, context.now_ms)?;
            (to, messages) = backlog_of(&list[..=first_kept], position).map_err(|_| limits::retained(rule, ""))?;
        }
        if let Some(bound) = bound.filter(|bound| *bound < to) {
            let first_kept = list.iter().take_while(|info| info.id <= bound.ledger).count().min(list.len() - 1);
            (to, messages) = backlog_of(&list[..=first_kept], position)?;
        }
        Ok(StaleSubscriber::new(log, index, stale, [position, to], messages))
    };
    let predict = |moved: &[&StaleSubscriber<'_>]| {
        let predicted = predict_freed(topic, list, policies, cursors, moved, context.now_ms);
        let names: Vec<&str> = moved.iter().map(|one| one.consume.subscription.as_str()).collect();
        match predicted.refusal.is_none().then(|| check_safe_to_load(topic, &names, policy, context)) {
            Some(Err(ruled)) => Prediction::refused(ruled, None),
            _ => predicted,
        }
    };
    Ok(assign_verdicts(log, context, &evaluate_one, &predict))
}

/// Refuses a subscription whose idleness does not prove that it is abandoned.
fn check_abandoned(
    log: &SubscriberCandidate,
    subscriber: &Subscriber,
    policies: &Policies,
    rule: Option<&Rule>,
) -> Result<(), Ruled> {
    if log.has_delayed_messages(subscriber) {
        let message = "the subscription is idle, but cannot advance before its delayed messages are due; if it is \
                    abandoned, run `pulsar-admin topics unsubscribe`, but only while clients use the topic: loading an \
                    idle one lets the broker delete other data";
        return report("delayed-messages", message);
    }
    let ignores_expiration = rule.is_some_and(|rule| rule.overrides && rule.stale_after_s.is_some());
    if let Some(why) = policies.topic_level_unknown.as_ref().filter(|_| !ignores_expiration) {
        return Err(exclude::policies_unknown("subscription expiration", why));
    }
    match subscriber.connected.gap() {
        Some(gap @ Gap::BrokerNotAsked) => skip(CONSUMERS_UNKNOWN, gap.to_string()),
        _ => Ok(()),
    }
}

pub(super) fn holds(topic: &LedgerCandidate, subscription: &str) -> bool {
    let cursors = topic.cursors.present().map_or(&[][..], Vec::as_slice);
    let cursor = cursors.iter().find(|cursor| cursor.name == subscription);
    let list = topic.ledgers.present().map_or(&[][..], Vec::as_slice);
    // A subscription with an unknown position may hold anything.
    position_of(cursor).is_err()
        || !matches!(position_of(cursor).and_then(|at| backlog_of(list, at)), Err((Verdict::Nothing, _)))
}

fn position_of(cursor: Option<&Cursor>) -> Result<Position, Ruled> {
    let unreadable = |why: &str| Err(unknown(format!("cannot read the subscription's position: {why}")));
    match cursor.map(|cursor| &cursor.mark_delete) {
        Some(Evidence::Present(position)) => Ok(*position),
        Some(Evidence::Unknown(why)) => unreadable(why),
        Some(Evidence::Absent) | None => unreadable("the subscription has no cursor"),
    }
}

/// The last entry before the last ledger, and the number of entries between `position` and that entry.
fn backlog_of(list: &[LedgerInfo], position: Position) -> Result<(Position, i64), Ruled> {
    let closed = list.split_last().map_or(&[][..], |(_, before)| before);
    if let Some(id) = closed.iter().find(|info| info.entries.is_none_or(|entries| entries < 0)).map(|info| info.id) {
        let message = format!("the ledger list has no entry count for ledger {id}");
        return Err(unknown(message));
    }
    let filled = || closed.iter().filter_map(|info| Some((info.id, info.entries.filter(|entries| *entries > 0)?)));
    let end = filled().next_back().map(|(ledger, entries)| Position { ledger, entry: entries - 1 });
    let Some(to) = end.filter(|end| position < *end) else {
        return nothing("caught-up", "the subscription has no backlog before the last ledger");
    };
    let messages = filled().fold(0_i64, |sum, (id, entries)| match id.cmp(&position.ledger) {
        std::cmp::Ordering::Less => sum,
        std::cmp::Ordering::Equal => sum.saturating_add((entries - 1 - position.entry).max(0)),
        std::cmp::Ordering::Greater => sum.saturating_add(entries),
    });
    Ok((to, messages))
}

fn predict_freed(
    topic: &LedgerCandidate,
    list: &[LedgerInfo],
    policies: &Policies,
    cursors: &[Cursor],
    moved: &[&StaleSubscriber<'_>],
    now_ms: i64,
) -> Prediction {
    // The last ledger always stays. Treating it as open excludes it and its size from the prediction.
    let after = AfterLoad::of(list, &LastLedger::Open);
    let retention = policies.retention.value;
    let mut slowest: Option<(&Cursor, i64)> = None;
    for cursor in cursors {
        let moved = moved.iter().find(|candidate| candidate.consume.subscription == cursor.name);
        let first_kept = match (moved, cursor.mark_delete.present()) {
            (Some(candidate), _) if candidate.rule.is_some_and(|rule| rule.action == Action::Delete) => i64::MAX,
            (Some(candidate), Some(position)) => {
                crate::rules::cursors::passed((*position).max(candidate.consume.to), &after)
            }
            (None, Some(position)) => crate::rules::cursors::passed(*position, &after),
            (_, None) => {
                let why = cursor.mark_delete.unknown().unwrap_or("the cursor's node has no position");
                let message = format!("cannot read the position of cursor {:?}: {why}", cursor.name);
                return Prediction::refused(unknown(message), None);
            }
        };
        if slowest.is_none_or(|(_, kept)| first_kept < kept) {
            slowest = Some((cursor, first_kept));
        }
    }
    let freed = retention::freed(topic, &after, retention, slowest.map(|(_, kept)| kept), now_ms);
    if !freed.is_empty() {
        return Prediction { bytes: after.bytes_of(&freed), ledgers: freed, refusal: None, holder: None };
    }
    let due = retention::freed(topic, &after, retention, None, now_ms);
    match slowest {
        Some((cursor, _)) if !due.is_empty() => {
            let position = cursor.mark_delete.present().copied().unwrap_or(Position { ledger: -1, entry: -1 });
            let message = format!(
                "cursor {:?} has acknowledged {}, so moving this subscription would discard its backlog and free \
                     nothing",
                cursor.name,
                crate::wording::show_acknowledged(position)
            );
            let holder = crate::rules::cursors::holder(cursor, position, &after, &due);
            Prediction::refused((Verdict::Blocked, reason("pinned-by-other", message)), Some(holder))
        }
        _ => {
            let message =
                "the backlog is within the topic's time and size limits, so moving the subscription would free nothing";
            Prediction::refused((Verdict::Keep, reason("retention", message)), None)
        }
    }
}
