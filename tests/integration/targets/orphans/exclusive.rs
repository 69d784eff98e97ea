//! Unreferenced ledgers that another cluster or a restored topic may still need.

use serde_json::json;
use trimtab_events::Verdict;
use trimtab_targets::bookkeeper::Topology;
use trimtab_tests::formats::{LedgerState, ledger_path};

use super::fake::{FakeTree, Fault, NOW_MS, scan_live_with, scan_snapshot_file};
use super::revalidation::{decide_after_revalidation, observe_ledger_with};
use super::world::{DAY_MS, World};

const TOPIC: &str = "t/n/persistent/x";
const SHARED: &str = "shared-bookkeeper";

/// A trim left ledger 5 behind in `t/n`, and ledger 6 in `t/m`.
fn lone_cluster() -> World {
    let mut world = World::new();
    world.node("/admin/clusters/east", b"{}");
    world.namespace("t/m");
    for (topic, ids) in [(TOPIC, [5, 50, 60]), ("t/m/persistent/y", [6, 90, 91])] {
        world.topic(topic, &ids[1..]);
        ids.into_iter().for_each(|id| world.ledger(id, topic));
    }
    world
}

fn revalidate(world: &World, id: i64, topology: Topology) -> String {
    decide_after_revalidation(observe_ledger_with(&world.tree(), id, topology).unwrap().unwrap()).reasons[0]
        .rule
        .to_string()
}

fn add_schema_ledger(world: &mut World, id: i64, schema: &str) {
    let custom_metadata = [("application", "pulsar"), ("component", "schema"), ("pulsar/schemaId", schema)];
    world.ledger_with_metadata(id, LedgerState::Closed(1, 1), &custom_metadata);
}

#[test]
fn second_cluster_makes_orphans_report_only_unless_declared_exclusive() {
    for sign in ["/admin/clusters/west", "/west/managed-ledgers", "/pulsar/west/managed-ledgers"] {
        let mut world = lone_cluster();
        world.node(sign, b"");
        let result = world.scan();
        assert_eq!(result.by_rule(SHARED), [5, 6], "{sign}");
        assert_eq!(result.decisions[&5].verdict, Verdict::Report);
        assert!(result.decisions[&5].reasons[0].says.contains("bookkeeper.exclusive = true"));
        assert_eq!(revalidate(&world, 5, Topology::default()), SHARED);
        assert_eq!(world.scan_with(Topology::EXCLUSIVE).orphans(), [5, 6].into());
        assert_eq!(revalidate(&world, 5, Topology::EXCLUSIVE), "orphan");
    }
}

#[test]
fn read_errors_do_not_hide_a_second_cluster() {
    for sign in ["/admin/clusters/west", "/west/managed-ledgers"] {
        let mut world = lone_cluster();
        world.node(sign, b"");
        let clean = world.tree();
        scan_live_with(&clean, Topology::default()).unwrap();
        for (at, call) in clean.log.lock().unwrap().iter().enumerate() {
            for fault in [Fault::Fails, Fault::FailsPermanently, Fault::Refused] {
                let result =
                    scan_live_with(&FakeTree::with_fault(clean.shared(), at as u64, fault), Topology::default());
                assert!(!result.is_ok_and(|result| !result.orphans().is_empty()), "{fault:?} at {call}");
            }
        }
    }
}

#[test]
fn lone_cluster_needs_no_declaration() {
    let mut world = lone_cluster();
    world.node("/admin/clusters/global", b"{}");
    world.node("/kafka/brokers/ids", b"");
    world.namespace("managed-ledgers/managed-ledgers");
    // A crash during a rollover leaves an empty ledger anywhere in the list.
    world.ledger_in_stage(55, TOPIC, LedgerState::Closed(0, 0));
    // Many producers raced to create a schema an hour ago.
    world.schema("t/n/x", &[20]);
    for id in 20..40 {
        add_schema_ledger(&mut world, id, "t/n/x");
        world.set_ledger_time(id, NOW_MS - 3_600_000);
    }
    assert_eq!(world.scan().orphans(), [5, 6, 55].into());
}

#[test]
fn messages_that_no_trim_removed_are_never_deleted() {
    // Inside the list, after the list, and from before the topic was created.
    for (id, age_days, suspended) in [(55, 30, &[5, 6][..]), (70, 30, &[5]), (4, 40, &[])] {
        let mut world = lone_cluster();
        world.ledger(id, TOPIC);
        world.set_ledger_time(id, NOW_MS - age_days * DAY_MS);
        assert_eq!(world.scan().by_rule(SHARED), suspended);
        assert_eq!(world.scan_with(Topology::EXCLUSIVE).orphans(), [5, 6].into());
        for topology in [Topology::default(), Topology::EXCLUSIVE] {
            assert_eq!(world.scan_with(topology).by_rule("unlisted-data"), [id]);
            assert_eq!(revalidate(&world, id, topology), "unlisted-data");
        }
    }
    let mut world = lone_cluster();
    world.topic(TOPIC, &[]);
    assert_eq!(world.scan_with(Topology::EXCLUSIVE).by_rule("unlisted-data"), [5, 50, 60]);
}

#[test]
fn schema_ledger_needs_a_topic_in_this_cluster() {
    let mut world = lone_cluster();
    add_schema_ledger(&mut world, 7, "t/n/z");
    assert_eq!(world.scan().by_rule(SHARED), [7]);
    assert_eq!(revalidate(&world, 7, Topology::default()), SHARED);
    world.topic("t/n/persistent/z-partition-0", &[]);
    assert_eq!(world.scan().orphans(), [5, 6, 7].into());
    assert_eq!(revalidate(&world, 7, Topology::default()), "orphan");
}

#[test]
fn zxids_of_another_store_do_not_affect_ages() {
    for (node, bookkeeper) in [("/admin/policies/t/n", false), ("/managed-ledgers/t/n/persistent/x", true)] {
        let mut nodes = lone_cluster().finished();
        assert!(nodes.0[node].modified_zxid < nodes.0[&ledger_path(5)].modified_zxid);
        nodes.0.get_mut(node).unwrap().modified_ms = NOW_MS - 70_000;
        let file = nodes.file();
        assert_eq!(scan_snapshot_file(file.path()).unwrap().by_rule("too-young"), [5, 6]);
        let origin = json!({"stores": {"separate_configuration": !bookkeeper, "separate_bookkeeper": bookkeeper}});
        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::write(&file, format!("{{\"ledger_origin\":{origin},{}", &text[1..])).unwrap();
        assert_eq!(scan_snapshot_file(file.path()).unwrap().orphans(), [5, 6].into());
    }
}
