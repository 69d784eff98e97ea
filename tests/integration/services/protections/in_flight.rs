//! What a protection, a signal or a wrong clock does to a command whose actions have begun.

use serde_json::json;
use trimtab_tests::interruptions::{finish, interrupt};
use trimtab_tests::nats::NatsRig;
use trimtab_tests::process::Process;
use trimtab_tests::proxy::{Proxy, nats};
use trimtab_tests::trimtab::start;

use super::cli::{Cli, Store, json_lines, outcome};
use super::nats::{Account, CONSUME, config_with_rule, start_server};
use super::pulsar::{Cluster, ZooKeeper};

const TOPIC: &str = "acme/shop/t0";

/// Due topics, with a proxy in front of their broker.
fn seed(zookeeper: &ZooKeeper, chroot: &str, topics: usize) -> (Cluster, Proxy, Cli) {
    let mut cluster = zookeeper.create_cluster(chroot);
    cluster.seed_namespace("acme/shop", json!({ "message_ttl_in_seconds": 86_400 }));
    for name in (0..topics).map(|index| format!("acme/shop/t{index}")) {
        let first = cluster.seed_topic(&name, 2);
        cluster.set_cursor(&name, first, -1);
    }
    let address = cluster.admin_url().replace("http://", "");
    let proxy = Proxy::plain(&address).unwrap();
    let cli = Cli::new(Store::Sqlite, &cluster.config().replace(&address, proxy.address()));
    cli.plan(&[]);
    (cluster, proxy, cli)
}

/// Stale consumers of the stream `S`, with a proxy in front of their server.
fn plan_deletion(consumers: &[&str]) -> (NatsRig, Account, Proxy, Cli) {
    let (server, account) = start_server();
    account.seed_stream("S", consumers);
    let proxy = nats::start(&server.url()).unwrap();
    let config = config_with_rule(&server, &format!("{CONSUME}action = \"delete\"\n"));
    let cli = Cli::new(Store::Sqlite, &config.replace(&server.url(), &format!("nats://{}", proxy.address())));
    cli.plan_until_due(consumers.len(), &[]);
    (server, account, proxy, cli)
}

fn launch(cli: &Cli, args: &[&str]) -> Process {
    let one_at_a_time = [("TRIMTAB_LIMITS__ACTS_AT_ONCE", "1")];
    start("command", &cli.state(), &[args, &["--config", &cli.config_file()]].concat(), &one_at_a_time).unwrap()
}

#[test]
#[ignore = "needs ZooKeeper"]
fn signal_finishes_the_action_in_flight_and_the_totals_count_it() {
    let zookeeper = ZooKeeper::start();
    for command in ["apply", "run"] {
        let (cluster, proxy, cli) = seed(&zookeeper, &format!("totals-{command}"), 3);
        let plan = cli.path("plan.json");
        let args = [command, if command == "apply" { &plan } else { "--apply" }];
        let held = proxy.hold_request(&["expireMessages"]);
        let mut process = launch(&cli, &args);
        let held = held.wait();
        interrupt(&mut process).unwrap();
        held.release();
        let (code, output) = finish(process).unwrap();
        assert!(code == Some(4) && output.contains("1 done") && output.contains("interrupted: 2 of 3"), "{output}");
        assert_eq!([cluster.requests("/trim").len(), cluster.requests("/unload").len()], [1, 1]);
        assert!(finish(launch(&cli, &args)).unwrap().1.contains("2 done"));
    }
}

#[test]
#[ignore = "needs ZooKeeper"]
fn protection_during_an_expiry_withholds_the_trim_and_is_not_reported_as_a_skip() {
    let zookeeper = ZooKeeper::start();
    let (cluster, proxy, cli) = seed(&zookeeper, "between", 1);
    let held = proxy.hold_request(&["expireMessages"]);
    let process = launch(&cli, &["apply", &cli.path("plan.json")]);
    let held = held.wait();
    cli.protect(TOPIC);
    held.release();
    let (_, output) = finish(process).unwrap();
    assert!(output.contains("1 pending") && output.contains("the action had begun"), "{output}");
    assert_eq!([cluster.requests("/trim").len(), cluster.requests("/unload").len()], [0, 1]);
}

