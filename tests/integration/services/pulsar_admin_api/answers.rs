//! Answers that must not be taken at face value.

use serde_json::{Value, json};
use trimtab_tests::mock_broker::MockBroker;
use trimtab_tests::now_ms;
use trimtab_tests::trimtab::run;

use super::fixture::{DAY_MS, cursor, edit_topic, ledger_ids, node, start, stored_topics, subject, topic};
use crate::protections::cli::{actions, items, outcome, verdict};

fn item(plan: &Value, number: usize) -> &Value {
    items(plan).iter().find(|item| item["subject"] == subject(number)).unwrap_or_else(|| panic!("{plan}"))
}

#[test]
fn ledger_without_a_stored_close_time_is_kept() {
    let (broker, cli) = start(2);
    edit_topic(&broker, 0, |topic| topic.ledgers[1].closed_ms = Some(0));
    let (unknown, known) = (ledger_ids(&broker, 0), ledger_ids(&broker, 1));
    // In 30 days, the time that the broker prints instead of 0 is past the retention too.
    let later = jiff::Timestamp::from_millisecond(now_ms() + 30 * 86_400_000).unwrap().to_string();
    for plan in [cli.succeed(&["plan", "--now", &later]).json(), cli.plan(&[])] {
        assert_eq!(item(&plan, 0)["ledgers"], json!(unknown[..1]), "{plan}");
        assert_eq!(item(&plan, 1)["ledgers"], json!(known[..3]), "{plan}");
    }
    assert_eq!(outcome(&cli.apply(&[]).exits(0), &subject(0)), "done");
    assert_eq!(ledger_ids(&broker, 0)[..3], unknown[1..]);
}

#[test]
fn broker_that_cannot_report_loaded_topics_gets_no_action() {
    let (broker, cli) = start(2);
    broker.fail("/admin/v3/", 404, u64::MAX);
    let before = stored_topics(&broker);

    let plan = cli.expect_exit(4, &["plan"]).json();
    assert_eq!(plan["accounting"]["not_evaluated"]["unknown"]["resources"], 2, "{plan}");
    assert!(actions(&plan).is_empty(), "{plan}");
    assert!(item(&plan, 0)["reasons"].to_string().contains("Pulsar 4.0 or later"), "{plan}");
    cli.expect_exit(4, &["run", "--apply"]);
    assert_eq!(stored_topics(&broker), before);
}

#[test]
fn size_from_before_the_last_change_is_not_used() {
    let (broker, cli) = start(2);
    edit_topic(&broker, 0, |topic| topic.backlog_cached_ms = Some(topic.modified_ms - 60_000));
    edit_topic(&broker, 1, |topic| topic.backlog_cached_ms = Some(topic.modified_ms + 60_000));
    let plan = cli.plan(&[]);
    assert_eq!([&plan["accounting"]["scanned_bytes"], &plan["accounting"]["unmeasured_ledgers"]], [7000, 1], "{plan}");
    // The closed ledgers are due whatever the last one holds.
    assert_eq!(item(&plan, 0)["ledgers"], json!(ledger_ids(&broker, 0)[..3]), "{plan}");
    assert_eq!(outcome(&cli.apply(&[]).exits(0), &subject(0)), "done");
}

#[test]
fn open_ledger_is_measured_unless_a_new_load_could_do_harm() {
    let (broker, cli) = start(3);
    broker.state().awake.insert("shop/orders".into());
    (0..3).for_each(|number| edit_topic(&broker, number, |topic| topic.is_loaded = true));
    cli.protect(&topic(1));
    // As if an action had it loaded, however long this test stalls.
    edit_topic(&broker, 2, |topic| topic.modified_ms = now_ms() + 240_000);
    let plan = cli.plan(&["--explain"]);
    let figures = ["scanned_bytes", "open_ledger_bytes", "unmeasured_ledgers"].map(|name| &plan["accounting"][name]);
    assert_eq!(figures, [10_000, 1000, 2], "{plan}");
    assert_eq!(verdict(&plan, &subject(0)), ("skip", "loaded"));
    assert_eq!([0, 1, 2].map(|number| broker.count_requests(&format!("/t{number}/stats"))), [1, 0, 0]);
}

/// Gives the first topic a cursor that has acknowledged everything except its first entry.
fn add_cursor_with_gap(broker: &MockBroker) {
    let closed = |id| json!({ "ledgerId": id, "entries": 10, "size": 1000, "timestamp": now_ms() - 60 * DAY_MS });
    let ledgers = [closed(1), closed(2), closed(3), json!({ "ledgerId": 4 })];
    let (mut cursor, at) = (cursor(1, Value::Null), |ledger, entry| json!({ "ledgerId": ledger, "entryId": entry }));
    cursor["individualDeletedMessages"] = json!([{ "from": at(1, 0), "to": at(4, 9) }]);
    broker.answer(
        "/t0/internal-info",
        200,
        node(DAY_MS, DAY_MS, json!({ "ledgers": ledgers, "cursors": { "s": cursor } })),
    );
}

#[test]
fn single_unacknowledged_entry_is_named() {
    let (broker, cli) = start(1);
    add_cursor_with_gap(&broker);
    let plan = cli.plan(&[]);
    assert_eq!(item(&plan, 0)["reasons"][1]["inputs"], json!({ "first": "1:0", "entries": "1" }), "{plan}");
}

#[test]
fn request_that_blocks_pulsar_4_is_not_sent_through_a_proxy() {
    for (version, brokers, requests) in [("5.0.1", 1, 1), ("5.0.1", 2, 0), ("4.2.4", 1, 0)] {
        let (broker, cli) = start(1);
        add_cursor_with_gap(&broker);
        broker.answer("/version", 200, json!(version));
        broker.state().brokers = (0..brokers).map(|number| format!("b{number}.invalid:8080")).collect();
        assert_eq!(verdict(&cli.plan(&[]), &subject(0)), ("blocked", "cursor"));
        assert_eq!(broker.count_requests("/t0/backlog"), requests, "{brokers} brokers of {version}");
    }
}

#[test]
fn freed_size_without_the_last_ledger_is_a_lower_bound() {
    let (broker, cli) = start(2);
    edit_topic(&broker, 0, |topic| topic.ledgers[3].entries = 0);
    broker.fail("/t0/backlog", 500, u64::MAX);
    cli.plan(&[]);
    for command in [["apply", &cli.path("plan.json")], ["audit", "list"]] {
        let shown = run(&cli.state(), &[&command[..], &["--config", &cli.config_file()]].concat()).exits(0);
        let line = |number| shown.out.lines().find(|line| line.contains(&subject(number))).unwrap();
        assert_eq!([0, 1].map(|number| line(number).contains("at least")), [true, false], "{shown:?}");
    }
}
