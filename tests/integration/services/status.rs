//! `trimtab status` and `scan --wait` with real workers, and the manual's walkthrough.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::{Value, json};
use trimtab_tests::doc_commands::{Scenario, blocks, commands_for, read};
use trimtab_tests::doc_runner::DocCommandRunner;
use trimtab_tests::eventually;
use trimtab_tests::nats::NatsRig;
use trimtab_tests::time::let_pass;
use trimtab_tests::trimtab::{REAL_TIMEOUTS, run, spawn, start};

use crate::nats_cli::shipped::{ShippedServer, new_key};
use crate::protections::nats::{MESSAGES, PURGE, RUNTIME, start_server};

fn write(directory: &Path, name: &str, text: &str) -> String {
    std::fs::write(directory.join(name), text).unwrap();
    directory.join(name).display().to_string()
}

/// The values of `fields` in each element of an array, joined by spaces. Nulls are left out.
fn rows(array: &Value, fields: &[&str]) -> BTreeSet<String> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let row = |row: &Value| {
        let values = fields.iter().map(|field| &row[field]).filter(|value| !value.is_null());
        values.map(text).collect::<Vec<_>>().join(" ")
    };
    array.as_array().unwrap_or_else(|| panic!("not an array: {array}")).iter().map(row).collect()
}

fn problems(status: &Value) -> BTreeSet<String> {
    rows(&status["problems"], &["kind", "role", "target"])
}

fn set(items: &[&str]) -> BTreeSet<String> {
    items.iter().map(|item| (*item).to_owned()).collect()
}

#[test]
#[ignore = "needs nats-server"]
fn walkthrough_of_the_manual_frees_the_stream() {
    let (bus, (target, account), state) = (NatsRig::single().unwrap(), start_server(), tempfile::tempdir().unwrap());
    let kept: Vec<String> = (0..9).map(|number| format!("KEPT{number}")).collect();
    kept.iter().map(String::as_str).chain(["EVENTS"]).for_each(|name| account.seed_stream(name, &[]));
    let config = blocks(&read("docs/operations.md"), "toml").swap_remove(0).1;
    let config = config.replace("nats://BUS:4222", &bus.url()).replace("nats://TARGET:4222", &target.url());
    // Nothing else differs from the manual.
    write(state.path(), "trimtab.toml", &config.replace("\"30d\"", "\"1s\""));
    let_pass(std::time::Duration::from_secs(1));

    let mut runner = DocCommandRunner::new(state.path());
    let outputs = runner.run_without_stopping(&commands_for(Scenario::Workers).next().unwrap());
    let [.., scan, status] = outputs.as_slice() else { panic!("{outputs:?}") };
    assert!(scan.err.contains("1 action would free") && !scan.err.contains("warning"), "{scan:?}");
    assert!(status.out.ends_with("Dead letters: 0\nNo problems found.\n"), "{status:?}");
    println!("{}", status.out);

    let status = || run(state.path(), &["status", "--nats", &bus.url(), "--output", "json"]).exits(0).json();
    let is_done = |status: &Value| status["targets"][0]["last_scan"]["outcomes"] == json!({ "done": 1 });
    let status = eventually!("the outcome", status(), |status| is_done(status));
    assert_eq!(rows(&status["workers"], &["role"]), set(&["scanner", "decider", "executor", "audit"]));
    assert_eq!(rows(&status["targets"], &["name", "state"]), set(&["jetstream finished"]));
    assert_eq!(account.messages("EVENTS"), 0);
    assert!(kept.iter().all(|name| account.messages(name) == MESSAGES));
}

