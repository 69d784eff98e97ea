//! Follows triggers to their calls and audit records, with separate roles and an OTLP receiver.

use std::time::Duration;

use serde_json::{Value, json};
use trimtab_tests::eventually;
use trimtab_tests::eventually::LIMIT;
use trimtab_tests::nats::NatsRig;
use trimtab_tests::otlp::{Receiver, Span};
use trimtab_tests::ports::Port;
use trimtab_tests::process::Process;
use trimtab_tests::roles::{Role, Settings, WorkerSet};
use trimtab_tests::time::let_pass;
use trimtab_tests::trimtab::{CommandOutput, run};

use super::shipped::{ShippedServer, new_key};
use crate::protections::cli::{Cli, Store, json_lines};
use crate::protections::nats::{Account, CONSUME, PURGE, RUNTIME, config_with_rule, start_server};

const CALLER_SPAN: &str = "b7ad6b7169203331";

fn delete_config(target: &NatsRig) -> String {
    config_with_rule(target, &format!("{CONSUME}action = \"delete\"\n"))
}

/// A trace id and its `traceparent`.
fn new_trace() -> (String, String) {
    let id = uuid::Uuid::now_v7().simple().to_string();
    (id.clone(), format!("00-{id}-{CALLER_SPAN}-01"))
}

fn alert(stream: &str) -> Value {
    json!({ "status": "firing", "fingerprint": "f1", "labels": { "alertname": "Full", "account": "$G", "stream_name": stream } })
}

fn post(port: &Port, path: &str, traceparent: &str, body: &Value) -> Value {
    let client = reqwest::blocking::Client::builder().timeout(LIMIT).build().unwrap();
    let call = client.post(format!("http://{}/v1/{path}", port.address())).body(body.to_string());
    let reply = call.header("traceparent", traceparent).header("Trimtab-By", "deploy-bot").send().unwrap();
    serde_json::from_str(&reply.error_for_status().unwrap().text().unwrap()).unwrap()
}

struct Fixture {
    _workers: Vec<Process>,
    shipped: ShippedServer,
    _target: NatsRig,
    account: Account,
    spans: Receiver,
    config: String,
    scanner: Port,
    executor: Port,
}

impl Fixture {
    fn start() -> Fixture {
        let _ = rustls::crypto::ring::default_provider().install_default();
        let (shipped, (target, account), spans) = (ShippedServer::set_up(), start_server(), Receiver::start().unwrap());
        account.seed_stream("A", &["billing"]);
        let config = shipped.state.path().join("trimtab.toml").display().to_string();
        std::fs::write(&config, format!("{}[telemetry]\notlp_endpoint = {:?}\n", delete_config(&target), spans.url()))
            .unwrap();
        let [decides, executes] = ["decides", "executes"].map(|name| new_key(shipped.state.path(), name));
        let [scanner, executor] = [(); 2].map(|()| Port::take().unwrap());
        let start = |args: &[&str]| {
            let args = [args, &["--config", &config]].concat();
            shipped.start_with_env(
                args[0],
                &format!("{}-worker", args[0]),
                &args,
                &[("OTEL_BSP_SCHEDULE_DELAY", "100")],
            )
        };
        let _workers = vec![
            start(&["audit", "run", "--trust-executor", &executes.1]),
            start(&["decider", "--seed-file", &decides.0]),
            start(&[
                "executor",
                "--apply",
                "--seed-file",
                &executes.0,
                "--trust-decider",
                &decides.1,
                "--http",
                &executor.address(),
            ]),
            start(&["scanner", "--every", "1h", "--http", &scanner.address()]),
        ];
        Fixture { _workers, shipped, _target: target, account, spans, config, scanner, executor }
    }

    fn run(&self, user: &str, args: &[&str], traceparent: &str) -> CommandOutput {
        let env = [("TRACEPARENT", traceparent), ("SUDO_USER", "carol")];
        self.shipped.run_with_env(user, &[args, &["--config", &self.config]].concat(), &env)
    }

    fn show(&self, name: &str, output: &str) -> CommandOutput {
        run(&self.shipped.state_dir("audit-worker"), &["audit", "show", name, "--output", output])
    }

    /// Waits for a record in the audit worker's log.
    fn record(&self, name: &str, kind: &str) -> Value {
        let find = || json_lines(&self.show(name, "json")).into_iter().find(|record| record["kind"] == kind);
        eventually!(format!("the {kind} of {name} is recorded"), find(), |found| found.is_some()).unwrap()
    }

    /// Waits for the spans from `name` up to that of the caller.
    fn ancestors(&self, trace: &str, name: &str) -> Vec<Span> {
        let chain = || {
            let spans = self.spans.trace(trace);
            let parent = |child: &&Span| spans.iter().find(|span| span.span_id == child.parent_id);
            Vec::from_iter(std::iter::successors(spans.iter().find(|span| span.name == name), parent).cloned())
        };
        eventually!(name, chain(), |chain| chain.last().is_some_and(|root| root.parent_id == CALLER_SPAN))
    }
}

