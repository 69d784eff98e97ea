//! Plans, history and undo belong to one JetStream cluster, even if another has the same server and stream names.

use async_nats::ConnectOptions;
use serde_json::json;
use trimtab_tests::time::let_pass;

use super::cli::{Cli, Store, json_lines};
use super::nats::{Account, CONSUME, MESSAGES, PURGE, config_with_rule, start_server};

#[test]
#[ignore = "needs nats-server"]
fn plan_is_refused_on_another_server_but_survives_restart() {
    let ((mut server, account), (other_server, mut other)) = (start_server(), start_server());
    other.seed_stream("EVENTS", &[]);
    account.seed_stream("EVENTS", &[]);
    let cli = Cli::new(Store::Sqlite, &config_with_rule(&server, PURGE));
    cli.plan_until_due(1, &[]);
    other.start_recording();
    let _ = cli.apply(&["--from", &other_server.url()]).exits(2);
    assert_eq!((other.written_streams(), other.messages("EVENTS")), ([].into(), MESSAGES));

    // Neither a new stream nor a restart makes it a different cluster.
    account.seed_stream("ADDED", &[]);
    server.restart(0).unwrap();
    let _ = cli.apply(&[]).exits(0);
    assert!(Account::connect(&server, ConnectOptions::new()).messages("EVENTS") < MESSAGES);
}

#[test]
#[ignore = "needs nats-server"]
fn undo_is_refused_on_another_server_and_works_with_a_second_address() {
    let ((server, account), (other_server, other)) = (start_server(), start_server());
    account.seed_stream("ORDERS", &["billing"]);
    other.seed_stream("ORDERS", &["shipping"]);
    let cli = Cli::new(Store::Sqlite, &config_with_rule(&server, &format!("{CONSUME}action = \"delete\"\n")));
    cli.plan_until_due(1, &[]);
    let outcomes = json_lines(&cli.apply(&[]).exits(0));
    assert_eq!(account.consumers("ORDERS"), json!([]));
    let decision = outcomes[0]["decision"].as_str().unwrap();

    let refused = cli.run(&["undo", decision, "--by", "operator", "--from", &other_server.url()]);
    assert_ne!(refused.code, 0, "{refused:?}");
    assert_eq!(other.consumers("ORDERS"), json!(["shipping"]));
    let second = trimtab_tests::proxy::Proxy::plain(server.url().trim_start_matches("nats://")).unwrap();
    let both = format!("nats://{},{}", second.address(), server.url());
    cli.succeed(&["undo", decision, "--by", "operator", "--from", &both]);
    assert_eq!(account.consumers("ORDERS"), json!(["billing"]));
}

#[test]
#[ignore = "needs nats-server"]
fn two_servers_sharing_state_directory_both_make_progress() {
    let targets = [start_server(), start_server()];
    targets.iter().for_each(|(_, account)| account.seed_stream("ORDERS", &["billing"]));
    // Alternating between a large and a small cluster must not trigger `max_shrink`.
    for stream in ["A", "B", "C"] {
        targets[0].1.seed_stream(stream, &[]);
    }
    let cli = Cli::new(Store::Sqlite, &config_with_rule(&targets[0].0, CONSUME));
    for _ in 0..4 {
        for (server, _) in &targets {
            cli.succeed(&["run", "--apply", "--from", &server.url()]);
        }
        // Lets `stale_after` pass between the scans.
        let_pass(std::time::Duration::from_secs(1));
    }
    assert_eq!(targets.each_ref().map(|(_, account)| account.messages("ORDERS")), [0, 0]);
}
