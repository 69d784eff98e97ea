//! `plan` and the executor evaluate Pulsar subscriptions from the same partitions and history.

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::cli::{Cli, Store, actions, outcome, subject, verdict};
use super::pulsar::{Cluster, ZooKeeper};

/// Seeds a backlog of 3 ledgers on partition 0 and of 1 ledger on partition 1. Returns the id of that single ledger.
fn seed_uneven_partitions(cluster: &mut Cluster, topic: &str) -> i64 {
    cluster.seed_namespace("acme/shop", json!({}));
    let partitions = cluster.seed_partitioned_topic(topic);
    let (first, single) = (cluster.seed_topic(&partitions[0], 3), cluster.seed_topic(&partitions[1], 1));
    cluster.set_cursor(&partitions[0], first, -1);
    cluster.set_cursor(&partitions[1], single, -1);
    single
}

/// Records a scan `days` from now. `--explain` is omitted because it changes which nodes are read.
fn plan_after(cli: &Cli, days: i64) -> Value {
    cli.plan(&["--remember", "--now", &(Timestamp::now() + SignedDuration::from_hours(24 * days)).to_string()])
}

#[test]
#[ignore = "needs ZooKeeper"]
fn activity_on_single_ledger_partition_keeps_subscription() {
    let zookeeper = ZooKeeper::start();
    let mut cluster = zookeeper.create_cluster("pulsar");
    seed_uneven_partitions(&mut cluster, "acme/shop/idle");
    let ledger = seed_uneven_partitions(&mut cluster, "acme/shop/active");
    // ZooKeeper's clock is in the past, and this test writes to it between scans.
    let settings = "max_clock_skew = \"100d\"\n[[rules]]\nmatch = [\"**\"]\nstale_after = \"7d\"\ngrace = \"0s\"\n";
    let cli = Cli::new(Store::Sqlite, &(cluster.config() + settings));
    let [.., plan] = [0, 4, 8].map(|day| {
        cluster.set_cursor("acme/shop/active-partition-1", ledger, day);
        plan_after(&cli, day)
    });
    let moved: Vec<_> = actions(&plan).into_iter().filter(|item| item["verdict"] == "consume").map(subject).collect();
    assert_eq!(moved, ["persistent://acme/shop/idle-partition-0?subscription=billing"]);
}

#[test]
#[ignore = "needs ZooKeeper"]
fn apply_marks_stale_subscription_with_single_ledger_partition() {
    let zookeeper = ZooKeeper::start();
    let mut cluster = zookeeper.create_cluster("pulsar");
    seed_uneven_partitions(&mut cluster, "acme/shop/orders");
    let cli = Cli::new(Store::Sqlite, &(cluster.config() + "[[rules]]\nmatch = [\"**\"]\nstale_after = \"7d\"\n"));
    let [.., plan] = [-8, -4, 0].map(|day| plan_after(&cli, day));
    let subscription = "persistent://acme/shop/orders-partition-0?subscription=billing";
    assert_eq!(verdict(&plan, subscription).0, "mark");
    assert_eq!(outcome(&cli.apply(&[]), subscription), "done");
    assert!(cli.list_stored("marked").contains("persistent://acme/shop/orders?subscription=billing"));
}

#[test]
#[ignore = "needs ZooKeeper"]
fn namespace_expiration_applies_without_any_rule() {
    let zookeeper = ZooKeeper::start();
    let mut cluster = zookeeper.create_cluster("pulsar");
    cluster.seed_namespace("acme/shop", json!({ "subscription_expiration_time_minutes": 1440 }));
    let first = cluster.seed_topic("acme/shop/orders", 3);
    cluster.set_cursor("acme/shop/orders", first, -1);
    let cli = Cli::new(Store::Sqlite, &cluster.config());
    let [.., plan] = [0, 2, 4].map(|day| plan_after(&cli, day));
    assert_eq!(verdict(&plan, "persistent://acme/shop/orders?subscription=billing").0, "mark");
}
