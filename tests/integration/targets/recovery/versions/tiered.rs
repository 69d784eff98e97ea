//! Kafka 3.9 with tiered storage, on a partition whose first leader epoch exists only in remote segments.

use std::fs;
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use trimtab_tests::eventually;
use trimtab_tests::java::JavaClient;
use trimtab_tests::kafka::{KafkaRig, Release};

use super::{count, recover, segments};

/// Records per leader epoch. A segment holds about 55.
const PER_EPOCH: u64 = 400;
/// The log start offset, which is inside a remote segment.
const EARLIEST: u64 = 135;

const SETTINGS: &[&str] = &[
    // Tiered storage on a single broker, as in Kafka's quick start.
    "remote.log.storage.system.enable=true",
    "remote.log.storage.manager.class.name=org.apache.kafka.server.log.remote.storage.LocalTieredStorage",
    "remote.log.metadata.manager.listener.name=PLAINTEXT",
    "rlmm.config.remote.log.metadata.topic.replication.factor=1",
    // The test waits for these tasks, whose default delays are 30 s to 5 min.
    "remote.log.manager.task.interval.ms=500",
    "log.initial.task.delay.ms=500",
    "log.retention.check.interval.ms=500",
    "log.flush.start.offset.checkpoint.interval.ms=500",
];

fn base_offset(segment: &Path) -> u64 {
    segment.file_name().unwrap().to_str().unwrap()[..20].parse().unwrap()
}

/// The remote segments of the only tiered partition.
fn remote_segments(store: &Path) -> Vec<PathBuf> {
    let mut partitions = fs::read_dir(store.join("kafka-tiered-storage")).unwrap();
    segments(&partitions.next().unwrap().unwrap().path())
}

/// A killed broker, and what it held.
struct Fixture {
    rig: KafkaRig,
    client: JavaClient,
    store: TempDir,
    records: String,
    remote: Vec<PathBuf>,
}

impl Fixture {
    fn new() -> Self {
        let store = tempfile::tempdir().unwrap();
        let store_setting = format!("rsm.config.dir={}", store.path().display());
        let mut rig = KafkaRig::stock(Release::V3_9).settings(SETTINGS).setting(&store_setting).start().unwrap();
        let mut client = rig.client().unwrap();
        // Segments are small, and only the active one stays local.
        client.run("create t 1 remote.storage.enable=true segment.bytes=24576 local.retention.bytes=1").unwrap();
        let partition = rig.log_dir().join("t-0");
        let mut produce_and_offload = || {
            client.run(&format!("produce t 0 {PER_EPOCH}")).unwrap();
            eventually!("only the active segment is local", segments(&partition), |local| local.len() == 1);
        };
        produce_and_offload();
        // A restart begins a new leader epoch.
        rig.stop().unwrap();
        rig.start().unwrap();
        produce_and_offload();

        client.run(&format!("delete-records t 0 {EARLIEST}")).unwrap();
        let log_starts = rig.log_dir().join("log-start-offset-checkpoint");
        eventually!("the log start is checkpointed", fs::read_to_string(&log_starts).unwrap(), |text| {
            text.contains(&format!("\nt 0 {EARLIEST}\n"))
        });
        let remote =
            eventually!("remote segments below the log start are deleted", remote_segments(store.path()), |all| {
                base_offset(&all[1]) > EARLIEST
            });
        assert!(base_offset(&remote[0]) < EARLIEST, "{remote:?}");
        let records = client.run("read t uncommitted").unwrap();
        assert_eq!(count(&records), 2 * PER_EPOCH - EARLIEST);
        rig.kill9().unwrap();
        Self { rig, client, store, records, remote }
    }

    /// Starts the recovered broker and checks its records, earliest offset and remote segments.
    fn check_nothing_is_lost(mut self) {
        self.rig.start().unwrap();
        assert!(self.rig.log_text().unwrap().contains("Skipping recovery of"));
        assert_eq!(self.client.run("read t uncommitted").unwrap(), self.records);
        assert_eq!(self.client.run("earliest t 0").unwrap(), EARLIEST.to_string());
        // Sentinel: remote retention has run once it deletes the first segment on request. All others must remain.
        self.client.run(&format!("delete-records t 0 {}", base_offset(&self.remote[1]))).unwrap();
        let remaining = eventually!("remote retention runs", remote_segments(self.store.path()), |all| {
            !all.contains(&self.remote[0])
        });
        assert_eq!(remaining, self.remote[1..]);
    }
}

#[test]
#[ignore = "needs Kafka 3.9"]
fn kafka_3_9_keeps_its_earliest_offset_after_recovery_without_properties() {
    let fixture = Fixture::new();
    let _ = recover(&[fixture.rig.log_dir().to_str().unwrap()]).exits(0);
    fixture.check_nothing_is_lost();
}

#[test]
#[ignore = "needs Kafka 3.9"]
fn kafka_3_9_keeps_its_remote_segments_because_the_epoch_repair_is_refused() {
    let fixture = Fixture::new();
    let (dir, properties) = (fixture.rig.log_dir(), fixture.rig.properties().to_str().unwrap());
    let checkpoint = dir.join("t-0/leader-epoch-checkpoint");
    let backup = fs::read_to_string(&checkpoint).unwrap();
    assert!(backup.contains(&format!("\n0 {EARLIEST}\n")) && backup.contains(&format!(" {PER_EPOCH}\n")), "{backup}");
    let zeros = vec![0; backup.len()];
    fs::write(&checkpoint, &zeros).unwrap();
    for target in [&["--properties", properties][..], &[dir.to_str().unwrap()]] {
        let _ = recover(&[target, &["--repair-checkpoints"]].concat()).exits(4);
        assert_eq!(fs::read(&checkpoint).unwrap(), zeros);
        assert!(!dir.join(".kafka_cleanshutdown").exists());
    }
    // The operator restores the file, as the refusal advises.
    fs::write(&checkpoint, backup).unwrap();
    let _ = recover(&["--properties", properties]).exits(0);
    fixture.check_nothing_is_lost();
}
