//! Which differences between a topic before and after an action stop the target.

use trimtab_events::internal::load::LoadEffects;
use trimtab_events::{
    Cursor, CursorKind, Decision, Evidence, LastLedger, LedgerCandidate, LedgerInfo, Loaded, Position, Retention,
    ScanRef, Verdict,
};
use trimtab_policy::internal::{Change, Circumstances, Comparison, compare_topic};
use trimtab_policy::{Action, Context, Policy, PolicyConfig, Rule, decide};

use super::builders::{DAY, NOW, decide_checked, pulsar, rule, subscriber, topic};

const SUB: CursorKind = CursorKind::Subscription;

fn context(now_ms: i64) -> Context<'static> {
    Context { scan: ScanRef { id: uuid::Uuid::nil(), fence: 0 }, target: "a", now_ms }
}

fn policy(rules: &[Rule]) -> Policy {
    Policy::new(PolicyConfig { rules: rules.to_vec(), ..PolicyConfig::default() }, "test").unwrap()
}

fn present<T>(evidence: &mut Evidence<T>) -> &mut T {
    let Evidence::Present(value) = evidence else { panic!("not present") };
    value
}

/// An action that went as planned, until a test changes it.
struct Case {
    decision: Decision,
    before: LedgerCandidate,
    after: LedgerCandidate,
    circumstances: Circumstances,
    rules: Vec<Rule>,
    now_ms: i64,
}

impl Case {
    /// Ledgers 1 to 3 are past retention, and the last one, 6, is empty. Cursors `a` and `b` have passed ledger 1.
    fn trim() -> Case {
        let last = LastLedger::Closed { entries: 0, bytes: 0, closed_ms: NOW - DAY };
        let mut before = LedgerCandidate { last, loaded: Loaded::No, ..topic(&[("a", SUB, 1, 9), ("b", SUB, 1, 9)]) };
        present(&mut before.policies).retention.value = Retention { minutes: 2 * 1440 + 1, mib: -1 };
        let decision = decide(&before, &policy(&[]), &context(NOW));
        assert_eq!((decision.verdict, &decision.ledgers[..]), (Verdict::Trim, &[1][..]));
        let mut after = before.clone();
        present(&mut after.ledgers)[5].id = 9;
        Case { decision, before, after, circumstances: Circumstances::default(), rules: vec![], now_ms: NOW }.freed(1)
    }

    /// The move of `a` (0) or `b` (1), after both have run.
    fn joint_move(index: usize) -> Case {
        let case = Case::trim();
        let log = pulsar(case.before.clone(), vec![subscriber("a", 9 * DAY), subscriber("b", 9 * DAY)]);
        let decision = decide_checked(&log, vec![rule()]).remove(index);
        assert_eq!(decision.verdict, Verdict::Consume);
        Case { decision, rules: vec![rule()], ..case }.moved(9, -1).freed(3)
    }

    fn with(mut self, change: impl FnOnce(&mut Case)) -> Case {
        change(&mut self);
        self
    }

    fn freed(self, through: i64) -> Case {
        self.with(|case| present(&mut case.after.ledgers).retain(|info| info.id > through))
    }

    fn moved(self, ledger: i64, entry: i64) -> Case {
        let to = |cursor: &mut Cursor| cursor.mark_delete = Evidence::Present(Position { ledger, entry });
        self.with(|case| present(&mut case.after.cursors).iter_mut().for_each(to))
    }

    fn without_cursors(self) -> Case {
        self.with(|case| case.after.cursors = Evidence::Absent)
    }

    fn cursors_were(self, change: impl FnMut(&mut Cursor)) -> Case {
        self.with(|case| present(&mut case.before.cursors).iter_mut().for_each(change))
    }

    fn listing(self, effects: LoadEffects) -> Case {
        self.with(|case| case.decision.reasons.insert(0, effects.to_reason(String::new())))
    }

    fn compare(&self) -> Comparison {
        let (policy, context) = (policy(&self.rules), context(self.now_ms));
        compare_topic(&self.decision, &self.before, Some(&self.after), self.circumstances, &policy, &context)
    }

    fn stops(&self) -> bool {
        !self.compare().unplanned.is_empty()
    }
}

#[test]
fn planned_action_has_no_finding() {
    let unknown_last = Case::joint_move(0).with(|case| case.before.last = LastLedger::omitted());
    for case in [Case::trim(), Case::trim().moved(2, -1), Case::joint_move(0), Case::joint_move(1), unknown_last] {
        assert_eq!(case.compare(), Comparison::default());
    }
}

