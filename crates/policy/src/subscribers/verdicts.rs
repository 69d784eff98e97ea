//! Assigns verdicts to the stale subscribers of a Pulsar or Hedwig topic, which free data only together.

use trimtab_events::internal::units::show_size;
use trimtab_events::{Consume, Holder, Log, Position, Reason, Stale, SubscriberCandidate, Verdict, show_ledgers};

use super::grace::{Grace, grace_period_s, grace_state, grace_verdict};
use super::stale::Staleness;
use super::{Evaluation, find_stale};
use crate::config::{Action, Rule};
use crate::context::Context;
use crate::rules::exclude::{Ruled, below_min_reclaim, reason};
use crate::wording::OTHERS_IN_GRACE;

/// A stale subscriber of a Pulsar or Hedwig topic.
pub(super) struct StaleSubscriber<'a> {
    /// The index among the log's subscribers.
    pub(super) index: usize,
    pub(super) rule: Option<&'a Rule>,
    pub(super) consume: Consume,
    pub(super) why: Reason,
}

impl<'a> StaleSubscriber<'a> {
    /// A subscriber whose move between two positions discards `messages`.
    pub(super) fn new(
        log: &SubscriberCandidate,
        index: usize,
        Staleness { rule, stale, why }: Staleness<'a>,
        [from, to]: [Position; 2],
        messages: i64,
    ) -> Self {
        let (log, subscription, grace_s) = (log.subject.clone(), stale.subscription.clone(), grace_period_s(rule));
        let consume = Consume { log, subscription, from, to, messages, grace_s, stale: vec![stale] };
        StaleSubscriber { index, rule, consume, why }
    }
}

/// What moving a set of subscribers would free.
pub(super) struct Prediction {
    pub(super) ledgers: Vec<i64>,
    pub(super) bytes: i64,
    /// The verdict if nothing would be freed.
    pub(super) refusal: Option<Ruled>,
    pub(super) holder: Option<Holder>,
}

impl Prediction {
    pub(super) fn refused(refusal: Ruled, holder: Option<Holder>) -> Prediction {
        Prediction { ledgers: Vec::new(), bytes: 0, refusal: Some(refusal), holder }
    }
}

/// Assigns verdicts to the subscribers of a log. `evaluate` judges one without regard to the others, and `predict`
/// returns what moving a set of stale ones frees.
pub(super) fn assign_verdicts<'a>(
    log: &SubscriberCandidate,
    context: &Context<'_>,
    evaluate: &dyn Fn(usize) -> Result<StaleSubscriber<'a>, Ruled>,
    predict: &dyn Fn(&[&StaleSubscriber<'a>]) -> Prediction,
) -> Vec<Evaluation> {
    let (stale, mut results) = find_stale(log, evaluate);
    // Report-only subscribers are not moved, so no action may depend on them.
    let (reported, movable): (Vec<_>, Vec<_>) =
        stale.into_iter().partition(|c| c.rule.is_some_and(|rule| rule.action == Action::Report));
    for candidate in &reported {
        let with_reported: Vec<&StaleSubscriber<'a>> = movable.iter().chain([candidate]).collect();
        let found = predict(&with_reported);
        let ledgers = show_ledgers(&found.ledgers);
        let freed = match log.log {
            Log::Hedwig(_) => format!("ledgers (size unknown): {ledgers}"),
            _ => format!("{} in ledgers {ledgers}", show_size(found.bytes)),
        };
        let name = candidate.rule.map(Rule::label).unwrap_or_default();
        let message = format!("{name} sets action = \"report\"; moving the subscriber would free {freed}");
        let mut one = Evaluation::from((Verdict::Report, reason("rule", message)));
        one.reasons.push(candidate.why.clone());
        results[candidate.index] = one;
    }
    let all: Vec<&StaleSubscriber<'a>> = movable.iter().collect();
    let with_all = predict(&all);
    let ready: Vec<&StaleSubscriber<'a>> = movable
        .iter()
        .filter(|c| matches!(grace_state(&log.subscribers[c.index], c.rule, context.now_ms), Grace::Over))
        .collect();
    let with_ready = predict(&ready);
    let names =
        |of: &[&StaleSubscriber<'a>]| -> Vec<Stale> { of.iter().flat_map(|c| c.consume.stale.clone()).collect() };
    for candidate in &movable {
        let subscriber = &log.subscribers[candidate.index];
        let mut one = if let Some(ruled) = &with_all.refusal {
            Evaluation { holder: with_all.holder.clone(), ..ruled.clone().into() }
        } else if let Some(rule) = candidate.rule.filter(|rule| with_all.bytes < rule.min_reclaim_bytes) {
            Evaluation::from(match log.log {
                Log::Hedwig(_) => {
                    let name = rule.label();
                    let message = format!(
                        "{name} sets min_reclaim, which is never met because Hedwig records no sizes; remove it"
                    );
                    (Verdict::Keep, reason("rule", message))
                }
                _ => below_min_reclaim(rule, show_size(with_all.bytes)),
            })
        } else if let Some(deferred) = grace_verdict(subscriber, candidate.rule, context.now_ms, || Consume {
            stale: names(&all),
            ..candidate.consume.clone()
        }) {
            deferred
        } else if with_ready.ledgers.is_empty() {
            Evaluation::from((Verdict::Keep, reason("grace", OTHERS_IN_GRACE)))
        } else {
            let delete = candidate.rule.is_some_and(|rule| rule.action == Action::Delete);
            let verdict = if delete { Verdict::DeleteSubscription } else { Verdict::Consume };
            // The ledgers that the moves free together are counted once, on the first subscriber.
            let first = ready.first().is_some_and(|first| first.index == candidate.index);
            let mut one = Evaluation::from((verdict, candidate.why.clone()));
            if first {
                (one.ledgers, one.bytes) = (with_ready.ledgers.clone(), with_ready.bytes);
            } else {
                let first = ready.first().map_or("", |first| log.subscribers[first.index].name.as_str());
                let message = format!("the data that the stale subscribers free jointly is counted under {first:?}");
                one.reasons.push(reason("together", message));
            }
            one.consume = Some(Consume { stale: names(&ready), ..candidate.consume.clone() });
            one
        };
        if one.reasons.iter().all(|reason| *reason != candidate.why) {
            one.reasons.push(candidate.why.clone());
        }
        results[candidate.index] = one;
    }
    results
}
