//! What `scan --wait` and the webhooks answer.

use serde_json::json;
use trimtab_tests::eventually;
use trimtab_tests::roles::{Role, Settings, WorkerSet};
use trimtab_tests::trimtab::{run, start};

use super::{assert_lacks, text};
use crate::protections::cli::{Cli, Store};
use crate::protections::console::Console;
use crate::protections::nats::{PURGE, config_with_rule, start_server, target_config};

#[test]
#[ignore = "needs nats-server"]
fn scan_and_decider_warn_about_different_rules() {
    let (server, account) = start_server();
    account.seed_stream("EVENTS", &[]);
    let cli = Cli::new(Store::NatsKv, &config_with_rule(&server, PURGE));
    let (nats, config) = (cli.bus.as_ref().unwrap().url(), Some(cli.config_file()));
    let settings = Settings { nats: nats.clone(), from: server.url(), config, ..Settings::default() };
    let mut roles = WorkerSet::new(cli.path("roles").as_ref(), settings);
    roles.start((Role::Scanner, "one"));
    let args = ["decider", "--nats", &nats, "--name", "bare", "--seed-file", &cli.path("roles/decider.seed")];
    let mut decider = start("decider", &cli.state(), &args, &[]).unwrap();

    let warning = "decider bare has other rules than scanner one";
    let scanned = eventually!("a warning and an action", text(&cli, &["scan", "--wait"]).exits(0), |ended| {
        ended.err.contains(warning) && ended.err.contains("1 action would free")
    });
    // A pipe gets JSON in text mode too, as in release 0.1.0.
    assert!(scanned.json()["warnings"][0].as_str().unwrap().starts_with(warning), "{scanned:?}");
    let log = || std::fs::read_to_string(cli.state().join("decider.log")).unwrap();
    eventually!("the decider's warning", log(), |log| log
        .lines()
        .any(|line| line.contains("WARN") && line.contains("jetstream://$G/EVENTS")));

    assert!(decider.stop().unwrap().success());
    roles.start((Role::Decider, "one"));
    roles.wait_until_running((Role::Decider, "one"), 1);
    assert_lacks(&text(&cli, &["scan", "--wait"]).exits(0).err, &["other rules"]);
    let for_pulsar = run(&cli.state(), &["scan", "--wait", "--nats", &nats]).exits(1);
    assert!(for_pulsar.err.contains("--system"), "{for_pulsar:?}");
}

#[test]
#[ignore = "needs nats-server"]
fn webhooks_refuse_oversized_fields_and_accept_stream_labels() {
    let (server, _account) = start_server();
    let cli = Cli::new(Store::Sqlite, &target_config(&server));
    cli.protect("$G/ORDERS");
    let daemon = Console::start(&cli, &["run", "--apply", "--every", "1h"]);
    let alert = |labels| json!({ "alerts": [{ "status": "firing", "labels": labels }] });
    let long = "x".repeat(600_000);
    let many: Vec<String> = (0..200).map(|number| format!("$G/{number}{}", &long[..3000])).collect();
    for (path, body) in [
        ("/v1/trims", json!({ "topic": format!("$G/{long}") })),
        ("/v1/scans", json!({ "exclude": [long] })),
        ("/v1/scans", json!({ "topics": many })),
        ("/v1/scans", alert(json!({ "account": "$G", "stream_name": long }))),
        ("/v1/protections", json!({ "subject": long, "by": "legal" })),
        ("/v1/protections", json!({ "subject": "$G/A", "by": long })),
        ("/v1/protections", json!({ "subject": "$G/A", "by": "legal", "until": long })),
        ("/v1/protections", json!({ "subject": "$G/ORDERS", "by": long, "remove": true })),
    ] {
        let reply = daemon.post_json(path, &body);
        assert_eq!((reply.status, reply.body.len() < 10_000), (400, true), "{path} {:.100}", body.to_string());
    }
    for labels in [json!({ "account": "$G", "stream_name": "ORDERS" }), json!({ "topic": "$G/ORDERS" })] {
        let reply = daemon.post_json("/v1/scans", &alert(labels));
        assert_eq!((reply.status, reply.json().unwrap()["scans"].as_array().unwrap().len()), (202, 1));
    }
    daemon.stop();
    assert_eq!(cli.list_stored("protected"), ["$G/ORDERS".to_owned()].into());
    for file in std::fs::read_dir(cli.state().join("audit")).unwrap() {
        assert_lacks(&std::fs::read_to_string(file.unwrap().path()).unwrap(), &[&long[..100]]);
    }
}