#[test]
fn each_loss_is_unplanned_unless_the_decision_lists_it() {
    let (both, none) = (|| ["a", "b"].map(String::from).into(), LoadEffects::default);
    let recreated = Case::trim().with(|case| case.after.seen.created_zxid += 1);
    for (case, found, effects) in [
        (
            Case::trim().moved(2, 0),
            "cursor \"a\" moved from 1:9 to 2:0",
            LoadEffects { moved_cursors: both(), ..none() },
        ),
        (Case::trim().without_cursors(), "cursor \"a\" was deleted", LoadEffects { deleted_cursors: both(), ..none() }),
        (Case::trim().freed(2), "ledgers [2] were deleted", LoadEffects { through_ledger: Some(2), ..none() }),
        (recreated, "the topic was deleted", LoadEffects { deletes_topic: true, ..none() }),
    ] {
        assert_eq!(case.compare().unplanned[0].to_string(), found);
        assert_eq!(case.listing(effects).compare(), Comparison::default(), "{found}");
    }
}

#[test]
fn client_explains_acknowledgements_but_no_loss_of_retained_or_held_data() {
    let signs: [fn(&mut Case); 3] = [
        |case| case.circumstances.had_clients = true,
        |case| (case.circumstances.unloaded, case.after.loaded) = (true, Loaded::Yes),
        |case| case.after.last = LastLedger::Closed { entries: 1, bytes: 1, closed_ms: NOW },
    ];
    for sign in signs {
        assert!(!Case::trim().moved(5, 9).freed(3).with(sign).stops());
        assert!(!Case::trim().without_cursors().with(sign).stops());
        assert_eq!(Case::trim().moved(5, 9).freed(4).with(sign).compare().unplanned, [Change::LedgersDeleted(vec![4])]);
    }
    assert!(Case::trim().freed(2).with(signs[0]).stops());
}

#[test]
fn nothing_is_attributed_to_an_action_on_a_loaded_topic() {
    assert!(!Case::joint_move(0).without_cursors().freed(5).with(|case| case.before.loaded = Loaded::Yes).stops());
}

#[test]
fn cursors_of_the_broker_may_advance_and_only_that_of_deduplication_may_go() {
    for kind in [CursorKind::Replicator, CursorKind::Compaction, CursorKind::Transaction, CursorKind::Dedup] {
        let case = Case::trim().cursors_were(|cursor| cursor.kind = kind).moved(5, 9).freed(3);
        assert!(!case.stops(), "{kind:?}");
        assert_eq!(case.without_cursors().stops(), kind != CursorKind::Dedup, "{kind:?}");
    }
}

#[test]
fn lower_bound_may_jump_to_the_true_position() {
    assert!(!Case::trim().cursors_were(|cursor| cursor.lower_bound = true).moved(4, 2).freed(3).stops());
}

#[test]
fn concurrent_action_explains_only_what_its_rule_allows() {
    for (action, after_move, after_deletion) in
        [(Action::Reclaim, false, true), (Action::Delete, false, false), (Action::Report, true, true)]
    {
        let case = Case { rules: vec![Rule { action, ..rule() }], ..Case::trim() }.moved(5, 9).freed(3);
        assert_eq!((case.stops(), case.without_cursors().stops()), (after_move, after_deletion), "{action:?}");
    }
    for (ttl_days, stops) in [(1, false), (30, true)] {
        let case =
            Case::trim().moved(3, 9).with(|case| present(&mut case.before.policies).ttl_s.value = ttl_days * 86_400);
        assert_eq!(case.stops(), stops, "{ttl_days}");
    }
}

#[test]
fn move_must_end_at_its_planned_position() {
    let case = Case::joint_move(0).with(|case| {
        // The load reveals that the last ledger has entries.
        case.before.last = LastLedger::omitted();
        let list = present(&mut case.after.ledgers);
        list.insert(2, LedgerInfo { id: 6, ..list[0].clone() });
    });
    assert!(case.stops());
    assert!(!case.moved(6, -1).stops());
}

#[test]
fn ledger_may_pass_retention_during_the_action_unless_a_rule_keeps_it() {
    let case = Case::joint_move(0).freed(4);
    assert!(case.stops());
    let later = Case { now_ms: NOW + 61_000, ..case };
    assert!(!later.stops());
    assert!(later.with(|case| case.rules[0].retention_s = Some(3 * 86_400)).stops());
}

#[test]
fn unreadable_metadata_is_reported_as_unknown() {
    let faults: [fn(&mut Case); 2] =
        [|case| case.after.cursors = Evidence::not_read(), |case| case.after.ledgers = Evidence::not_read()];
    for fault in faults {
        assert_eq!(Case::trim().with(fault).compare(), Comparison { incomplete: true, ..Comparison::default() });
    }
}
