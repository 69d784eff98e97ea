//! The index gives the log's answers, whatever happens to its file.

use std::fs;
use std::path::PathBuf;

use trimtab_runtime::journal::{self, Journal};

use super::fixture::{Log, decision, intent, key, outcome, replace_in_file, write_many_actions};

/// Enough for the index to be saved twice.
const ACTIONS: usize = 1200;
const SEGMENT_SIZE: u64 = 64 * 1024;

/// The number of the action that has no outcome.
const OPEN: usize = 9000;

fn index_file(log: &Log) -> PathBuf {
    log.path.with_extension("index")
}

async fn indexed_log(actions: std::ops::Range<usize>) -> Log {
    let log = Log::new();
    let journal = log.open(SEGMENT_SIZE);
    journal.write(intent(OPEN)).await.unwrap();
    write_many_actions(&journal, actions).await;
    drop(journal);
    log.wait_until_closed();
    assert!(index_file(&log).exists());
    log
}

async fn assert_answers(journal: &Journal, actions: usize, case: &str) {
    for number in 0..actions {
        let found = journal.read_last_outcome(&key(number)).await.unwrap();
        assert_eq!(found.map(|record| record.id), Some(decision(number)), "{case}");
        assert!(journal.contains(&outcome(number)).await.unwrap(), "{case}");
    }
    for number in [actions, 5000, OPEN] {
        assert_eq!(journal.read_last_outcome(&key(number)).await.unwrap(), None, "{case}");
        assert!(!journal.contains(&outcome(number)).await.unwrap(), "{case}");
    }
    let open: Vec<_> = journal.open_intents().unwrap().into_iter().map(|intent| intent.key).collect();
    assert_eq!(open, [key(OPEN)], "{case}");
    assert_eq!(journal.read_open_intent(&key(OPEN)).await.unwrap().unwrap().seq, 0, "{case}");
    assert_eq!(journal.list_finished_actions("scan").await.unwrap().len(), actions, "{case}");
}

/// Changes the first byte of each occurrence of `text`.
fn damage(bytes: &[u8], text: &str, by: u8) -> Vec<u8> {
    let mut damaged = bytes.to_vec();
    let found = bytes.windows(text.len()).enumerate().filter(|(_, window)| *window == text.as_bytes());
    found.for_each(|(at, _)| damaged[at] = by);
    assert_ne!(damaged, bytes);
    damaged
}

#[tokio::test]
async fn unusable_index_is_rebuilt() {
    let log = indexed_log(0..ACTIONS).await;
    let (file, other) = (index_file(&log), indexed_log(5000..5000 + ACTIONS).await);
    let good = fs::read(&file).unwrap();
    let mut zeroed = good.clone();
    zeroed[5 * 4096..6 * 4096].fill(0);
    let cases = [
        ("intact", Some(good.clone())),
        ("missing", None),
        ("empty", Some(Vec::new())),
        ("not a database", Some(vec![b'x'; 8192])),
        ("truncated", Some(good[..good.len() / 2].to_vec())),
        ("zeroed page", Some(zeroed)),
        ("smaller key", Some(damage(&good, &decision(300), b'a'))),
        ("larger key", Some(damage(&good, &decision(300), b'z'))),
        ("changed open intent", Some(damage(&good, &decision(OPEN), b'z'))),
        ("another log's", Some(fs::read(index_file(&other)).unwrap())),
    ];
    for (case, bytes) in cases {
        bytes.map_or_else(|| fs::remove_file(&file), |bytes| fs::write(&file, bytes)).unwrap();
        assert_answers(&log.open(SEGMENT_SIZE), ACTIONS, case).await;
        log.wait_until_closed();
    }

    write_many_actions(&log.open(SEGMENT_SIZE), ACTIONS..2 * ACTIONS).await;
    log.wait_until_closed();
    let newer = fs::read(&file).unwrap();
    fs::write(&file, &good).unwrap();
    assert_answers(&log.open(SEGMENT_SIZE), 2 * ACTIONS, "behind the log").await;

    // As if the log had been restored from a backup.
    let restored = indexed_log(0..ACTIONS).await;
    fs::write(index_file(&restored), newer).unwrap();
    assert_answers(&restored.open(SEGMENT_SIZE), ACTIONS, "ahead of the log").await;
}

#[tokio::test]
async fn index_that_cannot_be_saved_stays_in_memory() {
    let log = Log::new();
    fs::create_dir_all(index_file(&log)).unwrap();
    let journal = log.open(SEGMENT_SIZE);
    journal.write(intent(OPEN)).await.unwrap();
    write_many_actions(&journal, 0..ACTIONS).await;
    assert_answers(&journal, ACTIONS, "unsaved").await;
    fs::remove_dir(index_file(&log)).unwrap();
    write_many_actions(&journal, ACTIONS..2 * ACTIONS).await;
    drop(journal);
    log.wait_until_closed();
    assert!(index_file(&log).is_file());
    assert_answers(&log.open(SEGMENT_SIZE), 2 * ACTIONS, "saved later").await;
}

#[tokio::test]
async fn start_does_not_read_indexed_records_and_changed_one_fails_the_lookup() {
    let log = indexed_log(0..ACTIONS).await;
    let first = &log.sealed()[0];
    replace_in_file(first, "\"status\":\"done\"", "\"status\":\"gone\"");
    let journal = log.open(SEGMENT_SIZE);
    assert!(journal.read_last_outcome(&key(1)).await.unwrap().is_some());
    for number in [0, 1, ACTIONS] {
        let error = journal.read_last_outcome(&key(number)).await.unwrap_err();
        assert!(error.to_string().contains("is damaged"), "{error}");
    }
    replace_in_file(first, "\"status\":\"gone\"", "\"status\":\"done\"");
    assert_answers(&journal, ACTIONS, "restored").await;
}

#[tokio::test]
async fn retry_opens_the_action_again_for_its_own_target() {
    let log = indexed_log(0..ACTIONS).await;
    let journal = log.open(SEGMENT_SIZE);
    journal.write(outcome(OPEN)).await.unwrap();
    journal.write(intent(7)).await.unwrap();
    let [open] = &journal.open_intents().unwrap()[..] else { panic!("one intent is open") };
    assert!(open.key == key(7) && open.belongs_to("east", None) && !open.belongs_to("west", None));
    let mut second = outcome(7);
    second.body["started_ms"] = 0.into();
    let seq = journal.write(second).await.unwrap();
    assert_eq!(journal.read_last_outcome(&key(7)).await.unwrap().unwrap().seq, seq);
    assert_eq!(journal.open_intents().unwrap(), []);
}

#[tokio::test]
async fn archived_keys_leave_the_index() {
    let (log, archive) = (indexed_log(0..ACTIONS).await, tempfile::tempdir().unwrap());
    let journal = log.open(SEGMENT_SIZE);
    journal.write(outcome(OPEN)).await.unwrap();
    assert!(journal::archive(&log.path, archive.path(), |_| None).unwrap().segments > 3);
    assert_eq!(journal.read_last_outcome(&key(0)).await.unwrap(), None);
    write_many_actions(&journal, ACTIONS..2 * ACTIONS).await;
    let kept = journal.list_finished_actions("scan").await.unwrap();
    assert!(!kept.contains(&key(0)) && kept.contains(&key(ACTIONS)));
    drop(journal);
    log.wait_until_closed();
    fs::remove_file(index_file(&log)).unwrap();
    assert_eq!(log.open(SEGMENT_SIZE).list_finished_actions("scan").await.unwrap(), kept);
}