#[test]
#[ignore = "needs nats-server"]
fn triggers_lead_to_calls_and_to_the_audit_workers_log() {
    let fixture = Fixture::start();
    let decision = alert_leads_to_its_call(&fixture);
    protections_are_recorded(&fixture);
    undo_needs_only_the_audit_workers_log(&fixture, &decision);
    other_triggers_are_named(&fixture);
    nats_request_scans_exactly_the_scopes_of_its_alerts(&fixture);
    assert_eq!(fixture.run("operator", &["dead", "list", "--output", "json"], "").exits(0).out, "");
}

fn alert_leads_to_its_call(f: &Fixture) -> String {
    // The alert fires until the consumer is stale. The invalid one must not hide it.
    let fire = || {
        let (trace, parent) = new_trace();
        let reply = post(&f.scanner, "scans", &parent, &json!({ "alerts": [alert(&"x".repeat(5000)), alert("A")] }));
        assert_eq!(reply["trace_id"], trace);
        (f.record(&trace, "scan")["body"]["proposed"]["acts"] == 1).then_some(trace)
    };
    let trace = eventually!("an alert's scan proposes the action", fire(), |found| found.is_some()).unwrap();
    let outcome = f.record(&trace, "outcome");
    assert_eq!((&outcome["body"]["status"], &outcome["trace_id"]), (&json!("done"), &json!(trace)), "{outcome}");
    assert_eq!(f.account.consumers("A"), json!([]));

    let chain = f.ancestors(&trace, "jetstream CONSUMER.DELETE");
    let expected = [
        "jetstream CONSUMER.DELETE",
        "act delete-subscription",
        "process decision",
        "decide candidate.subscriber",
        "create candidate.subscriber",
        "process scan.shard",
        "process scan.request",
        "trigger alert",
        "POST /v1/scans",
    ];
    assert_eq!(Vec::from_iter(chain.iter().map(|span| &span.name)), expected);
    assert_eq!(chain[7].attributes["trimtab.alert"], "Full");
    assert_eq!(f.ancestors(&trace, "process outcome")[0].role, "audit");
    assert!(!f.spans.spans().iter().any(|span| span.role == "scanner" && span.name.starts_with("jetstream ")));

    let decision = &chain[1].attributes["trimtab.decision"];
    assert_eq!(f.record(decision, "outcome")["triggers"], json!(["alert Full (f1)"]));
    assert!(f.show(decision, "text").out.contains("trigger    alert Full (f1)"));
    decision.clone()
}

fn protections_are_recorded(f: &Fixture) {
    let file = f.shipped.state.path().join("holds.json").display().to_string();
    let _ = f.run("operator", &["protect", "--export", &file], "").exits(0);
    for change in [&["jetstream://$G/A"][..], &["--import", &file], &["--accept"]] {
        let (trace, parent) = new_trace();
        let _ = f.run("operator", &[&["protect", "--by", "anna"], change].concat(), &parent).exits(0);
        assert_eq!(f.record(&trace, "protect")["body"]["by"], "anna");
        assert_eq!(f.ancestors(&trace, "record protect")[0].attributes["trimtab.by"], "anna");
    }
    let (trace, parent) = new_trace();
    post(&f.executor, "protections", &parent, &json!({ "subject": "jetstream://$G/B", "by": "bob" }));
    assert_eq!(f.record(&trace, "protect")["body"]["by"], "bob");
}

fn undo_needs_only_the_audit_workers_log(f: &Fixture, decision: &str) {
    f.record(decision, "note");
    let log = f.shipped.state_dir("audit-worker").join("audit/audit-main.jsonl").display().to_string();
    let (trace, parent) = new_trace();
    let _ = f.run("executor", &["undo", decision, "--by", "dora", "--file", &log], &parent).exits(0);
    assert_eq!(f.account.consumers("A"), json!(["billing"]));
    assert_eq!(f.record(decision, "undo")["body"]["by"], "dora");
    assert_eq!(f.record(decision, "undone")["trace_id"], trace);
    assert_eq!(f.ancestors(&trace, "jetstream CONSUMER.CREATE")[1].name, "undo");
}

