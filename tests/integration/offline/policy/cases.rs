//! Topic states reported from production clusters, with the expected decisions and reasons.

use trimtab_events::{
    Cursor, CursorKind, Decision, Evidence, LastLedger, LedgerCandidate, LedgerInfo, Level, Loaded, Partition,
    Policies, Position, Retention, Seen, Setting, TopicClass, Verdict,
};
use trimtab_policy::{Policy, PolicyConfig, Rule, check, decide};
use trimtab_targets::pulsar::TopicName;

use super::generators::{DAY, MIB, NOW};
use super::{context, decide_with_rules};

const WEEK_MINUTES: i64 = 7 * 24 * 60;

pub fn ledger(id: i64, entries: i64, bytes: i64, age_ms: i64) -> LedgerInfo {
    LedgerInfo { id, entries: Some(entries), bytes: Some(bytes), closed_ms: NOW - age_ms, offload: None }
}

pub fn last(id: i64) -> LedgerInfo {
    LedgerInfo { id, entries: None, bytes: None, closed_ms: 0, offload: None }
}

fn closed(entries: i64, bytes: i64, age_ms: i64) -> LastLedger {
    LastLedger::Closed { entries, bytes, closed_ms: NOW - age_ms }
}

/// An unloaded topic without cursors, retention or TTL.
pub fn topic(ledgers: &[LedgerInfo], last: LastLedger) -> LedgerCandidate {
    LedgerCandidate {
        subject: "persistent://t/n/x".to_owned(),
        class: TopicClass::User,
        seen: Seen { version: 1, created_zxid: 1, modified_zxid: 2, modified_ms: NOW - 30 * DAY },
        partition: Partition::None,
        ledgers: Evidence::Present(ledgers.to_vec()),
        last,
        loaded: Loaded::No,
        cursors: Evidence::Absent,
        terminated: false,
        shadow: false,
        policies: limits(0, 0, 0),
    }
}

pub fn limits(minutes: i64, mib: i64, ttl_s: i64) -> Evidence<Policies> {
    Evidence::Present(Policies {
        deleted: false,
        retention: Setting { value: Retention { minutes, mib }, level: Level::Namespace },
        ttl_s: Setting { value: ttl_s, level: Level::Namespace },
        offload_deletion_lag_ms: -1,
        subscription_expiration_minutes: None,
        topic_level_unknown: None,
    })
}

pub fn cursors(all: &[(&str, CursorKind, i64, i64)]) -> Evidence<Vec<Cursor>> {
    let cursor = |(name, kind, ledger, entry): &(&str, CursorKind, i64, i64)| Cursor {
        name: (*name).to_owned(),
        kind: *kind,
        mark_delete: Evidence::Present(Position { ledger: *ledger, entry: *entry }),
        lower_bound: false,
        modified_ms: NOW - 30 * DAY,
        last_active_ms: 0,
        detail: None,
    };
    Evidence::Present(all.iter().map(cursor).collect())
}

fn summarize(decision: &Decision) -> String {
    let reasons: Vec<String> = decision.reasons.iter().map(|r| format!("{}: {}", r.rule, r.says)).collect();
    format!("{} {:?} {} bytes | {}", decision.verdict, decision.ledgers, decision.bytes, reasons.join("; "))
}

pub fn decide_with_defaults(topic: &LedgerCandidate) -> Decision {
    let decision = decide(topic, &Policy::new(PolicyConfig::default(), "test").unwrap(), &context(NOW));
    check(&decision, topic, NOW).unwrap();
    decision
}

const SUB: CursorKind = CursorKind::Subscription;

#[test]
fn compaction_and_replication_cursors_are_not_moved() {
    let list = [ledger(1, 10, MIB, 9 * DAY), ledger(2, 10, MIB, 8 * DAY), last(3)];
    let both = [("__compaction", CursorKind::Compaction, 1, 0), ("pulsar.repl.b", CursorKind::Replicator, 1, 0)];
    for protected in both {
        let mut topic = topic(&list, closed(10, MIB, DAY));
        (topic.cursors, topic.policies) = (cursors(&[protected, ("s", SUB, 1, -1)]), limits(0, 0, 3600));
        let decision = decide_with_defaults(&topic);
        assert_eq!((decision.verdict, decision.holder.unwrap().bytes), (Verdict::Blocked, 3 * MIB), "{protected:?}");
        // Only the data that the subscription alone holds is expired.
        topic.cursors = cursors(&[(protected.0, protected.1, 2, -1), ("s", SUB, 1, -1)]);
        let decision = decide_with_defaults(&topic);
        assert_eq!((decision.verdict, decision.ledgers.as_slice()), (Verdict::ExpireThenTrim, &[1][..]));
        assert_eq!(decision.expire.iter().map(|e| e.subscription.as_str()).collect::<Vec<_>>(), ["s"]);
    }
}

