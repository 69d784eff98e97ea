//! Questions of `--ask-brokers` that fail, and answers that stop a move.

use serde_json::json;
use trimtab_tests::formats::topic_node;

use super::{BACKLOG, seed};
use crate::mock_binary_port::with_binary_port;
use crate::protections::cli::{outcome, verdict};
use crate::protections::pulsar::ZooKeeper;

const STALE: &str = "[[rules]]\nmatch = [\"**\"]\nstale_after = \"1s\"\ntrust = \"field\"\ngrace = \"0s\"\n";

#[test]
#[ignore = "needs ZooKeeper"]
fn broker_answers_decide_about_subscriptions() {
    let zookeeper = ZooKeeper::start();
    wrong_address_makes_the_scan_incomplete(&zookeeper);
    loaded_topic_is_asked_under_the_extensible_load_manager(&zookeeper);
    delayed_messages_in_the_brokers_memory_stop_a_move(&zookeeper);
}

fn wrong_address_makes_the_scan_incomplete(zookeeper: &ZooKeeper) {
    let (mut cluster, cli) = seed(zookeeper, "wrong-address");
    cluster.seed_topic("shop/orders/__change_events", 1);
    cluster.answer("/backlog/retention", 404, json!({}));
    cli.expect_exit(0, &["plan", "--ask-brokers"]);
    cluster.answer("/retention", 404, json!({}));
    cli.expect_exit(4, &["plan", "--ask-brokers"]);
}

fn loaded_topic_is_asked_under_the_extensible_load_manager(zookeeper: &ZooKeeper) {
    let (mut cluster, cli) = seed(zookeeper, "extensible");
    cli.configure(&(cluster.config() + STALE));
    cluster.put("/loadbalance/extension/leader", b"{}");
    cluster.put("/admin/local-policies/shop/orders", &cluster.get("/admin/policies/shop/orders"));
    cluster.register_broker();
    let first = cluster.seed_topic("shop/orders/active", 4);
    cluster.set_cursor("shop/orders/active", first, -1);
    cluster.open_ledger(first + 3);

    cluster.answer("/active/stats", 401, json!({}));
    let failed = cli.expect_exit(4, &["plan", "--ask-brokers"]);
    assert!(failed.out.contains("401"), "{failed:?}");

    // After a change of brokers the writer may be gone, and a question would load the topic.
    let asked = cluster.broker_calls("shop/orders/active");
    cluster.put("/loadbalance/brokers/another", b"{}");
    let plan = cli.plan(&["--ask-brokers"]);
    assert_eq!(verdict(&plan, "persistent://shop/orders/active?subscription=billing"), ("skip", "consumers-unknown"));
    assert_eq!(cluster.broker_calls("shop/orders/active"), asked);

    // The question must start at the owner of `__change_events`, because any other broker would open a reader.
    let node = topic_node("shop/orders/active");
    cluster.put(&node, &cluster.get(&node));
    cluster.answer("/__change_events/stats", 403, json!({}));
    cli.expect_exit(4, &["plan", "--ask-brokers"]);
    assert_eq!(cluster.broker_calls("shop/orders/active"), asked);
}

fn delayed_messages_in_the_brokers_memory_stop_a_move(zookeeper: &ZooKeeper) {
    let (cluster, cli) = seed(zookeeper, "delayed");
    cluster.seed_namespace("shop/orders", json!({}));
    cli.configure(&(with_binary_port(&cluster.config()) + STALE));
    cluster.answer("/backlog/stats", 200, json!({ "subscriptions": { "billing": { "msgDelayed": 3 } } }));
    let subscription = format!("{BACKLOG}?subscription=billing");
    assert_eq!(verdict(&cli.plan(&[]), &subscription).0, "consume");
    assert_eq!(outcome(&cli.apply(&[]), &subscription), "skipped/protected");
    assert_eq!(cluster.ledger_count("shop/orders/backlog"), 4);
}