fn other_triggers_are_named(f: &Fixture) {
    let cause = |name: &str| f.record(name, "note")["body"]["trigger"]["cause"].take();
    let timer = f.spans.spans().into_iter().find(|span| span.name == "trigger timer").unwrap();
    assert_eq!(cause(&timer.trace_id), json!({ "kind": "timer" }));

    let (trace, parent) = new_trace();
    let _ = f.run("operator", &["scan"], &parent).exits(0);
    assert!(cause(&trace)["by"].as_str().unwrap().starts_with("carol@"));
    assert_eq!(f.ancestors(&trace, "process scan.request")[1].name, "trigger command");

    let reply = post(&f.scanner, "trims", "not a traceparent", &json!({ "topic": "jetstream://$G/A" }));
    assert_eq!(cause(reply["trace_id"].as_str().unwrap()), json!({ "kind": "http", "by": "deploy-bot" }));
    assert_eq!(json_lines(&f.show(reply["scan"].as_str().unwrap(), "json"))[0]["kind"], "scan");
}

fn nats_request_scans_exactly_the_scopes_of_its_alerts(f: &Fixture) {
    let (client, (trace, parent)) = (RUNTIME.block_on(f.shipped.client("operator")), new_trace());
    let scans = |alerts: Value| {
        let mut headers = async_nats::HeaderMap::new();
        headers.insert("Traceparent", parent.as_str());
        let payload = json!({ "alerts": alerts }).to_string().into();
        let request = async_nats::Request::new().headers(headers).payload(payload).timeout(Some(LIMIT));
        let reply = RUNTIME.block_on(client.send_request("trimtab.scan.request", request)).unwrap();
        serde_json::from_slice::<Value>(&reply.payload).unwrap()["scans"].as_array().unwrap().len()
    };
    assert_eq!(scans(json!([{ "status": "resolved", "labels": alert("A")["labels"] }, { "status": "firing" }])), 0);
    f.account.seed_stream("B", &[]);
    assert_eq!(scans(json!([alert("A"), alert("B")])), 2);
    assert_eq!(f.ancestors(&trace, "trigger alert")[1].name, "trimtab.scan.request");
}

#[test]
#[ignore = "needs nats-server"]
fn clean_up_continues_without_the_permission_for_records() {
    let users = r#"no_auth_user: old
        accounts { T { jetstream: enabled, users: [
            { user: old, password: old, permissions: { publish: { deny: ["trimtab.res.*.record"] } } } ] } }"#;
    let bus = NatsRig::builder().extra_config(users).start().unwrap();
    let ((target, account), state) = (start_server(), tempfile::tempdir().unwrap());
    account.seed_stream("A", &["billing"]);
    let config = state.path().join("trimtab.toml").display().to_string();
    std::fs::write(&config, delete_config(&target)).unwrap();
    let workers = WorkerSet::start_one_of_each(
        state.path(),
        Settings { nats: bus.url(), config: Some(config), ..Settings::default() },
    );
    eventually!("the consumer is stale", workers.scan_and_wait(), |gate| gate["proposed"]["acts"] == 1);
    let audit = (Role::Audit, "one");
    let outcomes = eventually!("the outcome", workers.action_records("outcome", &[audit]), |all| !all.is_empty());
    assert_eq!(account.consumers("A"), json!([]));

    let decision = outcomes[0].1["id"].as_str().unwrap();
    let on_audit_host = |args: &[&str]| run(&workers.folder(audit), args);
    assert!(on_audit_host(&["audit", "show", decision]).out.contains("trigger    unknown"));
    assert!(on_audit_host(&["undo", decision, "--by", "anna"]).exits(2).err.contains("executor \"one\""));
    let commands = [&["scan"][..], &["protect", "A", "--by", "anna"]].map(|args| workers.run(args).exits(0).err);
    for log in commands.into_iter().chain([workers.log((Role::Executor, "one"))]) {
        assert!(log.contains("load the current deploy/nats/pipeline.conf"), "{log}");
    }
}

#[test]
#[ignore = "needs nats-server"]
fn later_candidates_of_a_large_scan_have_linked_traces() {
    let ((target, account), spans) = (start_server(), Receiver::start().unwrap());
    (0..210).for_each(|number| account.seed_stream(&format!("S{number}"), &[]));
    let cli = Cli::new(Store::Sqlite, &config_with_rule(&target, PURGE));
    // The messages must expire. The limit then stops the scan, which saves the time of its actions.
    let_pass(Duration::from_millis(2100));
    let _ = spans.run(&cli.state(), &["run", "--apply", "--max-share", "0.5", "--config", &cli.config_file()]).exits(3);
    let all = spans.spans();
    let trace = &all.iter().find(|span| span.name == "trigger command").unwrap().trace_id;
    let candidates = all.iter().filter(|span| span.name.starts_with("create "));
    let (inside, linked): (Vec<_>, Vec<_>) = candidates.partition(|span| span.trace_id == *trace);
    // Each stream is a shard, and 4 are read at a time.
    assert!(
        (200..204).contains(&inside.len()) && inside.len() + linked.len() == 210,
        "{} {}",
        inside.len(),
        linked.len()
    );
    assert!(linked.iter().all(|span| span.linked_traces.contains(trace)));
}
