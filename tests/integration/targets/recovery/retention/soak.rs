//! Many seeds, every write, and real brokers.

use std::fs;
use std::path::Path;

use trimtab_tests::eventually;
use trimtab_tests::kafka::{KafkaRig, Loader, Release, Role, copy};
use trimtab_tests::random::SeededRng;
use trimtab_tests::small_disk::{self, free_kib, leave_kib};

use super::fixture::StoppedBroker;
use super::full_disk::run_documented;
use super::{kills, twins};
use crate::recovery::damage::Dir;
use crate::recovery::failing_writes::every_write;
use crate::recovery::support::{all_files, in_memory, recover_dirs};

#[test]
#[ignore = "needs Kafka"]
fn freeing_leaves_what_kafkas_retention_leaves() {
    let first = SeededRng::new().below(1 << 32);
    twins::compare_with_kafka(&Loader::start().unwrap(), first..first + 150);
}

#[test]
#[ignore = "needs Kafka"]
fn failure_at_any_write_leaves_an_unbroken_log() {
    kills::fail_removal_and_restore(&Loader::start().unwrap(), |writes| {
        // A removal handles an error like a lack of space.
        every_write(writes).into_iter().filter(|(with, _)| *with != "error").collect()
    });
}

fn first_segments(dir: &Path) -> Vec<i64> {
    twins::TOPICS.iter().map(|(topic, _)| Dir::seeded(dir).partition(&format!("{topic}-0")).bases()[0]).collect()
}

#[test]
#[ignore = "needs Kafka"]
fn freeing_leaves_what_a_running_broker_leaves() {
    const RETENTION: &str = "log.retention.ms=1000";
    let (top, loader) = (in_memory(), Loader::start().unwrap());
    let [theirs, ours] = ["theirs", "ours"].map(|name| top.path().join(name));
    copy(&twins::seeded_log_dir().0, &theirs).unwrap();
    // This broker only stores the high watermarks and aborts the open transactions, whose markers would differ.
    let mut first = KafkaRig::builder().log_dirs(&[&theirs]).start().unwrap();
    let mut client = first.client().unwrap();
    client.run_all(["begin txn-0", "begin txn-1"]).unwrap();
    drop(client);
    first.stop().unwrap();
    assert!(
        recover_dirs(&[&theirs], &["--check"]).exits(0).out.contains("clean, nothing to do"),
        "a sound index was reported"
    );
    copy(&theirs, &ours).unwrap();
    trimtab_tests::time::let_pass(std::time::Duration::from_secs(2));
    twins::free(&ours, RETENTION, trimtab_tests::now_ms());
    // No partition reaches this dirty ratio, so the cleaner applies retention, but compacts nothing.
    let settings = [RETENTION, "log.cleaner.min.cleanable.ratio=1.0"];
    let mut twin = KafkaRig::stock(Release::V4_4).settings(&settings).log_dirs(&[&theirs]).start().unwrap();
    eventually!("the broker's retention", first_segments(&theirs), |bases| *bases == first_segments(&ours));
    twin.stop().unwrap();
    let [expected, found] = [&theirs, &ours].map(|dir| {
        let mut logs = loader.read_logs(&twins::load_options(dir, trimtab_tests::now_ms(), Vec::new()), false).unwrap();
        logs.retain(|name, _| !name.starts_with("__"));
        logs
    });
    assert_eq!(found, expected);
    assert!(found["txn-0"].batches.is_empty() && found["future-0"].start > 0 && !found["future-0"].batches.is_empty());
}

/// The fixture has neither compacted segments nor a metadata snapshot, so the settings make a broker write both soon.
#[test]
#[ignore = "needs Kafka"]
fn compacted_segments_and_metadata_snapshots_are_not_taken_for_damage() {
    let settings = ["log.cleaner.backoff.ms=100", "metadata.log.max.record.bytes.between.snapshots=2000"];
    let mut rig = KafkaRig::stock(Release::V4_4).settings(&settings).start().unwrap();
    let mut client = rig.client().unwrap();
    let compacted = "cleanup.policy=compact min.cleanable.dirty.ratio=0.01 internal.segment.bytes=65536";
    client.run(&format!("create keyed 2 {compacted} retention.ms=5")).unwrap();
    client.run("create plain 1 retention.ms=123456789").unwrap();
    client.run_all(["fill keyed 2 keyed 2000000 400 4096 1", "fill plain 1 disorder 100000 400 4096 1"]).unwrap();
    let cleaned = || fs::read_to_string(rig.log_dir().join("cleaner-offset-checkpoint")).unwrap_or_default();
    eventually!("both partitions are compacted", cleaned(), |text| text.matches("keyed ").count() == 2);
    let snapshots = || {
        let files = all_files(&rig.log_dir().join("__cluster_metadata-0")).into_iter();
        files.filter(|file| file.extension().is_some_and(|suffix| suffix == "checkpoint")).count()
    };
    let before = snapshots();
    client.run("create filler*30 1").unwrap();
    eventually!("a snapshot with the topics", snapshots(), |count| *count > before);
    drop(client);
    rig.stop().unwrap();
    let checked = recover_dirs(&[rig.log_dir()], &["--check"]).exits(0).out;
    assert!(checked.contains("clean, nothing to do") && !checked.contains("damaged"), "{checked}");
    let report = StoppedBroker::at(rig.log_dir(), "").run("disk --properties server.properties --output json");
    let report = report.exits(0).json();
    let plain = report["topics"].as_array().unwrap().iter().find(|topic| topic["topic"] == "plain").unwrap();
    assert!(plain["retention_ms"] == 123_456_789 && report["details"] == serde_json::json!([]), "{report}");
}

