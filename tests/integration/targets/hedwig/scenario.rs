//! The life cycle of a stale subscriber through the command line: several scans find it idle, it is marked, and trimtab
//! attaches in its name to move it. An online subscriber loses nothing.

use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use trimtab_tests::doc_commands::quickstart;
use trimtab_tests::doc_runner::DocCommandRunner;
use trimtab_tests::eventually;
use trimtab_tests::hedwig::{HedwigRig, Part, REGION, TOPICS};
use trimtab_tests::java::{Shift, word};
use trimtab_tests::otlp::Receiver;
use trimtab_tests::time::let_pass;
use trimtab_tests::trimtab::run;
use trimtab_tests::webhook::Webhook;

fn verdicts(state: &Path, subject: &str) -> Vec<(String, String)> {
    let listed = run(state, &["audit", "list", "--output", "json"]).exits(0);
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let records = listed.out.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    records.filter(|r| r["subject"] == subject).map(|r| (text(&r["verdict"]), text(&r["status"]))).collect()
}

/// Acts on every topic, so it needs a region without others.
pub(super) fn stale_subscriber_is_found_marked_and_moved(rig: &HedwigRig, state: &Path) {
    let mut client = rig.client().unwrap();
    for topic in ["cli-t1", "cli/t2", "cli-t3", "cli-ahead"] {
        client.prepare(topic, &["idle"]).unwrap();
        client.run(&format!("publish {topic} 250")).unwrap();
    }
    client.run("online busy cli-t3 idle").unwrap();
    // Too few messages for the hub to persist the position.
    client.run("consume cli-ahead idle 5").unwrap();
    let config = state.join("trimtab.toml");
    // The webhook rejects the first 2 calls. They are retried, and only the end of the run waits for that.
    let webhook = Webhook::start(2).unwrap();
    std::fs::write(state.join("token"), "s3cret\n").unwrap();
    let text = format!(
        "[notify]\nwebhook = \"{}\"\ntoken_file = \"{}\"\n[hedwig]\nregion = \"{REGION}\"\nsettle = \"300ms\"\n[caps]\nmax_share = 1.0\n[[rules]]\nname = \"idle\"\n\
         stale_after = \"2s\"\nsightings = 3\ngrace = \"3s\"\n",
        webhook.url(),
        state.join("token").display(),
    );
    std::fs::write(&config, &text).unwrap();
    let (from, config) = (format!("hedwig+zk://{}", rig.zk()), config.display().to_string());
    let target = ["--from", &from, "--config", &config];
    // Run the quick start first, in its own state directory. It must not change anything.
    let elsewhere = tempfile::tempdir().unwrap();
    let runner = DocCommandRunner::new(elsewhere.path()).config(&text).allow(&[4]);
    runner.substitute("hedwig+zk://HOST:2181", &from).run_all(&quickstart("Hedwig"));
    let spans = Receiver::start().unwrap();
    let run_apply = || {
        let ended = spans.run(state, &[&["run", "--apply"][..], &target].concat());
        assert!([0, 4].contains(&ended.code), "{ended:?}");
        ended
    };
    let default_region = run(elsewhere.path(), &["plan", "--from", &from]);
    assert!(default_region.err.contains(&format!("to one of: {REGION}")), "{default_region:?}");
    let subject = |topic: &str| format!("hedwig://{REGION}/{topic}?subscription=idle");
    let before = client.show("cli-t1").unwrap();
    for _ in 0..2 {
        run_apply();
        assert!(verdicts(state, &subject("cli-t1")).is_empty());
        // Elapsed time is the input: the subscription must become stale.
        let_pass(Duration::from_millis(1500));
    }
    let marked = run_apply().out;
    assert!(
        marked.lines().any(|line| line.starts_with("4 subscribers marked as stale; nothing was freed")),
        "{marked}"
    );
    assert_eq!(verdicts(state, &subject("cli-t1")), [("mark".to_owned(), "done".to_owned())]);
    assert_eq!(client.show("cli-t1").unwrap(), before, "a mark must not change the topic");
    // The webhook receives a short notification.
    assert_eq!((webhook.refused().len(), webhook.accepted().len()), (2, 4));
    let notice = webhook.accepted().into_iter().find(|notice| notice["subject"] == subject("cli-t1")).unwrap();
    assert_eq!((notice["announced"].as_str(), notice["target"].as_str()), (Some("marked"), Some("hedwig")), "{notice}");
    assert!(notice["not_before_ms"].as_i64() > notice["at_ms"].as_i64() && notice.to_string().len() < 1000, "{notice}");
    assert!(webhook.tokens().iter().all(|token| token == "s3cret") && !webhook.tokens().is_empty());
    // Elapsed time is the input: the grace period must end.
    let_pass(Duration::from_secs(3));
    run_apply();
    let released = before.ledgers.len() - 1;
    let list = |format| run(state, &["audit", "list", "--subject", "cli-t1", "--output", format]).exits(0).out;
    assert!(released > 0 && list("text").contains(&format!(" {released} released ")), "{}", list("text"));
    assert!(list("json").contains(&format!("\"released\":{released}")), "{}", list("json"));
    spans.assert_calls(&["hedwig SUBSCRIBE", "hedwig CONSUME"]);
    for topic in ["cli-t1", "cli/t2"] {
        let acted = verdicts(state, &subject(topic));
        assert_eq!(acted.last(), Some(&("consume".to_owned(), "done".to_owned())), "{topic}: {acted:?}");
        // The hub deletes the ledgers asynchronously.
        let after = eventually!("collected ledgers", client.show(topic).unwrap(), |shown| shown.ledgers.len() == 1);
        assert_eq!((after.subscribers["idle"].0, after.subscribers["idle"].1), (240, 1), "{topic}: written once");
    }
    // The node of the slow online subscriber is as old as the others, but the hub refuses the attach.
    let refused = verdicts(state, &subject("cli-t3"));
    assert_eq!(refused.last(), Some(&("consume".to_owned(), "skipped".to_owned())), "{refused:?}");
    eventually!("deliveries", client.run("heard busy").unwrap(), |deliveries| deliveries.contains("received=250"));
    // A hub cannot move a subscriber back, and the undo reports that.
    let listed = run(state, &["audit", "list", "--output", "json"]).exits(0);
    let done = listed.out.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let done: Vec<Value> = done.filter(|r| r["verdict"] == "consume" && r["status"] == "done").collect();
    let done = done.last().unwrap();
    let id = done["decision"].as_str().unwrap().to_owned();
    let undo = run(state, &[&["undo", &id, "--by", "anna"][..], &target].concat());
    assert_eq!(undo.code, 1, "{undo:?}");
    assert!(undo.err.contains("forward only"), "{undo:?}");
    // The time of the 5 unpersisted acknowledgements is unknown, so the first attach counts as activity. The next
    // attach finds the same position.
    let ahead = subject("cli-ahead");
    let skipped = [("mark", "done"), ("consume", "skipped")].map(|(verdict, status)| (verdict.into(), status.into()));
    assert_eq!(verdicts(state, &ahead), skipped);
    assert_eq!(client.show("cli-ahead").unwrap().subscribers["idle"].1, 0);
    // Elapsed time is the input: two pauses to become stale, then the grace period.
    for pause in [1500, 1500, 3000, 0] {
        run_apply();
        let_pass(Duration::from_millis(pause));
    }
    let acted = verdicts(state, &ahead);
    assert_eq!(acted[2..], [("mark", "done"), ("consume", "done")].map(|(v, s)| (v.into(), s.into())), "{acted:?}");
    let after = eventually!("collected ledgers", client.show("cli-ahead").unwrap(), |shown| shown.ledgers.len() == 1);
    assert_eq!((after.subscribers["idle"].0, after.subscribers["idle"].1), (240, 1), "written once");
}

