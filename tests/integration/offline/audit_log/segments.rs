//! Rotation: the chain continues across segments, whenever a crash or a full disk interrupts it.

use std::fs::{self, File};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::{self, Journal, RecordKind, Tail};
use trimtab_tests::small_disk;

use super::fixture::{Log, TINY, decision, intent, key, outcome, replace_in_file, write_actions};

fn count_outcomes(log: &Log) -> usize {
    let mut count = 0;
    journal::read(&log.path, |record| count += usize::from(record.kind == RecordKind::Outcome)).unwrap();
    count
}

#[tokio::test]
async fn small_log_is_a_single_file() {
    let log = Log::new();
    write_actions(&log.open(journal::DEFAULT_SEGMENT_SIZE), 0..20).await;
    let names: Vec<_> = fs::read_dir(log.state().join("audit")).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert_eq!(names, std::slice::from_ref(&log.path));
}

#[tokio::test]
async fn released_log_continues_in_segments_and_can_be_joined_again() {
    let log = Log::new();
    let released = concat!(env!("CARGO_MANIFEST_DIR"), "/data/format-1/state.tar.gz");
    assert!(Command::new("tar").args(["-xzf", released, "-C"]).arg(log.state()).status().unwrap().success());
    let (bytes, before) = (fs::read(&log.path).unwrap(), journal::verify(&log.path, None).unwrap());
    let journal = log.open(TINY);
    let deleted = "0b65481b-4be1-595b-9a9d-f5bc99d055c5/01a2abd5-8091-7768-8c2c-df7a03f7af36";
    write_actions(&journal, 0..10).await;
    assert_eq!(journal.read_last_outcome(deleted).await.unwrap().unwrap().seq, 7);
    assert_eq!(fs::read(&log.sealed()[0]).unwrap(), bytes);
    let after = journal::verify(&log.path, Some((before.records, &before.head))).unwrap();
    assert_eq!(log.list(&[]).len(), 12);

    // The way back to release 0.1.0.
    let joined = log.state().join("joined.jsonl");
    let files = log.sealed().into_iter().chain([log.path.clone()]);
    fs::write(&joined, files.flat_map(|file| fs::read(file).unwrap()).collect::<Vec<u8>>()).unwrap();
    assert_eq!(journal::verify(&joined, None).unwrap(), after);
}

#[tokio::test]
async fn rotation_keeps_the_lock_and_does_not_disturb_readers() {
    let log = Log::new();
    let journal = log.open(TINY);
    // Release 0.1.0 opens the file and then locks it.
    let opened_before = File::open(&log.path).unwrap();
    write_actions(&journal, 0..3).await;
    assert_eq!(log.sealed().len(), 1);
    assert!(opened_before.try_lock().is_err());

    static IS_DONE: AtomicBool = AtomicBool::new(false);
    let path = log.path.clone();
    let follower = std::thread::spawn(move || {
        let (mut tail, mut seen) = (Tail::new(&path), Vec::new());
        loop {
            let is_last = IS_DONE.load(Ordering::SeqCst);
            tail.read(u64::MAX, |record, position| seen.push((record, position))).unwrap();
            journal::verify(&path, None).unwrap();
            let second = Journal::open(&path, Clock::system()).unwrap_err();
            assert!(second.to_string().contains("is open elsewhere"), "{second}");
            if is_last {
                return seen;
            }
        }
    });
    write_actions(&journal, 3..100).await;
    IS_DONE.store(true, Ordering::SeqCst);
    let seen = follower.join().unwrap();
    assert!(log.sealed().len() > 30);
    assert_eq!(seen.len(), 200 + log.sealed().len());
    for (seq, (record, position)) in (0..).zip(seen) {
        assert_eq!((record.seq, journal::read_at(&log.path, position).unwrap()), (seq, record));
    }
}

