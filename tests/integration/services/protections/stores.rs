//! Commands when the store is unreachable, incomplete or in use by another process.

use serde_json::json;
use trimtab_tests::eventually;
use trimtab_tests::trimtab::{run, start};

use super::cli::{Cli, Store, verdict};
use super::console::Console;
use super::nats::{CONSUME, MESSAGES, PURGE, config_with_rule, start_server};

fn check_unavailable_store(store: Store, break_store: impl FnOnce(&mut Cli)) {
    let (server, mut account) = start_server();
    account.seed_stream("EVENTS", &[]);
    let mut cli = Cli::new(store, &config_with_rule(&server, PURGE));
    cli.plan_until_due(1, &[]);
    break_store(&mut cli);
    account.start_recording();
    let _ = cli.apply(&[]).exits(1);
    cli.expect_exit(1, &["run", "--apply"]);
    cli.expect_exit(1, &["protect", "jetstream://$G/EVENTS", "--by", "legal"]);
    assert_eq!((account.written_streams(), account.messages("EVENTS")), ([].into(), MESSAGES));
}

#[test]
#[ignore = "needs nats-server"]
fn unreachable_nats_store_prevents_actions() {
    check_unavailable_store(Store::NatsKv, |cli| cli.bus.as_mut().unwrap().kill9(0).unwrap());
}

#[test]
#[ignore = "needs nats-server"]
fn corrupt_sqlite_store_prevents_actions() {
    check_unavailable_store(Store::Sqlite, |cli| {
        // A leftover write-ahead log could make the database readable.
        std::fs::remove_dir_all(cli.state()).unwrap();
        std::fs::create_dir(cli.state()).unwrap();
        std::fs::write(cli.state().join("state.db"), [b'x'; 8192]).unwrap();
    });
}

#[test]
#[ignore = "needs nats-server"]
fn plan_and_protect_work_while_run_holds_state_directory() {
    let (server, account) = start_server();
    account.seed_stream("HELD", &["billing"]);
    account.seed_stream("ORDERS", &["billing"]);
    account.seed_stream("OTHER", &[]);
    let cli = Cli::new(Store::Sqlite, &config_with_rule(&server, CONSUME));
    cli.plan_until_due(2, &[]);
    // The scope limits the timer's scan, not the scan requested below.
    let daemon = Console::start(&cli, &["run", "--apply", "--every", "1h", "--include", "*/OTHER"]);
    eventually!("the first scan has ended", daemon.get("/api/v1/limits").json().unwrap(), |limits| limits["scans"][0]
        .is_object());

    cli.protect("jetstream://$G/HELD");
    for plan in [cli.plan(&["--remember"]), cli.plan(&[])] {
        assert_eq!(verdict(&plan, "jetstream://$G/HELD?subscription=billing"), ("keep", "protected"));
        assert_eq!(verdict(&plan, "jetstream://$G/ORDERS?subscription=billing").0, "consume");
    }

    // The running process uses the protection that another process stored.
    assert_eq!(daemon.post_json("/v1/scans", &json!({})).status, 202);
    eventually!("the unprotected stream is empty", account.messages("ORDERS"), |count| *count == 0);
    daemon.stop();
    assert_eq!(account.messages("HELD"), MESSAGES);
}

#[test]
#[ignore = "needs nats-server"]
fn nats_check_fails_for_each_missing_bucket() {
    let (server, account) = start_server();
    let cli = Cli::new(Store::Sqlite, &format!("[nats]\nurl = {:?}\n", server.url()));
    cli.succeed(&["nats", "setup"]);
    let names = account.call_api("STREAM.NAMES");
    let streams = names["streams"].as_array().unwrap();
    let buckets: Vec<_> = streams.iter().filter_map(|name| name.as_str()?.strip_prefix("KV_tt_")).collect();
    assert!(!buckets.is_empty(), "{names}");
    for bucket in buckets {
        cli.succeed(&["nats", "check"]);
        account.call_api(&format!("STREAM.DELETE.KV_tt_{bucket}"));
        let checked = cli.run(&["nats", "check"]);
        // A bus of release 0.1.0 has no bucket for disk reports, and must still pass.
        assert_eq!(checked.code == 0, bucket == "disks", "{bucket}: {checked:?}");
        assert!(checked.out.contains(bucket) || checked.err.contains(bucket), "{bucket}: {checked:?}");
        cli.succeed(&["nats", "setup"]);
    }
}

