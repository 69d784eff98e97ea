//! A run that loses its store or its audit log stops, and still reports what it did and what is at risk.

use std::path::{Path, PathBuf};
use std::process::Command;

use trimtab_tests::trimtab::CommandOutput;

use super::fixture::{ALL_EXPIRED, APPLY, PLAIN, StoppedBroker, TXN};
use crate::recovery::failing_writes::{parse_writes, run_failing, spawn_failing};
use crate::recovery::support::build_preload;

const HELD: &str = "lab-gzip-1-0";
const STATE: &str = "--state-dir state";

/// Has a plan that moves two partitions and keeps [`HELD`].
fn planned_broker() -> StoppedBroker {
    let broker = StoppedBroker::new(&[PLAIN, TXN, HELD], ALL_EXPIRED);
    let _ = broker.run(&format!("protect {HELD} --by legal {STATE}")).exits(0);
    let _ = broker.plan(&format!("--move-to moved {STATE}")).exits(0);
    broker
}

fn apply(broker: &StoppedBroker) -> Command {
    broker.command(&format!("{APPLY} {STATE}"))
}

fn audit_log(broker: &StoppedBroker) -> PathBuf {
    broker.other.path().join("state/audit/kafka.jsonl")
}

/// The numbers of the calls that write the first intent and the first outcome of two actions.
fn first_action_writes(broker: &StoppedBroker, command: Command, preload: &Path) -> [u32; 2] {
    let calls = parse_writes(&run_failing(command, &audit_log(broker), preload, "list", 0).exits(0));
    let records = Vec::from_iter(calls.iter().filter(|call| call.call == "write" && call.file == "kafka.jsonl"));
    [4, 3].map(|from_end| records[records.len() - from_end].number)
}

fn emptied(broker: &StoppedBroker) -> Vec<&'static str> {
    [PLAIN, TXN].into_iter().filter(|name| broker.log_bytes(name) == 0).collect()
}

fn assert_reports(broker: &StoppedBroker, ended: &CommandOutput, done: usize) {
    assert_eq!((ended.code, emptied(broker).len()), (1, done), "{ended:?}");
    assert!(emptied(broker).iter().all(|name| ended.out.contains(&format!("{name} freed"))), "{ended:?}");
    assert!(ended.out.contains(&format!("{done} done")) && !ended.out.contains("start the broker"), "{ended:?}");
    assert!(ended.err.contains(&format!("{HELD} (at risk")) && !ended.err.contains("nothing is removed"), "{ended:?}");
}

fn alter_store(broker: &StoppedBroker, statement: &str) {
    let script = "import sqlite3, sys; sqlite3.connect('state/state.db').execute(sys.argv[1])";
    assert!(
        Command::new("python3").args(["-c", script, statement]).current_dir(&broker.other).status().unwrap().success()
    );
}

#[test]
fn apply_that_loses_its_store_reports_what_it_removed() {
    let (twin, tools) = (planned_broker(), tempfile::tempdir().unwrap());
    let preload = build_preload(tools.path(), "failing_writes");
    let [intent, outcome] = first_action_writes(&twin, apply(&twin), &preload);
    let last = twin.saved_plan()["selection"]["removals"][1]["directory"].as_str().unwrap().to_owned();
    for (done, at) in [intent, outcome, 1].into_iter().enumerate() {
        let broker = planned_broker();
        let below = if done == 2 { broker.dir.join(&last) } else { audit_log(&broker) };
        let running = spawn_failing(apply(&broker), &below, &preload, "freeze", at);
        running.wait_until_frozen();
        alter_store(&broker, "ALTER TABLE documents RENAME TO hidden");
        running.thaw();
        let ended = running.wait();
        assert_reports(&broker, &ended, done);
        assert!(ended.err.contains("added during this run"), "{ended:?}");

        alter_store(&broker, "ALTER TABLE hidden RENAME TO documents");
        let listed = broker.run(&format!("audit list --output json {STATE}")).exits(0).out;
        let statuses =
            listed.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap()["status"].take());
        assert_eq!(Vec::from_iter(statuses), if done == 0 { vec!["skipped"] } else { vec!["done"; done] });
        assert!(apply(&broker).output().unwrap().status.success() && emptied(&broker).len() == 2);
    }
}

#[test]
fn apply_and_restore_report_what_they_did_before_the_audit_log_filled() {
    let (twin, tools) = (planned_broker(), tempfile::tempdir().unwrap());
    let preload = build_preload(tools.path(), "failing_writes");
    let restore =
        |broker: &StoppedBroker| broker.command(&format!("disk restore {} --apply {STATE}", broker.archive()));
    let [removing, restoring] =
        [apply(&twin), restore(&twin)].map(|command| first_action_writes(&twin, command, &preload));
    for done in [0, 1] {
        let broker = planned_broker();
        let fill = |command, at| run_failing(command, &audit_log(&broker), &preload, "full", at);
        assert_reports(&broker, &fill(apply(&broker), removing[done]), done);
        assert!(apply(&broker).output().unwrap().status.success());

        let (ended, left) = (fill(restore(&broker), restoring[done]).exits(1), emptied(&broker));
        assert_eq!((ended.out.matches("-0 restored").count(), left.len()), (done, 2 - done), "{ended:?}");
        assert!([PLAIN, TXN].iter().all(|name| ended.err.contains(name) == left.contains(name)), "{ended:?}");
        assert!(restore(&broker).output().unwrap().status.success() && emptied(&broker).is_empty());
    }
}
