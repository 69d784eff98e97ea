//! `apply` notifies owners, can be repeated, and runs as `plan -o` prints it.

use std::process::Command;

use serde_json::json;
use trimtab_tests::trimtab::{binary, run, spawn_command};
use trimtab_tests::webhook::Webhook;

use super::cli::{ANY_SHARE, Cli, Store, outcome};
use super::nats::{CONSUME, MESSAGES, PURGE, config_with_rule, start_server};
use super::pulsar::ZooKeeper;

const CONSUMER: &str = "jetstream://$G/ORDERS?subscription=billing";

fn marking_rule(webhook: &Webhook) -> String {
    format!("{}[notify]\nwebhook = {:?}\n", CONSUME.replace("\"0s\"", "\"1d\""), webhook.url())
}

#[test]
#[ignore = "needs nats-server"]
fn apply_sends_mark_webhook_once() {
    let (server, account) = start_server();
    account.seed_stream("ORDERS", &["billing"]);
    for store in [Store::Sqlite, Store::NatsKv] {
        let webhook = Webhook::start(0).unwrap();
        let cli = Cli::new(store, &config_with_rule(&server, &marking_rule(&webhook)));
        cli.plan_until_due(1, &[]);
        assert_eq!(outcome(&cli.apply(&[]).exits(0), CONSUMER), "done");
        assert_eq!(webhook.accepted().len(), 1, "{store:?}");
        assert!(webhook.accepted()[0].to_string().contains(CONSUMER), "{:?}", webhook.accepted());
        assert_eq!(cli.list_stored("marked"), [CONSUMER.to_owned()].into());

        // Neither a repeat nor the audit worker of a later run sends it again.
        assert_eq!(outcome(&cli.apply(&[]), CONSUMER), "skipped/repeated");
        cli.succeed(&["run", "--apply"]);
        assert_eq!((webhook.accepted().len(), account.messages("ORDERS")), (1, MESSAGES), "{store:?}");
    }
}

#[test]
#[ignore = "needs nats-server"]
fn failed_webhook_fails_item_and_stores_no_mark() {
    let (server, account) = start_server();
    account.seed_stream("ORDERS", &["billing"]);
    let (failing, working) = (Webhook::start(usize::MAX).unwrap(), Webhook::start(0).unwrap());
    let cli = Cli::new(Store::Sqlite, &config_with_rule(&server, &marking_rule(&failing)));
    cli.plan_until_due(1, &[]);
    assert_eq!(outcome(&cli.apply(&[]).exits(1), CONSUMER), "failed");
    assert!(!failing.refused().is_empty());
    assert_eq!(cli.list_stored("marked"), [].into());

    cli.configure(&config_with_rule(&server, &marking_rule(&working)));
    assert_eq!(outcome(&cli.apply(&[]).exits(0), CONSUMER), "done");
    assert_eq!((working.accepted().len(), cli.list_stored("marked").len()), (1, 1));
}

#[test]
#[ignore = "needs ZooKeeper, nats-server"]
fn repeated_apply_retries_failed_and_skipped_items() {
    let zookeeper = ZooKeeper::start();
    let topics = ["acme/shop/plain", "acme/shop/rejected", "acme/shop/held"];
    for (store, max_acts) in [(Store::Sqlite, "100"), (Store::Sqlite, "3"), (Store::NatsKv, "3")] {
        let variant = format!("{store:?}-{max_acts}");
        let mut cluster = zookeeper.create_cluster(&variant);
        cluster.seed_namespace("acme/shop", json!({}));
        for topic in topics {
            cluster.seed_topic(topic, 3);
        }
        let cli = Cli::new(store, &cluster.config());
        let apply = || {
            let applied = cli.apply(&["--max-acts", max_acts]);
            topics.map(|topic| outcome(&applied, &format!("persistent://{topic}")))
        };
        cli.plan(&[]);
        cli.protect("persistent://acme/shop/held");
        cluster.reject_next_trim("acme/shop/rejected");
        assert_eq!(apply(), ["done", "failed", "skipped/protected"], "{variant}");
        assert_eq!(topics.map(|topic| cluster.ledger_count(topic)), [1, 3, 3], "{variant}");

        cli.succeed(&["protect", "persistent://acme/shop/held", "--by", "legal", "--remove"]);
        assert_eq!(apply(), ["skipped/repeated", "done", "done"], "{variant}");
        assert_eq!(topics.map(|topic| cluster.ledger_count(topic)), [1; 3], "{variant}");

        let calls = topics.map(|topic| cluster.broker_calls(topic));
        assert_eq!(apply(), ["skipped/repeated"; 3], "{variant}");
        assert_eq!(topics.map(|topic| cluster.broker_calls(topic)), calls, "{variant}");
        cli.succeed(&["audit", "verify"]);
    }
}

/// Saves a plan under a name that needs quoting, protects `held`, and runs the printed hint in a shell.
fn run_printed_hint(cli: &Cli, source: &[&str], held: &str) {
    let args = ["plan", "--config", &cli.config_file(), "-o", &cli.path("today's plan.json")];
    let printed = run(&cli.state(), &[&args, source].concat()).exits(0).out;
    let hint = printed.lines().find_map(|line| Some(&line[line.find("trimtab apply ")?..])).expect(&printed);
    // This protection takes effect only if the hint names the state directory.
    cli.protect(held);
    let home = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(binary(), home.path().join("trimtab")).unwrap();
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", hint]).env_clear().env("PATH", home.path()).env("HOME", home.path());
    let applied = spawn_command(shell).wait();
    assert_eq!(applied.code, 4, "{hint}: {applied:?}");
}

#[test]
#[ignore = "needs nats-server"]
fn jetstream_hint_runs_as_printed() {
    let (server, account) = start_server();
    let streams = ["EVENTS", "HELD"];
    streams.iter().for_each(|stream| account.seed_stream(stream, &[]));
    let cli = Cli::new(Store::Sqlite, &format!("{ANY_SHARE}[[rules]]\nmatch = [\"**\"]\n{PURGE}"));
    let source = ["--from", &server.url()];
    cli.plan_until_due(2, &source);
    run_printed_hint(&cli, &source, "jetstream://$G/HELD");
    assert_eq!(streams.map(|stream| account.messages(stream)), [0, MESSAGES]);
}

#[test]
#[ignore = "needs ZooKeeper"]
fn pulsar_hint_runs_as_printed() {
    let zookeeper = ZooKeeper::start();
    let mut cluster = zookeeper.create_cluster("pulsar");
    cluster.seed_namespace("acme/shop", json!({}));
    let topics = ["acme/shop/orders", "acme/shop/held"];
    for topic in topics {
        cluster.seed_topic(topic, 3);
    }
    let source = ["--from", &cluster.metadata_url(), "--admin", &cluster.admin_url()];
    run_printed_hint(&Cli::new(Store::Sqlite, ANY_SHARE), &source, "persistent://acme/shop/held");
    assert_eq!(topics.map(|topic| cluster.ledger_count(topic)), [1, 3]);
}
