//! A ledger id counter that a metadata migration has restarted.

use serde_json::{Value, json};
use trimtab_events::LEDGER_IDS_BEHIND;
use trimtab_tests::mock_broker::{MockBroker, MockLedger};
use trimtab_tests::now_ms;

use super::fixture::{DAY_MS, cursor, edit_topic, ledger_ids, node, start, stored_topics, subject, topic};
use crate::protections::cli::{actions, outcome};

const TOPICS: usize = 6;

/// Leaves a topic as a load with a restarted counter does.
fn misplace_ledger(broker: &MockBroker, number: usize) {
    edit_topic(broker, number, |topic| {
        topic.ledgers.last_mut().unwrap().closed_ms = Some(now_ms());
        topic.ledgers.insert(0, MockLedger { id: 5, entries: 0, closed_ms: None });
        topic.modified_ms = now_ms();
    });
}

#[test]
fn misplaced_ledger_stops_all_actions() {
    let (broker, cli) = start(TOPICS);
    // The counter is shared, so a namespace without a misplaced ledger is stopped too.
    broker.seed_topic("bank/accounts/due", 4);
    misplace_ledger(&broker, TOPICS - 1);
    let before = stored_topics(&broker);

    let planned = cli.expect_exit(4, &["plan", "-o", &cli.path("plan.json")]);
    let problems = planned.json()["problems"].to_string();
    assert!(problems.contains(LEDGER_IDS_BEHIND) && problems.contains(&subject(TOPICS - 1)), "{planned:?}");
    for stopped in [cli.apply(&[]).exits(3), cli.expect_exit(3, &["run", "--apply"])] {
        assert!(format!("{}{}", stopped.out, stopped.err).contains(LEDGER_IDS_BEHIND), "{stopped:?}");
    }
    assert_eq!(broker.count_requests("/trim"), 0);
    assert_eq!(stored_topics(&broker), before);
}

#[test]
fn low_counter_is_found_by_one_action_and_the_rest_are_skipped() {
    let (broker, cli) = start(TOPICS);
    broker.state().next_ledger_id = 5;
    let before = stored_topics(&broker);
    assert_eq!(actions(&cli.plan(&[])).len(), TOPICS);

    let applied = cli.apply(&[]).exits(4);
    let after = stored_topics(&broker);
    let (skipped, executed): (Vec<_>, Vec<_>) =
        (0..TOPICS).partition(|number| outcome(&applied, &subject(*number)) == "skipped/ledger-ids");
    assert_eq!((executed.len(), broker.count_requests("/trim")), (1, 1), "{applied:?}");
    for name in skipped.into_iter().map(topic) {
        assert_eq!(after[&name], before[&name], "{name}");
    }
    // The next process finds the ledger that the action has left.
    assert!(cli.expect_exit(4, &["plan"]).out.contains(LEDGER_IDS_BEHIND));
}

#[test]
fn healthy_counter_lets_all_actions_run() {
    let (broker, cli) = start(TOPICS);
    let before = stored_topics(&broker);
    cli.plan(&[]);
    assert_eq!(stored_topics(&broker), before);

    let applied = cli.apply(&[]).exits(0);
    for number in 0..TOPICS {
        assert_eq!(outcome(&applied, &subject(number)), "done");
        assert_eq!(ledger_ids(&broker, number)[0], before[&topic(number)].ledger_ids()[3]);
    }
    assert!(stored_topics(&broker).values().all(|topic| !topic.is_loaded));
}

fn open_change_events(broker: &MockBroker, id: i64, age_ms: i64, properties: Value) {
    let content = json!({ "ledgers": [{ "ledgerId": id }], "cursors": { "__compaction": cursor(id, properties) } });
    broker.answer("/__change_events/internal-info", 200, node(DAY_MS, age_ms, content));
}

#[test]
fn low_id_of_another_topic_prevents_the_first_action() {
    let (broker, cli) = start(2);
    cli.plan(&[]);
    open_change_events(&broker, 7, 0, json!({}));
    assert_eq!(outcome(&cli.apply(&[]), &subject(0)), "skipped/ledger-ids");
    assert!(cli.expect_exit(3, &["run", "--apply"]).err.contains(LEDGER_IDS_BEHIND));
    assert_eq!(broker.count_requests("/trim"), 0);
}

#[test]
fn low_id_that_may_be_old_stops_nothing() {
    for (age_ms, properties) in [(DAY_MS / 2, json!({})), (0, json!({ "CompactedTopicLedger": 6 }))] {
        let (broker, cli) = start(1);
        open_change_events(&broker, 7, age_ms, properties);
        cli.plan(&[]);
        let _ = cli.apply(&[]).exits(0);
    }
}

#[test]
fn migrated_topic_with_a_backlog_is_loaded_only_after_a_high_id_was_seen() {
    for (phase, created_ms) in [("COMPLETED", 60 * DAY_MS - 1000), ("NOT_STARTED", DAY_MS)] {
        let (broker, cli) = start(1);
        broker.answer("/migration/status", 200, json!({ "phase": phase }));
        let closed = |id| json!({ "ledgerId": id, "entries": 10, "size": 1000, "timestamp": now_ms() - 60 * DAY_MS });
        let content = json!({
            "ledgers": [closed(1000), closed(1001), closed(1002), { "ledgerId": 1003 }],
            "cursors": { "billing": cursor(1001, json!({})) },
        });
        broker.answer("/t0/internal-info", 200, node(created_ms, created_ms, content));
        // The fixed metadata would never show the trim.
        broker.fail("/trim", 412, 1);
        cli.plan(&[]);
        assert_eq!(outcome(&cli.apply(&[]), &subject(0)), "skipped/ledger-ids", "{phase}");
        assert_eq!(broker.count_requests("/trim"), 0);

        open_change_events(&broker, 2000, 0, json!({}));
        let applied = cli.apply(&[]);
        assert_eq!(broker.count_requests("/trim"), 1, "{applied:?}");
    }
}
