//! Finds the earliest time at which the decision for an unchanged topic can change.

use trimtab_events::{Decision, Expire, LastLedger, LedgerCandidate, Loaded, Verdict};

use crate::context::Context;
use crate::decide::decide;
use crate::needs::{Needs, needs};
use crate::policy::Policy;
use crate::rules::exclude;
use crate::rules::retention::AfterLoad;

/// The number of times that are evaluated. The next one is returned unevaluated, so a topic with more of them is
/// rescanned too early, never too late.
const MAX_EVALUATIONS: usize = 8;

/// The earliest time after now and up to `until_ms` at which [`needs`] or [`decide`] may give another result for the
/// unchanged topic. `None` if there is no such time. A loaded topic is treated as unloaded, because unloading causes no
/// change notification.
///
/// Both functions only compare the current time with a stored time plus one of a few limits. Their results can change
/// only at those sums, so only those are evaluated.
pub fn due(topic: &LedgerCandidate, policy: &Policy, context: &Context<'_>, until_ms: i64) -> Option<i64> {
    let mut boundary_times = boundary_times(topic, policy, context);
    boundary_times.retain(|at| *at > context.now_ms && *at <= until_ms);
    if boundary_times.is_empty() {
        return None;
    }
    boundary_times.sort_unstable();
    boundary_times.dedup();
    let unloaded;
    let topic = if topic.loaded == Loaded::Yes {
        unloaded = LedgerCandidate { loaded: Loaded::No, ..topic.clone() };
        &unloaded
    } else {
        topic
    };
    let now = evaluate(topic, policy, context);
    let differs = |at: i64| evaluate(topic, policy, &Context { now_ms: at, ..*context }) != now;
    boundary_times.iter().enumerate().find(|(tried, at)| *tried >= MAX_EVALUATIONS || differs(**at)).map(|(_, at)| *at)
}

/// The parts of a result that justify a rescan: the reads and the action. The reason for not acting is not one.
#[derive(PartialEq)]
struct Evaluation {
    needs: Needs,
    action: Option<PlannedAction>,
}

#[derive(PartialEq)]
struct PlannedAction {
    verdict: Verdict,
    ledgers: Vec<i64>,
    offloaded_copies: Vec<i64>,
    expire: Vec<Expire>,
}

fn evaluate(topic: &LedgerCandidate, policy: &Policy, context: &Context<'_>) -> Evaluation {
    let Decision { verdict, ledgers, offloaded_copies, expire, .. } = decide(topic, policy, context);
    let action = verdict.acts().then_some(PlannedAction { verdict, ledgers, offloaded_copies, expire });
    Evaluation { needs: needs(topic, policy, context), action }
}

/// Every time at which a comparison with the current time may change its result.
fn boundary_times(topic: &LedgerCandidate, policy: &Policy, context: &Context<'_>) -> Vec<i64> {
    let Ok((policies, list)) = exclude::readable(topic) else { return Vec::new() };
    let rule = policy.topic_rule(context.target, topic, None);
    let rule = rule.as_deref();
    let minutes = policies.retention.value.minutes;
    let ttl_s = policies.ttl_s.value.max(0);
    let retention_ms = (minutes >= 0).then(|| minutes.saturating_mul(60_000));
    // PIP-219 adds the two.
    let added_ms = retention_ms.map(|ms| ms.saturating_add(ttl_s.saturating_mul(1000)));
    let own = [Some(ttl_s), rule.and_then(|rule| rule.ttl_s), rule.and_then(|rule| rule.retention_s)];
    // Expiry rounds a TTL of 0 up to 1 s.
    let own = own.into_iter().flatten().flat_map(|seconds| [seconds, seconds.max(1)]);
    let mut limits: Vec<i64> = own.map(|seconds| seconds.saturating_mul(1000)).collect();
    limits.extend([retention_ms, added_ms].into_iter().flatten());
    limits.sort_unstable();
    limits.dedup();
    let mut times: Vec<i64> = list.iter().map(|info| info.closed_ms).collect();
    // The list's modification time is a lower bound for the close time of the last ledger.
    times.push(topic.seen.modified_ms);
    if let LastLedger::Closed { closed_ms, .. } = topic.last {
        times.push(closed_ms);
    }
    let after = AfterLoad::of(list, &topic.last);
    times.extend(after.ledgers.iter().flat_map(|ledger| [ledger.closed_ms, ledger.really_closed_ms]).flatten());
    times.sort_unstable();
    times.dedup();
    // A limit must be exceeded, hence the added 1 ms. Only a retention of 0 applies at the time itself.
    let sums = times.iter().flat_map(|time| limits.iter().map(move |limit| time.checked_add(*limit)?.checked_add(1)));
    let offloaded = list.iter().filter_map(|info| info.offload).map(|offload| {
        let lag_ms = Some(policies.offload_deletion_lag_ms).filter(|lag| *lag >= 0)?;
        offload.offloaded_ms.checked_add(lag_ms)?.checked_add(1)
    });
    let holds = policy.topic_holds(context.target, topic, context.now_ms);
    let protected = holds.0.iter().filter_map(|hold| hold.until_ms());
    sums.chain(offloaded).flatten().chain(times.iter().copied().filter(|_| minutes == 0)).chain(protected).collect()
}
