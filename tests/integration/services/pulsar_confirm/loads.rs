//! What a broker does by itself to a loaded topic is refused or listed.

use serde_json::{Value, json};
use trimtab_tests::proxy::Proxy;

use super::{BACKLOG, CONSENT, CONSUMED, seed};
use crate::protections::cli::{Cli, outcome, verdict};
use crate::protections::pulsar::{Cluster, ZooKeeper};

const TOPIC: &str = "shop/orders/backlog";

fn quota() -> Value {
    json!({ "backlog_quota_map": { "message_age": { "limitSize": -1, "limitTime": 60, "policy": "consumer_backlog_eviction" } } })
}

/// One ledger of the topic is due, and `billing` holds two more.
fn seed_with(zookeeper: &ZooKeeper, chroot: &str, policies: Value) -> (Cluster, Cli) {
    let (cluster, cli) = seed(zookeeper, chroot);
    cluster.seed_namespace("shop/orders", policies);
    cluster.set_cursor(TOPIC, 1001, 0);
    (cluster, cli)
}

#[test]
#[ignore = "needs ZooKeeper"]
fn hold_after_the_plan_stops_a_load_that_could_reach_it() {
    let zookeeper = ZooKeeper::start();
    let expiration = json!({ "subscription_expiration_time_minutes": 100_000_000 });
    for (number, policies) in [quota(), expiration].into_iter().enumerate() {
        let (cluster, cli) = seed_with(&zookeeper, &format!("held-{number}"), policies);
        assert_eq!(verdict(&cli.plan(&[]), BACKLOG).0, "trim");
        cli.protect(&format!("{BACKLOG}?subscription=billing"));
        let applied = cli.apply(&[]);
        assert_eq!([outcome(&applied, BACKLOG), outcome(&applied, CONSUMED)], ["skipped/protected", "done"]);
        let plan = cli.plan(&[]);
        assert_eq!((verdict(&plan, BACKLOG), cluster.ledger_count(TOPIC)), (("keep", "protected"), 4));
        assert_eq!(plan.to_string().contains("older than 5.0"), number == 1, "{plan}");
    }
}

#[test]
#[ignore = "needs ZooKeeper"]
fn effects_must_be_listed_and_count_towards_the_limits() {
    let zookeeper = ZooKeeper::start();
    let (cluster, cli) = seed_with(&zookeeper, "listed", json!({}));
    assert_eq!(cli.plan(&["--topic", BACKLOG])["side_effects"], Value::Null);
    cluster.seed_namespace("shop/orders", quota());
    assert_eq!(outcome(&cli.apply(&[]), BACKLOG), "skipped/changed");

    let plan = cli.plan(&["--topic", BACKLOG]);
    assert_eq!([&plan["totals"]["proposed"]["bytes"], &plan["side_effects"]["bytes"]], [1000, 2000]);
    assert_eq!(cli.apply(&["--max-bytes", "2999B"]).code, 3);
    cli.expect_exit(3, &["run", "--apply", "--topic", BACKLOG, "--max-bytes", "2999B"]);
    cli.succeed(&["run", "--apply", "--topic", BACKLOG, "--max-bytes", "3000B"]);
    assert_eq!(cluster.ledger_count(TOPIC), 1);
}

#[test]
#[ignore = "needs ZooKeeper"]
fn unclassified_name_is_reported_until_it_is_declared_harmless() {
    let zookeeper = ZooKeeper::start();
    let (cluster, cli) = seed_with(&zookeeper, "names", json!({ "purge_on_load": true }));
    cluster.answer("/runtime", 200, json!({ "vendorSweepEnabled": "true" }));
    let declare =
        |names| cli.configure(&cluster.config().replace("[pulsar]", &format!("[pulsar]\nharmless_settings = {names}")));
    let plan = cli.plan(&[]);
    assert!(verdict(&plan, CONSUMED) == ("report", "unsafe-load") && plan.to_string().contains("purge_on_load"));
    declare(json!(["purge_on_load"]));
    cli.plan(&[]);
    let applied = cli.apply(&[]);
    assert!(outcome(&applied, CONSUMED) == "skipped/unsafe-load" && applied.out.contains("vendorSweepEnabled"));
    declare(json!(["purge_on_load", "vendorSweepEnabled"]));
    cli.plan(&["--topic", CONSUMED]);
    assert_eq!(outcome(&cli.apply(&[]), CONSUMED), "done");
}

