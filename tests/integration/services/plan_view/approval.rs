//! A plan over a safety limit runs only after a yes or with its digest.

use serde_json::{Value, json};
use trimtab_runtime::journal::{self, RecordKind};
use trimtab_tests::mock_broker::MockBroker;
use trimtab_tests::trimtab::CommandOutput;

use super::shell::{Shell, losses};

struct Fixture {
    broker: MockBroker,
    shell: Shell,
    planned: CommandOutput,
    apply: String,
}

impl Fixture {
    /// Saves a plan that trims both topics of a broker.
    fn plan(limits: &str) -> Fixture {
        let (broker, shell) = (MockBroker::start().unwrap(), Shell::new());
        ["shop/orders/a", "shop/orders/b"].into_iter().for_each(|topic| broker.seed_topic(topic, 4));
        std::fs::write(shell.path("my rates.toml"), "limits.broker_rate = 1000.0").unwrap();
        let flags = format!("--from {} --config 'my rates.toml' {limits}", broker.url());
        let planned = shell.paste(&shell.run(&format!("trimtab run {flags}")).exits(0)).exits(0);
        Fixture { broker, shell, planned, apply: format!("trimtab apply plan.json {flags}") }
    }

    fn trims(&self) -> usize {
        self.broker.count_requests("/trim")
    }

    fn approvals(&self) -> Vec<Value> {
        let mut bodies = Vec::new();
        let collect =
            |record: journal::Record| bodies.extend((record.kind == RecordKind::Approve).then_some(record.body));
        journal::read(&self.shell.path("state/audit/executor.jsonl"), collect).unwrap();
        bodies
    }

    fn edit_plan(&self, edit: impl FnOnce(&mut Value)) {
        let mut plan = serde_json::from_slice(&std::fs::read(self.shell.path("plan.json")).unwrap()).unwrap();
        edit(&mut plan);
        std::fs::write(self.shell.path("plan.json"), plan.to_string()).unwrap();
    }
}

#[test]
fn only_yes_on_a_terminal_approves() {
    let fixture = Fixture::plan("");
    let Fixture { shell, apply, planned, .. } = &fixture;
    let _ = shell.run(&format!("echo yes | {apply}")).exits(3);
    let _ = shell.answer(&format!("{apply} --output json"), "yes\n").exits(3);
    for (keys, code) in [("\n", 3), ("trimtab audit list\n", 3), ("\x04", 3), ("\x03", 4)] {
        assert_eq!(losses(&shell.answer(apply, keys).exits(code).out), losses(&planned.out));
    }
    assert_eq!((fixture.trims(), fixture.approvals()), (0, vec![]));

    let applied = shell.answer(apply, "yes\n").exits(0).out;
    assert!(
        applied.contains("2 done") && applied.contains("1 of 2 actions, ETA") && !applied.contains("INFO"),
        "{applied}"
    );
    assert_eq!(fixture.approvals()[0]["approved_with"], "prompt");
}

#[test]
fn digest_approves_every_limit_of_its_plan_from_any_directory() {
    let fixture = Fixture::plan("--max-acts 1 --max-bytes 1KiB");
    let shell = &fixture.shell;
    let piped = shell.run("cat plan.json | trimtab show /dev/stdin").exits(0);
    assert!(!piped.out.contains("/dev/stdin") && piped.out.contains("regular"), "{piped:?}");
    let shown = shell.run("cd / && trimtab show \"$OLDPWD/plan.json\"").exits(0);
    assert!(shell.paste(&shown).exits(0).out.contains("2 done"));
    let (approval, digest) = (&fixture.approvals()[0], &shell.run("sha256sum plan.json").out[..64]);
    assert!(approval["approved_with"] == "digest" && approval["digest"] == digest, "{approval}");
    for limit in ["max_acts", "max_bytes", "max_share"] {
        assert!(shown.out.contains(limit) && approval["exceeded_limit"].to_string().contains(limit), "{limit}");
    }
    // The approval does not outlast its command.
    let refused = shell.run(&fixture.apply).exits(3);
    assert!([&refused, &fixture.planned].iter().all(|printed| shell.paste(printed).out.contains("2 skipped")));
}

#[test]
fn edited_plan_does_not_run() {
    let fixture = Fixture::plan("");
    let Fixture { shell, apply, planned, .. } = &fixture;
    fixture.edit_plan(|plan| plan["totals"]["proposed"] = json!({ "acts": 0, "ledgers": 0, "bytes": 0 }));
    assert!(shell.paste(planned).exits(3).err.contains("digest"));
    let _ = shell.run(apply).exits(3);
    let _ = shell.run(&format!("{apply} --approve ''")).exits(2);

    let approved = format!("{apply} --approve $(sha256sum plan.json | cut -c1-64)");
    let stop = trimtab_events::internal::v1::ScanStop::LedgerIdsBehind(String::new());
    fixture.edit_plan(|plan| plan["problems"] = json!([stop.to_string()]));
    let _ = shell.run(&approved).exits(3);
    fixture.edit_plan(|plan| {
        plan["problems"] = json!([]);
        plan["items"].as_array_mut().unwrap().push(json!({}));
    });
    let _ = shell.run(&approved).exits(2);
    assert_eq!(fixture.trims(), 0);
}
