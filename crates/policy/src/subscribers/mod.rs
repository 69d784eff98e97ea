//! Finds stale subscribers, and how far each can be moved to free data without affecting other subscribers.
//!
//! A log is decided as a whole, because what moving one subscriber frees depends on the positions of the others.

mod backlog;
mod check;
mod grace;
mod hedwig;
mod jetstream;
mod limits;
mod pulsar;
mod readers;
mod report;
mod stale;
mod summary;
mod ttl;
mod verdicts;

use trimtab_events::{
    Consume, Decision, Holder, ImpliedReader, Log, Position, Reason, Seen, Subscriber, SubscriberCandidate, Verdict,
    subscriber_subject,
};

pub use backlog::{Backlog, Idle, Terms};
pub use check::check_subscriber;
pub use report::{DISCARDS, describe_discards, list_backlogs, terms_of};
pub use ttl::stream_protection;

use crate::context::Context;
use crate::policy::Policy;
use crate::rules::exclude::{Ruled, unknown};

/// Decides every subscriber of a log, in order, and then the log itself if a rule sets a `ttl` for it. Deterministic.
pub fn decide_subscribers(log: &SubscriberCandidate, policy: &Policy, context: &Context<'_>) -> Vec<Decision> {
    decide_subscribers_up_to(log, None, policy, context)
}

/// [`decide_subscribers`], but moves no Pulsar subscription past `bound`, the end of a ledger. A planned move thus stays
/// the same when a load or a rollover has closed another ledger.
pub fn decide_subscribers_up_to(
    log: &SubscriberCandidate,
    bound: Option<Position>,
    policy: &Policy,
    context: &Context<'_>,
) -> Vec<Decision> {
    let settings = stale::Settings::of(log, policy, context);
    let results = match &log.log {
        Log::Pulsar(topic) => pulsar::evaluate(log, topic, bound, &settings, policy, context),
        Log::Hedwig(topic) => hedwig::evaluate(log, topic, &settings, context),
        Log::JetStream(stream) => jetstream::evaluate(log, stream, &settings, context),
    };
    // An error is a verdict for the whole log.
    let results = results.unwrap_or_else(|ruled| log.subscribers.iter().map(|_| ruled.clone().into()).collect());
    let decided = |subject: String, seen: Seen, result: Evaluation| {
        let Evaluation { verdict, reasons, consume, ledgers, bytes, holder } = result;
        Decision { ledgers, bytes, consume, holder, reasons, ..policy.new_decision(context, subject, seen, verdict) }
    };
    let own = log.subscribers.iter().zip(results).map(|(subscriber, result)| {
        decided(subscriber_subject(&log.subject, &subscriber.name), subscriber.seen, result)
    });
    let whole = match &log.log {
        Log::JetStream(stream) => ttl::evaluate(log, stream, policy, context)
            .map(|result| decided(log.subject.clone(), ttl::version_of(stream), result)),
        Log::Pulsar(_) | Log::Hedwig(_) => None,
    };
    own.chain(whole).collect()
}

/// Whether a subscriber holds data that moving it could free. Idle time counts only while it does, because a subscriber
/// without a backlog cannot show activity.
pub fn holds(log: &SubscriberCandidate, index: usize) -> bool {
    match &log.log {
        Log::Pulsar(topic) => pulsar::holds(topic, &log.subscribers[index].name),
        Log::Hedwig(topic) => hedwig::holds(topic, index),
        Log::JetStream(stream) => {
            ImpliedReader::parse(&log.subscribers[index].name).is_none() && jetstream::holds(stream, index)
        }
    }
}

/// Restores the histories that a decision was based on to the subscribers of a log that was read again. A subscriber
/// whose progress has changed gets no history, and so is not stale.
pub fn reinstate(log: &mut SubscriberCandidate, decision: &Decision) {
    for stale in decision.consume.iter().flat_map(|consume| &consume.stale) {
        let same = |s: &&mut Subscriber| {
            s.name == stale.subscription && s.progress.present().is_some_and(|progress| *progress == stale.progress)
        };
        if let Some(subscriber) = log.subscribers.iter_mut().find(same) {
            subscriber.history = Some(stale.history);
        }
    }
}

/// Reduces a log that was read again to what one decision needs, to keep the audit record small. Also limits it to the
/// decision's position, so that later messages are not considered.
pub fn narrow(log: &mut SubscriberCandidate, decision: &Decision) {
    let Some(consume) = &decision.consume else { return };
    if let Log::JetStream(stream) = &mut log.log {
        stream.until = u64::try_from(consume.to.entry).ok();
    }
    let named =
        |name: &str| name == consume.subscription || consume.stale.iter().any(|stale| stale.subscription == name);
    summary::summarise_consumers(log, &|_, name| named(name), &|_, _| false);
}

/// Reduces a decided log to what is needed to decide its actions again. A stream can have more consumers than fit into
/// an event.
pub fn abridge(log: &mut SubscriberCandidate, decisions: &[Decision]) {
    let acts = |index: usize| decisions.get(index).is_some_and(|decision| decision.verdict.acts());
    // Stale, but deferred for a temporary reason: the grace period, the limit per scan or `min_reclaim`.
    let waits = |index: usize| {
        decisions.get(index).is_some_and(|decision| {
            decision.verdict != Verdict::Report && decision.reasons.iter().any(|reason| reason.rule == stale::STALE)
        })
    };
    summary::summarise_consumers(log, &|index, _| acts(index), &|index, _| waits(index));
}

/// The result of evaluating one subscriber.
struct Evaluation {
    verdict: Verdict,
    reasons: Vec<Reason>,
    consume: Option<Consume>,
    ledgers: Vec<i64>,
    bytes: i64,
    holder: Option<Holder>,
}

/// The stale subscribers, and a result for every subscriber. The caller replaces those of the stale ones.
fn find_stale<T>(log: &SubscriberCandidate, evaluate: impl Fn(usize) -> Result<T, Ruled>) -> (Vec<T>, Vec<Evaluation>) {
    let mut stale = Vec::new();
    let result = |index| match evaluate(index) {
        Ok(found) => {
            stale.push(found);
            unknown("the subscriber was not evaluated").into()
        }
        Err(ruled) => ruled.into(),
    };
    let results = (0..log.subscribers.len()).map(result).collect();
    (stale, results)
}

impl From<Ruled> for Evaluation {
    fn from((verdict, reason): Ruled) -> Evaluation {
        Evaluation { verdict, reasons: vec![reason], consume: None, ledgers: Vec::new(), bytes: 0, holder: None }
    }
}