/// A reader's cursor is not stored, so it holds nothing back.
#[test]
fn retention_alone_decides_without_durable_cursors() {
    let mut topic = topic(&[ledger(1, 10, MIB, 9 * DAY), ledger(2, 10, MIB, DAY), last(3)], closed(10, MIB, DAY));
    topic.policies = limits(WEEK_MINUTES, -1, 0);
    insta::assert_snapshot!(summarize(&decide_with_defaults(&topic)), @"trim [1] 1048576 bytes | retention: ledgers are past the time or size limit, and no cursor holds them (namespace retention: 7 days)");
}

#[test]
fn system_topics_are_skipped() {
    for path in [
        "pulsar/c/127.0.0.1:8080/persistent/healthcheck",
        "t/n/persistent/__change_events",
        "t/n/persistent/__transaction_buffer_snapshot",
        "t/n/persistent/x-s__transaction_pending_ack",
        "pulsar/system/persistent/__transaction_log_0",
    ] {
        let name = TopicName::of_managed_ledger(path).unwrap();
        let plain = topic(&[ledger(1, 10, MIB, 9 * DAY), last(2)], closed(10, MIB, 8 * DAY));
        let topic = LedgerCandidate { subject: name.subject(), class: name.class, ..plain };
        let decision = decide_with_defaults(&topic);
        assert_eq!((decision.verdict, &*decision.reasons[0].rule), (Verdict::Skip, "system-topic"), "{path}");
    }
}

#[test]
fn unloaded_topic_is_trimmed_by_retention() {
    let mut topic = topic(&[ledger(10, 5, MIB, 9 * DAY), ledger(11, 5, MIB, 8 * DAY), last(12)], LastLedger::Open);
    (topic.cursors, topic.policies) = (cursors(&[("s", SUB, 12, -1)]), limits(WEEK_MINUTES, -1, 0));
    topic.loaded = Loaded::LeftOver;
    insta::assert_snapshot!(summarize(&decide_with_defaults(&topic)), @"trim [10, 11] 2097152 bytes | retention: ledgers are past the time or size limit, and no cursor holds them (namespace retention: 7 days)");
    topic.loaded = Loaded::Yes;
    insta::assert_snapshot!(summarize(&decide_with_defaults(&topic)), @"skip [] 0 bytes | loaded: a broker has the topic open and applies retention itself");
}

