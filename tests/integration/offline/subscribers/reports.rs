//! Pulsar subscriptions and topics that are reported instead of acted on, and very long ledger lists.

use trimtab_events::{
    Accounting, CHANGE_EVENTS_OPEN, Candidate, Cursor, CursorDetail, CursorKind, DELAYED_SUFFIX, Decision, Evidence,
    LastLedger, LedgerCandidate, LedgerInfo, Loaded, Offload, Policies, Retention, ScanRef, TopicClass, Verdict,
};
use trimtab_policy::{
    Action, Context, Policy, PolicyConfig, Rule, account, check, check_any, check_subscriber, condense, decide,
    decide_any,
};

use super::builders::*;

const SUB: CursorKind = CursorKind::Subscription;
const CONTEXT: Context<'static> =
    Context { scan: ScanRef { id: uuid::Uuid::nil(), fence: 0 }, target: "a", now_ms: NOW };

fn policy(rules: Vec<Rule>) -> Policy {
    Policy::new(PolicyConfig { rules, ..PolicyConfig::default() }, "test").unwrap()
}

fn unloaded(cursors: &[(&str, CursorKind, i64, i64)]) -> LedgerCandidate {
    let last = LastLedger::Closed { entries: 0, bytes: 0, closed_ms: NOW - DAY };
    LedgerCandidate { last, loaded: Loaded::No, ..topic(cursors) }
}

fn policies(topic: &mut LedgerCandidate) -> &mut Policies {
    let Evidence::Present(policies) = &mut topic.policies else { panic!("no policies") };
    policies
}

fn first_cursor(topic: &mut LedgerCandidate) -> &mut Cursor {
    let Evidence::Present(cursors) = &mut topic.cursors else { panic!("no cursors") };
    &mut cursors[0]
}

fn evaluate(topic: LedgerCandidate) -> (Decision, Accounting) {
    let (policy, candidate, mut total) = (policy(vec![]), Candidate::Ledger(topic.into()), Accounting::default());
    let mut decisions = decide_any(&candidate, &policy, &CONTEXT);
    account(&mut total, &candidate, &decisions, &policy, &CONTEXT);
    (decisions.remove(0), total)
}

#[test]
fn unknown_expiration_allows_only_overriding_rules() {
    for (why, overrides, expected) in
        [(CHANGE_EVENTS_OPEN, false, "skip"), (CHANGE_EVENTS_OPEN, true, "consume"), ("unreadable", true, "skip")]
    {
        let mut topic = unloaded(&[("old", SUB, 1, -1)]);
        policies(&mut topic).topic_level_unknown = Some(why.to_owned());
        let log = pulsar(topic, vec![subscriber("old", 9 * DAY)]);
        assert_eq!(verdicts(&log, vec![Rule { overrides, ..rule() }]), [expected]);
    }
}

#[test]
fn delayed_messages_survive_moves_and_overriding_ttl() {
    let plain = unloaded(&[("old", SUB, 1, -1)]);
    let (mut delayed, progress) = (plain.clone(), format!("7.0{DELAYED_SUFFIX}"));
    first_cursor(&mut delayed).detail =
        Some(CursorDetail { seen: seen(0), progress, replicated: false, idle_since_ms: 0, told: None });
    let log = |topic: &LedgerCandidate| pulsar(topic.clone(), vec![subscriber("old", 9 * DAY)]);
    for action in [Action::Reclaim, Action::Delete] {
        let rules = || vec![Rule { action, overrides: true, ..rule() }];
        assert_eq!(verdicts(&log(&delayed), rules()), ["report"]);
        assert!(check_subscriber(&decide_checked(&log(&plain), rules())[0], &log(&delayed), NOW).is_err());
    }
    let ttl = policy(vec![Rule { ttl_s: Some(60), overrides: true, ..Rule::default() }]);
    let expiry = decide(&plain, &ttl, &CONTEXT);
    assert_eq!((expiry.verdict, decide(&delayed, &ttl, &CONTEXT).verdict), (Verdict::ExpireThenTrim, Verdict::Blocked));
    assert!(check(&expiry, &plain, NOW).is_ok() && check(&expiry, &delayed, NOW).is_err());
}

#[test]
fn loaded_topic_names_the_abandoned_subscription() {
    let mut topic = topic(&[("active", SUB, 1, -1), ("abandoned", SUB, 2, 3)]);
    (topic.last, topic.loaded) = (LastLedger::Open, Loaded::Yes);
    let Evidence::Present(cursors) = &mut topic.cursors else { panic!("no cursors") };
    (cursors[0].lower_bound, cursors[1].modified_ms) = (true, NOW);
    let (decision, total) = evaluate(topic);
    let holder = decision.holder.unwrap();
    assert_eq!((decision.verdict, &*holder.cursor, holder.since_ms), (Verdict::Skip, "abandoned", NOW - 4 * DAY));
    assert_eq!((total.held_bytes, total.retained_past_retention["loaded"]), (400, 100));
}

