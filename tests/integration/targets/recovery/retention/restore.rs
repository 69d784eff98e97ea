//! `disk free --move-to` and `disk restore`.

use std::fs;
use std::path::Path;

use trimtab_tests::kafka::{Loader, copy};

use super::fixture::{ALL_EXPIRED, PLAIN, StoppedBroker, TXN, set_offset};
use super::kills::{assert_is_end_of, load_copy};
use crate::recovery::damage::{cut, flip};
use crate::recovery::support::{content, differences, recover_dirs};

fn move_segments(broker: &StoppedBroker, flags: &str) -> String {
    let _ = broker.plan(&format!("--move-to moved {flags}")).exits(0);
    assert!(broker.apply().exits(0).out.contains(&broker.archive()));
    format!("disk restore {} --apply", broker.archive())
}

#[test]
fn moved_segments_return_unchanged_and_deleted_records_do_not() {
    let broker = StoppedBroker::new(&[PLAIN, TXN], "log.retention.bytes=30000\nlog.retention.ms=-1");
    set_offset(&broker.dir, "log-start-offset-checkpoint", PLAIN, Some(7));
    let _ = recover_dirs(&[&broker.dir], &[]).exits(0);
    let untouched = broker.other.path().join("untouched");
    copy(&broker.dir, &untouched).unwrap();
    let restore = move_segments(&broker, "");
    let freed = content(&broker.dir);
    assert!(broker.run(restore.trim_end_matches(" --apply")).exits(0).out.contains("would get back"));
    assert!(content(&broker.dir) == freed && broker.bases(PLAIN).len() == 2);
    // As a recovery does, because no segment has that offset now.
    set_offset(&broker.dir, "log-start-offset-checkpoint", PLAIN, Some(0));
    let _ = broker.run(&restore).exits(0);
    assert_eq!(differences(&untouched, &broker.dir), Vec::<String>::new());
    let modified =
        |dir: &Path| dir.join(PLAIN).join("00000000000000000000.log").metadata().unwrap().modified().unwrap();
    assert_eq!(modified(&untouched), modified(&broker.dir));
    let repeated = broker.run(&restore).exits(0).out;
    assert!(repeated.contains("has all the segments"));
    let _ = broker.run(repeated.split('`').nth(1).unwrap().trim_start_matches("trimtab ")).exits(0);
    assert!(broker.run("audit list").exits(0).out.contains("restore-segments"));
}

#[test]
fn restore_never_leaves_a_hole_or_follows_a_start() {
    let broker = StoppedBroker::new(&[PLAIN], ALL_EXPIRED);
    let bases = broker.bases(PLAIN);
    let first = move_segments(&broker, "--topic lab-plain-0:retention.ms=-1 --topic lab-plain-0:retention.bytes=60000");
    let second = move_segments(&broker, "");
    let (saved, aside) = (
        broker.other.path().join(broker.archive()).join(PLAIN).join("00000000000000000217.log"),
        broker.other.path().join("aside"),
    );
    fs::rename(&saved, &aside).unwrap();
    assert!(broker.run(&first).exits(4).out.contains("hole") && broker.run(&second).exits(4).out.contains("missing"));
    assert_eq!(broker.bases(PLAIN), Vec::from_iter(bases.iter().copied().filter(|base| *base > 217).chain([324])));
    fs::rename(&aside, &saved).unwrap();
    let _ = broker.run(&second).exits(0);
    assert!(broker.bases(PLAIN).len() > 2 && [&bases[..], &[324]].concat().ends_with(&broker.bases(PLAIN)));

    set_offset(&broker.dir, "replication-offset-checkpoint", PLAIN, Some(324));
    assert!(broker.run(&first).exits(2).err.contains("has run since"));
    let _running = broker.lock();
    assert!(broker.run(&first).exits(2).err.contains("has run since"));
    assert_ne!(broker.bases(PLAIN)[0], 0);
}

#[test]
fn destination_must_be_on_another_volume() {
    let broker = StoppedBroker::new(&[PLAIN], ALL_EXPIRED);
    for destination in [broker.dir.join("moved"), broker.dir.with_file_name("moved"), "server.properties/moved".into()]
    {
        assert!(broker.plan(&format!("--move-to {}", destination.display())).exits(2).err.contains("--move-to"));
    }
}

/// Without its transaction index, a segment's aborted records would be served as committed.
pub(in crate::recovery) fn damaged_copy_never_reaches_the_broker(loader: &Loader) {
    let broker = StoppedBroker::new(&[TXN], ALL_EXPIRED);
    let _ = recover_dirs(&[&broker.dir], &[]).exits(0);
    let (original, bases) = (load_copy(loader, &broker), broker.bases(TXN));
    let has = |at: usize, suffix| broker.file(TXN, bases[at], suffix).exists();
    let at = (1..bases.len() - 1).find(|at| has(*at, "txnindex") && has(*at, "snapshot")).unwrap();
    let restore = move_segments(&broker, "");
    let directory = broker.other.path().join(broker.archive()).join(TXN);
    let saved = |suffix: &str| directory.join(format!("{:020}.{suffix}", bases[at]));
    let damages: [fn(&Path); 3] = [|file| fs::remove_file(file).unwrap(), |file| flip(file, 9), |file| cut(file, 0)];
    for file in ["txnindex", "log", "snapshot", "checksums.json"].map(saved) {
        let intact = fs::read(&file).unwrap();
        for damage in damages {
            damage(&file);
            let ended = broker.run(&restore).exits(4);
            assert!(ended.out.contains(file.file_name().unwrap().to_str().unwrap()), "{ended:?}");
            assert!(ended.err.contains(&format!("incomplete for {TXN}")), "{ended:?}");
            assert_eq!(broker.bases(TXN)[0], bases[at + 1], "{ended:?}");
            fs::write(&file, &intact).unwrap();
        }
    }
    assert_is_end_of(&original, &load_copy(loader, &broker), "the intact segments");

    flip(&saved("timeindex"), 3);
    let _ = broker.run(&restore).exits(0);
    assert!(!has(at, "index") && !has(at, "timeindex") && load_copy(loader, &broker) == original);
}

#[test]
fn segment_of_another_partition_is_not_restored() {
    let (broker, sibling) = (StoppedBroker::new(&[PLAIN], ALL_EXPIRED), "lab-plain-0-1");
    // Records of a fixed size give partitions the same offsets and lengths.
    copy(&broker.dir.join(PLAIN), &broker.dir.join(sibling)).unwrap();
    set_offset(&broker.dir, "replication-offset-checkpoint", sibling, Some(324));
    let (bases, restore) = (broker.bases(PLAIN), move_segments(&broker, ""));
    let archive = broker.other.path().join(broker.archive());
    for file in fs::read_dir(archive.join(sibling)).unwrap().map(Result::unwrap) {
        if file.file_name().to_string_lossy().starts_with("00000000000000000000.") {
            fs::copy(file.path(), archive.join(PLAIN).join(file.file_name())).unwrap();
        }
    }
    assert!(broker.run(&restore).exits(4).out.contains(&format!("(offset 0 of {sibling} on broker 1")));
    assert_eq!((broker.bases(PLAIN)[0], broker.bases(sibling)[0]), (bases[1], 0));
}
