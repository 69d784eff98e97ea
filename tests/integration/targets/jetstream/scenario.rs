//! The life cycle of a stale consumer through the command line: it is found over several scans, marked and moved, its
//! storage is freed, and the action is undone as far as possible. Also runs the documented commands.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use trimtab_bus::{BusOptions, JetStream, NatsOptions};
use trimtab_tests::cache;
use trimtab_tests::doc_commands::{Scenario, commands_for};
use trimtab_tests::doc_runner::DocCommandRunner;
use trimtab_tests::eventually;
use trimtab_tests::nats::NatsRig;
use trimtab_tests::time::let_pass_async;
use trimtab_tests::trimtab::{CommandOutput, binary, run};

use super::fixture::Fixture;

const RULES: &str = r#"
[caps]
max_share = 1.0

[jetstream]
probe = "2s"

[[rules]]
name = "kept"
match = ["*/ORDERS"]
subscription = ["audit-*"]
protect = { by = "legal" }

[[rules]]
name = "idle"
match = ["*/*"]
stale_after = "1s"
sightings = 3
grace = "3s"
allow_unguarded = true
"#;

/// Must precede the other rules, because the first matching rule applies.
const AGE: &str = r#"
[[rules]]
name = "age"
match = ["*/AGED"]
ttl = "1s"
override = true
allow_unguarded = true
"#;

struct Operator<'a> {
    state: &'a Path,
    from: String,
    config: String,
}

impl Operator<'_> {
    fn with_target<'b>(&'b self, args: &[&'b str]) -> Vec<&'b str> {
        [args, &["--from", &self.from, "--config", &self.config]].concat()
    }

    fn run(&self) -> CommandOutput {
        let ended = run(self.state, &self.with_target(&["run", "--apply"]));
        assert!([0, 4].contains(&ended.code), "{ended:?}");
        ended
    }

    fn explain(&self) -> Value {
        run(self.state, &self.with_target(&["plan", "--explain", "--output", "json"])).json()
    }

    fn audit_records(&self) -> Vec<Value> {
        let listed = run(self.state, &["audit", "list", "--output", "json"]).exits(0);
        listed.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    fn verdicts(&self, subject: &str) -> Vec<(String, String)> {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let about = |record: &&Value| record["subject"].as_str() == Some(subject);
        self.audit_records().iter().filter(about).map(|r| (text(&r["verdict"]), text(&r["status"]))).collect()
    }
}

fn operator<'a>(folder: &'a tempfile::TempDir, rig: &NatsRig, rules: &str) -> Operator<'a> {
    // Build the binary before any timeout starts.
    let _ = binary();
    let config = folder.path().join("trimtab.toml");
    std::fs::write(&config, rules).unwrap();
    Operator { state: folder.path(), from: rig.url(), config: config.display().to_string() }
}

