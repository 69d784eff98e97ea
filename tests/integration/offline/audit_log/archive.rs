//! `audit archive` moves only what is no longer needed, and `audit verify` tells that from a deletion.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::{self, Tail};

use super::fixture::{DAY_MS, Log, TINY, decision, intent, key, outcome, replace_in_file, write_actions};

fn archive(log: &Log, to: &Path, older_than: &str, code: i32) -> Value {
    log.run(&["audit", "archive", "--older-than", older_than, "--to", to.to_str().unwrap()]).exits(code).json()
}

fn verify(log: &Log, args: &[&str], code: i32) -> Value {
    log.run(&[&["audit", "verify"], args].concat()).exits(code).json()
}

#[tokio::test]
async fn old_segments_move_beside_a_writer_and_verify_with_the_live_log() {
    let log = Log::new();
    let (first, second) = (log.state().join("first"), log.state().join("second/nested"));
    write_actions(&log.open_aged(TINY, 100), 0..10).await;
    let early = journal::verify(&log.path, None).unwrap();
    write_actions(&log.open_aged(TINY, 50), 10..20).await;
    let journal = log.open_aged(TINY, 0);
    write_actions(&journal, 20..25).await;
    let mut follower = Tail::new(&log.path);
    follower.read(1, |_, _| {}).unwrap();

    let report = archive(&log, &first, "60d", 0);
    assert!(report["kept"]["why"].as_str().unwrap().contains("--older-than"), "{report}");
    let live = log.list(&[]);
    assert!(!live.contains(&decision(0)) && (10..25).all(|number| live.contains(&decision(number))), "{live:?}");
    assert_eq!(archive(&log, &first, "60d", 0)["segments"], 0);
    let report = archive(&log, &second, "0s", 0);
    assert!(report["kept"]["why"].as_str().unwrap().contains("redelivered"), "{report}");
    write_actions(&journal, 25..30).await;
    assert!(journal.read_last_outcome(&key(20)).await.unwrap().is_some());

    let chain = verify(&log, &[], 0);
    assert!(chain["archived"].as_u64().unwrap() > early.records, "{chain}");
    assert_eq!(follower.read(u64::MAX, |_, _| {}).unwrap().head, chain["head"]);
    let both = ["--archive", first.to_str().unwrap(), "--archive", second.to_str().unwrap()];
    let whole = verify(&log, &both, 0);
    assert_eq!((&whole["archived"], &whole["head"]), (&json!(0), &chain["head"]));
    verify(&log, &both[..2], 1);
    verify(&log, &both[2..], 1);
    let since = ["--file", log.path.to_str().unwrap(), "--since", &format!("{}:{}", early.records, early.head)];
    assert!(verify(&log, &since, 1)["why"].as_str().unwrap().contains("--archive"));
    verify(&log, &[&since[..], &both].concat(), 0);

    assert!(log.run(&["audit", "show", &decision(0)]).exits(2).err.contains("are archived"));
    let mut all = BTreeSet::from_iter(log.list(&[]));
    for directory in [&first, &second] {
        all.extend(log.list(&["--file", directory.join("executor.segments").to_str().unwrap()]));
    }
    assert_eq!(all, (0..30).map(decision).collect());

    replace_in_file(&journal::list_files(&first.join("executor.segments")).unwrap()[1], "topic-", "other-");
    verify(&log, &both, 1);
    fs::remove_file(&log.sealed()[0]).unwrap();
    assert!(verify(&log, &[], 1)["why"].as_str().unwrap().contains("no archiving is recorded"));
}

#[tokio::test]
async fn needed_record_keeps_its_segment_and_all_later_ones() {
    let valid = json!({ "expires_ms": Clock::system().now_ms() + DAY_MS });
    let undoable = json!({ "verdict": "delete-orphan", "orphan": { "collected_within_s": 101 * DAY_MS / 1000 } });
    let cases = [
        (json!({}), false, "has no outcome"),
        (valid, true, "executed again"),
        (undoable, true, "to undo"),
        (json!({ "expires_ms": null }), true, "is unknown"),
    ];
    for (fields, has_outcome, reason) in cases {
        let log = Log::new();
        let (journal, to) = (log.open(TINY), log.state().join("archive"));
        write_actions(&journal, 0..10).await;
        let mut needed = intent(10);
        needed.body["decision"].as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        journal.write(needed).await.unwrap();
        let before = log.sealed().len();
        write_actions(&journal, 11..20).await;
        if has_outcome {
            journal.write(outcome(10)).await.unwrap();
        }
        let report = archive(&log, &to, "1d", 0);
        assert!(report["kept"]["why"].as_str().unwrap().contains(reason), "{report}");
        assert_eq!(report["segments"], before, "{report}");
        assert_eq!(log.run(&["audit", "show", &decision(10)]).exits(0).out.lines().count(), 1 + has_outcome as usize);
        if !has_outcome {
            // A recent outcome keeps its old intent.
            drop(journal);
            log.open_aged(TINY, 0).write(outcome(10)).await.unwrap();
            assert_eq!(archive(&log, &to, "1d", 0)["segments"], 0);
        }
    }
}

#[tokio::test]
async fn failed_or_interrupted_archiving_removes_nothing_and_can_be_repeated() {
    let log = Log::new();
    write_actions(&log.open(TINY), 0..10).await;
    let (sealed, to) = (log.sealed(), log.state().join("archive"));
    let copy = to.join("executor.segments").join(sealed[1].file_name().unwrap());
    let expect_refusal = |to: &Path, why: &str| {
        let report = archive(&log, to, "1d", 1);
        assert!(report["why"].as_str().unwrap().contains(why), "{report}");
        assert_eq!((log.sealed(), journal::archived_prefix(&log.path).unwrap()), (sealed.clone(), None));
    };
    replace_in_file(&sealed[2], "topic-", "other-");
    expect_refusal(&to, "is damaged");
    replace_in_file(&sealed[2], "other-", "topic-");
    expect_refusal(&log.state().join("audit"), "own directory");
    expect_refusal(&log.path, "Not a directory");
    fs::create_dir_all(copy.parent().unwrap()).unwrap();
    fs::write(&copy, "a segment of another log").unwrap();
    expect_refusal(&to, "differs");
    assert_eq!(fs::read_to_string(&copy).unwrap(), "a segment of another log");

    // As after a crash during the copy.
    fs::rename(&copy, copy.with_extension("tmp")).unwrap();
    assert_eq!(archive(&log, &to, "1d", 0)["segments"], sealed.len());
    // As after a crash before the removal.
    fs::copy(&copy, &sealed[1]).unwrap();
    verify(&log, &[], 0);
    assert_eq!(archive(&log, &to, "1d", 0)["segments"], 1);
    assert!(log.sealed().is_empty());
    write_actions(&log.open(TINY), 10..15).await;
    verify(&log, &["--archive", to.to_str().unwrap()], 0);
}
