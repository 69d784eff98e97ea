//! Topics whose last ledger has an unknown size.

use proptest::prelude::*;
use trimtab_events::internal::load::LoadEffects;
use trimtab_events::{CursorKind, Decision, LastLedger, LedgerCandidate, Loaded, Verdict};
use trimtab_policy::internal::load::admit;
use trimtab_policy::{Rule, check, decide};

use super::cases::{cursors, decide_with_defaults, last, ledger, limits, topic};
use super::generators::{DAY, MIB, NOW, candidates, spec};
use super::{context, decide_with_rules, policy, rule};

/// Has the ledgers from `first` to 3, which are 40 days old, and one subscription.
fn unreported(first: i64, (at, entry): (i64, i64), (minutes, mib, ttl_s): (i64, i64, i64)) -> LedgerCandidate {
    let list = Vec::from_iter((first..3).map(|id| ledger(id, 10, MIB, 40 * DAY)).chain([last(3)]));
    let cursors = cursors(&[("s", CursorKind::Subscription, at, entry)]);
    LedgerCandidate { cursors, policies: limits(minutes, mib, ttl_s), ..topic(&list, LastLedger::omitted()) }
}

fn admitted(topic: &LedgerCandidate, rules: Vec<Rule>) -> Decision {
    let mut levels: [trimtab_events::internal::load::LoadPolicies; 4] = Default::default();
    levels[1].ttl_s = topic.policies.present().map(|policies| policies.ttl_s.value);
    let ((wake, own), policy) = (super::loads::facts(topic, levels), policy(rules));
    let mut decision = decide(topic, &policy, &context(NOW));
    if decision.verdict.acts() {
        admit(&mut decision, topic, &wake, None, Some(&own), &policy, &context(NOW));
    }
    decision
}

#[test]
fn certain_ledgers_are_planned_and_the_last_one_is_announced() {
    for (topic, verdict, certain, possible) in [
        (unreported(1, (3, 4), (0, 0, 0)), Verdict::Trim, &[1, 2][..], Some(3)),
        (unreported(1, (1, -1), (0, 0, 60)), Verdict::ExpireThenTrim, &[1, 2], Some(3)),
        (unreported(1, (2, 4), (0, 0, 0)), Verdict::Trim, &[1], None),
        (unreported(3, (3, 4), (0, 0, 0)), Verdict::Trim, &[], Some(3)),
        (unreported(3, (3, -1), (0, 0, 60)), Verdict::ExpireThenTrim, &[], Some(3)),
        (unreported(3, (3, 4), (60, -1, 0)), Verdict::StartClock, &[], None),
        (unreported(1, (3, 99), (-1, 5, 0)), Verdict::Trim, &[], Some(2)),
        (unreported(1, (3, 4), (100_000, 100, 0)), Verdict::Keep, &[], None),
    ] {
        let decision = decide_with_defaults(&topic);
        assert_eq!((decision.verdict, &decision.ledgers[..]), (verdict, certain), "{topic:?}");
        assert_eq!(LoadEffects::of(&admitted(&topic, vec![]).reasons).through_ledger, possible, "{topic:?}");
    }
}

#[test]
fn empty_ledger_of_an_earlier_action_causes_no_further_one() {
    let mut topic = unreported(3, (3, -1), (0, 0, 60));
    topic.seen.version = 5;
    let kept = decide_with_defaults(&topic);
    assert_eq!((kept.verdict, &*kept.reasons[0].rule), (Verdict::Keep, "last-ledger"));
    // The topic stayed loaded, so clients can have written the ledger.
    topic.seen.modified_ms -= DAY;
    assert_eq!(decide_with_defaults(&topic).verdict, Verdict::ExpireThenTrim);
}

#[test]
fn unreadable_last_ledger_is_reported_only_if_it_may_be_due() {
    for (first, limits, verdict) in [
        (3, (0, 0, 0), Verdict::Skip),
        (3, (60, -1, 0), Verdict::Skip),
        (1, (-1, 5, 0), Verdict::Skip),
        (1, (100_000, -1, 0), Verdict::Keep),
    ] {
        let (last, loaded) = (LastLedger::Unknown { why: "denied".into() }, Loaded::Unknown { why: "denied".into() });
        let decision = decide_with_defaults(&LedgerCandidate { last, loaded, ..unreported(first, (3, 4), limits) });
        assert_eq!(decision.verdict, verdict, "{decision:?}");
        assert_eq!(decision.reasons[0].says.contains("denied"), verdict == Verdict::Skip, "{decision:?}");
    }
}

#[test]
fn rule_keeps_the_topic_only_if_it_needs_the_last_ledger() {
    let rule = Rule { retention_s: Some(86_400), ..Rule::default() };
    let verdict = |at| decide_with_rules(&unreported(1, at, (0, 0, 0)), vec![rule.clone()], NOW).verdict;
    assert_eq!([(3, 4), (2, 4)].map(verdict), [Verdict::Skip, Verdict::Trim]);
}

#[test]
fn ledger_that_was_left_open_can_push_kept_ones_over_the_size_limit() {
    let list = [ledger(1, 10, MIB, 40 * DAY), ledger(2, 10, MIB, DAY), last(3)];
    let topic = LedgerCandidate {
        loaded: Loaded::LeftOver,
        policies: limits(10_080, 100, 0),
        ..topic(&list, LastLedger::Open)
    };
    assert_eq!(admitted(&topic, vec![]).verdict, Verdict::Trim);
    assert_eq!(
        admitted(&topic, vec![Rule { retention_s: Some(3 * 86_400), ..Rule::default() }]).verdict,
        Verdict::Report
    );
}

properties! {
    #[test]
    fn hiding_the_last_ledger_frees_nothing_that_a_rule_keeps(topic in candidates(), spec in spec()) {
        let is_unlisted = topic.ledgers.present().and_then(|list| list.last()).is_some_and(|last| last.closed_ms == 0);
        if !is_unlisted || !matches!(topic.last, LastLedger::Closed { closed_ms, .. } if closed_ms >= topic.seen.modified_ms) {
            return Ok(());
        }
        let hidden = LedgerCandidate { last: LastLedger::omitted(), ..topic.clone() };
        // A retention of 0 keeps no data, although it defers a ledger whose known close time has not passed yet.
        let rule = Rule { retention_s: spec.retention_s.filter(|seconds| *seconds > 0), ..rule(&spec) };
        for rules in [vec![], vec![rule]] {
            let [known, decision] = [&topic, &hidden].map(|topic| admitted(topic, rules.clone()));
            prop_assert_eq!(check(&decision, &hidden, NOW), Ok(()));
            if decision.verdict.acts() && decision.verdict != Verdict::StartClock {
                prop_assert!(known.ledgers.starts_with(&decision.ledgers), "{known:?} {decision:?}");
                prop_assert!(known.reasons[0].rule != "rule", "{known:?} {decision:?}");
            }
        }
    }
}
