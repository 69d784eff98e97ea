//! The life cycle of a stale subscription through the command line: several scans find it idle, it is marked and moved,
//! its ledgers are freed, and an undo is attempted. No other subscription loses a message.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use trimtab_targets::pulsar::wire::{AckType, SubType};
use trimtab_tests::eventually;
use trimtab_tests::otlp::Receiver;
use trimtab_tests::pulsar::PulsarRig;
use trimtab_tests::time::let_pass;
use trimtab_tests::trimtab::{CommandOutput, run};

use super::fixture::Fixture;

const RULES: &str = r#"
[caps]
max_share = 1.0

[[rules]]
name = "idle"
match = ["acme/NAMESPACE/*"]
stale_after = "2s"
sightings = 3
grace = "4s"
"#;

struct Operator<'a> {
    state: &'a Path,
    from: String,
    admin: String,
    config: String,
}

impl Operator<'_> {
    fn run_with<'b>(&'b self, words: &[&'b str]) -> CommandOutput {
        let target = ["--from", &self.from, "--config", &self.config, "--namespace", "acme/s"];
        run(self.state, &[words, &target].concat())
    }

    fn run(&self) -> CommandOutput {
        let ended = self.run_with(&["run", "--apply", "--ask-brokers", "--admin", &self.admin]);
        assert!([0, 4].contains(&ended.code), "{ended:?}");
        ended
    }

    fn plan(&self) -> Value {
        self.run_with(&["plan", "--explain", "--output", "json"]).json()
    }

    fn audit_records(&self) -> Vec<Value> {
        let listed = run(self.state, &["audit", "list", "--output", "json"]).exits(0);
        listed.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    fn verdicts(&self, subject: &str) -> Vec<(String, String)> {
        let about = |record: &Value| record["subject"].as_str() == Some(subject);
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        self.audit_records().iter().filter(|r| about(r)).map(|r| (text(&r["verdict"]), text(&r["status"]))).collect()
    }
}

fn subject(topic: &str, subscription: &str) -> String {
    format!("persistent://{topic}?subscription={subscription}")
}

pub(crate) fn stale_subscription_is_marked_and_moved(rig: &Arc<PulsarRig>) {
    let fixture = Fixture::new(rig, "s");
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("trimtab.toml");
    std::fs::write(&config, RULES.replace("NAMESPACE", "s")).unwrap();
    let operator = Operator {
        state: folder.path(),
        from: format!("zk://{}", fixture.rig.zk()),
        admin: fixture.rig.web(),
        config: config.display().to_string(),
    };

    // `gone` never reconnects and `busy` consumes everything. On other topics, `late` reconnects between the mark and
    // the action, `wish` is protected, and `online` is connected but consumes nothing.
    fixture.create_topic("acme/s/t", "gone", 35);
    fixture.rest.subscribe("acme/s/t", "busy");
    let mut busy = fixture.rest.consumer("acme/s/t", "busy", SubType::Shared).unwrap();
    let got = fixture.rest.receive(&mut busy);
    busy.acknowledge(AckType::Individual, &got);
    busy.close();
    // These go to the last ledger, which is kept.
    let last = fixture.produce("acme/s/t", 3);
    fixture.rest.unload("acme/s/t");
    for topic in ["acme/s/late", "acme/s/wish", "acme/s/online"] {
        fixture.create_topic(topic, "s", 25);
    }
    // This topic stays loaded, so only the broker knows the cursor position.
    let written = fixture.create_topic("acme/s/written", "s", 35);
    let mut writer = fixture.rest.producer("acme/s/written");
    let newest = writer.send();
    let mut once = fixture.rest.consumer("acme/s/written", "s", SubType::Shared).unwrap();
    fixture.rest.receive(&mut once);
    once.acknowledge(AckType::Individual, &written[..1]);
    once.close();
    fixture.rest.await_stored_acks("acme/s/written");
    let protect = subject("acme/s/wish", "s");
    let _ = run(folder.path(), &["protect", &protect, "--by", "anna"]).exits(0);
    let before = fixture.ledgers("acme/s/t");
    assert!(before.len() > 3, "{before:?}");

    let gone = subject("acme/s/t", "gone");
    for scan in 1..=2 {
        operator.run();
        assert!(operator.verdicts(&gone).is_empty(), "acted on after {scan} scans");
        // The subscription must become stale.
        let_pass(Duration::from_millis(1500));
    }
    operator.run();
    assert_eq!(operator.verdicts(&gone), [("mark".to_owned(), "done".to_owned())]);
    assert_eq!(fixture.ledgers("acme/s/t"), before, "a mark must not change the ledgers");
    assert!(operator.verdicts(&protect).is_empty(), "a protected subscription must not be marked");
    // The audit log includes the mark.
    let shown = run(folder.path(), &["audit", "show", &gone]).exits(0);
    assert!(shown.out.contains("marked"), "{}", shown.out);

    // `late` reconnects briefly and acknowledges 1 message, which clears its mark.
    let late = subject("acme/s/late", "s");
    let mut back = fixture.rest.consumer("acme/s/late", "s", SubType::Shared).unwrap();
    let got = fixture.rest.receive(&mut back);
    back.acknowledge(AckType::Individual, &got[..1]);
    back.close();
    fixture.rest.unload("acme/s/late");
    // `online` is connected but consumes nothing, so its cursor node still looks idle.
    let online = fixture.rest.consumer("acme/s/online", "s", SubType::Shared).unwrap();

    // The grace period must end.
    let_pass(Duration::from_secs(4));
    let ran = operator.run();
    let listed = run(folder.path(), &["protect", "--list"]).exits(0);
    assert!(
        !listed.out.contains(&late),
        "the mark was not cleared: {ran:?}\n{:?}\n{:?}\n{}",
        operator.verdicts(&late),
        fixture.cursor("acme/s/late", "s").map(|cursor| cursor.info),
        operator.plan()
    );
    let verdicts = operator.verdicts(&gone);
    assert_eq!(verdicts.last(), Some(&("consume".to_owned(), "done".to_owned())), "{verdicts:?}");
    // The last ledger is kept, with the subscription's remaining backlog.
    let after = fixture.ledgers("acme/s/t");
    assert!(before[..before.len() - 1].iter().all(|id| !after.contains(id)), "{before:?} to {after:?}");
    assert!(after.contains(before.last().unwrap()), "{before:?} to {after:?}");
    assert!(!operator.verdicts(&late).iter().any(|(verdict, _)| verdict == "consume"));
    let refused = operator.verdicts(&subject("acme/s/online", "s"));
    assert!(!refused.contains(&("consume".to_owned(), "done".to_owned())), "{refused:?}");

    // Messages published since the topic was last loaded are kept.
    let loaded = operator.verdicts(&subject("acme/s/written", "s"));
    assert!(loaded.iter().any(|(verdict, status)| verdict == "consume" && status != "skipped"), "{loaded:?}");
    assert!(!fixture.ledgers("acme/s/written").iter().any(|id| written.iter().any(|entry| entry.ledger == *id)));
    assert!(!writer.is_closed());
    drop(writer);
    assert_eq!(fixture.rest.backlog("acme/s/written", "s"), [newest]);

    // No other subscription has lost a message.
    online.close();
    assert_eq!(fixture.rest.backlog("acme/s/online", "s").len(), 25);
    assert_eq!(fixture.rest.backlog("acme/s/wish", "s").len(), 25);
    assert_eq!(fixture.rest.backlog("acme/s/late", "s").len(), 24);
    for subscription in ["gone", "busy"] {
        assert_eq!(
            fixture.rest.backlog("acme/s/t", subscription),
            last,
            "{subscription} must still receive the messages of the last ledger"
        );
    }

    // trimtab's own attach is not activity, and the remaining backlog is in the last ledger, so no action is due.
    let plan = operator.plan();
    let item = plan["items"].as_array().unwrap().iter().find(|item| item["subject"] == gone.as_str());
    assert!(item.is_some_and(|item| item["verdict"] != "consume"), "{item:?}");
    let _ = run(folder.path(), &["audit", "verify"]).exits(0);
}

