//! `plan`, `apply` and `run` in one process.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::{Entry, Journal, RecordKind};
use trimtab_tests::eventually;
use trimtab_tests::seeded_cluster::SeededCluster;
use trimtab_tests::trimtab::run;

use super::fixture::Fixture;
use super::{assert_expected_losses, audit, lost};

pub(super) fn plans_and_stopped_runs_change_nothing(fixture: &Fixture) {
    let state = tempfile::tempdir().unwrap();
    let trimtab = |args: &[&str]| run(state.path(), &[args, &fixture.source()].concat());
    let _ = trimtab(&["plan"]).exits(0);
    let dry_run = trimtab(&["run"]).exits(0);
    assert!(dry_run.out.contains("Dry run: nothing was changed"), "{dry_run:?}");
    // The default `max_share` stops a run that would change most topics, before the first action.
    let stopped = trimtab(&["run", "--apply"]).exits(3);
    assert!(stopped.err.contains("max_share"), "{stopped:?}");
    fixture.assert_no_metadata_write();
    assert_eq!(fixture.lists(), fixture.seeded);
}

/// Afterwards, each topic has lost exactly its due ledgers, to this run or to an earlier subtest. The topics in
/// `rewritten` are not compared, because a subtest has changed what is due.
pub(super) fn single_process_frees_exactly_the_due_ledgers(fixture: &Fixture, rewritten: &[&str]) {
    const TRIMMED: &str = "persistent://attic/week/boundary";
    // Its verdict is `start-clock`.
    const UNCLOSED: &str = "persistent://attic/week/tiny";
    let folder = tempfile::tempdir().unwrap();
    let state = folder.path();
    let trimtab = |args: &[&str]| run(state, &[args, &fixture.source()].concat()).exits(0);
    let actions = trimtab(&["plan", "--output", "json"]).json()["totals"]["proposed"]["acts"].as_u64().unwrap();
    let (mut seeded, mut before) = (fixture.seeded.clone(), fixture.lists());
    for lists in [&mut seeded, &mut before] {
        lists.retain(|topic, _| !rewritten.contains(&topic.as_str()));
    }

    let first_ledger_closed_ms =
        || fixture.client().listed(&SeededCluster::managed_ledger(UNCLOSED)).unwrap()[0].closed_ms;
    assert_eq!(first_ledger_closed_ms(), 0);

    // Every action runs on its approval.
    let limited = ["run", "--apply", "--max-acts", "1"];
    let stopped = run(state, &[&limited[..], &fixture.source()].concat()).exits(3).err;
    let scan = &stopped.rsplit_once("trimtab confirm ").unwrap().1[..36];
    let _ = run(state, &["confirm", scan, "--by", "anna"]).exits(4);
    let ran = trimtab(&limited);
    assert!(ran.out.contains("; deleted ") && ran.out.contains("on bookies after compaction"), "{ran:?}");
    assert!(!ran.out.contains("tiered storage none"), "{ran:?}");
    let after = fixture.lists();
    for id in assert_expected_losses(&seeded, &after) {
        eventually!(format!("ledger {id} is deleted"), fixture.has_ledger(id), |exists| !exists);
    }
    fixture.assert_no_metadata_write();

    let outcomes = audit(state);
    let done: BTreeSet<&str> =
        outcomes.iter().filter(|a| a["status"] == "done").map(|a| a["subject"].as_str().unwrap()).collect();
    assert_eq!(done.len() as u64, actions, "{outcomes:#?}");
    assert!(done.contains(UNCLOSED) && first_ledger_closed_ms() > 0, "retention has not started: {outcomes:#?}");
    let freed: u64 = outcomes.iter().map(|a| a["freed"].as_u64().unwrap()).sum();
    let gone: usize = before.keys().map(|topic| lost(&before, &after, topic).len()).sum();
    assert!(freed >= gone as u64, "{freed} of {gone}");
    assert!(outcomes.iter().all(|a| a["trace_id"].as_str().unwrap().len() == 32));
    let timeline = run(state, &["audit", "show", TRIMMED]).exits(0);
    assert!(timeline.out.contains("intent") && timeline.out.contains("outcome"), "{timeline:?}");
    let _ = run(state, &["audit", "verify"]).exits(0);

    // The topics that the actions loaded are unloaded again.
    let loaded = || fixture.rig.rest("GET", "broker-stats/topics", None).unwrap().ok().unwrap().body;
    eventually!(format!("{TRIMMED} is unloaded"), loaded(), |topics| !topics.contains(TRIMMED));

    // A second run frees nothing more, except data whose retention period started with the first action.
    let again = trimtab(&["run", "--apply", "--max-share", "1"]);
    let last = fixture.lists();
    for topic in [TRIMMED, "persistent://attic/week/caught-up"] {
        assert_eq!(lost(&after, &last, topic), BTreeSet::new(), "{topic}: {again:?}");
    }
}

