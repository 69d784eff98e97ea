//! Settings that keep data apply to every action, in the rules and in the independent check.

use trimtab_events::*;
use trimtab_policy::{Action, Context, Policy, PolicyConfig, Protect, Rule, check_any, decide_any};

use super::builders::{self, DAY, NOW};

fn policy(rules: &[Rule]) -> Policy {
    Policy::new(PolicyConfig { rules: rules.to_vec(), ..PolicyConfig::default() }, "test").unwrap()
}

fn decide(candidate: &Candidate, rules: &[Rule]) -> Decision {
    let context = Context { scan: ScanRef { id: uuid::Uuid::nil(), fence: 0 }, target: "a", now_ms: NOW };
    let decision = decide_any(candidate, &policy(rules), &context).remove(0);
    check_any(&decision, candidate, &policy(rules), NOW).unwrap();
    decision
}

fn topic(cursor_ledger: i64) -> LedgerCandidate {
    let last = LastLedger::Closed { entries: 0, bytes: 0, closed_ms: NOW - DAY };
    LedgerCandidate {
        last,
        loaded: Loaded::No,
        ..builders::topic(&[("s", CursorKind::Subscription, cursor_ledger, -1)])
    }
}

/// A stale subscriber of Pulsar, JetStream and Hedwig.
fn logs() -> [Candidate; 3] {
    let stale = || vec![builders::subscriber("s", 9 * DAY)];
    let mut log = builders::stream(vec![("s", builders::consumer(0, 1_000), 9)]);
    if let Log::JetStream(stream) = &mut log.log {
        stream.aged = Some(Aged { age_s: 300_000, first_younger: 401 });
    }
    let hedwig = builders::hedwig(&[(1, Some(100)), (2, None)], &[(0, 0)], stale());
    [builders::pulsar(topic(1), stale()), log, hedwig].map(|log| Candidate::Subscriber(Box::new(log)))
}

fn deleting() -> Rule {
    Rule { ttl_s: Some(60), overrides: true, allow_unguarded: true, ..builders::rule() }
}

fn matching(glob: &str, rule: Rule) -> Rule {
    Rule { topics: vec![glob.to_owned()], ..rule }
}

fn protecting() -> Rule {
    Rule { protect: Some(Protect { by: "legal".into(), until_ms: None }), ..Rule::default() }
}

#[test]
fn rules_and_check_each_refuse_an_action_on_kept_data() {
    let topics = [1, 6].map(|at| Candidate::Ledger(Box::new(topic(at))));
    for candidate in topics.into_iter().chain(logs()) {
        let action = decide(&candidate, &[deleting()]);
        assert!(action.verdict.acts(), "{action:?}");
        for rules in [
            vec![deleting(), matching(candidate.subject(), protecting())],
            vec![Rule { retention_s: Some(365 * 86_400), ..deleting() }],
            vec![matching(candidate.subject(), Rule { retention_bytes: Some(1 << 30), ..Rule::default() }), deleting()],
        ] {
            assert!(!decide(&candidate, &rules).verdict.acts(), "{action:?} {rules:?}");
            assert!(check_any(&action, &candidate, &policy(&rules), NOW).is_err(), "{action:?} {rules:?}");
        }
    }
}

#[test]
fn retention_limits_a_move_and_postpones_a_deletion() {
    let [pulsar, stream, _] = logs();
    for (candidate, retention_s, retention_bytes, to) in [
        (&pulsar, Some(300_000), None, Position { ledger: 2, entry: 9 }),
        (&pulsar, None, Some(200), Position { ledger: 3, entry: 9 }),
        (&stream, Some(300_000), None, Position::of_sequence(400)),
        (&stream, None, Some(90_000), Position::of_sequence(10)),
    ] {
        let stale = Rule { subscriptions: vec!["**".into()], ..deleting() };
        let limits = Rule { retention_s, retention_bytes, ..Rule::default() };
        assert_eq!(decide(candidate, &[stale.clone(), limits.clone()]).consume.unwrap().to, to);
        assert_eq!(decide(candidate, &[Rule { action: Action::Delete, ..stale }, limits]).verdict, Verdict::Keep);
    }
}

#[test]
fn deleting_rule_matches_only_its_exact_pattern() {
    let candidate = Candidate::Ledger(Box::new(topic(1)));
    assert_eq!(decide(&candidate, &[matching("t/n/*", deleting())]).verdict, Verdict::ExpireThenTrim);
    for spelling in ["persistent://t/n/*", "t/n", "t/*", "t", " t/n/*"] {
        assert_eq!(decide(&candidate, &[matching(spelling, deleting())]).verdict, Verdict::Blocked, "{spelling}");
    }
}

#[test]
fn rule_ttl_spares_replicated_and_kept_subscriptions() {
    let keep = Rule { subscriptions: vec!["s".into()], action: Action::Keep, ..Rule::default() };
    assert_eq!(decide(&Candidate::Ledger(Box::new(topic(1))), &[keep, deleting()]).verdict, Verdict::Blocked);
    let mut topic = topic(1);
    if let Evidence::Present(cursors) = &mut topic.cursors {
        let (seen, progress) = (builders::seen(0), String::new());
        cursors[0].detail = Some(CursorDetail { seen, progress, replicated: true, idle_since_ms: 0, told: None });
    }
    assert_eq!(decide(&Candidate::Ledger(Box::new(topic)), &[deleting()]).verdict, Verdict::Blocked);
}

#[test]
fn lint_reports_only_unreachable_rules() {
    let warnings = |first: &str, second: Rule| policy(&[matching(first, deleting()), second]).lint(&["a"]).len();
    for (first, second, expected) in [
        ("**", "t/n/*", 1),
        ("t/**", "t/n/**", 1),
        ("t/*/*", "t/n/x*", 1),
        ("t/n/*", "t/**", 0),
        ("t/n/?", "t/n/*", 0),
        ("u/**", "persistent://t/n/*", 1),
    ] {
        assert_eq!(warnings(first, matching(second, deleting())), expected, "{first} before {second}");
    }
    assert_eq!(warnings("**", protecting()), 0);
    assert_eq!(warnings("**", Rule { target: Some("typo".into()), ..protecting() }), 1);
}