#[test]
#[ignore = "needs nats-server"]
fn operator_sees_each_problem_of_two_targets() {
    let (shipped, (east, account), (mut west, _)) = (ShippedServer::set_up(), start_server(), start_server());
    account.seed_stream("EVENTS", &[]);
    let directory = shipped.state.path();
    let section = |name: &str, server: &NatsRig, rule: &str| {
        let url = server.url();
        format!(
            "[targets.{name}]\nsystem = 'jetstream'\njetstream.url = '{url}'\n[[targets.{name}.rules]]\nmatch = ['**']\n{rule}"
        )
    };
    let file =
        |name, west_rule| write(directory, name, &(section("east", &east, PURGE) + &section("west", &west, west_rule)));
    let (config, other) = (file("same.toml", PURGE), file("other.toml", "stale_after = '9d'\n"));
    let [decider, executor, stranger] = ["decider", "executor", "stranger"].map(|name| new_key(directory, name));
    let status = |args: &[&str]| shipped.run("operator", &[&["status", "--output", "json"], args].concat());
    let worker = |role, name, args: &[&str]| shipped.start(role, name, &[&[role, "--name", name], args].concat());

    assert!(shipped.run("scanner", &["scanner", "--config", &config]).exits(1).err.contains("trimtab nats setup"));
    let _ = shipped.run("admin", &["nats", "setup", "--config", &config]).exits(0);
    assert!(shipped.run("operator", &["scan"]).exits(1).err.contains("queue of target pulsar"));
    let idle = status(&[]).exits(4).json();
    assert_eq!(problems(&idle), set(&["missing-role scanner east", "missing-role scanner west"]));
    assert_eq!(rows(&idle["notes"], &["role"]), set(&["decider", "executor", "audit"]));
    assert_eq!(rows(&idle["targets"], &["name", "state"]), set(&["east none", "west none"]));

    // The request waits, with a warning, until a scanner starts. Purging the only stream exceeds `max_share`.
    let scan_east = ["scan", "--wait", "--config", &config, "--target", "east"];
    let (url, seed) = (shipped.rig.url(), shipped.seed("operator"));
    let env = [
        ("TRIMTAB_NATS__URL", url.as_str()),
        ("TRIMTAB_NATS__CREATE", "false"),
        ("TRIMTAB_NATS__NKEY_FILE", seed),
        ("TRIMTAB_NATS__INBOX_PREFIX", "_INBOX_operator"),
    ];
    let mut waiting = start("waiting", directory, &scan_east, &env).unwrap();
    eventually!("the warning", waiting.tail(), |log| log.contains("no scanner is running for target east"));
    let _scanner = worker("scanner", "s", &["--config", &config]);
    eventually!("the end of the scan", waiting.is_running(), |is_running| !*is_running);
    let stopped = eventually!("a stopped scan", shipped.run("operator", &scan_east), |scan| scan.code == 3).json();
    let (scan, found) = (stopped["scan"]["id"].as_str().unwrap(), status(&["--target", "east"]).exits(3).json());
    assert!(problems(&found).is_superset(&set(&["scan-stopped east", "missing-role decider east"])), "{found}");
    assert!(found["problems"].to_string().contains(&format!("trimtab confirm {scan}")), "{found}");
    assert!(!found["queues"].to_string().contains("west"), "{found}");

    let pause = json!({ "pause_until": "2999-01-01T00:00:00Z" }).to_string();
    RUNTIME.block_on(async {
        let subject = "$JS.API.CONSUMER.PAUSE.TT_DEC.executor-east";
        shipped.client("admin").await.request(subject, pause.into()).await.unwrap();
    });
    let _ = shipped.run("operator", &["confirm", scan, "--by", "anna"]).exits(4);
    let _decider = worker("decider", "d", &["--config", &other, "--seed-file", &decider.0]);
    let args = ["--config", &config, "--apply", "--seed-file", &executor.0, "--trust-decider", &stranger.1];
    let _executor = worker("executor", "e", &args);
    let _audit = shipped.start("audit", "a", &["audit", "run", "--name", "a", "--trust-executor", &stranger.1]);
    let show = || trimtab_tests::trimtab::run(&shipped.state_dir("a"), &["audit", "show", scan]).out;
    eventually!("the audit worker has the confirmation", show(), |shown| shown.contains("/trimtab/confirm/"));
    let expected = set(&["different-rules west", "untrusted-key", "paused executor east"]);
    let found = eventually!("the problems", status(&[]).json(), |found| problems(found) == expected);
    let warned = shipped.run("operator", &["scan", "--wait", "--config", &config, "--target", "west"]).exits(0);
    for message in [
        "decider d has other rules than scanner s for target west".to_owned(),
        "executor e does not trust the key of decider d".to_owned(),
        format!("--trust-decider {}", decider.1),
        format!("--trust-executor {}", executor.1),
    ] {
        assert!(found["problems"].to_string().contains(&message), "{message}: {found}");
        assert!(warned.err.contains(&message) && warned.out.contains(&message), "{message}: {warned:?}");
    }
    assert!(!warned.err.contains("paused"), "{warned:?}");

    west.kill9(0).unwrap();
    let down = set(&["not-ready scanner west", "not-ready executor west"]);
    eventually!("a target that is down", problems(&status(&[]).json()), |found| found.is_superset(&down));
    assert!(problems(&status(&["--target", "east"]).json()).iter().all(|problem| !problem.starts_with("not-ready")));
    println!("{}", shipped.run("operator", &["status"]).out);
    assert_eq!(account.messages("EVENTS"), MESSAGES);
}