pub(super) fn interrupted_action_is_verified_and_its_topic_unloaded(fixture: &Fixture) {
    let folder = tempfile::tempdir().unwrap();
    let state = folder.path();
    let trimtab = |args: &[&str]| run(state, &[args, &fixture.source()].concat()).exits(0);
    let plan = |topic: &str| {
        let file = state.join(format!("{}.json", topic.replace('/', "-"))).display().to_string();
        let subject = format!("persistent://attic/{topic}");
        let _ = trimtab(&["plan", "--topic", &subject, "-o", &file]);
        file
    };
    let (interrupted, other) = (plan("week/nosubs"), plan("week/exact"));
    // Reproduce an executor that is killed between the call and the unload: an intent without an outcome, and a loaded
    // topic.
    let interrupted: Value = serde_json::from_str(&std::fs::read_to_string(interrupted).unwrap()).unwrap();
    let decision = interrupted["items"][0]["decision"].clone();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let journal = Journal::open(&state.join("audit/executor.jsonl"), Clock::system()).unwrap();
        let before = serde_json::json!({ "seen": decision["seen"], "ledgers": decision["ledgers"], "bytes": 0 });
        let entry = Entry {
            kind: RecordKind::Intent,
            id: decision["id"].as_str().unwrap().to_owned(),
            subject: decision["subject"].as_str().unwrap().to_owned(),
            trace_id: String::new(),
            body: serde_json::json!({ "decision": decision, "before": before }),
        };
        journal.write(entry).await.unwrap();
    });
    drop(runtime);
    fixture.rig.rest("GET", "persistent/attic/week/nosubs/stats", None).unwrap().ok().unwrap();
    let loaded = || trimtab(&["plan", "--topic", "persistent://attic/week/nosubs", "--explain"]).out;
    assert!(loaded().contains("loaded:"), "{}", loaded());

    let _ = trimtab(&["apply", &other, "--max-share", "1"]);
    let timeline = run(state, &["audit", "show", "persistent://attic/week/nosubs", "--output", "json"]).exits(0).out;
    let outcome: Value = timeline.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()).next_back().unwrap();
    assert_eq!((&outcome["kind"], &outcome["body"]["unloaded"]), (&"outcome".into(), &true.into()), "{outcome:#}");
    assert_eq!(outcome["body"]["reasons"][0]["rule"], "restart");
    assert!(!loaded().contains("loaded:"), "{}", loaded());
}

pub(super) fn asking_brokers_gives_the_same_plan_and_loads_no_topic(fixture: &Fixture) {
    let folder = tempfile::tempdir().unwrap();
    let state = folder.path();
    let (from, url, policies) = (&fixture.from, fixture.rig.web(), &fixture.policies);
    let plan = |more: &[&str]| {
        let args = ["plan", "--from", from, "--namespace", "attic/topical", "--explain", "--output", "json"];
        let ended = run(state, &[&args[..], more].concat());
        let items: BTreeMap<String, (String, Value)> = ended.json()["items"]
            .as_array()
            .unwrap()
            .iter()
            .map(|item| {
                let text = |name: &str| item[name].as_str().unwrap().to_owned();
                (text("subject").replace("persistent://attic/topical/", ""), (text("verdict"), item["ledgers"].clone()))
            })
            .collect();
        (items, ended)
    };
    let verdict = |items: &BTreeMap<String, (String, Value)>, topic: &str| items[topic].0.clone();
    let topics = ["short", "long", "ttl"];
    let (unknown, _) = plan(&[]);
    assert!(topics.iter().all(|topic| verdict(&unknown, topic) == "skip"), "{unknown:?}");
    let (known, _) = plan(&["--topic-policies", policies]);
    assert_eq!((verdict(&known, "short"), verdict(&known, "ttl")), ("trim".to_owned(), "expire-then-trim".to_owned()));

    let (asked, ended) = plan(&["--ask-brokers", "--admin", &url]);
    assert_eq!(asked, known, "{ended:?}");
    // The bundles had no owner. A topic that the questions loaded would now be skipped or trimmed.
    assert_eq!(plan(&["--ask-brokers"]).0, known);
}
