//! `max_share`: a share never exceeds 100 %, counts only user resources, and is the same for `apply` and `run`.

use serde_json::json;
use trimtab_tests::eventually;
use trimtab_tests::formats::{self, LedgerState, ledger_path, topic_node};

use super::cli::{Cli, Store, actions};
use super::nats::{CONSUME, MESSAGES, PURGE, config_with_rule, start_server, target_config};
use super::pulsar::ZooKeeper;

/// Asserts that both commands stop at the limit `stops`, then executes `command` with the limit `passes`.
fn check_threshold(cli: &Cli, command: &str, stops: &str, passes: &str) {
    let plan = cli.path("plan.json");
    cli.expect_exit(3, &["apply", &plan, "--max-share", stops]);
    cli.expect_exit(3, &["run", "--apply", "--max-share", stops]);
    cli.succeed(&[command, if command == "run" { "--apply" } else { &plan }, "--max-share", passes]);
}

#[test]
#[ignore = "needs ZooKeeper"]
fn max_share_one_allows_freeing_last_ledger() {
    let zookeeper = ZooKeeper::start();
    let mut cluster = zookeeper.create_cluster("pulsar");
    // Without retention the last ledger is due too, and the topic's ledger list does not include its size.
    let retention = json!({ "retentionTimeInMinutes": 0, "retentionSizeInMB": 0 });
    cluster.seed_namespace("acme/shop", json!({ "retention_policies": retention, "message_ttl_in_seconds": 60 }));
    let first = cluster.seed_topic("acme/shop/orders", 3);
    cluster.set_cursor("acme/shop/orders", first, -1);
    let cli = Cli::new(Store::Sqlite, &cluster.config());
    let totals = &cli.plan(&[])["totals"];
    assert_eq!(totals["proposed"]["ledgers"], 3, "{totals}");
    assert!(totals["proposed"]["bytes"].as_u64().unwrap() <= totals["bytes"].as_u64().unwrap(), "{totals}");
    // The broker rejects each trim, so both commands see the same topic. A safety limit would exit with 3.
    for command in [["apply", &cli.path("plan.json")], ["run", "--apply"]] {
        let calls = cluster.broker_calls("acme/shop/orders");
        cluster.reject_next_trim("acme/shop/orders");
        cli.expect_exit(1, &[&command[..], &["--max-share", "1"]].concat());
        assert!(cluster.broker_calls("acme/shop/orders") > calls, "{command:?}");
    }
}

#[test]
#[ignore = "needs nats-server"]
fn max_share_one_allows_more_actions_than_streams() {
    for command in ["apply", "run"] {
        let (server, account) = start_server();
        account.seed_stream("EVENTS", &[]);
        account.seed_stream("ORDERS", &["billing"]);
        account.seed_stream("REFUNDS", &["billing", "shipping"]);
        let rules = format!("[[rules]]\nmatch = [\"*/EVENTS\"]\n{PURGE}[[rules]]\nmatch = [\"**\"]\n{CONSUME}");
        let cli = Cli::new(Store::Sqlite, &(target_config(&server) + &rules));
        cli.plan_until_due(4, &[]);
        check_threshold(&cli, command, "0.9", "1");
        assert_eq!(["EVENTS", "ORDERS", "REFUNDS"].map(|stream| account.messages(stream)), [0; 3], "{command}");
    }
}

#[test]
#[ignore = "needs ZooKeeper"]
fn apply_and_run_stop_at_same_share() {
    let zookeeper = ZooKeeper::start();
    for command in ["apply", "run"] {
        let mut cluster = zookeeper.create_cluster(command);
        let forever = json!({ "retentionTimeInMinutes": -1, "retentionSizeInMB": -1 });
        cluster.seed_namespace("acme/shop", json!({}));
        cluster.seed_namespace("acme/archive", json!({ "retention_policies": forever }));
        // 1 of 2 user topics is due. The system topic does not count.
        for topic in ["acme/shop/orders", "acme/archive/orders", "acme/archive/__transaction_buffer_snapshot"] {
            cluster.seed_topic(topic, 3);
        }
        let cli = Cli::new(Store::Sqlite, &cluster.config());
        cli.plan(&[]);
        check_threshold(&cli, command, "0.49", "0.5");
        assert_eq!(cluster.ledger_count("acme/shop/orders"), 1, "{command}");
    }
}

#[test]
#[ignore = "needs nats-server"]
fn bus_streams_do_not_dilute_share() {
    let (server, account) = start_server();
    account.seed_stream("ORDERS", &["billing"]);
    let config = format!("{}[nats]\nurl = {:?}\n", config_with_rule(&server, CONSUME), server.url());
    let cli = Cli::new(Store::Sqlite, &config);
    cli.succeed(&["nats", "setup"]);
    cli.plan_until_due(1, &[]);
    let _ = cli.apply(&["--max-share", "0.9"]).exits(3);
    cli.expect_exit(3, &["run", "--apply", "--max-share", "0.9"]);
    assert_eq!(account.messages("ORDERS"), MESSAGES);
    let _ = cli.apply(&["--max-share", "1"]).exits(0);
    assert_eq!(account.messages("ORDERS"), 0);
}

#[test]
#[ignore = "needs ZooKeeper"]
fn one_large_orphan_exceeds_the_byte_share() {
    let zookeeper = ZooKeeper::start();
    let mut cluster = zookeeper.create_cluster("orphans");
    cluster.seed_namespace("acme/shop", json!({}));
    let first = cluster.seed_topic("acme/shop/orders", 4);
    // 3 closed ledgers of 1,000 bytes, which count once although 2 topics list them.
    let list = formats::managed_ledger(&Vec::from_iter(first..first + 4));
    ["acme/shop/orders", "acme/shop/shadow"].iter().for_each(|topic| cluster.put(&topic_node(topic), &list));
    cluster.seed_orphan("acme/shop/orders", 0);
    let owner = "acme/shop/persistent/orders";
    let tags = [("application", "pulsar"), ("component", "managed-ledger"), ("pulsar/managed-ledger", owner)];
    let orphan = formats::ledger(LedgerState::Closed(10, 9000), &["bookie:3181".to_owned()], None, &tags);
    cluster.put(&ledger_path(0), &orphan);
    let settings = "system = 'bookkeeper'\nbookkeeper = { min_age = '1s', grace = '1s', exclusive = true }\n";
    let cli = Cli::new(Store::Sqlite, &format!("{settings}{}", cluster.config()));
    let scan = || {
        // Ages count from the newest write in ZooKeeper.
        cluster.register_broker();
        cli.plan(&["--remember", "--explain"])
    };
    let plan = eventually!("a due orphan", scan(), |plan| actions(plan).len() == 1);
    assert_eq!(plan["totals"]["bytes"], 12_000);
    let snapshot = cli.path("snapshot.jsonl");
    cli.succeed(&["snapshot", "-o", &snapshot]);
    assert_eq!(cli.succeed(&["plan", "--snapshot", &snapshot]).json()["totals"]["bytes"], 12_000);
    check_threshold(&cli, "run", "0.74", "0.75");
    assert!(!cluster.has_ledger(0));
}