#[test]
#[ignore = "needs nats-server"]
fn what_cannot_be_read_is_unknown() {
    let users = "authorization { users: [{ user: u, password: x, permissions: { publish: ['$JS.>'] } }] }";
    let (bus, state) = (NatsRig::builder().extra_config(users).start().unwrap(), tempfile::tempdir().unwrap());
    // The bus is not set up, and the user may not look for workers.
    let args = ["status", "--nats", &bus.url_as("u", "x"), "--target", "east", "--output", "json"];
    let status = spawn(state.path(), &args, REAL_TIMEOUTS).wait().exits(4).json();
    assert_eq!((&status["workers"], &status["dead_letters"]), (&Value::Null, &Value::Null));
    assert_eq!(rows(&status["targets"], &["state"]), set(&["unknown"]));
    assert_eq!(rows(&status["problems"], &["kind"]), set(&["missing-queue", "unknown"]));
}

#[test]
#[ignore = "needs nats-server"]
fn without_a_bus_the_state_directory_is_read() {
    let ((server, account), state) = (start_server(), tempfile::tempdir().unwrap());
    account.seed_stream("EVENTS", &[]);
    assert!(run(state.path(), &["status"]).exits(0).out.contains("Last scans: none"));
    assert_eq!(std::fs::read_dir(state.path()).unwrap().count(), 0, "nothing is created");

    let config = write(state.path(), "rules.toml", &format!("[[rules]]\nmatch = ['**']\n{PURGE}"));
    let args = ["run", "--apply", "--from", &server.url(), "--config", &config];
    eventually!("a stopped scan", run(state.path(), &args), |ended| ended.code == 3);
    let status = run(state.path(), &["status", "--output", "json"]).exits(3).json();
    assert_eq!(problems(&status), set(&["scan-stopped jetstream"]));
    assert_eq!((&status["workers"], &status["targets"][0]["last_scan"]["proposed"]["acts"]), (&Value::Null, &json!(1)));
}

#[test]
#[ignore = "needs nats-server"]
fn different_clusters_are_a_problem_and_unreadable_sizes_are_a_note() {
    let users = "authorization { users: [{ user: all, password: x },
        { user: old, password: x, permissions: { publish: { deny: ['$JS.API.STREAM.INFO.TT_DEC'] } } }] }";
    let (bus, state) = (NatsRig::builder().extra_config(users).start().unwrap(), tempfile::tempdir().unwrap());
    let (servers, (seed, key)) = ([start_server(), start_server()], new_key(state.path(), "seed"));
    servers.iter().for_each(|(_, account)| account.seed_stream("EVENTS", &[]));
    let worker = |args: &[&str], server: usize| {
        let addresses = ["--nats", &bus.url_as("all", "x"), "--from", &servers[server].0.url()];
        start(args[0], state.path(), &[args, &addresses].concat(), &[]).unwrap()
    };
    let executor = ["executor", "--apply", "--seed-file", &seed, "--trust-decider", &key];
    let status = || run(state.path(), &["status", "--nats", &bus.url_as("old", "x"), "--output", "json"]);
    let (_scanner, mut wrong) = (worker(&["scanner"], 0), worker(&executor, 1));
    eventually!("the problem", problems(&status().json()), |found| *found == set(&["different-clusters jetstream"]));
    wrong.stop().unwrap();
    let _right = worker(&executor, 0);
    let clean =
        eventually!("no problem", status(), |status| status.code == 0 && status.json()["workers"][1].is_object());
    assert!(
        rows(&clean.json()["notes"], &["kind"]).contains("size-unknown") && !clean.err.contains("ERROR"),
        "{clean:?}"
    );
}