/// The settings are stock, except that no retention check runs, which would free the disk before it fills.
#[test]
#[ignore = "needs Kafka"]
fn follower_on_a_full_disk_returns_and_leads() {
    small_disk::run_on(96, |disk| {
        const EIGHT_DAYS_AGO: i64 = -8 * 86_400_000;
        let node = |role| KafkaRig::stock(Release::V4_4).role(role);
        let controller = node(Role::Controller).start().unwrap();
        let broker = |id| node(Role::Broker { id, controller: controller.controller_address() });
        let late = "log.initial.task.delay.ms=3600000";
        let mut leader = broker(2).setting(late).start().unwrap();
        let mut follower = broker(1).setting(late).log_dirs(&[&disk.join("data")]).start().unwrap();
        let mut client = leader.client().unwrap();
        let in_sync = "leader=2 isr=[1, 2] elr=[]";
        client.run("create orders 1 replicas=2,1 segment.bytes=4194304").unwrap();
        client.run("create old 1 replicas=2,1").unwrap();
        client.run(&format!("produce orders 0 40000 {EIGHT_DAYS_AGO}")).unwrap();
        // With stock segments, all expired data of this topic is in the active one.
        client.run(&format!("produce old 0 80000 {EIGHT_DAYS_AGO}")).unwrap();
        client.run("produce orders 0 5000").unwrap();
        let checkpoint =
            || fs::read_to_string(follower.log_dir().join("replication-offset-checkpoint")).unwrap_or_default();
        eventually!("the stored high watermarks", checkpoint(), |text| text.contains("old 0 80000")
            && text.contains("orders 0 45000"));

        leave_kib(disk, 1024);
        client.run("produce orders 0 30000").unwrap();
        eventually!("the follower has left", client.run("describe orders 0").unwrap(), |state| state
            .contains("isr=[2]"));
        assert!(follower.log_text().unwrap().contains("No space left on device"));
        let _ = follower.kill9();
        leave_kib(disk, 0);
        assert_eq!(free_kib(disk), 0);

        let operator = StoppedBroker::at(follower.log_dir(), "");
        fs::copy(follower.properties(), operator.other.path().join("server.properties")).unwrap();
        let is_main_path =
            |line: &str| !["--move-to", "restore", "--topic", "protect"].iter().any(|word| line.contains(word));
        run_documented(&operator, "orders", is_main_path);
        assert_eq!(operator.bases("old-0"), [80_000]);
        let start = operator.bases("orders-0")[0];
        assert!((30_000..=40_000).contains(&start), "{start}");

        follower.start().unwrap();
        for topic in ["orders", "old"] {
            eventually!("the follower is in sync", client.run(&format!("describe {topic} 0")).unwrap(), |state| state
                == in_sync);
        }
        let mut on_follower = follower.client().unwrap();
        drop(client);
        leader.stop().unwrap();
        eventually!("the follower leads", on_follower.run("describe orders 0").unwrap(), |state| state
            .starts_with("leader=1"));
        assert_eq!(on_follower.run("earliest orders 0").unwrap(), start.to_string());
        let served = on_follower.run("read orders uncommitted").unwrap();
        assert!(served.starts_with(&format!("{} ", 75_000 - start)), "{served}");
        on_follower.run("produce old 0 1").unwrap();
        assert!(on_follower.run("read old uncommitted").unwrap().starts_with("1 "));
        follower.stop().unwrap();
        let tail = |rig: &KafkaRig| {
            let log = Dir::seeded(rig.log_dir()).partition("orders-0");
            log.bases().into_iter().flat_map(|base| fs::read(log.file(base, "log")).unwrap()).collect::<Vec<u8>>()
        };
        assert!(tail(&leader).ends_with(&tail(&follower)));
    });
}
