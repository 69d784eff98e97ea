//! Decides an unloaded topic whose broker does not report the last ledger.
//!
//! The action lists only the ledgers that are due whatever the last one holds. An estimate of that ledger selects the
//! action, and never makes it safe: the broker checks a trim itself, and rules are checked against the worst case.

use trimtab_events::internal::v1::{Gap, HasGap};
use trimtab_events::{LastLedger, LedgerCandidate, LedgerInfo, Loaded, Verdict};

use super::Findings;
use crate::config::Rule;
use crate::context::Context;
use crate::load::causes::cursors;
use crate::pinned::{broker_ttl, check_safe_to_load};
use crate::policy::Policy;
use crate::rules::exclude::{Ruled, reason};
use crate::rules::gaps::ANY_SIZE;
use crate::rules::retention::AfterLoad;
use crate::unevaluated::NEEDS_METADATA;

/// The reason code for what depends on the unknown ledger.
const LAST_LEDGER: &str = "last-ledger";
/// An action unloads its topic within this time after the trim.
const VISIT_MS: u64 = 60_000;

pub(super) fn applies(topic: &LedgerCandidate) -> bool {
    topic.last.is_omitted() || (topic.loaded == Loaded::No && matches!(topic.last.gap(), Some(Gap::NotReported(_))))
}

/// Whether a rule keeps data that the broker's own policies would free.
pub(super) fn keeps_data(topic: &LedgerCandidate, rule: Option<&Rule>) -> bool {
    rule.is_some_and(|rule| rule.retains() || broker_ttl(topic).is_some_and(|own| rule.ttl_s > Some(own)))
}

pub(super) fn evaluate(
    topic: &LedgerCandidate,
    policy: &Policy,
    context: &Context<'_>,
    found: &mut Findings,
) -> Result<Verdict, Ruled> {
    let assuming = |last| {
        let mut found = Findings::default();
        (super::evaluate(&LedgerCandidate { last, ..topic.clone() }, policy, context, &mut found), found)
    };
    let certain;
    (certain, *found) = assuming(LastLedger::Open);
    let mut verdict = certain?;
    let Some((list, last)) = topic.ledgers.present().and_then(|list| Some((list, list.last()?.id))) else {
        return Ok(verdict);
    };
    let (likely, estimated) = assuming(estimate(topic, list));
    let frees_more =
        |likely: &Verdict| likely.acts() && (!verdict.acts() || estimated.ledgers.len() > found.ledgers.len());
    let likely = likely.ok().filter(frees_more);
    // It was closed no earlier than the list was written.
    let (entries, closed_ms) = (acknowledged(topic, last).max(1), topic.seen.modified_ms);
    if !verdict.acts() && likely.is_none() {
        if verdict == Verdict::Keep
            && assuming(LastLedger::Closed { entries, bytes: 1, closed_ms }).0.is_ok_and(|other| other != verdict)
        {
            let message = format!(
                "the size of the last ledger, {last}, is unknown; unless it is empty, it may be due or held by a cursor, \
                 which --from zk://… shows"
            );
            found.reasons = vec![reason(LAST_LEDGER, message)];
        }
        return Ok(verdict);
    }
    check_safe_to_load(topic, &[], policy, context)?;
    let rule = policy.topic_rule(context.target, topic, None);
    if let Some(rule) = rule.as_deref().filter(|rule| keeps_data(topic, Some(rule))) {
        let (worst, most) = assuming(LastLedger::Closed { entries, bytes: ANY_SIZE, closed_ms });
        let known = AfterLoad::of(list, &LastLedger::Open);
        let rest = known.bytes() - known.bytes_of(&most.ledgers);
        if worst.is_err() || most.ledgers.contains(&last) || Some(rest) < rule.retention_bytes {
            return Err(undecided(topic, &format!("whether a trim frees data that {} keeps", rule.label())));
        }
    }
    // Without a cursor, nothing shows that an earlier action has left an empty ledger, so each scan would repeat it.
    if !verdict.acts() && (cursors(topic).is_empty() || rule.is_some_and(|rule| rule.min_reclaim_bytes > 0)) {
        return Err(undecided(topic, "what a trim frees"));
    }
    match likely {
        Some(Verdict::StartClock) => {
            let message = "only the last ledger (size unknown) remains, and it is past retention; loading the topic \
                        restarts its retention time, and a later trim frees it";
            (verdict, found.revisit_ms) = (Verdict::StartClock, estimated.revisit_ms);
            found.reasons = vec![reason("start-clock", message)];
        }
        Some(likely) => {
            let message = match estimated.ledgers.contains(&last) {
                true => format!("the last ledger, {last}, may also be freed, size unknown"),
                false => {
                    format!("more ledgers may be over the size limit, because the size of ledger {last} is unknown")
                }
            };
            (verdict, found.expire, found.reasons) = (likely, estimated.expire, estimated.reasons);
            if let Some(first) =
                found.reasons.first_mut().filter(|_| found.ledgers.is_empty() && found.copies.is_empty())
            {
                "no ledger is certainly due; the broker frees what is past its limits and held by no cursor"
                    .clone_into(&mut first.says);
            }
            found.reasons.push(reason(LAST_LEDGER, message));
        }
        None => {}
    }
    // Loading removes the last ledger if it turns out to be empty.
    found.dropped = AfterLoad::of(list, &LastLedger::Missing).dropped;
    Ok(verdict)
}

fn undecided(topic: &LedgerCandidate, question: &str) -> Ruled {
    match topic.last.gap() {
        Some(Gap::NotReported(why)) => super::unknown(format!("{question} depends on the last ledger: {why}")),
        _ => {
            let message =
                format!("{question} depends on the last ledger, which only a broker of Pulsar 5.0 reports safely");
            (Verdict::Skip, reason(NEEDS_METADATA, message))
        }
    }
}

/// The number of entries that the furthest cursor has passed in a ledger.
fn acknowledged(topic: &LedgerCandidate, ledger: i64) -> i64 {
    let positions = cursors(topic).iter().filter_map(|cursor| cursor.mark_delete.present());
    positions.filter(|at| at.ledger == ledger).map(|at| at.entry.saturating_add(1)).fold(0, i64::max)
}

/// A last ledger that ends at the furthest cursor, and resembles the other ledgers.
fn estimate(topic: &LedgerCandidate, list: &[LedgerInfo]) -> LastLedger {
    let (listed_ms, entries) = (topic.seen.modified_ms, list.last().map_or(0, |last| acknowledged(topic, last.id)));
    // An unload rewrites the cursors.
    let unloaded_ms = cursors(topic).iter().map(|cursor| cursor.modified_ms).max();
    let closed_ms = unloaded_ms.unwrap_or(0).max(listed_ms);
    // An action leaves an empty ledger, which must not cause the next one. Opening the first ledger writes version 1.
    if entries == 0 && topic.seen.version > 1 && unloaded_ms.is_some_and(|ms| ms.abs_diff(listed_ms) < VISIT_MS) {
        return LastLedger::Closed { entries: 0, bytes: 0, closed_ms };
    }
    let scaled = |info: &LedgerInfo| match entries {
        0 => info.bytes,
        _ => Some(info.bytes?.checked_div(info.entries?)?.saturating_mul(entries)),
    };
    let bytes = list.iter().filter_map(scaled).fold(1, i64::max).min(ANY_SIZE);
    LastLedger::Closed { entries: entries.max(1), bytes, closed_ms }
}
