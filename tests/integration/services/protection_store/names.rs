//! A new protection is checked against the cluster.

use serde_json::json;

use crate::protections::cli::{Cli, Store};
use crate::protections::console::Console;
use crate::protections::nats::{start_server, target_config};

#[track_caller]
fn check(cli: &Cli, name: &str, expected: &str) {
    let ended = cli.succeed(&["protect", name, "--by", "legal"]);
    let found = [
        ("matched", ended.out.contains("matches a resource")),
        ("no-match", ended.err.contains("matches nothing")),
        ("not-checked", ended.out.contains("not checked")),
    ];
    assert!(found.iter().all(|(result, found)| *found == (*result == expected)), "{name}: {ended:?}");
    assert!(cli.list_stored("protected").contains(name));
}

#[test]
#[ignore = "needs nats-server"]
fn command_and_webhook_report_a_name_that_matches_no_stream() {
    let (mut server, account) = start_server();
    account.seed_stream("ORDERS", &["billing"]);
    account.seed_stream("PLAIN", &[]);
    let cli = Cli::new(Store::Sqlite, &target_config(&server));
    let daemon = Console::start(&cli, &["run", "--apply", "--every", "1h"]);
    for (name, expected) in [
        ("PLAIN", "matched"),
        ("jetstream://$G/ORD*", "matched"),
        ("$G/ORDERS/billing", "matched"),
        ("$G/ORDERS/biling", "no-match"),
        ("$G/ORDERS?consumer=biling", "no-match"),
        ("orders", "no-match"),
        ("persistent://acme", "not-checked"),
    ] {
        check(&cli, name, expected);
        let reply = daemon.post_json("/v1/protections", &json!({ "subject": name, "by": "legal" })).json().unwrap();
        assert!(reply["protected"] == true && reply["match"]["result"] == expected, "{name}: {reply}");
    }
    daemon.stop();
    server.stop(0).unwrap();
    check(&cli, "DOWN", "not-checked");
}

#[test]
#[ignore = "needs ZooKeeper"]
fn command_reports_a_name_that_matches_no_topic() {
    let zookeeper = crate::protections::pulsar::ZooKeeper::start();
    let mut cluster = zookeeper.create_cluster("name-check");
    cluster.seed_namespace("acme/shop", json!({}));
    let ledger = cluster.seed_topic("acme/shop/paid", 2);
    cluster.set_named_cursor("acme/shop/paid", "audit", ledger, 0);
    let cli = Cli::new(Store::Sqlite, &cluster.config());
    for (name, expected) in [
        ("acme", "matched"),
        ("*/shop", "matched"),
        ("persistent://acme/shop/paid?subscription=audit", "matched"),
        ("acme/shop/paid?subscription=audi", "no-match"),
        ("acme/shops", "no-match"),
        ("ledger/42", "not-checked"),
    ] {
        check(&cli, name, expected);
    }
    assert_eq!(cluster.broker_calls("acme/shop/paid"), 0);
}
