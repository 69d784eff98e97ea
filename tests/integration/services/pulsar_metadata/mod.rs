//! Pulsar's metadata stores and what is read from them.

use serde_json::{Value, json};
use trimtab_tests::formats::ledger_path;
use trimtab_tests::trimtab::run;

use crate::protections::cli::{Cli, Store, actions, outcome, verdict};
use crate::protections::pulsar::ZooKeeper;
use crate::pulsar_confirm::{BACKLOG, CONSUMED, seed};

const MIGRATION: &str = "/pulsar/migration-coordinator/migration";

/// The plan from the live stores and the plan from a snapshot of them.
fn plans(cli: &Cli, args: &[&str]) -> [Value; 2] {
    let file = cli.path("snapshot.jsonl.gz");
    cli.succeed(&[&["snapshot", "-o", &file], args].concat());
    [&["--explain"][..], &["--snapshot", &file, "--explain"]]
        .map(|source| cli.run(&[&["plan"], args, source].concat()).json())
}

#[track_caller]
fn assert_verdicts(cli: &Cli, args: &[&str], expected: &[(&str, &str)]) {
    for plan in plans(cli, args) {
        for (subject, wanted) in expected {
            assert_eq!(verdict(&plan, subject).0, *wanted, "{subject} in {plan:#}");
        }
    }
}

#[test]
fn compacted_policies_and_partitioned_shadow_of_a_real_broker_are_kept() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/data/pulsar/compacted-and-shadow.jsonl.gz");
    let plan = Cli::new(Store::Sqlite, "").succeed(&["plan", "--snapshot", file, "--explain"]).json();
    assert_eq!(verdict(&plan, "persistent://s/c/t"), ("skip", "topic-policies-unknown"));
    assert_eq!(verdict(&plan, "persistent://s/sh/p-partition-0"), ("skip", "shadow-topic"));
}

#[test]
fn broker_conf_that_has_no_effect_is_reported() {
    let cli = Cli::new(Store::Sqlite, "");
    let (generated, broker) = (cli.path("generated.toml"), cli.path("broker.conf"));
    let check = |text: &str| {
        std::fs::write(&broker, text).unwrap();
        cli.succeed(&["config", "check", "--broker-conf", &broker])
    };
    assert!(check("webServiceUrl=http://a:1").err.contains("is it a broker.conf?"));

    cli.configure("[pulsar]\nmetadata = 'zk://a:1'\ndefault_ttl_s = 5");
    assert_eq!(check("metadataStoreUrl=zk:a:1,b:1\nttlDurationDefaultInSeconds=5").err, "");
    assert!(check("ttlDurationDefaultInSeconds=6").err.contains("pulsar.default_ttl_s"));

    let _ = run(&cli.state(), &["config", "init", "--defaults", &generated]).exits(0);
    std::fs::copy(&generated, cli.config_file()).unwrap();
    let checked = check("defaultRetentionTimeInMinutes=129600");
    assert!(checked.out.contains("129600") && checked.err.is_empty(), "{checked:?}");

    std::fs::write(&broker, "metadataStoreUrl=zk:a:1/x").unwrap();
    let from_broker = cli.path("from-broker.toml");
    let _ = run(&cli.state(), &["config", "init", "--defaults", "--broker-conf", &broker, &from_broker]).exits(0);
    assert!(run(&cli.state(), &["config", "check", "--config", &from_broker]).out.contains("zk://a:1/x"));
}

#[test]
#[ignore = "needs ZooKeeper"]
fn stores_are_read_live_and_in_snapshots() {
    let zookeeper = ZooKeeper::start();
    separate_stores_replace_outdated_local_copies(&zookeeper);
    migration_stops_scans_and_actions(&zookeeper);
    stored_policy_overrides_the_file(&zookeeper);
    segments_are_reported_and_converted_topics_are_not_expired(&zookeeper);
    any_part_of_a_name_may_be_called_persistent(&zookeeper);
    open_ledger_older_than_every_broker_has_no_writer(&zookeeper);
}

fn separate_stores_replace_outdated_local_copies(zookeeper: &ZooKeeper) {
    let (local, cli) = seed(zookeeper, "local");
    let other = zookeeper.create_cluster("other");
    other.seed_namespace("shop/orders", json!({}));
    other.put("/ledgers/available", b"");
    let (url, file) = (other.metadata_url(), cli.path("broker.conf"));
    let text = format!("configurationStoreServers={url}\nbookkeeperMetadataServiceUri=metadata-store:{url}\n");
    std::fs::write(&file, text).unwrap();
    let args = ["--broker-conf", &file];
    assert_verdicts(&cli, &args, &[(BACKLOG, "skip"), (CONSUMED, "skip")]);
    for path in (1000..1008).map(ledger_path) {
        other.put(&path, &local.get(&path));
    }
    assert_verdicts(&cli, &args, &[(BACKLOG, "blocked"), (CONSUMED, "trim")]);
}