/// Deleted messages cannot be restored: the undo reports that and does not move the cursor.
pub(crate) fn undo_is_refused_after_the_data_is_freed(rig: &Arc<PulsarRig>) {
    let fixture = Fixture::new(rig, "f");
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("trimtab.toml");
    let rules =
        RULES.replace("NAMESPACE", "f").replace("sightings = 3\ngrace = \"4s\"", "trust = \"field\"\ngrace = \"0s\"");
    std::fs::write(&config, rules).unwrap();
    let (from, admin) = (format!("zk://{}", fixture.rig.zk()), fixture.rig.web());
    let entries = fixture.create_topic("acme/f/t", "gone", 35);
    // The subscription must become stale.
    let_pass(Duration::from_secs(3));
    let config = config.display().to_string();
    let target = ["--from", &from, "--admin", &admin, "--config", &config];
    let spans = Receiver::start().unwrap();
    let ended = spans
        .run(folder.path(), &[&["run", "--apply", "--ask-brokers", "--namespace", "acme/f"][..], &target].concat());
    assert!([0, 4].contains(&ended.code), "{ended:?}");
    let listed = run(folder.path(), &["audit", "list", "--output", "json"]).exits(0);
    let record: Value = serde_json::from_str(listed.out.lines().last().unwrap()).unwrap();
    assert_eq!((record["verdict"].as_str(), record["status"].as_str()), (Some("consume"), Some("done")), "{record}");
    let id = record["decision"].as_str().unwrap();
    spans.assert_calls(&["pulsar Connect", "pulsar Subscribe", "pulsar Ack"]);
    let refuse_without_loading = |reason: &str| {
        eventually!("acme/f/t is unloaded", fixture.is_loaded("acme/f/t"), |loaded| !loaded);
        // Loading adds a ledger.
        let before = fixture.ledgers("acme/f/t");
        let refused = run(folder.path(), &[&["undo", id, "--by", "anna"][..], &target].concat()).exits(4);
        assert!(refused.out.contains(reason), "{refused:?}");
        assert_eq!(fixture.ledgers("acme/f/t"), before);
    };
    refuse_without_loading("is gone");
    assert_eq!(fixture.rest.backlog("acme/f/t", "gone"), entries[30..]);

    // With a TTL, a broker that loads the topic would expire the protected backlog.
    fixture.rest.unload("acme/f/t");
    fixture.rest.call("POST", "admin/v2/namespaces/acme/f/messageTTL", Some("1"));
    let _ = run(folder.path(), &["protect", "acme/f/t", "--by", "legal"]).exits(0);
    refuse_without_loading("legal");
    let _ = run(folder.path(), &["audit", "show", "acme/f/t?subscription=gone"]).exits(0);
}