pub(crate) async fn stale_consumer_is_marked_moved_and_restored() {
    let mut fixture = Fixture::new().await;
    let folder = tempfile::tempdir().unwrap();
    for stream in ["ORDERS", "LATE", "WISH"] {
        fixture.stream(stream, json!({})).await;
    }
    for (stream, consumer) in [("ORDERS", "billing"), ("ORDERS", "gone"), ("LATE", "s"), ("WISH", "s")] {
        fixture.consumer(stream, consumer, json!({})).await;
    }
    for stream in ["orders", "late", "wish"] {
        fixture.publish(&format!("{stream}.a"), 100).await;
    }
    fixture.drain("ORDERS", "billing", 60).await;
    fixture.drain("ORDERS", "gone", 10).await;
    let operator = operator(&folder, &fixture.rig, RULES);
    let gone = "jetstream://$G/ORDERS?subscription=gone";
    let late = "jetstream://$G/LATE?subscription=s";
    let protected = "jetstream://$G/WISH?subscription=s";
    let _ = run(folder.path(), &["protect", protected, "--by", "anna"]).exits(0);

    for scan in 1..=2 {
        operator.run();
        assert!(operator.verdicts(gone).is_empty(), "acted on after {scan} scans");
        // `billing` stays active, with 1 message per scan.
        fixture.drain("ORDERS", "billing", 1).await;
        // Elapsed time is the input: the subscription must become stale.
        let_pass_async(Duration::from_millis(1_500)).await;
    }
    operator.run();
    assert_eq!(operator.verdicts(gone), [("mark".to_owned(), "done".to_owned())]);
    assert_eq!(fixture.stream_state("ORDERS").await.0, 90, "a mark must not remove messages");
    assert!(operator.verdicts(protected).is_empty(), "a protected consumer must not be marked");
    // One marked consumer returns briefly.
    assert_eq!(operator.verdicts(late), [("mark".to_owned(), "done".to_owned())]);
    fixture.drain("LATE", "s", 1).await;
    fixture.drain("ORDERS", "billing", 1).await;
    // A server restart loses the times of last activity, but not trimtab's own observations.
    fixture = tokio::task::spawn_blocking(move || {
        fixture.rig.restart(0).unwrap();
        fixture
    })
    .await
    .unwrap();
    // Elapsed time is the input: the grace period must end.
    let_pass_async(Duration::from_secs(3)).await;

    let bytes_before = fixture.stream_state("ORDERS").await.1;
    operator.run();
    let listed = run(folder.path(), &["protect", "--list", "--config", &operator.config]);
    assert!(!listed.out.contains(late), "the mark was not cleared: {}", listed.out);
    let acted = operator.verdicts(gone);
    assert_eq!(acted.last(), Some(&("consume".to_owned(), "done".to_owned())), "{acted:?}");
    let record = operator.audit_records().into_iter().rfind(|record| record["subject"] == gone).unwrap();
    let (messages, bytes, first) = fixture.stream_state("ORDERS").await;
    assert_eq!((messages, first), (37, 64), "messages must be freed up to the position of `billing`");
    assert_eq!(record["freed_bytes"].as_u64(), Some(bytes_before - bytes), "{record}");
    assert!(!operator.verdicts(late).iter().any(|(verdict, _)| verdict == "consume"));
    let explain = operator.explain();
    let item =
        |subject: &str| explain["items"].as_array().unwrap().iter().find(|i| i["subject"] == subject).cloned().unwrap();
    assert_eq!(item(gone)["verdict"], "blocked", "{}", item(gone));
    assert_eq!(item(gone)["holder"]["cursor"], "billing");
    assert_eq!(item(protected)["reasons"][0]["rule"], "protected");

    // After the undo, the consumer receives the part of its backlog that still exists.
    let id = record["decision"].as_str().unwrap();
    let undone = run(folder.path(), &operator.with_target(&["undo", id, "--by", "anna"])).exits(0);
    assert!(undone.out.contains("53 sequences after the consumer's old position cannot be restored"), "{undone:?}");
    let _ = run(folder.path(), &["audit", "verify"]).exits(0);
    let shown = run(folder.path(), &["audit", "show", gone]).exits(0).out;
    assert!(["intent", "evidence", "outcome", "undo"].iter().all(|kind| shown.contains(kind)), "{shown}");

    // Only the released messages are lost.
    assert_eq!(fixture.drain_backlog("ORDERS", "gone", 37).await, (64..=100).collect::<Vec<u64>>());
    assert_eq!(fixture.drain_backlog("ORDERS", "billing", 37).await, (64..=100).collect::<Vec<u64>>());
    assert_eq!(fixture.drain_backlog("LATE", "s", 99).await, (2..=100).collect::<Vec<u64>>());
    assert_eq!(fixture.drain_backlog("WISH", "s", 100).await, (1..=100).collect::<Vec<u64>>());

    // Run the documented commands.
    let runner = DocCommandRunner::new(folder.path()).config(RULES).allow(&[4]).one_at_a_time();
    let mut runner = runner
        .substitute("nats://HOST:4222", &operator.from)
        .substitute("ID", id)
        .env("PATH", &cache::path_with_nats_server().unwrap());
    for page in commands_for(Scenario::JetStream) {
        runner.run_all(&page);
    }
    let shown = run(folder.path(), &["audit", "show", gone]).exits(0).out;

    // The server loses its whole store. trimtab's audit log is not affected.
    fixture = tokio::task::spawn_blocking(move || {
        fixture.rig.kill9(0).unwrap();
        fixture.rig.clean_store(0).unwrap();
        fixture.rig.start(0).unwrap();
        fixture
    })
    .await
    .unwrap();
    assert_eq!(fixture.api("STREAM.INFO.ORDERS", Value::Null).await["error"]["code"], 404);
    assert_eq!(run(folder.path(), &["audit", "show", gone]).exits(0).out, shown);
    let _ = run(folder.path(), &["audit", "verify"]).exits(0);
    // A listing that shrinks this much stops the run, whatever actions are due.
    let stopped = run(folder.path(), &operator.with_target(&["run", "--apply"]));
    assert!(format!("{stopped:?}").contains("max_shrink") && stopped.code != 0, "{stopped:?}");
}

