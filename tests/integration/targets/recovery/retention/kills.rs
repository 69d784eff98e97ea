//! Whichever write of a removal or a restore fails, Kafka loads the end of the original log, and a second run completes it.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use serde_json::Value;
use trimtab_tests::kafka::{LoadOptions, LoadedLog, Loader, copy};

use super::fixture::{ALL_EXPIRED, APPLY, PLAIN, StoppedBroker, TXN, append_torn_batch, set_offset};
use crate::recovery::damage::UNIQUE;
use crate::recovery::failing_writes::{Selection, parse_writes, run_failing};
use crate::recovery::support::{FIXTURE_NOW, build_preload, recover_dirs};

pub(super) type Logs = BTreeMap<String, LoadedLog>;

/// Loads a copy, because a load changes the files.
pub(super) fn load_copy(loader: &Loader, broker: &StoppedBroker) -> Logs {
    let top = tempfile::tempdir_in(&broker.other).unwrap();
    let dir = top.path().join("logs");
    copy(&broker.dir, &dir).unwrap();
    let options = LoadOptions { dirs: vec![&dir], threads: 1, now_ms: FIXTURE_NOW, defaults: vec![], topics: vec![] };
    loader.read_logs(&options, false).unwrap()
}

pub(super) fn assert_is_end_of(original: &Logs, found: &Logs, case: &str) {
    for (name, whole) in original {
        let start = found[name].start;
        let aborted = whole.aborted.iter().filter(|txn| txn.0 >= start).map(|txn| (txn.0, txn.1, txn.2.max(start)));
        let batches = whole.batches.iter().filter(|batch| batch.0 >= start).copied().collect();
        assert_eq!(
            found[name],
            LoadedLog { start, end: whole.end, batches, aborted: aborted.collect() },
            "{name}, {case}"
        );
    }
}

fn replace_dir(from: &Path, to: &Path) {
    fs::remove_dir_all(to).ok();
    copy(from, to).unwrap();
}

/// Fails the selected writes of `line`. Each attempt starts from the present files, and the last one succeeds.
fn fail_writes(loader: &Loader, broker: &StoppedBroker, original: &Logs, line: &str, select: Selection) {
    let tools = tempfile::tempdir().unwrap();
    let (preload, before) = (build_preload(tools.path(), "failing_writes"), tools.path().join("before"));
    copy(&broker.dir, &before).unwrap();
    let writes = parse_writes(&run_failing(broker.command(line), &broker.dir, &preload, "list", 0).exits(0));
    let complete = load_copy(loader, broker);
    for (with, at) in select(&writes) {
        replace_dir(&before, &broker.dir);
        let ended = run_failing(broker.command(line), &broker.dir, &preload, with, at);
        let case = format!("{line}, {with} at write {at}: {ended:?}");
        assert!(ended.err.contains("injected: "), "{case}");
        assert_is_end_of(original, &load_copy(loader, broker), &case);
        assert_eq!(broker.run(line).code, 0, "{case}");
        assert!(load_copy(loader, broker) == complete, "{case}");
    }
}

/// Frees a transactional partition with a torn end completely, and another in part. Then recovers and restores them.
pub(super) fn fail_removal_and_restore(loader: &Loader, select: Selection) {
    let broker = StoppedBroker::new(&[PLAIN, TXN], ALL_EXPIRED);
    set_offset(&broker.dir, "replication-offset-checkpoint", PLAIN, Some(broker.bases(PLAIN)[2]));
    set_offset(&broker.dir, "log-start-offset-checkpoint", PLAIN, Some(7));
    // The torn segment counts as flushed as soon as it has a successor.
    set_offset(&broker.dir, "recovery-point-offset-checkpoint", TXN, Some(390));
    append_torn_batch(&broker.file(TXN, 360, "log"));
    let original = load_copy(loader, &broker);
    copy(&broker.dir.join(PLAIN), &broker.dir.join(format!("old-0.{UNIQUE}-delete"))).unwrap();
    let _ = broker.plan("--move-to moved").exits(0);
    fail_writes(loader, &broker, &original, APPLY, select);
    assert_eq!(load_copy(loader, &broker)[TXN].start, 390);
    let _ = recover_dirs(&[&broker.dir], &[]).exits(0);
    fail_writes(loader, &broker, &original, &format!("disk restore {} --apply", broker.archive()), select);
    assert!(load_copy(loader, &broker) == original);
}

pub(in crate::recovery) fn failure_at_any_write_leaves_an_unbroken_log(loader: &Loader) {
    // The renames and the deletions around the replacement of the last segment are the critical steps.
    fail_removal_and_restore(loader, |writes| {
        let is_log = |write: &&crate::recovery::failing_writes::Write| {
            write.file.starts_with(".log") && ["unlink", "rename"].contains(&write.call.as_str())
        };
        let steps: Vec<u32> = writes.iter().filter(is_log).map(|write| write.number).collect();
        let renamed = writes.iter().filter(is_log).position(|write| write.call == "rename").unwrap();
        [steps[renamed], steps[renamed + 1], steps[renamed + 1] + 2].map(|at| ("kill", at)).into()
    });
}

#[test]
fn next_run_records_what_a_killed_one_did() {
    let (broker, tools) = (StoppedBroker::new(&[PLAIN], ALL_EXPIRED), tempfile::tempdir().unwrap());
    let (bases, preload) = (broker.bases(PLAIN), build_preload(tools.path(), "failing_writes"));
    let third = broker.file(PLAIN, bases[2], "log");
    let kill =
        |line: &str| assert!(run_failing(broker.command(line), &third, &preload, "kill", 1).err.contains("injected"));
    let total = broker.log_bytes(PLAIN);
    let _ = broker.plan("--move-to moved").exits(0);
    kill(APPLY);
    let left = broker.log_bytes(PLAIN);
    let _ = broker.apply().exits(0);
    let restore = format!("disk restore {} --apply", broker.archive());
    kill(&restore);
    let _ = broker.run(&restore).exits(0);

    // Once the broker has run, its own retention can be the cause of a missing segment.
    let _ = broker.plan("--move-to moved").exits(0);
    kill(APPLY);
    let checkpoint = fs::File::open(broker.dir.join("replication-offset-checkpoint")).unwrap();
    checkpoint.set_modified(SystemTime::now() + Duration::from_secs(1)).unwrap();
    let refused = broker.apply();

    let listed = broker.run("audit list --output json").exits(0).out;
    let actions = Vec::from_iter(listed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()));
    let results = actions.iter().map(|action| (action["status"].as_str().unwrap(), action["freed_bytes"].as_u64()));
    assert_eq!(
        Vec::from_iter(results),
        [
            ("failed", Some(total - left)),
            ("done", Some(left)),
            ("failed", Some(0)),
            ("done", Some(0)),
            ("failed", None)
        ]
    );
    assert!(refused.exits(2).err.contains("could not be restored") && broker.log_bytes(PLAIN) == left);
}
