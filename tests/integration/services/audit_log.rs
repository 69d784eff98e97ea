//! Approved plans against a real nats-server, with an audit log of tiny segments: each action has its own trace, and
//! the commands and the console find its records.

use std::collections::BTreeSet;
use std::path::Path;

use trimtab_runtime::journal::{self, Record, RecordKind};
use trimtab_tests::eventually;
use trimtab_tests::nats::NatsRig;
use trimtab_tests::otlp::Receiver;
use trimtab_tests::roles::{Role, Settings, WorkerSet};
use trimtab_tests::trimtab::run;

use crate::protections::cli::{Cli, Store, json_lines, outcome};
use crate::protections::console::Console;
use crate::protections::nats::{Account, CONSUME, PURGE, config_with_rule, start_server};

const STREAMS: [&str; 3] = ["A", "B", "C"];

struct Fixture {
    _server: NatsRig,
    account: Account,
    cli: Cli,
    spans: Receiver,
}

impl Fixture {
    /// Saves a plan with one action for each stream.
    fn with_plan(store: Store, rule: &str, consumers: &[&str]) -> Fixture {
        let ((server, account), spans) = (start_server(), Receiver::start().unwrap());
        STREAMS.iter().for_each(|stream| account.seed_stream(stream, consumers));
        let settings = format!("[audit]\nsegment_size = \"1KiB\"\n[telemetry]\notlp_endpoint = {:?}\n", spans.url());
        let cli = Cli::new(store, &(config_with_rule(&server, rule) + &settings));
        cli.plan_until_due(STREAMS.len(), &[]);
        Fixture { _server: server, account, cli, spans }
    }

    /// Checks the traces of the actions in an executor's state directory, and returns the id of the plan's trace.
    fn assert_trace_per_action(&self, state: &Path) -> String {
        assert_eq!(STREAMS.map(|stream| self.account.messages(stream)), [0; 3]);
        let spans = self.spans.spans();
        let plans: Vec<_> = spans.iter().filter(|span| span.name == "approved plan").collect();
        let [plan] = plans[..] else { panic!("{spans:?}") };
        let (intents, outcomes) = (records(state, RecordKind::Intent), records(state, RecordKind::Outcome));
        let traces: BTreeSet<_> = intents.iter().map(|intent| &intent.trace_id).collect();
        assert!(traces.len() == STREAMS.len() && !traces.contains(&plan.trace_id), "{traces:?}");
        for intent in &intents {
            let outcome = outcomes.iter().find(|outcome| outcome.id == intent.id).unwrap();
            assert!(outcome.trace_id == intent.trace_id && outcome.body["trace_id"] == intent.trace_id, "{outcome:?}");
            let trace = eventually!("the action's span arrives", self.spans.trace(&intent.trace_id), |trace| {
                trace.iter().any(|span| span.name.starts_with("act "))
            });
            let roots: Vec<_> = trace.iter().filter(|span| span.parent_id.is_empty()).collect();
            let [root] = roots[..] else { panic!("{trace:?}") };
            assert_eq!((&*root.name, &root.linked_traces[..]), ("approved decision", &[plan.trace_id.clone()][..]));
        }
        plan.trace_id.clone()
    }
}

fn records(state: &Path, kind: RecordKind) -> Vec<Record> {
    let mut all = Vec::new();
    for file in journal::list_files(&state.join("audit")).unwrap() {
        journal::read(&file, |record| all.extend((record.kind == kind).then_some(record))).unwrap();
    }
    all
}

#[test]
#[ignore = "needs nats-server"]
fn applied_actions_have_own_traces_and_are_found_in_sealed_segments() {
    let fixture = Fixture::with_plan(Store::Sqlite, &format!("{CONSUME}action = \"delete\"\n"), &["billing"]);
    let (cli, subject) = (&fixture.cli, "jetstream://$G/A?subscription=billing");
    let _ = cli.apply(&[]).exits(0);
    fixture.assert_trace_per_action(&cli.state());
    assert!(journal::list_files(&cli.state().join("audit/executor.segments")).unwrap().len() >= 2);

    assert_eq!(outcome(&cli.apply(&[]), subject), "skipped/repeated");
    let actions = json_lines(&cli.succeed(&["audit", "list"]));
    assert_eq!(actions.iter().map(|action| action["status"].as_str().unwrap()).collect::<Vec<_>>(), ["done"; 3]);
    assert_eq!(
        cli.succeed(&["audit", "archive", "--older-than", "0s", "--to", &cli.path("old")]).json()["segments"],
        0
    );
    let oldest = records(&cli.state(), RecordKind::Intent).remove(0);
    assert_eq!(cli.succeed(&["undo", &oldest.id, "--by", "operator"]).json()["messages"], "lost");
    let restored = STREAMS.iter().filter(|stream| fixture.account.consumers(stream)[0] == "billing");
    let restored: Vec<_> = restored.map(|stream| format!("jetstream://$G/{stream}?subscription=billing")).collect();
    assert_eq!(restored, [oldest.subject]);
    cli.succeed(&["audit", "verify"]);
}

#[test]
#[ignore = "needs nats-server"]
fn actions_approved_in_the_console_have_own_traces_and_stay_visible_after_rotation() {
    let fixture = Fixture::with_plan(Store::Sqlite, PURGE, &[]);
    let mut console = Console::start(&fixture.cli, &["console", "--apply"]);
    console.approve_plan();
    let state = fixture.cli.state();
    for intent in records(&state, RecordKind::Intent) {
        let timeline = || console.get(&format!("/api/v1/stories?about={}", intent.id)).body;
        eventually!("the console shows the intent", timeline(), |body| body.contains(&intent.trace_id));
    }
    assert!(state.join("audit/executor.segments").is_dir());
    let chain = journal::verify(&state.join("audit/executor.jsonl"), None).unwrap();
    eventually!("the console has read the log", console.get("/api/v1/record").json().unwrap(), |files| {
        files.as_array().unwrap().iter().any(|file| file["head"] == chain.head && file["damaged"].is_null())
    });
    console.stop();
    assert_eq!(fixture.assert_trace_per_action(&state), records(&state, RecordKind::Approve)[0].trace_id);
}

#[test]
#[ignore = "needs nats-server"]
fn actions_sent_to_remote_executors_have_own_traces() {
    let fixture = Fixture::with_plan(Store::NatsKv, PURGE, &[]);
    let cli = &fixture.cli;
    let nats = cli.bus.as_ref().unwrap().url();
    let settings = Settings { nats, config: Some(cli.config_file()), ..Settings::default() };
    let roles = WorkerSet::start_one_of_each(cli.path("roles").as_ref(), settings);
    // Separate executors accept an approved plan only after a scan has ended. This scan selects nothing.
    cli.succeed(&["scan", "--wait", "--include", "absent/**"]);
    let executor = cli.succeed(&["keys", "public", &cli.path("roles/executor.seed")]).out;
    let seed = cli.path("roles/decider.seed");
    let args = ["console", "--apply", "--seed-file", &seed, "--trust-executor", executor.trim()];
    let mut console = Console::start(cli, &args);
    console.approve_plan();
    console.stop();
    let plan = fixture.assert_trace_per_action(&roles.folder((Role::Executor, "one")));
    assert_eq!(plan, records(&cli.state(), RecordKind::Approve)[0].trace_id);
    let show = || run(&roles.folder((Role::Audit, "one")), &["audit", "show", &plan]).out;
    eventually!("the audit worker knows the approver", show(), |shown| shown.matches(" approver ").count() == 3);
}