/// `apply` executes the reviewed plan, in which 1 of 4 items is outdated. One item purges up to a slow consumer,
/// because the server cannot reset a consumer with the deliver policy `new`. Another purges old messages.
pub(crate) async fn apply_skips_items_that_changed_since_the_plan() {
    let fixture = Fixture::new().await;
    let folder = tempfile::tempdir().unwrap();
    for stream in ["ONE", "TWO"] {
        fixture.stream(stream, json!({})).await;
        fixture.consumer(stream, "old", json!({})).await;
        fixture.publish(&format!("{}.a", stream.to_lowercase()), 50).await;
    }
    fixture.stream("ORDERS", json!({})).await;
    fixture.consumer("ORDERS", "audit-slow", json!({})).await;
    fixture.consumer("ORDERS", "old", json!({ "deliver_policy": "new" })).await;
    fixture.publish("orders.a", 50).await;
    fixture.drain("ORDERS", "audit-slow", 30).await;
    fixture.stream("AGED", json!({ "retention": "limits" })).await;
    fixture.publish("aged.a", 20).await;
    let rules = format!("{AGE}{}", RULES.replace("grace = \"3s\"", "grace = \"0s\""));
    let operator = operator(&folder, &fixture.rig, &rules);
    let file = folder.path().join("plan.json").display().to_string();
    let plan = || run(folder.path(), &operator.with_target(&["plan", "--remember", "-o", &file])).exits(0);
    eventually!(async "a plan with 4 actions", plan(), |planned| planned.out.contains("4 actions would free"));
    // Without `allow_unguarded`, the same plan only reports.
    let guarded_config = folder.path().join("told.toml");
    std::fs::write(&guarded_config, rules.replace("allow_unguarded = true\n", "")).unwrap();
    let guarded_config = guarded_config.display().to_string();
    let reported =
        run(folder.path(), &["plan", "--explain", "--from", &operator.from, "--config", &guarded_config]).exits(0);
    assert!(
        reported.out.contains("allow_unguarded = true") && reported.out.starts_with("Nothing can be reclaimed now"),
        "{reported:?}"
    );

    fixture.drain("TWO", "old", 1).await;
    // These messages arrive after the plan and must be kept.
    fixture.publish("one.a", 5).await;
    let applied = run(folder.path(), &operator.with_target(&["apply", &file])).exits(4);
    assert!(applied.out.contains("3 done, 0 pending, 1 skipped, 0 failed"), "{applied:?}");
    let old = "jetstream://$G/ORDERS?subscription=old";
    assert_eq!(operator.verdicts(old), [("purge".to_owned(), "done".to_owned())]);
    assert_eq!(operator.verdicts("jetstream://$G/AGED"), [("purge".to_owned(), "done".to_owned())]);
    let (messages, _, first) = fixture.stream_state("ORDERS").await;
    assert_eq!((messages, first), (20, 31), "the purge must stop at the slow consumer");
    for consumer in ["audit-slow", "old"] {
        assert_eq!(fixture.drain_backlog("ORDERS", consumer, 20).await, (31..=50).collect::<Vec<u64>>(), "{consumer}");
    }
    assert_eq!(fixture.stream_state("AGED").await.0, 0);
    assert_eq!(fixture.drain_backlog("ONE", "old", 5).await, (51..=55).collect::<Vec<u64>>());
    assert_eq!(fixture.drain_backlog("TWO", "old", 49).await, (2..=50).collect::<Vec<u64>>());
}

/// Scans trimtab's own streams on the same server, with rules that match everything.
pub(crate) async fn internal_streams_are_never_changed() {
    let fixture = Fixture::new().await;
    let folder = tempfile::tempdir().unwrap();
    let options =
        NatsOptions { servers: fixture.rig.urls(), create: true, bus: BusOptions::default(), ..NatsOptions::default() };
    let bus = JetStream::connect(options).await.unwrap();
    let _store = bus.store();
    let streams = fixture.api("STREAM.NAMES", Value::Null).await;
    let names: Vec<String> = serde_json::from_value(streams["streams"].clone()).unwrap();
    assert!(names.len() > 5, "{names:?}");
    // Put unconsumed messages into each stream.
    for (subject, messages) in [
        ("trimtab.cand.x.ledger.0", 3),
        // This stream keeps 1 message per key.
        ("trimtab.dec.x.trim.0.k", 1),
        ("trimtab.res.x.done", 3),
        ("trimtab.dlq.decider.x", 3),
    ] {
        fixture.publish(subject, messages).await;
    }
    let before = states(&fixture, &names).await;
    for action in ["reclaim", "delete"] {
        let rules = RULES.replace("grace = \"3s\"", "grace = \"0s\"");
        let rules = rules.replace("allow_unguarded", &format!("action = \"{action}\"\nallow_unguarded"));
        let operator = operator(&folder, &fixture.rig, &rules);
        for _ in 0..4 {
            let ended = operator.run();
            assert!(ended.out.contains("no action was needed"), "{ended:?}");
            // Elapsed time is the input: an unprotected consumer would become stale.
            let_pass_async(Duration::from_millis(600)).await;
        }
        let explain = operator.explain();
        for item in explain["items"].as_array().unwrap() {
            assert!(matches!(item["reasons"][0]["rule"].as_str(), Some("protected" | "stored")), "{item}");
        }
    }
    assert_eq!(states(&fixture, &names).await, before);
}

async fn states(fixture: &Fixture, names: &[String]) -> Vec<(String, Value, Value)> {
    let mut states = Vec::new();
    for name in names {
        let info = fixture.api(&format!("STREAM.INFO.{name}"), Value::Null).await;
        let consumers = fixture.api(&format!("CONSUMER.NAMES.{name}"), Value::Null).await;
        states.push((name.clone(), info["state"]["messages"].clone(), consumers["consumers"].clone()));
    }
    states
}
