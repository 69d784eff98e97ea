//! What restarts the idle time of a subscription, and what does not.

use serde_json::json;
use trimtab_tests::mock_broker::ok;
use wiremock::Request;

use super::subscription::{Cluster, SUBSCRIPTION, day, position, scan};
use crate::mock_binary_port::with_binary_port;
use crate::protections::cli::{ANY_SHARE, Cli, Store, outcome};

#[test]
fn filtered_scans_count_and_keep_what_they_do_not_read() {
    let cluster = Cluster::start();
    for filter in [["--exclude", "shop/orders/t1"], ["--include", "shop/orders/t0"], ["--topic", "shop/orders/t0"]] {
        let cli = cluster.cli("0s");
        assert_eq!(scan(&cli, -2, &filter)["verdict"], "keep");
        assert!(scan(&cli, -1, &["--exclude", "shop/orders/t0"]).is_null());
        assert_eq!(scan(&cli, 0, &filter)["verdict"], "consume", "{filter:?}");
    }
}

#[test]
fn rewritten_cursor_stays_idle_until_it_acknowledges() {
    let cluster = Cluster::start();
    let cli = cluster.cli("0s");
    scan(&cli, -2, &[]);
    cluster.set_cursor("modificationDate", json!(day(0)));
    assert_eq!(scan(&cli, 0, &[])["verdict"], "consume");
    cluster.set_cursor("individualDeletedMessages", json!([{ "from": position(1001, 1), "to": position(1001, 2) }]));
    assert_eq!(scan(&cli, 0, &[])["verdict"], "keep");
}

#[test]
fn end_of_a_ledger_equals_the_start_of_the_next() {
    let cluster = Cluster::start();
    for (from, to, verdict) in [(9, -1, "consume"), (8, -1, "keep"), (9, 0, "keep")] {
        let cli = cluster.cli("0s");
        cluster.set_cursor("markDelete", position(1000, from));
        scan(&cli, -2, &[]);
        cluster.set_cursor("markDelete", position(1001, to));
        assert_eq!(scan(&cli, 0, &[])["verdict"], verdict, "from 1000:{from} to 1001:{to}");
    }
}

/// While the ledger has an entry more, the digest is that of the stored spelling, which is all that releases recorded.
#[test]
fn history_plan_and_mark_with_the_released_digest_carry_over() {
    for is_marked_before in [false, true] {
        let cluster = Cluster::start();
        let cli = cluster.cli("1d");
        let set_entries = |count: i64| cluster.topic.lock().unwrap()["ledgers"][0]["entries"] = json!(count);
        cluster.set_cursor("markDelete", position(1000, 9));
        set_entries(11);
        scan(&cli, -2, &[]);
        let item = scan(&cli, 0, &["--topic", "shop/orders/t0"]);
        assert_eq!(item["decision"]["consume"]["stale"][0]["progress"], "8e60f784c16b865b", "{item}");
        set_entries(if is_marked_before { 11 } else { 10 });
        assert_eq!(outcome(&cli.apply(&[]), SUBSCRIPTION), "done");
        set_entries(10);
        assert_eq!(scan(&cli, 2, &[])["verdict"], "consume");
    }
}

#[test]
fn failed_move_keeps_the_idle_time_and_its_plan() {
    let cluster = Cluster::start();
    let rule = "[[rules]]\nmatch = [\"**\"]\nstale_after = \"1d\"\ntrust = \"field\"\ngrace = \"0s\"\n";
    let config = format!("[pulsar]\nmetadata = {:?}\n{ANY_SHARE}{rule}", cluster.broker.url());
    let (cli, topic) = (Cli::new(Store::Sqlite, &with_binary_port(&config)), cluster.topic.clone());
    let load = move |_: &Request| {
        let mut topic = topic.lock().unwrap();
        topic["cursors"]["old"]["modificationDate"] = json!(day(0));
        let closed = json!({ "ledgerId": 1003, "entries": 10, "size": 1000 });
        topic["ledgers"].as_array_mut().unwrap().splice(3.., [closed, json!({ "ledgerId": 2000 })]);
        ok(json!({ "publishers": [], "subscriptions": { "old": {} } }))
    };
    cluster.broker.intercept(|request: &Request| request.url.path().ends_with("/t0/stats"), u64::MAX, load);
    scan(&cli, 0, &["--topic", "shop/orders/t0"]);
    for _ in 0..2 {
        let applied = cli.apply(&[]);
        assert_eq!(outcome(&applied, SUBSCRIPTION), "failed", "{applied:?}");
    }
    assert_eq!(scan(&cli, 0, &[])["decision"]["consume"]["to"]["ledger"], 1003);
    // The next write is not trimtab's.
    cluster.set_cursor("modificationDate", json!(day(0)));
    assert_eq!(scan(&cli, 0, &[])["verdict"], "keep");
}