/// Sets ZooKeeper's clock back by 1 hour, and then restricts the topics with a password. Continues in the state
/// directory of [`stale_subscriber_is_found_marked_and_moved`], and leaves only ZooKeeper running.
pub(super) fn clock_skew_and_missing_credentials_stop_a_run(rig: &mut HedwigRig, state: &Path) {
    let (file, password) = (state.join("trimtab.toml"), state.join("password"));
    std::fs::write(&password, "scan:of-the-region\n").unwrap();
    let (from, config) = (format!("hedwig+zk://{}", rig.zk()), std::fs::read_to_string(&file).unwrap());
    let target = ["--from", &from, "--config", file.to_str().unwrap()];
    for part in [Part::Hub1, Part::Hub2, Part::Bookie] {
        rig.stop(part).unwrap();
    }
    rig.move_clock(Shift::millis(-3_600_000)).unwrap();
    let mut client = rig.client().unwrap();
    // The node gets the shifted time, as when a hub stores a position.
    let node = format!("{TOPICS}/cli-t3/subscribers/idle");
    let position = client.run(&format!("get {node}")).unwrap();
    client.run(&format!("put {node} {}", word(&position))).unwrap();
    let stopped = run(state, &[&["run", "--apply"][..], &target].concat());
    assert!(stopped.code == 3 && stopped.err.contains("behind this host's clock"), "{stopped:?}");

    client.run(&format!("lock {TOPICS} scan:of-the-region")).unwrap();
    let refused = run(state, &[&["plan"][..], &target].concat());
    assert!(refused.code != 0 && refused.err.contains("read permission on the node"), "{refused:?}");
    let with = config.replacen("[hedwig]", &format!("[hedwig]\nzk_digest_file = \"{}\"", password.display()), 1);
    std::fs::write(&file, with).unwrap();
    let seen = run(state, &[&["plan", "--explain"][..], &target].concat());
    assert!([0, 4].contains(&seen.code) && seen.out.contains("cli-t3"), "{seen:?}");
}
