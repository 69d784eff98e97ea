//! Whichever write of a recovery fails, Kafka's loader gets the same result as from an untouched copy.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use trimtab_tests::kafka::{Load, Loaded, Loader, copy};
use trimtab_tests::trimtab::Ended;

use super::support::{FIXTURE_NOW, MARKER, differences, fixture, in_memory, recover_command, second_log_dir};
use super::{MANY_STEPS, damage};

fn build_preload(folder: &Path) -> PathBuf {
    let library = folder.join("failing_writes.so");
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("integration/targets/recovery/failing_writes.c");
    let mut cc = Command::new("cc");
    cc.args(["-shared", "-fPIC", "-Wall", "-Wextra", "-Werror", "-o"]).arg(&library).arg(source).arg("-ldl");
    trimtab_tests::cache::run(&mut cc, "install a C compiler").unwrap();
    library
}

/// A broker with a damaged log dir `a`, and a log dir `b` that was shut down cleanly at epoch 23.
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
    match loader.load(&Load { dirs, threads: 1, now_ms: FIXTURE_NOW, defaults: vec![], topics: vec![] }).unwrap() {
        Loaded::Well { clean_epoch, .. } => clean_epoch,
        Loaded::Not(why) => panic!("{case}: the broker does not start: {why}"),
    }
}

fn recover_failing(top: &Path, preload: &Path, with: &str, at: u32) -> Ended {
    let mut command = recover_command(&[&top.join("a"), &top.join("b")], &["--threads", "1"]);
    command.env("LD_PRELOAD", preload).env("FAIL_BELOW", top).env("FAIL_WITH", with).env("FAIL_AT", at.to_string());
    trimtab_tests::trimtab::begin_as(command).wait()
}

fn fail_each_write(damages: &[&str]) {
    let (scratch, tools) = (in_memory(), tempfile::tempdir().unwrap());
    let preload = build_preload(tools.path());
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
            let files = super::support::content(&ours.join("a"));
            assert!(ended.code != 0 || files.contains_key(MARKER), "{case}");
            if with != "kill" {
                assert!(!files.keys().any(|name| name.ends_with(".trimtab-tmp")), "{case}");
            }
            if with == "full" && ended.code != 0 {
                assert!(!files.contains_key(".trimtab-recovery.journal") && ended.err.contains("space"), "{case}");
            }
            assert_eq!(load(&mut loader, &ours, &case), epoch, "{case}");
            let mut different = differences(&theirs.join("a"), &ours.join("a"));
            different.retain(|line| !line.contains(".trimtab-"));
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
fn a_failure_at_any_write_leaves_the_broker_as_well_off() {
    fail_each_write(MANY_STEPS[0]);
}

#[test]
#[ignore = "needs Kafka"]
fn extended_kinds_of_damage_survive_a_failure_at_any_write() {
    MANY_STEPS[1..].iter().for_each(|damages| fail_each_write(damages));
}
