//! Decides whether one subscriber is stale: unchanged for longer than the limit, by trimtab's own observations.

use std::borrow::Cow;

use trimtab_events::internal::count;
use trimtab_events::internal::units::show_seconds;
use trimtab_events::{
    Evidence, History, Level, Log, Partition, Reason, Stale, Subscriber, SubscriberCandidate, SubscriberClass, Verdict,
};

use crate::config::{Rule, SIGHTINGS, Trust};
use crate::context::Context;
use crate::policy::Policy;
use crate::protections::{Holds, PROTECTED, kept_by};
use crate::rules::exclude::{Ruled, keep, reason, skip, unknown};
use crate::stored_protections::is_active;

/// The reason code for a stale subscriber.
pub(super) const STALE: &str = "stale";

/// The evidence that a subscriber is stale.
pub(super) struct Staleness<'a> {
    pub(super) rule: Option<&'a Rule>,
    pub(super) stale: Stale,
    pub(super) why: Reason,
}

/// The protections of a log and the effective rule of each subscriber.
pub(super) struct Settings<'a> {
    holds: Holds<'a>,
    rules: Vec<Option<Cow<'a, Rule>>>,
}

impl<'a> Settings<'a> {
    pub(super) fn of(log: &SubscriberCandidate, policy: &'a Policy, context: &Context<'_>) -> Settings<'a> {
        let partition = is_partition(&log.log);
        let rule = |one: &Subscriber| policy.effective_rule(context.target, &log.subject, partition, Some(&one.name));
        let holds = policy.log_holds(context.target, log, context.now_ms);
        Settings { holds, rules: log.subscribers.iter().map(rule).collect() }
    }
}

/// Returns the effective rule of a subscriber that may be acted on.
///
/// # Errors
/// The verdict for a subscriber that is protected, kept by a rule, replicated or part of the system.
pub(super) fn require_unprotected<'a>(
    log: &SubscriberCandidate,
    index: usize,
    settings: &'a Settings<'_>,
    context: &Context<'_>,
) -> Result<Option<&'a Rule>, Ruled> {
    let subscriber = &log.subscribers[index];
    match subscriber.class {
        SubscriberClass::User => {}
        SubscriberClass::System => return skip("protected", "the subscriber belongs to the system itself"),
        SubscriberClass::Replicated => {
            let message = "the subscription is replicated, so other clusters share its position";
            return skip("protected", message);
        }
    }
    let annotated = || {
        let protection = subscriber.protected.as_ref().filter(|one| is_active(one.until_ms, context.now_ms))?;
        Some(reason(PROTECTED, format!("{} protects this resource", protection.by.escape_debug())))
    };
    let rule = settings.rules[index].as_deref();
    match settings.holds.reason(Some(&subscriber.name)).or_else(annotated).or_else(|| kept_by(rule)) {
        Some(reason) => Err((Verdict::Keep, reason)),
        None => Ok(rule),
    }
}

fn is_partition(log: &Log) -> bool {
    matches!(log, Log::Pulsar(topic) if matches!(topic.partition, Partition::Of { .. }))
}

/// The idle time after which a subscriber is stale, in seconds, and the name of the setting that defines it.
fn idle_limit(subscriber: &Subscriber, level: Option<Level>, rule: Option<&Rule>) -> Option<(i64, String)> {
    let own = subscriber.expiration_s.filter(|seconds| *seconds > 0);
    let setting = match level {
        Some(Level::Topic) => "the topic's subscription expiration",
        Some(Level::Namespace) => "the namespace's subscription expiration",
        Some(Level::Broker) | None => "the broker's subscription expiration",
    };
    // An explicit 0 on a topic or namespace means never. The broker's default of 0 does not override a rule.
    let never =
        own.is_none() && subscriber.expiration_s == Some(0) && matches!(level, Some(Level::Topic | Level::Namespace));
    let asked = rule.and_then(|rule| Some((rule.stale_after_s?, rule)));
    match (own, asked) {
        (None, None) => None,
        (Some(own), None) => Some((own, setting.to_owned())),
        (_, Some((asked, rule))) if rule.overrides => Some((asked, rule.label())),
        (_, Some(_)) if never => None,
        (Some(own), Some((asked, _))) if own >= asked => Some((own, setting.to_owned())),
        (_, Some((asked, rule))) => Some((asked, rule.label())),
    }
}

/// Decides whether an unprotected subscriber with a backlog is stale.
///
/// # Errors
/// The verdict for a subscriber that is not known to be stale.
pub(super) fn require_stale<'a>(
    subscriber: &Subscriber,
    level: Option<Level>,
    rule: Option<&'a Rule>,
    context: &Context<'_>,
) -> Result<Staleness<'a>, Ruled> {
    let Some((limit_s, source)) = idle_limit(subscriber, level, rule) else {
        return keep("activity", "no stale_after rule or expiration setting applies");
    };
    let progress = match &subscriber.progress {
        Evidence::Present(progress) => progress.clone(),
        Evidence::Absent => return Err(unknown("the metadata has no acknowledgement state")),
        Evidence::Unknown(why) => return Err(unknown(format!("cannot read the acknowledgement state: {why}"))),
    };
    match subscriber.connected {
        Evidence::Present(0) | Evidence::Unknown(_) => {}
        Evidence::Present(1) => return keep("online", "1 consumer is connected"),
        Evidence::Present(consumers) => return keep("online", format!("{consumers} consumers are connected")),
        Evidence::Absent => {}
    }
    let trust = rule.map_or(Trust::History, |rule| rule.trust);
    let now = context.now_ms;
    let (history, basis) = match trust {
        Trust::History => {
            let required = rule.and_then(|rule| rule.sightings).unwrap_or(SIGHTINGS);
            let Some(history) = subscriber.history.filter(|history| history.sightings >= required.min(2)) else {
                return keep(
                    "activity",
                    "first observation at this position; more scans are needed to measure the idle time",
                );
            };
            if history.sightings < required {
                let message = format!("unchanged in {} of {} required", history.sightings, count(required, "scan"));
                return keep("activity", message);
            }
            let since_ms = history.since_ms.max(subscriber.alive_ms);
            let message = format!("unchanged in {}", count(history.sightings, "scan"));
            (History { since_ms, ..history }, message)
        }
        Trust::Field => {
            let since_ms = subscriber.stored_ms.max(subscriber.alive_ms);
            let history = History { since_ms, last_ms: now, sightings: subscriber.history.map_or(0, |h| h.sightings) };
            (history, "by stored timestamps only, trust = \"field\"".to_owned())
        }
    };
    // An unset or future time means that a clock was wrong, so the idle time is unknown.
    if history.since_ms <= 0 || history.since_ms > now {
        return keep("activity", "the last activity has an invalid or future timestamp; check the clocks");
    }
    let idle_s = now.saturating_sub(history.since_ms) / 1000;
    let (idle, limit) = (show_seconds(idle_s), show_seconds(limit_s));
    if idle_s <= limit_s && !mutant!(IgnoreIdleTime) {
        return keep("activity", format!("idle for {idle}, within the limit of {limit} from {source}"));
    }
    let mut why = reason(STALE, format!("idle for {idle} ({basis}), over the limit of {limit} from {source}"));
    why.inputs = [
        ("idle_since_ms", history.since_ms.to_string()),
        ("sightings", history.sightings.to_string()),
        ("stored_ms", subscriber.stored_ms.to_string()),
        ("limit_s", limit_s.to_string()),
    ]
    .map(|(name, value)| (name.into(), value.into()))
    .into();
    Ok(Staleness { rule, stale: Stale { subscription: subscriber.name.clone(), progress, history }, why })
}
