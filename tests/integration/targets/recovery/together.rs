//! Runs every comparison of the gate with one instance of Kafka's loader.

use std::path::Path;
use std::process::Command;

use trimtab_tests::kafka::Loader;
use trimtab_tests::subtests;
use trimtab_tests::subtests::run_concurrently;

use super::{broker, failing_writes, kafka, retention, volumes};

fn run_scenarios(small_disk: Option<&Path>) {
    let loader = &Loader::start().unwrap();
    // Each of these uses its own log directories.
    let mut subtests = subtests![
        broker::broker_killed_under_load_skips_recovery_and_continues_its_transactions(loader),
        kafka::every_kind_of_data_is_recovered_as_by_kafka(loader),
        kafka::damaged_logs_are_recovered_as_by_kafka(loader),
        kafka::damaged_indexes_and_snapshots_are_recovered_as_by_kafka(loader),
        kafka::checkpoints_leftovers_and_names_are_handled_as_by_kafka(loader),
        kafka::idle_producers_expire_as_in_kafka(loader),
        kafka::random_damage_is_recovered_as_by_kafka(loader),
        kafka::kafka_finishes_a_recovery_stopped_by_the_time_limit(loader),
        failing_writes::failure_at_any_write_does_not_change_what_kafka_loads(loader),
        retention::twins::freeing_leaves_what_kafkas_retention_leaves(loader),
        retention::kills::failure_at_any_write_leaves_an_unbroken_log(loader),
        retention::restore::damaged_copy_never_reaches_the_broker(loader),
    ];
    if let Some(disk) = small_disk {
        let on_disk = move || {
            volumes::a_mount_point_keeps_cut_data_in_files_that_kafka_ignores(loader, disk);
            volumes::kafka_loads_the_same_records_however_little_space_is_free(loader, disk);
        };
        subtests.push(("small disk".into(), Box::new(on_disk)));
    }
    run_concurrently(subtests);
}

#[test]
#[ignore = "needs Kafka"]
fn recovery_agrees_with_kafka() {
    // The loader sees the small disk only if it starts in the same mount namespace.
    let as_root = (!rustix::process::geteuid().is_root()).then_some("--map-root-user");
    if Command::new("unshare").arg("--mount").args(as_root).arg("true").status().is_ok_and(|status| status.success()) {
        return volumes::on_small_disk(|disk| run_scenarios(Some(disk)));
    }
    eprintln!("skipped: the scenarios on a small disk need a mount namespace");
    run_scenarios(None);
}
