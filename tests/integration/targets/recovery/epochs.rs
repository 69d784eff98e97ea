//! Repair of an unreadable leader epoch checkpoint.

use std::fs;
use std::path::Path;

use trimtab_recovery::{Options, Outcome};

use super::support::{Batch, FIXTURE_NOW, content, fixture, log_dir, options, run, run_successfully};

const EPOCHS: &str = "t-0/leader-epoch-checkpoint";

/// Writes four segments of 10 records with epochs 0 to 3, the first two flushed, and a zeroed checkpoint.
fn damaged(dir: &Path, first_offset: i64) -> Options {
    let segment = |leader_epoch: i32| {
        let base = first_offset + i64::from(leader_epoch) * 10;
        let batch = Batch {
            base,
            records: 10,
            producer: None,
            transactional: false,
            leader_epoch,
            timestamp: 1,
            payload: 50,
            marker: None,
        };
        (base, batch.bytes())
    };
    log_dir(dir, &[0, 1, 2, 3].map(segment));
    fs::write(dir.join("recovery-point-offset-checkpoint"), format!("0\n1\nt 0 {}\n", first_offset + 20)).unwrap();
    fs::write(dir.join(EPOCHS), [0; 14]).unwrap();
    Options { repair_checkpoints: true, ..options(dir, 0) }
}

fn assert_refused(options: &Options, partition: &str, cause: &str) {
    let dir = &options.dirs[0];
    let before = content(&dir.join(partition));
    let report = run(options);
    assert_eq!(report.outcome, Outcome::Refused);
    assert!(report.errors[0].contains(cause) && report.errors[0].contains("replica"), "{:?}", report.errors);
    assert!(content(&dir.join(partition)) == before);
    assert!(!dir.join(".kafka_cleanshutdown").exists());
}

#[test]
fn epochs_are_rebuilt_from_all_segments_whichever_index_is_missing() {
    for missing in [None, Some(0), Some(10), Some(20), Some(30)] {
        let dir = tempfile::tempdir().unwrap();
        let options = damaged(dir.path(), 0);
        if let Some(base) = missing {
            fs::remove_file(dir.path().join(format!("t-0/{base:020}.index"))).unwrap();
        }
        run_successfully(&options);
        let rebuilt = fs::read_to_string(dir.path().join(EPOCHS)).unwrap();
        assert_eq!(rebuilt, "0\n4\n0 0\n1 10\n2 20\n3 30\n", "{missing:?}");
    }
}

#[test]
fn tiered_partition_is_refused_even_without_the_broker_setting() {
    let dir = tempfile::tempdir().unwrap();
    let mut options = damaged(dir.path(), 100);
    options.settings.add_topic("t:remote.storage.enable=true").unwrap();
    assert_refused(&options, "t-0", "tiered");
    let report = run(&Options { repair_checkpoints: false, ..options });
    assert!(!report.errors[0].contains("--repair-checkpoints"), "{:?}", report.errors);
}

#[test]
fn unknown_topic_is_refused_until_declared_local() {
    for setting in ["remote.storage.enable=false", "remote.log.storage.system.enable=false"] {
        let dir = tempfile::tempdir().unwrap();
        let mut options = damaged(dir.path(), 100);
        assert_refused(&options, "t-0", "--topic t:remote.storage.enable=false");
        options.settings.add_default(setting).unwrap();
        run_successfully(&options);
        assert_eq!(fs::read_to_string(dir.path().join(EPOCHS)).unwrap(), "0\n4\n0 100\n1 110\n2 120\n3 130\n");
    }
}

#[test]
fn metadata_is_trusted_unless_the_log_starts_before_its_first_segment() {
    let (_top, dir) = fixture();
    fs::remove_file(dir.join("lab-plain-0-0/00000000000000000000.log")).unwrap();
    fs::write(dir.join("lab-plain-0-0/leader-epoch-checkpoint"), [0; 14]).unwrap();
    let mut options = Options { repair_checkpoints: true, ..options(&dir, FIXTURE_NOW) };
    run_successfully(&Options { check: true, ..options.clone() });
    fs::write(dir.join("log-start-offset-checkpoint"), "0\n1\nlab-plain-0 0 0\n").unwrap();
    assert_refused(&options, "lab-plain-0-0", "tiered");
    options.settings.add_topic("lab-plain-0:remote.storage.enable=false").unwrap();
    run_successfully(&options);
}

#[test]
fn unreadable_flushed_segment_is_refused_and_not_cut() {
    let dir = tempfile::tempdir().unwrap();
    let options = damaged(dir.path(), 0);
    // A first run writes producer snapshots, so that only the epoch repair reads the flushed segments.
    run_successfully(&options);
    fs::remove_file(dir.path().join(".kafka_cleanshutdown")).unwrap();
    fs::write(dir.path().join(EPOCHS), [0; 14]).unwrap();
    fs::write(dir.path().join("t-0/00000000000000000010.log"), [0; 111]).unwrap();
    assert_refused(&options, "t-0", "leader epochs");
}