fn migration_stops_scans_and_actions(zookeeper: &ZooKeeper) {
    let (cluster, cli) = seed(zookeeper, "migrated");
    cli.plan(&[]);
    cluster.put(MIGRATION, br#"{"phase":"COMPLETED","targetUrl":"oxia://new.invalid:6648"}"#);
    let snapshot = cli.run(&["snapshot", "-o", &cli.path("snapshot.jsonl")]);
    for ended in [cli.apply(&[]), cli.run(&["plan"]), cli.run(&["run", "--apply"]), cli.run(&["doctor"]), snapshot] {
        assert!(ended.code != 0 && format!("{ended:?}").contains("oxia://new.invalid"), "{ended:?}");
    }
    assert!(cluster.requests("/persistent/").is_empty());
    cluster.put(MIGRATION, br#"{"phase":"FAILED"}"#);
    assert_eq!(outcome(&cli.apply(&[]), BACKLOG), "done");
}

fn stored_policy_overrides_the_file(zookeeper: &ZooKeeper) {
    let (mut cluster, cli) = seed(zookeeper, "stored");
    cluster.seed_topic("shop/orders/__change_events", 1);
    cluster.put("/admin/topic-policies/global/shop/orders/persistent/backlog", br#"{"messageTTLInSeconds":0}"#);
    let file = cli.path("policies.json");
    std::fs::write(&file, json!({ BACKLOG: { "ttl": 5 }, CONSUMED: { "retention": [-1, -1] } }).to_string()).unwrap();
    assert_verdicts(&cli, &["--topic-policies", &file], &[(BACKLOG, "blocked"), (CONSUMED, "keep")]);
}

fn segments_are_reported_and_converted_topics_are_not_expired(zookeeper: &ZooKeeper) {
    let (mut cluster, cli) = seed(zookeeper, "scalable");
    let list = cluster.get("/managed-ledgers/shop/orders/persistent/consumed");
    cluster.put("/managed-ledgers/shop/orders/segment/backlog/0000-ffff-1", &list);
    cluster.put("/topics/shop/orders/backlog", b"{}");
    let segment = "segment://shop/orders/backlog/0000-ffff-1";
    assert_verdicts(&cli, &[], &[(BACKLOG, "blocked"), (CONSUMED, "trim"), (segment, "report")]);

    let cursor = cluster.get("/managed-ledgers/shop/orders/persistent/backlog/billing");
    cluster.put("/managed-ledgers/shop/orders/segment/backlog/0000-ffff-1/billing", &cursor);
    let plan = cli.plan(&["--explain"]);
    assert_eq!(verdict(&plan, segment), ("blocked", "cursor"));
    assert_eq!(plan["accounting"]["holders"][format!("{segment}?subscription=billing")], 3000);

    cluster.seed_namespace(
        "shop/orders",
        json!({ "retention_policies": { "retentionTimeInMinutes": -1, "retentionSizeInMB": -1 } }),
    );
    assert_verdicts(&cli, &[], &[(segment, "keep")]);
    cluster.seed_topic("shop/orders/__change_events", 1);
    assert_verdicts(&cli, &[], &[(segment, "report")]);
}

fn any_part_of_a_name_may_be_called_persistent(zookeeper: &ZooKeeper) {
    let (mut cluster, cli) = seed(zookeeper, "names");
    cluster.seed_namespace("persistent/persistent", json!({}));
    let first = cluster.seed_topic("persistent/persistent/persistent", 4);
    cluster.set_cursor("persistent/persistent/persistent", first + 1, 0);
    assert_verdicts(&cli, &[], &[("persistent://persistent/persistent/persistent", "trim")]);
}

fn open_ledger_older_than_every_broker_has_no_writer(zookeeper: &ZooKeeper) {
    let (mut cluster, cli) = seed(zookeeper, "extensible");
    cluster.put("/loadbalance/extension/leader", b"{}");
    cluster.put("/admin/local-policies/shop/orders", &cluster.get("/admin/policies/shop/orders"));
    let crashed = cluster.seed_topic("shop/orders/crashed", 4);
    cluster.register_broker();
    for first in [crashed, cluster.seed_topic("shop/orders/running", 4)] {
        cluster.open_ledger(first + 3);
    }
    let planned = |topic| actions(&cli.plan(&["--topic", topic])).len();
    assert_eq!((planned("shop/orders/crashed"), planned("shop/orders/running")), (1, 0));
}
