//! Subscriptions whose backlog must survive an action on their topic.

use std::borrow::Cow;

use trimtab_events::{
    Candidate, Cursor, CursorKind, Evidence, LedgerCandidate, Protection, Reason, Verdict, subscriber_subject,
};

use crate::config::{Action, Rule};
use crate::context::Context;
use crate::policy::Policy;
use crate::protections::kept_by;
use crate::rules::cursors::passed;
use crate::rules::exclude::{Ruled, reason};
use crate::rules::retention::AfterLoad;

/// The TTL that the broker applies by itself, in seconds.
pub(crate) fn broker_ttl(topic: &LedgerCandidate) -> Option<i64> {
    topic.policies.present().map(|policies| policies.ttl_s.value).filter(|ttl| *ttl > 0)
}

/// The TTL that expiry uses. A rule may always lengthen the broker's TTL; shortening it needs `override`.
pub(crate) fn expiry_ttl(topic: &LedgerCandidate, rule: Option<&Rule>) -> Option<i64> {
    let Some(rule) = rule else { return broker_ttl(topic) };
    let ttl = match rule.ttl_s {
        // The broker's expire call does not accept 0.
        Some(asked) if rule.overrides => asked.max(1),
        asked => broker_ttl(topic)?.max(asked.unwrap_or(0)),
    };
    Some(ttl.max(rule.retention_s.unwrap_or(0)))
}

fn subscriptions(topic: &LedgerCandidate) -> impl Iterator<Item = (usize, &Cursor)> {
    topic.cursors.present().into_iter().flatten().enumerate().filter(|(_, cursor)| cursor.kind.expires())
}

/// Why a subscription's backlog must not be expired with this TTL. The limits of the topic itself are checked
/// elsewhere.
fn keeps_backlog(
    topic: &LedgerCandidate,
    name: &str,
    ttl_s: i64,
    policy: &Policy,
    context: &Context<'_>,
) -> Option<Reason> {
    let protection = policy.topic_holds(context.target, topic, context.now_ms).reason(Some(name));
    protection.or_else(|| {
        let rule = policy.topic_rule(context.target, topic, Some(name))?;
        let shared = policy.topic_rule(context.target, topic, None).unwrap_or_default();
        let keeps_more = rule.retention_s > shared.retention_s.max(Some(ttl_s))
            || rule.retention_bytes > shared.retention_bytes.max(Some(0));
        let limit = || reason("rule", format!("{} sets a retention or size", rule.label()));
        kept_by(Some(&rule)).or_else(|| keeps_more.then(limit))
    })
}

/// The topic's cursors, with those that expiry must not move turned into system cursors, which never expire.
pub(crate) fn pin_cursors<'a>(topic: &'a LedgerCandidate, policy: &Policy, context: &Context<'_>) -> Cow<'a, [Cursor]> {
    let mut cursors = Cow::Borrowed(topic.cursors.present().map_or(&[][..], Vec::as_slice));
    let rule = policy.topic_rule(context.target, topic, None);
    let Some(ttl_s) = expiry_ttl(topic, rule.as_deref()) else { return cursors };
    let overridden = broker_ttl(topic).is_none_or(|own| ttl_s < own);
    let reports = |rule: Option<&Rule>| rule.is_some_and(|rule| rule.action == Action::Report);
    for (index, cursor) in subscriptions(topic) {
        let replicated = cursor.detail.as_ref().is_some_and(|detail| detail.replicated);
        let report_only = || {
            !reports(rule.as_deref())
                && reports(policy.topic_rule(context.target, topic, Some(&cursor.name)).as_deref())
        };
        if (overridden && (replicated || cursor.has_delayed_messages() || report_only()))
            || keeps_backlog(topic, &cursor.name, ttl_s, policy, context).is_some()
        {
            cursors.to_mut()[index].kind = CursorKind::System;
        }
    }
    cursors
}

/// Every action loads the topic, and the broker then applies its own TTL to every subscription. Refuses the action if
/// that could expire a backlog that must stay. `moved` names the subscriptions that the action itself releases.
pub(crate) fn check_safe_to_load(
    topic: &LedgerCandidate,
    moved: &[&str],
    policy: &Policy,
    context: &Context<'_>,
) -> Result<(), Ruled> {
    let (Some(ttl_s), Some(list)) = (broker_ttl(topic), topic.ledgers.present()) else { return Ok(()) };
    for (_, cursor) in subscriptions(topic).filter(|(_, cursor)| !moved.contains(&cursor.name.as_str())) {
        let Some(why) = keeps_backlog(topic, &cursor.name, ttl_s, policy, context) else { continue };
        let after = AfterLoad::of(list, &topic.last);
        let first_held = cursor.mark_delete.present().map_or(i64::MIN, |position| passed(*position, &after));
        if after.ledgers.last().is_some_and(|last| first_held <= last.id) {
            let message = format!(
                "loading the topic would let the broker's TTL expire subscription {:?}: {}",
                cursor.name, why.says
            );
            return Err((Verdict::Keep, Reason { says: message, ..why }));
        }
    }
    Ok(())
}

/// Writes the protections of single subscriptions into a candidate. A decider has no access to the store or the scope,
/// and needs them to reach the scanner's decision.
pub fn annotate(candidate: &mut Candidate, policy: &Policy, context: &Context<'_>) {
    match candidate {
        Candidate::Ledger(topic) => {
            if let Cow::Owned(cursors) = pin_cursors(topic, policy, context) {
                topic.cursors = Evidence::Present(cursors);
            }
        }
        Candidate::Subscriber(log) => {
            let holds = policy.log_holds(context.target, log, context.now_ms);
            for subscriber in log.subscribers.iter_mut().filter(|subscriber| subscriber.protected.is_none()) {
                subscriber.protected = holds.reason(Some(&subscriber.name)).map(|_| Protection {
                    subject: subscriber_subject(&log.subject, &subscriber.name),
                    by: "scanner".to_owned(),
                    until_ms: None,
                });
            }
        }
        Candidate::Orphan(_) => {}
    }
}

/// Why a topic must not be loaded as a side effect. Its broker would apply the TTL and the retention, and may delete
/// it.
pub fn forbids_loading(topic: &LedgerCandidate, policy: &Policy, context: &Context<'_>) -> Option<Reason> {
    let holds = policy.topic_holds(context.target, topic, context.now_ms);
    let names = subscriptions(topic).map(|(_, cursor)| Some(cursor.name.as_str()));
    [None].into_iter().chain(names).find_map(|name| {
        holds.reason(name).or_else(|| {
            let rule = policy.topic_rule(context.target, topic, name)?;
            let keeps = matches!(rule.action, Action::Keep | Action::Report) || rule.retains() || rule.ttl_s.is_some();
            keeps.then(|| reason("rule", format!("{} limits what may be deleted", rule.label())))
        })
    })
}
