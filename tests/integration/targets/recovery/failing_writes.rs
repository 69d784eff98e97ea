//! Whichever write of a recovery fails, Kafka's loader gets the same result as from an untouched copy.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use trimtab_tests::kafka::{LoadOptions, LoadResult, Loader, copy};
use trimtab_tests::trimtab::CommandOutput;

use super::support::{
    FIXTURE_NOW, MARKER, all_files, build_preload, differences, fixture, in_memory, recover_command, second_log_dir,
};
use super::{MANY_STEPS, damage};

const EPOCHS: &str = "lab-plain-0-0/leader-epoch-checkpoint";

/// Makes a damaged log dir `a`, and a log dir `b` that was shut down cleanly at epoch 23.
fn damaged_broker(top: &Path, damages: &[&str]) {
    let (_fixture, source) = fixture();
    let dir = damage::Dir::fixture(&top.join("a"));
    fs::create_dir(top).unwrap();
    copy(&source, &dir.path).unwrap();
    for path in fs::read_dir(&dir.path).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() && ![dir.plain, dir.txn].iter().any(|name| path.ends_with(name)) {
            fs::remove_dir_all(path).unwrap();
        }
    }
    second_log_dir(&dir.path, &top.join("b"), &[]);
    fs::write(top.join("b").join(MARKER), r#"{"version":0,"brokerEpoch":23}"#).unwrap();
    for name in damages {
        damage::named(name).3(&dir);
    }
}

/// Loads both log dirs and returns the epoch that the broker would report as clean.
fn load(loader: &mut Loader, top: &Path, case: &str) -> Option<u64> {
    let dirs = [top.join("a"), top.join("b")];
    let dirs = dirs.iter().map(PathBuf::as_path).collect();
    match loader.load(&LoadOptions { dirs, threads: 1, now_ms: FIXTURE_NOW, defaults: vec![], topics: vec![] }).unwrap()
    {
        LoadResult::Well { clean_epoch, .. } => clean_epoch,
        LoadResult::Not(why) => panic!("{case}: the broker does not start: {why}"),
    }
}

fn recover_failing(top: &Path, preload: &Path, with: &str, at: u32) -> CommandOutput {
    let mut command = recover_command(&[&top.join("a"), &top.join("b")], &["--threads", "1"]);
    command.env("LD_PRELOAD", preload).env("FAIL_BELOW", top).env("FAIL_WITH", with).env("FAIL_AT", at.to_string());
    trimtab_tests::trimtab::spawn_command(command).wait()
}

fn epochs(top: &Path) -> Vec<String> {
    fs::read_to_string(top.join("a").join(EPOCHS)).unwrap().lines().skip(2).map(str::to_owned).collect()
}

fn file_names(folder: &Path) -> BTreeSet<String> {
    all_files(folder).iter().map(|file| file.file_name().unwrap().to_string_lossy().into_owned()).collect()
}

/// A second load writes a snapshot without producers for a log that has none.
fn is_additional_empty_snapshot(dir: &Path, difference: &str) -> bool {
    let name = difference.strip_suffix(" is only in the second").filter(|name| name.ends_with(".snapshot"));
    name.is_some_and(|name| dir.join(name).metadata().unwrap().len() == 10)
}

fn fail_each_write(damages: &[&str]) {
    let (scratch, tools) = (in_memory(), tempfile::tempdir().unwrap());
    let preload = build_preload(tools.path(), "failing_writes");
    let [pristine, theirs, ours] = ["pristine", "theirs", "ours"].map(|name| scratch.path().join(name));
    damaged_broker(&pristine, damages);
    copy(&pristine, &theirs).unwrap();
    let mut loader = Loader::start().unwrap();
    let epoch = load(&mut loader, &theirs, "untouched");
    for with in ["error", "full", "kill"] {
        for at in 1.. {
            fs::remove_dir_all(&ours).ok();
            copy(&pristine, &ours).unwrap();
            let ended = recover_failing(&ours, &preload, with, at);
            let case = format!("{damages:?}, {with} at call {at}: {ended:?}");
            let files = file_names(&ours.join("a"));
            assert!(ended.code != 0 || files.contains(MARKER), "{case}");
            if with != "kill" {
                assert!(!files.iter().any(|name| name.ends_with(".trimtab-tmp")), "{case}");
            }
            if with != "kill" && ended.out.contains("the cut was not made") {
                assert!(!file_names(&ours).iter().any(|name| name.contains(".log.from-")), "{case}");
            }
            if with == "full" && ended.code != 0 {
                assert!(!files.contains(".trimtab-recovery.journal") && ended.err.contains("space"), "{case}");
            }
            assert_eq!(load(&mut loader, &ours, &case), epoch, "{case}");
            let mut different = differences(&theirs.join("a"), &ours.join("a"));
            different
                .retain(|line| !line.contains(".trimtab-") && !is_additional_empty_snapshot(&ours.join("a"), line));
            // A stale epoch hides later ones from a first recovery. A second one adds them, also if Kafka made the
            // first.
            if damages.contains(&"an epoch beyond the end") && epochs(&ours).starts_with(&epochs(&theirs)) {
                different.retain(|line| !line.starts_with(EPOCHS));
            }
            assert_eq!(different, Vec::<String>::new(), "{case}");
            if !ended.err.contains("injected: ") {
                assert!(at > 20 && ended.code == 0, "the failures were not injected: {case}");
                break;
            }
        }
    }
}

#[test]
#[ignore = "needs Kafka"]
fn failure_at_any_write_does_not_change_what_kafka_loads() {
    fail_each_write(MANY_STEPS[0]);
}

/// `tests/run --extended` runs these.
mod extended {
    #[test]
    #[ignore = "needs Kafka"]
    fn failure_at_any_write_is_harmless_with_other_damage() {
        super::MANY_STEPS[1..].iter().for_each(|damages| super::fail_each_write(damages));
    }
}