#[test]
fn cursor_on_the_last_entry_of_a_closed_ledger_has_passed_it() {
    let mut topic = topic(&[ledger(3, 100, MIB, DAY), last(4)], closed(0, 0, DAY));
    topic.cursors = cursors(&[("a", SUB, 3, 99), ("b", SUB, 3, 99)]);
    insta::assert_snapshot!(summarize(&decide_with_defaults(&topic)), @"trim [3] 1048576 bytes | retention: ledgers are past the time or size limit, and no cursor holds them (namespace retention: 0)");
    topic.cursors = cursors(&[("a", SUB, 3, 99), ("b", SUB, 3, 98)]);
    insta::assert_snapshot!(summarize(&decide_with_defaults(&topic)), @r#"blocked [] 0 bytes | cursor: 1 ledger is past retention (namespace retention: 0), but cursor "b" has acknowledged only up to entry 98 of ledger 3; if the subscription is abandoned, a rule with stale_after can move it"#);
}

#[test]
fn open_ledger_is_not_freed_before_a_rollover() {
    let mut topic = topic(&[last(1)], LastLedger::Open);
    (topic.loaded, topic.cursors) = (Loaded::LeftOver, cursors(&[("s", SUB, 1, 75_561)]));
    insta::assert_snapshot!(summarize(&decide_with_defaults(&topic)), @"keep [] 0 bytes | retention: no ledger is past the time or size limit (namespace retention: 0); a failed broker left the last ledger open, and it must roll over first");
    // Once BookKeeper shows the ledger as closed, its size comes from BookKeeper, because the list has none.
    (topic.last, topic.loaded) = (closed(75_562, 8_400 * MIB, 30 * DAY), Loaded::No);
    insta::assert_snapshot!(summarize(&decide_with_defaults(&topic)), @"trim [1] 8808038400 bytes | retention: ledgers are past the time or size limit, and no cursor holds them (namespace retention: 0)");
}

#[test]
fn size_retention_leaves_at_least_the_limit() {
    let list: Vec<LedgerInfo> = (1..=10).map(|id| ledger(id, 10, MIB, DAY)).chain([last(11)]).collect();
    let mut topic = topic(&list, closed(0, 0, DAY));
    topic.policies = limits(-1, 5, 0);
    assert_eq!(decide_with_defaults(&topic).ledgers, [1, 2, 3, 4, 5]);
    topic.policies = limits(-1, 10, 0);
    assert_eq!(decide_with_defaults(&topic).verdict, Verdict::Keep);
}

#[test]
fn more_data_makes_size_retention_due() {
    let mut topic = topic(&[ledger(1, 10, MIB, DAY), last(2)], closed(1, MIB, DAY));
    topic.policies = limits(-1, 2, 0);
    assert_eq!(decide_with_defaults(&topic).verdict, Verdict::Keep);
    topic.last = closed(1, 2 * MIB, DAY);
    assert_eq!(decide_with_defaults(&topic).ledgers, [1]);
}

#[test]
fn close_time_of_zero_is_unknown() {
    let mut topic = topic(&[ledger(1, 10, MIB, 3 * DAY), last(2)], closed(10, MIB, 3600));
    (topic.cursors, topic.policies) = (cursors(&[("s", SUB, 1, -1)]), limits(0, 0, 86_400));
    let decision = decide_with_defaults(&topic);
    assert_eq!((decision.verdict, decision.ledgers.as_slice()), (Verdict::ExpireThenTrim, &[1][..]));
    // The same applies to an invalid close time in the middle of the list.
    for invalid in [0, -1, NOW + 1, NOW + 400 * DAY, i64::MAX, i64::MIN] {
        let middle = LedgerInfo { closed_ms: invalid, ..ledger(1, 10, MIB, 0) };
        topic.ledgers = Evidence::Present(vec![middle.clone(), ledger(2, 10, MIB, 3 * DAY), last(3)]);
        assert_eq!(decide_with_defaults(&topic).verdict, Verdict::Blocked, "expiry, {invalid}");
        let aged = LedgerCandidate { cursors: Evidence::Absent, policies: limits(60, -1, 0), ..topic.clone() };
        assert_eq!(decide_with_defaults(&aged).verdict, Verdict::Keep, "retention, {invalid}");
    }
}

#[test]
fn either_retention_limit_frees_a_ledger() {
    let list: Vec<LedgerInfo> = (1..=7).map(|id| ledger(id, 10, MIB, (10 - id) * DAY)).chain([last(8)]).collect();
    let mut table = String::new();
    for minutes in [0, -1, WEEK_MINUTES] {
        for mib in [0, -1, 5] {
            let topic = LedgerCandidate { policies: limits(minutes, mib, 0), ..topic(&list, closed(10, MIB, DAY)) };
            let decision = decide_with_defaults(&topic);
            table += &format!("{minutes:>5} min {mib:>2} MiB: {} {:?}\n", decision.verdict, decision.ledgers);
        }
    }
    insta::assert_snapshot!(table, @r"
        0 min  0 MiB: trim [1, 2, 3, 4, 5, 6, 7, 8]
        0 min -1 MiB: trim [1, 2, 3, 4, 5, 6, 7, 8]
        0 min  5 MiB: trim [1, 2, 3, 4, 5, 6, 7, 8]
       -1 min  0 MiB: trim [1, 2, 3, 4, 5, 6, 7, 8]
       -1 min -1 MiB: keep []
       -1 min  5 MiB: trim [1, 2, 3]
    10080 min  0 MiB: trim [1, 2, 3, 4, 5, 6, 7, 8]
    10080 min -1 MiB: trim [1, 2]
    10080 min  5 MiB: trim [1, 2, 3]
    ");
}

#[test]
fn empty_last_ledger_does_not_block_expiry() {
    let mut topic = topic(&[ledger(1, 1000, MIB, 3 * DAY), last(2)], closed(0, 0, 3 * DAY));
    (topic.cursors, topic.policies) = (cursors(&[("s", SUB, 1, 10)]), limits(0, 0, 86_400));
    let decision = decide_with_defaults(&topic);
    insta::assert_snapshot!(summarize(&decision), @"expire-then-trim [1] 1048576 bytes | ttl: expiring messages older than 1 day lets a trim free these ledgers (namespace retention: 0, namespace TTL: 1 day)");
    assert_eq!((decision.expire.len(), decision.dropped_by_load), (1, vec![2]));
}

#[test]
fn decision_names_the_cursor_that_holds_the_data() {
    let list: Vec<LedgerInfo> = (5..40).map(|id| ledger(id, 10, MIB, 9 * DAY)).chain([last(40)]).collect();
    let mut topic = topic(&list, closed(0, 0, DAY));
    topic.cursors = cursors(&[("fast", SUB, 39, 9), ("stuck", SUB, 5, 3), ("slow", SUB, 20, -1)]);
    let decision = decide_with_defaults(&topic);
    assert_eq!(decision.verdict, Verdict::Blocked);
    insta::assert_json_snapshot!(decision.holder, @r#"
    {
      "cursor": "stuck",
      "position": {
        "ledger": 5,
        "entry": 3
      },
      "bytes": 36700160,
      "since_ms": 1797408000000
    }
    "#);
    // The cursor is also named when the topic can be trimmed up to it.
    topic.cursors = cursors(&[("fast", SUB, 39, 9), ("stuck", SUB, 20, 3)]);
    let decision = decide_with_defaults(&topic);
    let holder = decision.holder.unwrap();
    assert_eq!((decision.verdict, holder.cursor.as_str(), holder.bytes), (Verdict::Trim, "stuck", 20 * MIB));
}

#[test]
fn topic_names_are_normalised_and_unknown_forms_are_skipped() {
    let of = |path: &str| {
        let name = TopicName::of_managed_ledger(path).unwrap();
        let partition = match name.partition {
            Some(index) => Partition::Of { index, count: Evidence::Present(2) },
            None => Partition::None,
        };
        let plain = topic(&[ledger(1, 10, MIB, 9 * DAY), last(2)], closed(10, MIB, 8 * DAY));
        let topic = LedgerCandidate { subject: name.subject(), class: name.class, partition, ..plain };
        format!("{path} is {}: {}\n", name.subject(), decide_with_defaults(&topic).verdict)
    };
    let paths = [
        "t/n/persistent/a%2Fb",
        "t/n/persistent/a%2fb",
        "t/c/n/persistent/x",
        "t/n/persistent/a-partition-1-b",
        "t/n/persistent/a-partition-1",
        "t/n/persistent/a-partition-2",
        "t/n/persistent/a-partition-01",
    ];
    insta::assert_snapshot!(paths.map(of).concat(), @r"
    t/n/persistent/a%2Fb is persistent://t/n/a/b: trim
    t/n/persistent/a%2fb is persistent://t/n/a%2fb: skip
    t/c/n/persistent/x is persistent://t/c/n/x: skip
    t/n/persistent/a-partition-1-b is persistent://t/n/a-partition-1-b: trim
    t/n/persistent/a-partition-1 is persistent://t/n/a-partition-1: trim
    t/n/persistent/a-partition-2 is persistent://t/n/a-partition-2: report
    t/n/persistent/a-partition-01 is persistent://t/n/a-partition-01: trim
    ");
}

#[test]
fn dead_letter_and_retry_topics_are_protected_by_default() {
    for local in ["orders-sub-DLQ", "orders-sub-RETRY", "orders-sub-DLQ-partition-0"] {
        let mut topic = topic(&[ledger(1, 10, MIB, 9 * DAY), last(2)], closed(10, MIB, 8 * DAY));
        topic.subject = format!("persistent://t/n/{local}");
        if local.ends_with("-0") {
            topic.partition = Partition::Of { index: 0, count: Evidence::Present(1) };
        }
        let decision = decide_with_defaults(&topic);
        assert_eq!((decision.verdict, &*decision.reasons[0].rule), (Verdict::Keep, "protected"), "{local}");
        // A configured `protect` list replaces the default patterns.
        assert_eq!(decide_with_rules(&topic, vec![], NOW).verdict, Verdict::Trim, "{local}");
    }
}

/// The policy obeys such a rule, and only the safety limits outside it stop the run. The rule needs `override`, moves
/// no protected cursor, and causes only expiry that is visible in the plan.
#[test]
fn zero_ttl_needs_override_and_spares_protected_cursors() {
    let mut topic = topic(&[ledger(1, 10, MIB, 9 * DAY), ledger(2, 10, MIB, DAY), last(3)], closed(0, 0, DAY));
    topic.cursors = cursors(&[("s", SUB, 1, -1)]);
    let zero = |overrides| vec![Rule { ttl_s: Some(0), overrides, ..Rule::default() }];
    assert_eq!(decide_with_rules(&topic, zero(false), NOW).verdict, Verdict::Blocked);
    insta::assert_snapshot!(summarize(&decide_with_rules(&topic, zero(true), NOW)), @"expire-then-trim [1, 2] 2097152 bytes | ttl: expiring messages older than 1 second, as a rule specifies, lets a trim free these ledgers (namespace retention: 0)");
    topic.cursors = cursors(&[("s", SUB, 1, -1), ("pulsar.repl.b", CursorKind::Replicator, 1, -1)]);
    assert_eq!(decide_with_rules(&topic, zero(true), NOW).verdict, Verdict::Blocked);
    assert!(
        Policy::new(
            PolicyConfig { rules: vec![Rule { ttl_s: Some(-1), ..Rule::default() }], ..PolicyConfig::default() },
            ""
        )
        .is_err()
    );
}

/// Combines a wrong worker clock with wrong metadata times. Only a clock that is ahead frees more, and a worker with a
/// correct clock rejects those decisions.
#[test]
fn only_a_clock_that_is_ahead_frees_more() {
    let times = [NOW - 8 * DAY, 0, -1, NOW + 400 * DAY, i64::MAX, i64::MIN];
    let mut table = String::new();
    for (name, now) in
        [("right", NOW), ("1 d behind", NOW - DAY), ("1 d ahead", NOW + DAY), ("400 d ahead", NOW + 400 * DAY)]
    {
        for closed_ms in times {
            let first = LedgerInfo { closed_ms, ..ledger(1, 10, MIB, 0) };
            let mut topic = topic(
                &[first, ledger(2, 10, MIB, 13 * DAY / 2), ledger(3, 10, MIB, DAY / 2), last(4)],
                closed(10, MIB, 0),
            );
            topic.policies = limits(WEEK_MINUTES, -1, 0);
            let decision = decide_with_rules(&topic, vec![], now);
            let written = if closed_ms == times[0] {
                "8 d ago".to_owned()
            } else if closed_ms > NOW {
                "in the future".to_owned()
            } else {
                format!("{}", closed_ms.max(-2))
            };
            table += &format!("clock {name}, closed {written}: {:?}\n", decision.ledgers);
            if now > NOW && decision.verdict.acts() {
                assert!(
                    check(&decision, &topic, NOW).is_err(),
                    "a correct clock must reject the decision as too early"
                );
            }
        }
    }
    insta::assert_snapshot!(table, @r"
    clock right, closed 8 d ago: [1]
    clock right, closed 0: []
    clock right, closed -1: []
    clock right, closed in the future: []
    clock right, closed in the future: []
    clock right, closed -2: []
    clock 1 d behind, closed 8 d ago: []
    clock 1 d behind, closed 0: []
    clock 1 d behind, closed -1: []
    clock 1 d behind, closed in the future: []
    clock 1 d behind, closed in the future: []
    clock 1 d behind, closed -2: []
    clock 1 d ahead, closed 8 d ago: [1, 2]
    clock 1 d ahead, closed 0: []
    clock 1 d ahead, closed -1: []
    clock 1 d ahead, closed in the future: []
    clock 1 d ahead, closed in the future: []
    clock 1 d ahead, closed -2: []
    clock 400 d ahead, closed 8 d ago: [1, 2, 3]
    clock 400 d ahead, closed 0: []
    clock 400 d ahead, closed -1: []
    clock 400 d ahead, closed in the future: []
    clock 400 d ahead, closed in the future: []
    clock 400 d ahead, closed -2: []
    ");
}

#[test]
fn topic_that_was_terminated_on_an_empty_ledger_loses_its_last_data() {
    let list = [ledger(10, 10, MIB, 60 * DAY), ledger(11, 10, MIB, 10 * DAY), last(12)];
    let rule = Rule { retention_s: Some(30 * 86_400), ..Rule::default() };
    let policy = Policy::new(PolicyConfig { rules: vec![rule], ..PolicyConfig::default() }, "test").unwrap();
    for end in [closed(0, 0, DAY), closed(10, MIB, DAY), LastLedger::Missing, LastLedger::omitted()] {
        let topic = LedgerCandidate { terminated: true, ..topic(&list, end) };
        assert_eq!(decide_with_defaults(&topic).ledgers, [10, 11], "{:?}", topic.last);
        assert_eq!(decide(&topic, &policy, &context(NOW)).verdict, Verdict::Keep, "{:?}", topic.last);
    }
}
