//! A broker deletes the cursor `pulsar.dedup` on loading if deduplication is disabled.

use serde_json::json;

use super::{BACKLOG, seed};
use crate::protections::cli::{Cli, outcome, verdict};
use crate::protections::pulsar::{Cluster, ZooKeeper};

const TOPIC: &str = "shop/orders/deduplicated";
const SUBJECT: &str = "persistent://shop/orders/deduplicated";

/// A topic with 4 ledgers, of which the cursor has passed `passed`.
fn seed_with_cursor(zookeeper: &ZooKeeper, chroot: &str, passed: i64) -> (Cluster, Cli) {
    let (mut cluster, cli) = seed(zookeeper, chroot);
    let first = cluster.seed_topic(TOPIC, 4);
    cluster.set_named_cursor(TOPIC, "pulsar.dedup", first + passed, -1);
    cluster.answer("/deduplicationEnabled?applied=true", 200, json!(false));
    (cluster, cli)
}

#[test]
#[ignore = "needs ZooKeeper"]
fn leftover_cursor_holds_nothing() {
    let zookeeper = ZooKeeper::start();
    let (cluster, cli) = seed_with_cursor(&zookeeper, "leftover", 0);
    assert_eq!(verdict(&cli.plan(&[]), SUBJECT).0, "blocked");
    assert_eq!(verdict(&cli.plan(&["--ask-brokers"]), SUBJECT).0, "trim");
    assert_eq!((&*outcome(&cli.apply(&[]), SUBJECT), cluster.ledger_count(TOPIC)), ("done", 1));

    let (cluster, cli) = seed_with_cursor(&zookeeper, "enabled", 0);
    cluster.answer("/deduplicationEnabled?isGlobal=true", 200, json!(true));
    assert_eq!(verdict(&cli.plan(&["--ask-brokers"]), SUBJECT).0, "blocked");

    let (_cluster, cli) = seed_with_cursor(&zookeeper, "held", 0);
    cli.plan(&["--ask-brokers"]);
    cli.protect(&format!("{SUBJECT}?subscription=pulsar.dedup"));
    assert_eq!(outcome(&cli.apply(&[]), SUBJECT), "skipped/protected");

    // The broker would free more than a plan that counts on the cursor.
    let (cluster, cli) = seed_with_cursor(&zookeeper, "unasked", 1);
    assert_eq!(verdict(&cli.plan(&[]), SUBJECT).0, "trim");
    let applied = cli.apply(&[]);
    assert_eq!([outcome(&applied, SUBJECT), outcome(&applied, BACKLOG)], ["skipped/changed", "done"]);
    assert!(applied.out.contains("--ask-brokers") && cluster.ledger_count(TOPIC) == 4, "{applied:?}");
}