#[tokio::test]
async fn crash_at_each_step_of_a_rotation_loses_nothing() {
    for step in ["directory", "partial header", "link", "copied link", "rename", "partial record"] {
        let log = Log::new();
        write_actions(&log.open(u64::MAX), 0..3).await;
        let (directory, next) = (log.segment_directory(), log.segment_directory().join("next.tmp"));
        let sealed = directory.join(format!("{:020}.jsonl", 0));
        fs::create_dir(&directory).unwrap();
        if step != "directory" {
            fs::write(&next, "{\"seq\":6,\"at").unwrap();
        }
        match step {
            "link" => fs::hard_link(&log.path, &sealed).unwrap(),
            "copied link" => drop(fs::copy(&log.path, &sealed).unwrap()),
            "rename" | "partial record" => {
                log.open(TINY).write(intent(99)).await.unwrap();
                log.wait_until_closed();
                let header = fs::read_to_string(&log.path).unwrap().find('\n').unwrap() as u64 + 1;
                let active = File::options().write(true).open(&log.path).unwrap();
                active.set_len(header + if step == "rename" { 0 } else { 20 }).unwrap();
            }
            _ => {}
        }
        assert_eq!(count_outcomes(&log), 3, "{step}");
        // The next process may have a larger segment size, or none.
        write_actions(&log.open(u64::MAX), 3..4).await;
        let journal = log.open(TINY);
        write_actions(&journal, 4..10).await;
        assert_eq!((count_outcomes(&log), journal.open_intents().unwrap()), (10, vec![]), "{step}");
        assert!(log.sealed().len() >= 3 && !next.exists(), "{step}");
    }
}

#[tokio::test]
async fn failed_rotation_does_not_fail_the_write() {
    let log = Log::new();
    let journal = log.open(TINY);
    fs::write(log.segment_directory(), "not a directory").unwrap();
    write_actions(&journal, 0..10).await;
    fs::remove_file(log.segment_directory()).unwrap();
    write_actions(&journal, 10..11).await;
    assert_eq!((count_outcomes(&log), log.sealed().len()), (11, 1));
}

#[test]
fn full_disk_loses_no_acknowledged_record_and_can_be_archived() {
    small_disk::run_on(1, |disk| {
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let (log, archive) = (Log::under(disk), tempfile::tempdir().unwrap());
            let journal = log.open(TINY);
            let mut written = 0;
            while journal.write(outcome(written)).await.is_ok() {
                written += 1;
            }
            assert_eq!((small_disk::free_kib(disk), count_outcomes(&log)), (0, written));
            assert!(journal.read_last_outcome(&key(written - 1)).await.unwrap().is_some());
            assert!(journal.read_last_outcome(&key(written)).await.unwrap().is_none());
            let report = journal::archive(&log.path, archive.path(), |_| None).unwrap();
            assert!(report.segments > 100, "{report:?}");
            write_actions(&journal, written..written + 10).await;
            let mut outcomes = 0;
            let mut tail = Tail::with_archives(&log.path, &[archive.path().to_owned()]);
            tail.read(u64::MAX, |record, _| outcomes += usize::from(record.kind == RecordKind::Outcome)).unwrap();
            assert_eq!(outcomes, written + 10);
        });
    });
}

#[tokio::test]
async fn commands_read_all_segments_and_report_each_missing_or_changed_one() {
    let log = Log::new();
    write_actions(&log.open(TINY), 0..8).await;
    log.wait_until_closed();
    assert_eq!(log.list(&[]), (0..8).map(decision).collect::<Vec<_>>());
    assert_eq!(log.run(&["audit", "show", &decision(0)]).exits(0).out.lines().count(), 2);
    let expect_failure = |what: &str| {
        assert_eq!(log.run(&["audit", "verify"]).exits(1).json()["ok"], false, "{what}");
        assert_eq!(log.run(&["audit", "list"]).code, 1, "{what}");
    };
    for file in log.sealed().iter().chain([&log.path]) {
        let bytes = fs::read(file).unwrap();
        fs::remove_file(file).unwrap();
        expect_failure("removed");
        fs::write(file, "").unwrap();
        expect_failure("emptied");
        let opened = Journal::open(&log.path, Clock::system()).and_then(|journal| journal.check_index());
        assert!(!opened.unwrap_err().to_string().contains("open elsewhere"));
        log.wait_until_closed();
        fs::write(file, &bytes).unwrap();
        replace_in_file(file, "topic-", "other-");
        expect_failure("changed");
        fs::write(file, &bytes).unwrap();
    }
    assert_eq!(log.run(&["audit", "verify"]).exits(0).json()["archived"], 0);
    fs::remove_file(&log.sealed()[1]).unwrap();
    assert!(log.run(&["doctor"]).out.contains("is incomplete"));
}

#[test]
fn invalid_segment_size_is_rejected() {
    let log = Log::new();
    let file = log.state().join("trimtab.toml");
    for setting in ["segment_size = \"10B\"", "segment_size = \"large\"", "segment_sise = \"1MiB\""] {
        fs::write(&file, format!("[audit]\n{setting}\n")).unwrap();
        let ended = log.run(&["config", "check", "--config", file.to_str().unwrap()]).exits(2);
        assert!(ended.err.contains("audit"), "{ended:?}");
    }
}
