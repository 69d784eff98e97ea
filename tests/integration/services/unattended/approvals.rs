//! A confirmation runs what was shown, and nothing else.

use serde_json::{Value, json};
use trimtab_tests::eventually;
use trimtab_tests::trimtab::{run, start};

use super::fixture::{Fleet, Target, call, stopped_scans};

#[test]
#[ignore = "needs nats-server"]
fn approval_outlasts_later_scans_and_covers_only_its_list() {
    let fleet = Fleet::start(6, "caps.max_acts = 2");
    fleet.target.fill(0..4);
    let first = fleet.scan(3);
    let shown = fleet.run(&["confirm", &first, "--list"]).exits(0).json();
    assert_eq!(shown["actions"].as_array().unwrap().len(), 4, "{shown}");

    // S3 grows, and S4 falls due. Neither an unrelated alert nor one for a stopped action changes anything.
    fleet.target.fill(3..5);
    let second = fleet.scan(3);
    fleet.alert(5..6);
    fleet.alert(0..1);
    assert_eq!(fleet.settle().first(), Some(&second));
    assert_eq!(fleet.target.held(0..5), [1, 1, 1, 2, 1]);

    let _ = fleet.confirm(&first).exits(0);
    eventually!("the approved purges", fleet.target.held(0..4), |held| held.iter().sum::<u64>() <= 1);
    let [rest] = &fleet.settle()[..] else { panic!("{:?}", fleet.run(&["status"])) };
    assert_eq!(fleet.target.held(0..5), [0, 0, 0, 1, 1]);
    let shown = fleet.run(&["confirm", rest, "--list"]).exits(0).json();
    assert_eq!((&shown["actions"][0]["subject"], &shown["actions"][1]), (&json!("jetstream://$G/S4"), &Value::Null));

    // The approval is used up, so new messages in the same streams need another.
    fleet.target.fill(0..3);
    let third = fleet.scan(3);
    fleet.drain(&["TT_CAND", "TT_DEC"]);
    assert_eq!(fleet.target.held(0..5), [1; 5]);
    assert!(fleet.confirm(&first).exits(1).err.contains("obsolete"));

    fleet.pause("TT_DEC.executor", true);
    assert!(fleet.confirm(&third).exits(4).err.contains("paused"));
    fleet.pause("TT_DEC.executor", false);
    eventually!("all purges", fleet.target.held(0..5), |held| *held == [0; 5]);
    assert_eq!(fleet.settle(), [""; 0]);

    let log = |args: &[&str]| fleet.bus.run("audit", &[&["audit"], args].concat()).exits(0).out;
    let story = log(&["show", "jetstream://$G/S4"]);
    assert!(story.contains(&format!("anna approved the action by confirming scan {third}")), "{story}");

    // Missing streams also stop the queued action of an earlier scan, until their new count is accepted.
    fleet.target.add_ballast();
    fleet.target.fill(0..1);
    fleet.pause("TT_DEC.executor", true);
    fleet.scan(0);
    for stream in ["S4", "S5"] {
        call(&fleet.target.client, &format!("$JS.API.STREAM.DELETE.{stream}"), &Value::Null);
    }
    let shrunk = fleet.scan(3);
    fleet.drain(&["TT_REQ", "TT_CAND"]);
    fleet.pause("TT_DEC.executor", false);
    fleet.drain(&["TT_DEC"]);
    assert_eq!(fleet.target.held(0..1), [1]);
    // The confirmation runs nothing else, although that would fit the limits.
    fleet.target.fill(0..2);
    let _ = fleet.confirm(&shrunk).exits(0);
    eventually!("the approved purge", fleet.target.held(0..1), |held| *held != [2]);
    assert_eq!((fleet.settle().len(), fleet.target.held(0..2)), (1, vec![1, 1]));
    fleet.scan(0);
    eventually!("the other purges", fleet.target.held(0..2), |held| *held == [0, 0]);
}

#[test]
#[ignore = "needs nats-server"]
fn confirm_works_beside_a_single_process_and_between_runs() {
    let (target, state) = (Target::start(2, ""), tempfile::tempdir().unwrap());
    let trimtab =
        |args: &[&str]| run(state.path(), &[args, &["--config", &target.config, "--output", "json"]].concat());
    let stopped =
        || eventually!("a stopped scan", stopped_scans(&trimtab(&["status"]).json()), |all| !all.is_empty()).remove(0);
    target.fill(0..2);
    let _ = trimtab(&["run", "--apply"]).exits(3);
    assert!(trimtab(&["confirm", &stopped(), "--by", "anna"]).exits(4).err.contains("trimtab run --apply"));
    let _ = trimtab(&["run", "--apply"]).exits(0);
    assert_eq!(target.held(0..2), [0, 0]);

    target.fill(0..2);
    let _run =
        start("run", state.path(), &["run", "--apply", "--every", "1h", "--config", &target.config], &[]).unwrap();
    let _ = trimtab(&["confirm", &stopped(), "--by", "anna"]).exits(0);
    eventually!("the purges", target.held(0..2), |held| *held == [0, 0]);
    let _ = trimtab(&["status"]).exits(0);
}

#[test]
#[ignore = "needs nats-server"]
fn purges_count_against_streams_and_not_consumers() {
    let (target, state) = (Target::start(3, ""), tempfile::tempdir().unwrap());
    let trimtab = |args: &[&str]| run(state.path(), &[args, &["--config", &target.config]].concat());
    let plan = state.path().join("plan.json").display().to_string();
    target.add_ballast();
    // Without a consumer, the purges are still 3 of 4 streams. With one, they are not 100 % of anything.
    target.fill(0..3);
    for (scope, code) in [(&[][..], 3), (&["--include", "*/S0", "--include", "*/KEPT"], 0)] {
        let _ = trimtab(&[&["plan", "-o", &plan], scope].concat()).exits(0);
        let _ = trimtab(&["apply", &plan]).exits(code);
        let consumer = json!({ "stream_name": "KEPT", "config": { "durable_name": "c", "ack_policy": "explicit" } });
        let _ = trimtab(&["run", "--apply"]).exits(code);
        call(&target.client, "$JS.API.CONSUMER.CREATE.KEPT.c", &consumer);
    }
    assert_eq!(target.held(0..3), [0; 3]);
}
