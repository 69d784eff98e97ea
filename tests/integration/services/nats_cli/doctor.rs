//! `trimtab doctor` before and after `nats setup`, and the documented NATS commands.

use serde_json::Value;
use trimtab_bus::conformance::event;
use trimtab_bus::{Bus, Role};
use trimtab_tests::doc_commands::{Scenario, commands_for, quickstart};
use trimtab_tests::doc_runner::DocCommandRunner;
use trimtab_tests::trimtab::{CommandOutput, run};

use super::Fixture;

fn find_check(ended: &CommandOutput, what: &str) -> Value {
    let mut lines = ended.out.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let found = lines.find(|line| line["what"] == what);
    found.unwrap_or_else(|| panic!("nothing about {what}: {ended:?}"))
}

#[test]
#[ignore = "needs nats-server"]
fn doctor_reports_missing_streams_with_advice() {
    let fixture = Fixture::new();
    let url = fixture.nats.url();
    let args = ["doctor", "--nats", &url, "--from", &url, "--output", "json"];
    let before = run(fixture.state(), &args).exits(1);
    let streams = find_check(&before, "streams and consumers");
    assert_eq!(streams["grade"], "bad");
    assert!(streams["advice"].as_str().expect("text").contains("trimtab nats setup"), "{streams}");
    assert!(fixture.consumers().is_empty(), "doctor creates nothing");

    let _ = run(fixture.state(), &["nats", "setup", "--nats", &url]).exits(0);
    let after = run(fixture.state(), &args).exits(0);
    for what in ["streams and consumers", "dead letters", "clock of the server", "account $G"] {
        let found = find_check(&after, what);
        assert_eq!(found["grade"], "good", "{found}");
        assert_eq!(found.get("advice"), None, "{found}");
    }

    let sent = event(Role::Decider, "a", "x");
    let bus = fixture.bus();
    fixture.runtime.block_on(async {
        bus.publish(&sent).await.expect("stored");
        let taken = bus.take(Role::Decider).await.expect("taken");
        taken.settle.dead("a test".to_owned()).await.expect("dead-lettered");
    });
    let found = find_check(&run(fixture.state(), &args).exits(0), "dead letters");
    assert_eq!(found["grade"], "doubtful", "{found}");

    // Text output lists the problem and the advice under the component's name.
    let ended = run(fixture.state(), &["doctor", "--nats", "nats://127.0.0.1:1"]).exits(1);
    assert!(ended.out.contains("bus at nats://127.0.0.1:1\n  [BAD]  connection: "), "{ended:?}");
    assert!(ended.out.contains("-> give --from"), "{ended:?}");
}

#[test]
#[ignore = "needs nats-server"]
fn documented_nats_commands_run() {
    let fixture = Fixture::new();
    let url = fixture.nats.url();
    let mut typist = DocCommandRunner::new(fixture.state()).substitute("nats://HOST:4222", &url);
    for section in ["Many workers", "NATS JetStream"] {
        typist.run_all(&quickstart(section));
    }
    let made = |name: &str| fixture.state().join(name).exists();
    // Nothing is configured, so `doctor` exits with 1.
    for page in commands_for(Scenario::Installing) {
        DocCommandRunner::new(fixture.state()).allow(&[1]).run_all(&page);
    }
    assert!(made("trimtab.1") && made("trimtab.toml"));
}
