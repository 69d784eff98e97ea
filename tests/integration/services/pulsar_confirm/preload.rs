//! A namespace with two unowned bundles, each of which holds a partition of `__change_events`.

use serde_json::json;
use trimtab_targets::pulsar::TopicName;

use crate::protections::cli::{Cli, Store, outcome, verdict};
use crate::protections::pulsar::{Cluster, ZooKeeper};

fn bundle(topic: &str) -> u32 {
    TopicName::of_subject(topic).unwrap().bundle_hash() >> 31
}

fn topic_in(wanted: u32, prefix: &str) -> String {
    (0..100).map(|number| format!("shop/orders/{prefix}{number}")).find(|topic| bundle(topic) == wanted).unwrap()
}

fn seed(zookeeper: &ZooKeeper, chroot: &str, topics: &[&String]) -> (Cluster, Cli) {
    let mut cluster = zookeeper.create_cluster(chroot);
    cluster.seed_namespace("shop/orders", json!({}));
    let bundles = br#"{"bundles":{"boundaries":["0x00000000","0x80000000","0xffffffff"]}}"#;
    cluster.put("/admin/local-policies/shop/orders", bundles);
    cluster.put("/admin/partitioned-topics/shop/orders/persistent/__change_events", br#"{"partitions":4}"#);
    for topic in topics {
        cluster.seed_topic(topic, 4);
    }
    let cli = Cli::new(Store::Sqlite, &(cluster.config() + super::CONSENT));
    (cluster, cli)
}

#[test]
#[ignore = "needs ZooKeeper"]
fn fuller_bundle_is_assigned_first_or_the_action_is_refused() {
    let zookeeper = ZooKeeper::start();
    for side in 0..2 {
        let (due, held, other) = (topic_in(side, "due"), topic_in(side, "held"), topic_in(1 - side, "other"));
        let subject = format!("persistent://{due}");

        let (cluster, cli) = seed(&zookeeper, &format!("one-{side}"), &[&due, &held]);
        cli.plan(&["--topic", &due]);
        assert_eq!(outcome(&cli.apply(&[]), &subject), "done");
        let first = cluster.requests("/stats").remove(0).replace("/admin/v2/persistent/", "").replace("/stats", "");
        assert!(first.contains("__change_events") && bundle(&first) == side, "{first}");
        assert_eq!(cluster.broker_calls(&held), 0);

        let (mut cluster, cli) = seed(&zookeeper, &format!("both-{side}"), &[&due, &held, &other]);
        cli.protect(&held);
        cli.plan(&["--exclude", &other]);
        assert_eq!(outcome(&cli.apply(&[]), &subject), "skipped/unsafe-load");
        cluster.seed_topic("shop/orders/__change_events-partition-0", 1);
        cli.expect_exit(4, &["plan", "--ask-brokers", "--detailed-exitcode"]);
        assert_eq!(cluster.requests("/persistent/"), [""; 0]);

        // Bundles that have an owner are not preloaded.
        cluster.put("/namespace/shop/orders/0x00000000_0x80000000", b"{}");
        assert_eq!(outcome(&cli.apply(&[]), &subject), "done");
        assert_eq!(cluster.broker_calls(&held) + cluster.broker_calls(&other), 0);
    }
}

/// A topic that is due, and a neighbour without ledgers to trim in the bundle that cannot be shielded.
fn seed_with_neighbour(zookeeper: &ZooKeeper, chroot: &str) -> (Cluster, Cli, [String; 2]) {
    let (due, young, neighbour) = (topic_in(0, "due"), topic_in(0, "young"), topic_in(1, "neighbour"));
    let (mut cluster, cli) = seed(zookeeper, chroot, &[&due]);
    cluster.seed_topic(&neighbour, 1);
    cluster.seed_topic(&young, 1);
    (cluster, cli, [format!("persistent://{due}"), neighbour])
}

#[test]
#[ignore = "needs ZooKeeper"]
fn preloaded_neighbour_is_unloaded_even_if_a_later_assignment_is_refused() {
    let zookeeper = ZooKeeper::start();
    let (cluster, cli, [due, neighbour]) = seed_with_neighbour(&zookeeper, "refused");
    for partition in (0..4).map(|index| format!("shop/orders/__change_events-partition-{index}")) {
        match bundle(&partition) {
            0 => cluster.preload_on(&format!("{partition}/stats"), &neighbour),
            _ => cluster.answer(&format!("{partition}/stats"), 403, json!({})),
        }
    }
    cli.plan(&[]);
    assert_eq!(outcome(&cli.apply(&[]), &due), "failed");
    assert_eq!(cluster.requests("/unload"), [format!("/admin/v2/persistent/{neighbour}/unload")]);
    let log = std::fs::read_to_string(cli.state().join("audit/executor.jsonl")).unwrap();
    assert!(log.contains(&format!(r#""preloaded":"persistent://{neighbour}""#)), "{log}");
}

#[test]
#[ignore = "needs ZooKeeper"]
fn neighbour_that_may_have_its_own_policies_is_not_preloaded() {
    let zookeeper = ZooKeeper::start();
    let (mut cluster, cli, [due, neighbour]) = seed_with_neighbour(&zookeeper, "policies");
    cluster.seed_topic("shop/orders/__change_events-partition-0", 1);
    // The file has no replication clusters, so it cannot show that loading is safe.
    std::fs::write(cli.path("policies.json"), "{}").unwrap();
    let file = ["--topic-policies", &cli.path("policies.json")];
    cli.plan(&file);
    let applied = cli.apply(&file);
    assert_eq!(outcome(&applied, &due), "skipped/preload");
    assert!(applied.out.contains(&neighbour), "{applied:?}");
    assert_eq!(cluster.requests("/stats"), Vec::<String>::new());
}

#[test]
#[ignore = "needs ZooKeeper"]
fn preloading_needs_consent() {
    let zookeeper = ZooKeeper::start();
    let (cluster, cli, [due, _]) = seed_with_neighbour(&zookeeper, "consent");
    cli.configure(&cluster.config());
    assert_eq!(verdict(&cli.plan(&[]), &due), ("report", "unsafe-load"));
}
