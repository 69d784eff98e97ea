//! Whichever write of a recovery fails, Kafka's loader gets the same result as from an untouched copy.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use trimtab_tests::kafka::{LoadOptions, LoadResult, Loader, copy};
use trimtab_tests::trimtab::{CommandOutput, Running, spawn_command};

use super::support::{
    FIXTURE_NOW, MARKER, all_files, build_preload, content, differences, fixture, in_memory, keep_only,
    recover_command, second_log_dir,
};
use super::{MANY_STEPS, damage};

const EPOCHS: &str = "lab-plain-0-0/leader-epoch-checkpoint";
const SWAPPED: &str = "lab-plain-0-0/00000000000000000000.";

/// Makes a damaged log dir `a`, and a log dir `b` that was shut down cleanly at epoch 23.
fn damaged_broker(top: &Path, damages: &[&str]) {
    let (_fixture, source) = fixture();
    let dir = damage::Dir::fixture(&top.join("a"));
    fs::create_dir(top).unwrap();
    copy(&source, &dir.path).unwrap();
    keep_only(&dir.path, &[dir.plain, dir.txn]);
    second_log_dir(&dir.path, &top.join("b"), &[]);
    fs::write(top.join("b").join(MARKER), r#"{"version":0,"brokerEpoch":23}"#).unwrap();
    for name in damages {
        damage::named(name).3(&dir);
    }
}

/// Loads both log dirs and returns the epoch that the broker would report as clean.
fn load(loader: &Loader, top: &Path, case: &str) -> Option<u64> {
    let dirs = [top.join("a"), top.join("b")];
    let dirs = dirs.iter().map(PathBuf::as_path).collect();
    match loader.load(&LoadOptions { dirs, threads: 1, now_ms: FIXTURE_NOW, defaults: vec![], topics: vec![] }).unwrap()
    {
        LoadResult::Well { clean_epoch, .. } => clean_epoch,
        LoadResult::Not(why) => panic!("{case}: the broker does not start: {why}"),
    }
}

fn recover_failing(top: &Path, preload: &Path, with: &str, at: u32) -> CommandOutput {
    run_failing(recover_command(&[&top.join("a"), &top.join("b")], &["--threads", "1"]), top, preload, with, at)
}

/// Runs `command`, and fails its write number `at` below `top`.
pub(super) fn run_failing(command: Command, top: &Path, preload: &Path, with: &str, at: u32) -> CommandOutput {
    spawn_failing(command, top, preload, with, at).wait()
}

pub(super) fn spawn_failing(mut command: Command, top: &Path, preload: &Path, with: &str, at: u32) -> Running {
    command.env("LD_PRELOAD", preload).env("FAIL_BELOW", top).env("FAIL_WITH", with).env("FAIL_AT", at.to_string());
    spawn_command(command)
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

/// A call that changes a file.
pub(super) struct Write {
    /// Its position in an undisturbed recovery, from 1.
    pub(super) number: u32,
    pub(super) call: String,
    /// The file's name without digits, such as `.timeindex`.
    pub(super) file: String,
}

/// Recovers `top` without a failure, and lists the writes.
fn list_writes(top: &Path, preload: &Path) -> Vec<Write> {
    parse_writes(&recover_failing(top, preload, "list", 0).exits(0))
}

pub(super) fn parse_writes(ended: &CommandOutput) -> Vec<Write> {
    let calls = ended.err.lines().filter_map(|line| line.strip_prefix("call: ")?.split_once(' '));
    let write = |((call, path), number): ((&str, &str), u32)| {
        let file = path.rsplit('/').next().unwrap().replace(char::is_numeric, "");
        Write { number, call: call.to_owned(), file }
    };
    calls.zip(1..).map(write).collect()
}

const FAILURES: [&str; 3] = ["error", "full", "kill"];

/// Selects the failures to inject and the numbers of their writes.
pub(super) type Selection = fn(&[Write]) -> Vec<(&'static str, u32)>;

/// Every failure of each kind of call, and one failure of that call on each other kind of file.
fn each_kind_once(writes: &[Write]) -> Vec<(&'static str, u32)> {
    let (mut calls, mut sites, mut selected) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    for write in writes {
        if !sites.insert((&write.call, &write.file)) {
            continue;
        }
        let failures = if calls.insert(&write.call) { &FAILURES[..] } else { &[FAILURES[sites.len() % 3]] };
        selected.extend(failures.iter().map(|with| (*with, write.number)));
    }
    assert!(calls.len() >= 6, "calls were not intercepted: {calls:?}");
    selected
}

pub(super) fn every_write(writes: &[Write]) -> Vec<(&'static str, u32)> {
    assert!(writes.len() >= 20, "calls were not intercepted");
    FAILURES.into_iter().flat_map(|with| writes.iter().map(move |write| (with, write.number))).collect()
}

fn fail_writes(loader: &Loader, damages: &[&str], select: Selection) {
    let (scratch, tools) = (in_memory(), tempfile::tempdir().unwrap());
    let preload = build_preload(tools.path(), "failing_writes");
    let [pristine, theirs, ours] = ["pristine", "theirs", "ours"].map(|name| scratch.path().join(name));
    damaged_broker(&pristine, damages);
    copy(&pristine, &theirs).unwrap();
    copy(&pristine, &ours).unwrap();
    let epoch = load(loader, &theirs, "untouched");
    let writes = list_writes(&ours, &preload);
    let recovered = content(&ours.join("a"));
    // No write has the number 0, so the last recovery succeeds.
    for (with, at) in select(&writes).into_iter().chain([("error", 0)]) {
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
        assert_eq!(load(loader, &ours, &case), epoch, "{case}");
        let mut different = differences(&theirs.join("a"), &ours.join("a"));
        different.retain(|line| !line.contains(".trimtab-") && !is_additional_empty_snapshot(&ours.join("a"), line));
        // The indexes of these swaps are faulty. Kafka keeps them, and a recovery rebuilds them.
        if damages.iter().any(|name| name.starts_with("a finished swap")) {
            let found = content(&ours.join("a"));
            let is_rebuilt = |name: &str| name.starts_with(SWAPPED) && found.get(name) == recovered.get(name);
            different.retain(|line| {
                !line.split_once(" differs").is_some_and(|(name, _)| name.ends_with("index") && is_rebuilt(name))
            });
        }
        // A stale epoch hides later ones from a first recovery. A second one adds them, also if Kafka made the
        // first.
        if damages.contains(&"an epoch beyond the end") && epochs(&ours).starts_with(&epochs(&theirs)) {
            different.retain(|line| !line.starts_with(EPOCHS));
        }
        assert_eq!(different, Vec::<String>::new(), "{case}");
        assert!(if at == 0 { ended.code == 0 } else { ended.err.contains("injected: ") }, "{case}");
    }
}

pub(super) fn failure_at_any_write_does_not_change_what_kafka_loads(loader: &Loader) {
    fail_writes(loader, MANY_STEPS[0], each_kind_once);
}

/// Kills the recovery before the first, the middle and the last write that replaces, cuts or removes a file.
#[test]
fn recovery_killed_between_repair_steps_resumes_to_the_same_result() {
    let tools = tempfile::tempdir().unwrap();
    let preload = build_preload(tools.path(), "failing_writes");
    for damages in MANY_STEPS {
        let scratch = in_memory();
        let [pristine, undisturbed, killed] = ["pristine", "whole", "killed"].map(|name| scratch.path().join(name));
        damaged_broker(&pristine, damages);
        copy(&pristine, &undisturbed).unwrap();
        let mut steps = list_writes(&undisturbed, &preload);
        steps.retain(|write| ["rename", "truncate", "unlink"].contains(&write.call.as_str()));
        for step in [0, steps.len() / 2, steps.len() - 1].map(|index| &steps[index]) {
            let case = format!("{damages:?}, killed at {} {}", step.call, step.file);
            fs::remove_dir_all(&killed).ok();
            copy(&pristine, &killed).unwrap();
            assert_eq!(recover_failing(&killed, &preload, "kill", step.number).code, -1, "{case}");
            let _ = recover_failing(&killed, &preload, "error", 0).exits(0);
            assert_eq!(differences(&undisturbed.join("a"), &killed.join("a")), Vec::<String>::new(), "{case}");
        }
    }
}

mod soak {
    use super::{Loader, MANY_STEPS, every_write, fail_writes};

    #[test]
    #[ignore = "needs Kafka"]
    fn failure_at_any_write_does_not_change_what_kafka_loads() {
        fail_writes(&Loader::start().unwrap(), MANY_STEPS[0], every_write);
    }
}

/// `tests/run --extended` runs these.
mod extended {
    use super::{Loader, MANY_STEPS, every_write, fail_writes};

    #[test]
    #[ignore = "needs Kafka"]
    fn failure_at_any_write_is_harmless_with_other_damage() {
        let loader = Loader::start().unwrap();
        MANY_STEPS[1..].iter().for_each(|damages| fail_writes(&loader, damages, every_write));
    }
}