#[test]
fn next_step_suits_the_cursor() {
    let says = |topic| evaluate(topic).0.reasons.last().unwrap().says.clone();
    let mut topic = unloaded(&[("pulsar.repl.west", CursorKind::Replicator, 1, -1)]);
    assert!(says(topic.clone()).contains("to be loaded"));
    topic.loaded = Loaded::Yes;
    assert!(!says(topic).contains("to be loaded"));

    let mut topic = unloaded(&[("s", CursorKind::Subscription, 1, -1)]);
    assert!(says(topic.clone()).contains("stale_after"));
    let Evidence::Present(cursors) = &mut topic.cursors else { panic!("no cursors") };
    cursors[0].detail = Some(trimtab_events::CursorDetail {
        seen: topic.seen,
        progress: String::new(),
        replicated: true,
        idle_since_ms: 0,
        told: None,
    });
    let advice = says(topic);
    assert!(advice.contains("another cluster") && !advice.contains("stale_after"), "{advice}");
}

#[test]
fn deduplication_cursor_is_diagnosed() {
    let (decision, _) = evaluate(unloaded(&[("pulsar.dedup", CursorKind::Dedup, 1, -1)]));
    assert_eq!(decision.verdict, Verdict::Blocked);
    assert!(["deduplication is disabled", "--ask-brokers"].iter().all(|part| decision.reasons[0].says.contains(part)));
}

#[test]
fn segment_is_reported_with_its_due_bytes() {
    let subject = "segment://t/n/x/0000-ffff-0".to_owned();
    let mut segment = LedgerCandidate { subject, class: TopicClass::UnknownName, ..unloaded(&[]) };
    for (days, verdict, due) in [(2, Verdict::Report, 300), (9, Verdict::Keep, 0)] {
        policies(&mut segment).retention.value = Retention { minutes: days * 1440, mib: -1 };
        let (decision, total) = evaluate(segment.clone());
        assert_eq!((decision.verdict, total.not_evaluated_bytes, total.retained_bytes), (verdict, due, 500 - due));
    }
}

/// One ledger per minute. Some are empty, and the older ones are offloaded.
fn long_topic(cursor: i64, minutes: i64, mib: i64, ttl_s: i64) -> LedgerCandidate {
    let info = |id: i64| LedgerInfo {
        id,
        entries: Some(id % 7),
        bytes: Some(id % 7 * 1000),
        closed_ms: NOW - (20_000 - id) * 60_000,
        offload: (id < 18_000).then_some(Offload {
            complete: true,
            bookkeeper_deleted: false,
            offloaded_ms: NOW - DAY,
        }),
    };
    let mut topic = unloaded(&[("old", SUB, cursor, -1)]);
    topic.ledgers = Evidence::Present((1..20_000).map(info).collect());
    let set = policies(&mut topic);
    (set.retention.value, set.ttl_s.value, set.offload_deletion_lag_ms) = (Retention { minutes, mib }, ttl_s, 0);
    topic
}

#[test]
fn condensed_topic_has_the_same_boundary_and_size() {
    let policy = policy(vec![Rule { retention_s: Some(60_000), ..rule() }]);
    let topics = [(19_000, 9000, -1, 0), (19_000, -1, 20, 0), (9000, 0, 0, 0), (3000, 0, 0, 400_000), (1, -1, -1, 0)];
    let topics =
        topics.map(|(cursor, minutes, mib, ttl_s)| Candidate::Ledger(long_topic(cursor, minutes, mib, ttl_s).into()));
    let stale = pulsar(long_topic(3000, 9000, -1, 0), vec![subscriber("old", 9 * DAY)]);
    for complete in topics.into_iter().chain([Candidate::Subscriber(stale.into())]) {
        let condensed = condense(complete.clone(), &policy, &CONTEXT).unwrap();
        assert!(serde_json::to_vec(&condensed).unwrap().len() < 300_000);
        let [all, part] = [complete, condensed].map(|candidate| {
            let decision = decide_any(&candidate, &policy, &CONTEXT).remove(0);
            assert!(decision.verdict.acts() && check_any(&decision, &candidate, &policy, NOW).is_ok());
            (decision.verdict, decision.ledgers.last().copied(), decision.bytes, decision.consume.map(|one| one.to))
        });
        assert_eq!(all, part);
    }
}