#[test]
#[ignore = "needs ZooKeeper"]
fn replicated_namespace_needs_consent_and_secured_holds() {
    let zookeeper = ZooKeeper::start();
    let (cluster, cli) = seed_with(&zookeeper, "replicated", json!({}));
    cli.plan(&[]);
    cluster.seed_namespace("shop/orders", json!({ "replication_clusters": ["east", "west"] }));
    assert_eq!(outcome(&cli.apply(&[]), CONSUMED), "skipped/unsafe-load");
    assert_eq!(verdict(&cli.plan(&["--ask-brokers"]), CONSUMED), ("report", "unsafe-load"));

    cli.configure(&(cluster.config() + CONSENT));
    assert_eq!(verdict(&cli.plan(&["--exclude", TOPIC]), CONSUMED), ("report", "unsafe-load"));
    assert_eq!(cluster.requests("/persistent/"), [""; 0]);

    // Without a TTL or a quota, Pulsar keeps a backlog.
    cli.protect(&format!("{BACKLOG}?subscription=billing"));
    assert!(cli.plan(&["--topic", CONSUMED])["warnings"].to_string().contains("all its clusters"));
    assert_eq!(outcome(&cli.apply(&[]), CONSUMED), "done");
    assert!(cluster.requests("/persistent/")[0].contains("__change_events"));
}

#[test]
#[ignore = "needs ZooKeeper"]
fn hold_on_a_neighbour_stops_an_action_that_is_about_to_wake_a_replicated_namespace() {
    let zookeeper = ZooKeeper::start();
    let (cluster, cli) = seed_with(&zookeeper, "late", json!({ "replication_clusters": ["east", "west"] }));
    cluster.answer("/runtime", 403, json!({}));
    let address = cluster.admin_url().replace("http://", "");
    let proxy = Proxy::plain(&address).unwrap();
    cli.configure(&(cluster.config().replace(&address, proxy.address()) + CONSENT));
    cli.plan(&["--topic", CONSUMED]);
    let held = proxy.hold_request(&["/namespaces/shop/orders "]);
    std::thread::scope(|scope| {
        let applied = scope.spawn(|| cli.apply(&[]));
        let held = held.wait();
        cli.protect(TOPIC);
        held.release();
        assert_eq!(outcome(&applied.join().unwrap(), CONSUMED), "skipped/unsafe-load");
    });
    assert_eq!(cluster.requests("/persistent/"), [""; 0]);
}

#[test]
#[ignore = "needs ZooKeeper"]
fn topic_policies_file_secures_no_hold() {
    let zookeeper = ZooKeeper::start();
    let (mut cluster, cli) = seed_with(&zookeeper, "file", json!({}));
    cli.protect(&format!("{BACKLOG}?subscription=billing"));
    std::fs::write(cli.path("policies.json"), "{}").unwrap();
    let is_secured = || cli.plan(&["--topic-policies", &cli.path("policies.json")]).to_string().contains("\"secured\"");
    assert!(is_secured(), "the namespace has no topic policies");
    cluster.seed_topic("shop/orders/__change_events", 1);
    assert!(!is_secured());
}

#[test]
#[ignore = "needs ZooKeeper"]
fn skipped_retry_returns_the_budget_of_its_effects() {
    let zookeeper = ZooKeeper::start();
    let (cluster, cli) = seed_with(&zookeeper, "budget", quota());
    cli.plan(&["--topic", BACKLOG]);
    let apply = || outcome(&cli.apply(&["--max-bytes", "3000B"]), BACKLOG);
    cluster.reject_next_trim(TOPIC);
    assert!(apply().starts_with("failed"));
    cluster.seed_namespace("shop/orders", json!({ "purge_on_load": true }));
    assert_eq!(apply(), "skipped/unsafe-load");
    cluster.seed_namespace("shop/orders", quota());
    assert_eq!(apply(), "done");
}
