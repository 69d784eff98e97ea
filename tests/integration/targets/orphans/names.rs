//! Owners with unusual names or paths.

use trimtab_tests::formats::{self, LedgerState};

use super::revalidation::{decide_after_revalidation, observe_ledger};
use super::world::World;

#[test]
fn segments_reference_ledgers_and_do_not_block_their_namespace() {
    for segment in ["t/n/segment/s/0000-ffff-0", "t/n/segment/persistent/0000-ffff-0"] {
        let mut world = World::new();
        for (topic, unlisted, listed) in [(segment, 4, 50), ("t/n/persistent/x", 5, 90)] {
            world.topic(topic, &[listed]);
            world.ledger(listed, topic);
            world.ledger(unlisted, topic);
        }
        world.cursor(segment, "sub", &formats::cursor(6, None, &[]));
        world.ledger(6, segment);
        let result = world.scan();
        assert_eq!((result.report.lonely, result.report.incomplete.len()), (2, 0));
        assert_eq!((result.orphans(), result.by_rule("scalable-topic")), ([5].into(), vec![4]));
        for id in [6, 50] {
            assert_eq!(
                decide_after_revalidation(observe_ledger(&world.tree(), id).unwrap().unwrap()).reasons[0].rule,
                "referenced"
            );
        }
    }
}

#[test]
fn any_part_of_a_name_may_equal_a_domain() {
    for name in ["persistent", "segment"] {
        let (mut world, topic) = (World::new(), format!("{name}/{name}/persistent/{name}"));
        world.namespace(&format!("{name}/{name}"));
        world.topic(&topic, &[90]);
        world.cursor(&topic, name, &formats::cursor(6, None, &[]));
        [5, 6, 90].into_iter().for_each(|id| world.ledger(id, &topic));
        assert_eq!(world.scan().orphans(), [5].into());
    }
}

#[test]
fn cursor_with_an_encoded_name_is_guarded() {
    let (mut world, topic) = (World::new(), "t/n/persistent/x");
    world.cursor(topic, "a%2Fb", &formats::cursor(-1, None, &[]));
    let custom_metadata = [
        ("application", "pulsar"),
        ("component", "managed-ledger"),
        ("pulsar/managed-ledger", topic),
        ("pulsar/cursor", "a%2Fb"),
    ];
    world.ledger_with_metadata(5, LedgerState::Closed(1, 1), &custom_metadata);
    assert!(world.scan().candidates[&5].guards[1].node.present().is_some());
}

#[test]
fn heartbeat_namespace_needs_no_policies() {
    let mut world = World::new();
    for namespace in ["pulsar/broker-1:8080", "pulsar/east/broker-1:8080", "pulsar/gone"] {
        world.topic(&format!("{namespace}/persistent/healthcheck"), &[]);
    }
    assert_eq!(world.scan().report.namespaces_missing_examples, ["pulsar/gone"]);
}
