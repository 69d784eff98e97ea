//! Orphan deletion with the scanner, decider, executor and audit roles as separate processes over NATS.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use trimtab_tests::eventually;
use trimtab_tests::formats::ledger_of;
use trimtab_tests::nats::NatsRig;
use trimtab_tests::otlp::Receiver;
use trimtab_tests::proxy::zk::ZkProxy;
use trimtab_tests::pulsar::PulsarRig;
use trimtab_tests::roles::{Role, Settings, WorkerSet};
use trimtab_tests::seeded_cluster::SeededCluster;
use trimtab_tests::time::let_pass;
use trimtab_tests::trimtab::run;

const CONFIG: &str = r#"
system = "bookkeeper"
[limits]
metadata_rate = 0.0
[bookkeeper]
grace = "1s"
absent_topics = true
exclusive = true
"#;

#[test]
#[ignore = "needs ZooKeeper, nats-server"]
fn roles_over_nats_delete_exactly_the_orphans() {
    let nats = NatsRig::single().unwrap();
    // Only ZooKeeper is contacted, so no bookie or broker is needed.
    let cluster = SeededCluster::start_with(PulsarRig::builder().only_zookeeper()).unwrap();
    let proxy = ZkProxy::start(&cluster.rig.zk()).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let state = folder.path();
    let config = state.join("config.toml").display().to_string();
    std::fs::write(&config, CONFIG).unwrap();
    let url = nats.url();
    let common = ["--nats", &url, "--config", &config];
    let from = format!("zk://{}", proxy.address());
    let spans = Receiver::start().unwrap();
    let settings = Settings {
        nats: url.clone(),
        from,
        config: Some(config.clone()),
        otlp: Some(spans.url()),
        ..Settings::default()
    };
    let mut workers = WorkerSet::start_one_of_each(state, settings);
    let scan = || run(state, &[&["scan", "--wait"], &common[..]].concat()).exits(0).json();

    let first_scan = scan();
    assert_eq!(first_scan["proposed"]["acts"], 0, "one scan is not enough: {first_scan}");
    // The grace period must end.
    let_pass(Duration::from_millis(2100));
    let found = scan();
    // The first one holds messages and is newer than its topic's list, so it is only reported.
    let orphans: BTreeSet<String> = cluster.ledgers.orphans[1..].iter().map(|id| format!("ledger/{id}")).collect();
    assert_eq!(found["proposed"]["acts"], orphans.len(), "{found}");
    let outcomes = || -> Vec<Value> {
        let listed = run(&workers.folder((Role::Audit, "one")), &["audit", "list", "--output", "json"]).exits(0);
        listed.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    };
    let audited = eventually!("an outcome for each orphan", outcomes(), |audited| audited.len() >= orphans.len());
    assert!(audited.iter().all(|outcome| outcome["status"] == "done"), "{audited:#?}");
    let subjects: BTreeSet<String> =
        audited.iter().map(|outcome| outcome["subject"].as_str().unwrap().to_owned()).collect();
    assert_eq!(subjects, orphans);
    // Each deletion is one transaction, which covers the ledger and its possible owners.
    let writes = proxy.record().writes();
    assert_eq!(writes.len(), orphans.len(), "{writes:?}");
    let ids = writes.iter().flat_map(|write| &write.paths).filter_map(|path| ledger_of(path));
    assert_eq!(ids.map(|id| format!("ledger/{id}")).collect::<BTreeSet<_>>(), orphans);
    let (audit_state, decision) = (workers.folder((Role::Audit, "one")), audited[0]["decision"].as_str().unwrap());
    let show = || run(&audit_state, &["audit", "show", decision]).out;
    eventually!("the audit worker has the action's records", show(), |shown| shown.contains("for undo"));
    let undo = ["undo", decision, "--by", "anna", "--config", &config, "--from", &format!("zk://{}", proxy.address())];
    assert!(run(&audit_state, &undo).exits(0).out.starts_with("Undone: "));
    for role in Role::ALL {
        assert!(workers.worker((role, "one")).stop().unwrap().success());
    }
    spans.assert_calls(&["zookeeper read", "zookeeper multi"]);
}