#[test]
#[ignore = "needs nats-server"]
fn protection_in_another_store_prevents_actions() {
    for store in [Store::Sqlite, Store::NatsKv] {
        let (server, account) = start_server();
        account.seed_stream("EVENTS", &[]);
        let cli = Cli::new(store, &config_with_rule(&server, PURGE));
        cli.plan_until_due(1, &[]);
        // Without the configuration, the protection goes to the state directory.
        let _ = run(&cli.state(), &["protect", "EVENTS", "--by", "legal"]).exits(0);
        let state = if store == Store::Sqlite { cli.path("other").into() } else { cli.state() };
        let apply = || run(&state, &["apply", &cli.path("plan.json"), "--config", &cli.config_file()]);
        assert!(apply().exits(2).err.contains("EVENTS"));
        assert_eq!(account.messages("EVENTS"), MESSAGES);

        let _ = run(&cli.state(), &["protect", "jetstream://$G/EVENTS", "--by", "legal", "--remove"]).exits(0);
        let _ = apply().exits(0);
        assert_eq!(account.messages("EVENTS"), 0);
    }
}

#[test]
#[ignore = "needs nats-server"]
fn dry_run_repeats_with_a_shared_rate_limit() {
    let (server, account) = start_server();
    account.seed_stream("ORDERS", &["billing"]);
    let cli = Cli::new(Store::NatsKv, &config_with_rule(&server, CONSUME));
    let args = ["run", "--every", "1s", "--metadata-rate", "200", "--config", &cli.config_file()];
    let _daemon = start("run", &cli.state(), &args, &[]).unwrap();
    eventually!(
        "repeated scans have made the consumer stale",
        cli.plan(&[]),
        |plan| plan["totals"]["proposed"]["acts"] == 1
    );
    assert_eq!(account.messages("ORDERS"), MESSAGES);
}

#[test]
fn a_protection_is_not_shortened_by_mistake() {
    let cli = Cli::new(Store::Sqlite, "");
    cli.protect("acme");
    cli.expect_exit(1, &["protect", "acme", "--by", "legal", "--until", "2020-06-30"]);
    cli.succeed(&["protect", "acme", "--by", "ops"]);
    cli.expect_exit(1, &["protect", "acme", "--by", "ops", "--until", "2999-06-30"]);
    assert_eq!(cli.succeed(&["protect", "--list"]).json()["protected"], json!([{ "subject": "acme", "by": "legal" }]));
}

#[test]
#[ignore = "needs nats-server"]
fn protection_in_the_default_directory_binds_a_command_with_another_store() {
    [Store::Sqlite, Store::NatsKv].into_iter().for_each(check_default_directory);
}

fn check_default_directory(store: Store) {
    let (server, account) = start_server();
    ["HELD", "FREE"].iter().for_each(|name| account.seed_stream(name, &[]));
    let (cli, default) = (Cli::new(Store::Sqlite, &config_with_rule(&server, PURGE)), Cli::new(store, ""));
    cli.plan_until_due(2, &[]);
    default.protect("jetstream://$G/HELD");
    let apply = ["apply", &cli.path("plan.json"), "--config", &cli.config_file()];
    let applied = trimtab_tests::trimtab::spawn(&cli.state(), &apply, &[("STATE_DIRECTORY", &default.path("state"))])
        .wait()
        .exits(4);
    assert!(applied.err.contains(&default.path("state")), "{applied:?}");
    assert_eq!([account.messages("HELD"), account.messages("FREE")], [MESSAGES, 0]);
}
