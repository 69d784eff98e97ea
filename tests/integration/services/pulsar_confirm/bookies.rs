//! Actions while too few bookies are writable to load a topic.

use serde_json::{Value, json};
use trimtab_tests::formats::{self, LedgerState, ledger_path};
use trimtab_tests::trimtab::{CommandOutput, run};

use super::{BACKLOG, CONSUMED, seed};
use crate::protections::cli::{Cli, actions, json_lines, outcome};
use crate::protections::console::Console;
use crate::protections::pulsar::{Cluster, ZooKeeper};
use crate::pulsar_admin_api::fixture::start;

const RESCUE: &str = "trimtab disk rescue";

fn register(cluster: &Cluster, names: &[&str]) {
    names.iter().for_each(|name| cluster.put(&format!("/ledgers/available/{name}"), b""));
}

fn persistence(ensemble: u32) -> Value {
    json!({ "persistence": { "bookkeeperEnsemble": ensemble, "bookkeeperWriteQuorum": 2 } })
}

fn text(cli: &Cli, args: &[&str]) -> CommandOutput {
    run(&cli.state(), &[args, &["--config", &cli.config_file()]].concat())
}

fn ensembles(cli: &Cli) -> Value {
    json_lines(&cli.run(&["doctor"])).into_iter().find(|line| line["what"] == "ensembles").unwrap()
}

#[test]
#[ignore = "needs ZooKeeper"]
fn actions_wait_for_enough_writable_bookies() {
    let zookeeper = ZooKeeper::start();
    let (cluster, cli) = seed(&zookeeper, "bookies");
    cluster.seed_namespace("shop/orders", persistence(3));
    cluster.put("/ledgers/available/readonly", b"");
    cluster.put("/ledgers/cookies/a", b"");
    assert_eq!(cli.plan(&[])["annotations"]["bookies"], Value::Null, "no registration is unknown");

    register(&cluster, &["a", "b", "readonly/c", "readonly/d"]);
    let plan = cli.plan(&[]);
    let waiting = json!({ "actions": 1, "writable": 2, "read_only": 2, "stopped": 0, "needed": 3 });
    assert_eq!((&plan["annotations"]["bookies"], &plan["warnings"], actions(&plan).len()), (&waiting, &Value::Null, 1));
    assert_eq!(cli.succeed(&["run"]).json()["annotations"]["bookies"], waiting);
    assert!(text(&cli, &["plan"]).out.lines().nth(1).unwrap().contains(RESCUE));

    assert_eq!(outcome(&cli.apply(&["--max-acts", "1"]).exits(4), CONSUMED), "skipped/bookies");
    assert_eq!(cli.run(&["run", "--apply"]).json()["skipped"], json!({ "bookies": 1 }));
    assert_eq!(cluster.requests(""), [""; 0]);
    assert!(!std::fs::read_to_string(cli.state().join("audit/executor.jsonl")).unwrap().contains(r#""intent""#));
    assert!(cli.expect_exit(4, &["status"]).out.contains(RESCUE));
    assert_eq!(ensembles(&cli)["grade"], "bad");

    let console = Console::start(&cli, &["console"]);
    assert!(["/", "/plan", "/plan/approve"].iter().all(|page| console.get(page).body.contains(RESCUE)));
    assert_eq!(console.get("/api/v1/plan").json().unwrap()["bookies"], waiting);
    drop(console);

    register(&cluster, &["c"]);
    assert_eq!(ensembles(&cli)["grade"], "good");
    let applied = cli.apply(&["--max-acts", "1"]).exits(0);
    assert!(outcome(&applied, CONSUMED) == "done" && !applied.err.contains(RESCUE), "{applied:?}");
}

#[test]
#[ignore = "needs ZooKeeper"]
fn each_source_of_the_ensemble_counts() {
    let zookeeper = ZooKeeper::start();
    let (mut cluster, cli) = seed(&zookeeper, "ensembles");
    register(&cluster, &["a", "b", "readonly/c", "readonly/d"]);
    let waiting = || ["actions", "needed"].map(|name| cli.plan(&[])["annotations"]["bookies"][name].as_u64());
    assert_eq!(waiting(), [None, None]);

    let events = cluster.seed_topic("shop/orders/__change_events", 1);
    let wide = formats::ledger(LedgerState::Closed(0, 0), &["a", "b", "c"].map(String::from), None, &[]);
    cluster.put(&ledger_path(events), &wide);
    assert_eq!(waiting(), [Some(2), Some(3)]);
    cluster.put("/admin/topic-policies/local/shop/orders/persistent/backlog", persistence(4).to_string().as_bytes());
    assert_eq!(waiting(), [Some(2), Some(4)]);

    // The broker's default has been lowered since the ledger was created.
    let defaults = json!({ "managedLedgerDefaultEnsembleSize": "2", "managedLedgerDefaultWriteQuorum": "2" });
    cluster.answer("/runtime", 200, defaults);
    let applied = cli.apply(&[]).exits(4);
    assert_eq!([outcome(&applied, BACKLOG), outcome(&applied, CONSUMED)], ["skipped/bookies", "done"]);
}

#[test]
fn refusal_of_a_broker_is_one_sentence_with_a_reason_code() {
    let trace = "\n --- An unexpected error occurred in the server ---\n\nMessage: org.apache.ManagedLedgerException: Not \
                 enough non-faulty bookies available\n\nStacktrace:\n\norg.apache.Error\n\tat org.apache.A.b(A.java:1)";
    for (request, command) in [("/t0/trim", "apply"), ("/t0/internal-info", "plan")] {
        let ((broker, cli), mut args) = (start(1), vec![command]);
        cli.plan(&[]);
        broker.answer(request, 500, json!({ "reason": trace }));
        let failed = json_lines(&cli.apply(&[])).remove(0);
        assert!(failed["reasons"].as_array().unwrap().iter().any(|why| why["rule"] == "bookies"), "{failed}");
        let file = cli.path("plan.json");
        args.extend((command == "apply").then_some(file.as_str()));
        let CommandOutput { out, err, .. } = text(&cli, &args);
        let printed = out + &err;
        assert!(printed.contains(RESCUE) && !printed.contains("org.apache"), "{printed}");
    }
}
