//! Separate workers serve four real targets over NATS, and an executor is killed between a trim and its unload.

use std::collections::BTreeSet;
use std::time::Duration;

use trimtab_tests::nats::NatsRig;
use trimtab_tests::proxy::Proxy;
use trimtab_tests::roles::{BusClient, Role, Settings, WorkerId, WorkerSet};
use trimtab_tests::seeded_cluster::SeededCluster;
use trimtab_tests::time::let_pass;

use crate::pipeline::kills::{assert_logs_verify, find_mismatches, request_scan};
use crate::pipeline::other_targets::OtherTargets;
use crate::pipeline::{lists, lost, topic_policies};

#[test]
#[ignore = "needs Pulsar, BookKeeper, ZooKeeper, nats-server"]
fn four_targets_are_cleaned_once_after_an_executor_is_killed_before_its_unload() {
    const EXECUTOR: WorkerId = (Role::Executor, "one");
    const AUDIT: WorkerId = (Role::Audit, "one");
    const TOPIC: &str = "persistent://attic/compact/t";
    let nats = NatsRig::single().unwrap();
    let cluster = SeededCluster::start().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let state = folder.path();
    let mut client = cluster.rig.client().unwrap();
    let before = lists(&mut client);
    let mut others = OtherTargets::start(&cluster, &mut client);
    let to_broker = Proxy::plain(cluster.rig.web().trim_start_matches("http://")).unwrap();
    let config = state.join("trimtab.toml");
    std::fs::write(&config, others.config(&topic_policies(state), &format!("http://{}", to_broker.address()))).unwrap();
    let settings = Settings { nats: nats.url(), config: Some(config.display().to_string()), ..Settings::default() };
    let mut workers = WorkerSet::start_one_of_each(state, settings);
    let bus = BusClient::connect(&nats.url()).unwrap();

    let unload = to_broker.hold_request(&["PUT ", "/attic/compact/t/unload"]);
    let mut scans = vec![request_scan(&bus, "prod", r#"{"namespace":"attic/compact"}"#)];
    let unload = unload.wait();
    workers.worker(EXECUTOR).kill9().unwrap();
    unload.discard();
    assert_eq!(lost(&before, &lists(&mut client), TOPIC).len(), 4);
    let interrupted = workers.unfinished_actions(&[EXECUTOR]);
    assert_eq!(interrupted.len(), 1);

    for (scope, named) in [(r#"{"namspace":1}"#, "namspace"), (r#"{"namespace":"attic"}"#, "tenant/namespace")] {
        let reply = bus.request("trimtab.scan.request.prod", scope).unwrap();
        assert!(reply["error"].as_str().is_some_and(|why| why.contains(named)), "{reply}");
    }

    // Decisions for other targets queue up while the executor is down.
    trimtab_tests::streams::let_messages_expire();
    scans.extend(["east", "west"].map(|target| request_scan(&bus, target, "")));
    bus.wait_until_done(&[Role::Scanner, Role::Decider]);
    bus.expire_workers(Role::Executor);
    workers.start(EXECUTOR);
    bus.wait_until_idle();
    let outcomes = workers.action_records("outcome", &[EXECUTOR]);
    let outcome = &outcomes.iter().find(|(key, _)| interrupted.contains(key)).unwrap().1["body"];
    assert_eq!((&outcome["status"], &outcome["unloaded"]), (&"done".into(), &true.into()), "{outcome:#}");
    assert_eq!(outcome["reasons"][0]["rule"], "restart", "{outcome:#}");

    // An orphan is deleted by a later scan than the one that finds it. One of them needed the unload.
    let mut scan_orphans = || {
        // The grace period.
        let_pass(Duration::from_secs(1));
        others.advance_metadata_time(&mut client);
        scans.push(request_scan(&bus, "orphans", ""));
        bus.wait_until_idle();
        others.still_due(&mut client)
    };
    let are_deleted = (0..8).any(|_| scan_orphans().is_empty());
    assert!(are_deleted, "{:?}", others.still_due(&mut client));

    // Other topics were not scanned, but the broker trims those that it loads.
    assert_eq!(find_mismatches(&before, &lists(&mut client)).0, Vec::<String>::new());
    workers.assert_executed_once(&[EXECUTOR]);
    assert_eq!(workers.unfinished_actions(&[EXECUTOR]), BTreeSet::new());
    let outcomes_of =
        |worker| workers.action_records("outcome", &[worker]).into_iter().map(|(key, _)| key).collect::<BTreeSet<_>>();
    assert_eq!(outcomes_of(AUDIT), outcomes_of(EXECUTOR));
    let audited = workers.records(AUDIT);
    for scan in &scans {
        assert!(audited.iter().any(|record| record["kind"] == "scan" && record["id"] == *scan), "no scan {scan}");
    }
    others.assert_nothing_else_changed(&mut client, &workers.action_records("intent", &[EXECUTOR]));
    assert_logs_verify(&mut workers, &[AUDIT, EXECUTOR]);
}
