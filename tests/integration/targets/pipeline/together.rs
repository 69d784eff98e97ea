//! Every entry point on one boot of the seeded cluster.

use trimtab_tests::pulsar::PulsarRig;
use trimtab_tests::subtests;
use trimtab_tests::subtests::{run_concurrently, run_in_order};

use super::fixture::Fixture;
use super::{admin_api, console, live, offload, roles, single_process};

#[test]
#[ignore = "needs Pulsar, BookKeeper, ZooKeeper, nats-server"]
fn entry_points_on_a_shared_cluster() {
    let fixture = &Fixture::start(PulsarRig::builder());

    // Read-only subtests that need bundles without an owner.
    run_concurrently(subtests![
        single_process::plans_and_stopped_runs_change_nothing(fixture),
        single_process::asking_brokers_gives_the_same_plan_and_loads_no_topic(fixture),
    ]);
    // This one is read-only too, but leaves one namespace awake.
    run_in_order(subtests![admin_api::admin_api_plan_matches_zookeeper_or_reports_the_gap(
        fixture,
        &[fixture.rig.web()]
    )]);

    // Each of these frees due ledgers of the topics in its comment. A new subtest takes topics that are not listed.
    run_concurrently(subtests![
        live::apply_executes_only_unchanged_items_of_the_plan(fixture), // bulk/t00?; reads either/big
        live::follow_mode_trims_a_topic_when_due(fixture),              // bulk/t023
        live::http_api_starts_scans_and_trims(fixture),                 // zero/*
        live::documented_commands_work(fixture, "attic/bare/*"),
        console::only_the_approved_item_is_executed(fixture), // week/caught-up
        single_process::interrupted_action_is_verified_and_its_topic_unloaded(fixture), // week/nosubs, week/exact
        offload::free_only_bookie_copies(fixture),            // offload/*
        roles::roles_over_nats_free_due_ledgers_in_one_trace(fixture, Some("attic/topical")),
    ]);

    // Frees the rest, and compares the whole cluster with its state before the first subtest.
    run_in_order(subtests![single_process::single_process_frees_exactly_the_due_ledgers(fixture, &[live::FOLLOWED])]);
}

/// One entry point at a time for the whole cluster, starting with bundles that have no owner.
mod soak {
    use super::*;

    #[test]
    #[ignore = "needs Pulsar, BookKeeper, ZooKeeper"]
    fn single_process_frees_exactly_the_due_ledgers() {
        single_process::single_process_frees_exactly_the_due_ledgers(&Fixture::start(PulsarRig::builder()), &[]);
    }

    #[test]
    #[ignore = "needs Pulsar, BookKeeper, ZooKeeper, nats-server"]
    fn roles_over_nats_free_due_ledgers_in_one_trace() {
        roles::roles_over_nats_free_due_ledgers_in_one_trace(&Fixture::start(PulsarRig::builder()), None);
    }

    #[test]
    #[ignore = "needs Pulsar, BookKeeper, ZooKeeper, nats-server"]
    fn http_api_starts_scans_and_trims() {
        let fixture = &Fixture::start(PulsarRig::builder());
        run_in_order(subtests![
            live::http_api_starts_scans_and_trims(fixture),
            live::follow_mode_trims_a_topic_when_due(fixture),
            live::documented_commands_work(fixture, "**"),
        ]);
    }

    #[test]
    #[ignore = "needs Pulsar, BookKeeper, ZooKeeper"]
    fn admin_api_plan_matches_zookeeper_or_reports_the_gap() {
        let fixture = &Fixture::start(PulsarRig::builder().two_brokers());
        admin_api::admin_api_plan_matches_zookeeper_or_reports_the_gap(
            fixture,
            &[fixture.rig.web(), fixture.rig.web2()],
        );
    }
}