#[test]
#[ignore = "needs ZooKeeper"]
fn clean_up_does_not_load_a_topic_that_has_been_protected() {
    let zookeeper = ZooKeeper::start();
    for crashes in [false, true] {
        let (cluster, proxy, cli) = seed(&zookeeper, &format!("clean-up-{crashes}"), 1);
        let held = proxy.hold_request(&["expireMessages"]);
        let mut process = launch(&cli, &["apply", &cli.path("plan.json")]);
        let held = held.wait();
        cli.protect(TOPIC);
        if crashes {
            process.kill9().unwrap();
            // With an unreadable last ledger, the metadata does not show whether the topic is loaded.
            cluster.put(&trimtab_tests::formats::ledger_path(1001), b"?");
            process = launch(&cli, &["apply", &cli.path("plan.json")]);
        }
        held.discard();
        let (code, output) = finish(process).unwrap();
        assert_eq!(code, Some(if crashes { 4 } else { 1 }), "{output}");
        assert_eq!(cluster.requests("/t0/stats"), [""; 0], "{output}");
    }
}

#[test]
#[ignore = "needs ZooKeeper"]
fn broker_with_another_time_gets_no_action() {
    let zookeeper = ZooKeeper::start();
    for (chroot, date) in [("behind", "Mon, 01 Jan 2024 00:00:00 GMT"), ("ahead", "Fri, 01 Jan 2100 00:00:00 GMT")] {
        let (cluster, _proxy, cli) = seed(&zookeeper, chroot, 1);
        cluster.set_date(date);
        assert_eq!(outcome(&cli.apply(&[]), &format!("persistent://{TOPIC}")), "skipped/clock");
        assert_eq!(cli.expect_exit(4, &["run", "--apply"]).json()["skipped"]["clock"], 1);
        assert_eq!(cluster.requests("expireMessages"), [""; 0]);
    }
}

#[test]
#[ignore = "needs nats-server"]
fn undo_obeys_a_signal_and_reports_lost_messages() {
    let (_server, account, proxy, cli) = plan_deletion(&["billing"]);
    let applied = json_lines(&cli.apply(&[]).exits(0));
    let undo = ["undo", applied[0]["decision"].as_str().unwrap(), "--by", "ops"];

    let held = proxy.hold_request(&["CONSUMER.INFO.S.billing"]);
    let mut process = launch(&cli, &undo);
    let held = held.wait();
    interrupt(&mut process).unwrap();
    let (code, output) = finish(process).unwrap();
    held.discard();
    assert!(code == Some(4) && output.contains("Not undone"), "{output}");
    assert_eq!(account.consumers("S"), json!([]));

    let report = cli.succeed(&undo).json();
    assert_eq!((&report["done"], &report["messages"]), (&json!(false), &json!("lost")));
    assert_eq!(account.consumers("S"), json!(["billing"]));
}

#[test]
#[ignore = "needs nats-server"]
fn undo_is_complete_while_the_messages_exist() {
    let (_server, _account, proxy, cli) = plan_deletion(&["a", "b"]);
    // The signal spares the second consumer, which keeps the messages.
    let held = proxy.hold_request(&["CONSUMER.DELETE"]);
    let mut process = launch(&cli, &["apply", &cli.path("plan.json")]);
    let held = held.wait();
    interrupt(&mut process).unwrap();
    held.release();
    assert_eq!(finish(process).unwrap().0, Some(4));
    let applied = json_lines(&cli.succeed(&["audit", "list"]));
    let report = cli.succeed(&["undo", applied[0]["decision"].as_str().unwrap(), "--by", "ops"]).json();
    assert_eq!((&report["done"], &report["messages"]), (&json!(true), &json!("kept")));
}
