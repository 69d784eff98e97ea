//! A store that is lost, replaced or restored from an older backup.

use std::path::Path;
use std::process::Command;

use serde_json::json;
use trimtab_tests::eventually;
use trimtab_tests::http::request;
use trimtab_tests::ports::Port;
use trimtab_tests::roles::{BusClient, Role, Settings, WorkerSet};
use trimtab_tests::trimtab::start;

use super::{ACCEPT, RUN, S0, S1, memory_file, section, start_servers};
use crate::protections::cli::{Cli, Store};

/// Runs a shell command on the stopped store, whose files are `"$1"*`. `$2` is a directory for a backup.
fn change_files(cli: &mut Cli, script: &str) {
    let files = cli.bus.as_ref().map_or(cli.state().join("state.db"), |bus| bus.store(0).join("jetstream"));
    cli.bus.iter_mut().for_each(|bus| bus.stop(0).unwrap());
    assert!(
        Command::new("sh").args(["-ec", script, "sh"]).arg(files).arg(cli.path("backup")).status().unwrap().success()
    );
    cli.bus.iter_mut().for_each(|bus| bus.start(0).unwrap());
}

const LOSE: &str = r#"rm -r "$1"*"#;
const BACK_UP: &str = r#"mkdir "$2"; cp -a "$1"* "$2""#;
const RESTORE: &str = r#"rm -r "$1"*; cp -a "$2"/* "$(dirname "$1")""#;

#[track_caller]
fn assert_blocked(cli: &Cli, missing: &str) {
    for refused in [cli.run(RUN), cli.apply(&[]), cli.run(&["protect", "--export", "-"])] {
        assert!(refused.code == 1 && refused.err.contains(missing), "{refused:?}");
    }
    assert_eq!(cli.expect_exit(4, &["status"]).json()["problems"][0]["kind"], "protections");
}

fn wait_for_readiness(port: &Port, status: u16, line: &str) {
    let url = format!("http://{}/readyz?verbose", port.address());
    let _ = eventually!(line, request("GET", &url, None, None), |reply| {
        reply.as_ref().is_ok_and(|reply| reply.status == status && reply.body.contains(line))
    });
}

fn wait_until_remembered(state: &Path, subject: &str) {
    eventually!("a copy of the protection", std::fs::read_to_string(memory_file(state)).unwrap(), |text| text
        .contains(&format!("{subject:?}")));
}

#[test]
#[ignore = "needs nats-server"]
fn lost_store_blocks_until_every_protection_is_imported() {
    for (store, server) in [Store::Sqlite, Store::NatsKv].into_iter().zip(start_servers::<2>()) {
        let mut cli = Cli::new(store, &section("east", &server));
        cli.plan(&[]);
        cli.protect(S0);
        cli.succeed(&["protect", "--export", &cli.path("old.json")]);
        cli.protect(S1);
        change_files(&mut cli, LOSE);
        assert_blocked(&cli, "and 1 more");
        cli.expect_exit(4, &["protect", "--import", &cli.path("old.json"), "--by", "anna"]);
        assert_blocked(&cli, S1);
        assert_eq!(server.purged(), [0; 0]);

        cli.succeed(&["protect", "--import", &memory_file(&cli.state()), "--by", "anna"]);
        cli.succeed(RUN);
        assert_eq!(server.purged(), [2]);
    }
}

#[test]
#[ignore = "needs nats-server"]
fn older_store_blocks_until_it_is_accepted() {
    for (store, server) in [Store::Sqlite, Store::NatsKv].into_iter().zip(start_servers::<2>()) {
        let mut cli = Cli::new(store, &section("east", &server));
        cli.plan(&[]);
        // Neither a removal nor an acceptance in the backup excuses a later loss.
        cli.protect(S1);
        cli.succeed(&["protect", S1, "--by", "legal", "--remove"]);
        cli.succeed(ACCEPT);
        change_files(&mut cli, BACK_UP);
        cli.protect(S1);
        change_files(&mut cli, RESTORE);
        // The store now has as many changes as before.
        cli.protect(S0);
        assert_blocked(&cli, S1);
        assert_eq!(server.purged(), [0; 0]);

        assert_eq!(cli.succeed(ACCEPT).json()["lost"][0]["subject"], S1);
        cli.succeed(RUN);
        assert_eq!(server.purged(), [1, 2]);
        let log = std::fs::read_to_string(cli.state().join("audit/protect.jsonl")).unwrap();
        assert!(["accept", "anna", S1].iter().all(|part| log.lines().last().unwrap().contains(part)), "{log}");
        cli.succeed(&["audit", "verify"]);
    }
}

#[test]
#[ignore = "needs nats-server"]
fn forgotten_bus_address_blocks_until_both_stores_are_accepted() {
    let [server] = start_servers();
    let (cli, bus) =
        (Cli::new(Store::Sqlite, &section("east", &server)), trimtab_tests::nats::NatsRig::single().unwrap());
    cli.plan(&[]);
    cli.protect(S0);
    cli.succeed(&["protect", S0, "--by", "legal", "--nats", &bus.url()]);
    cli.succeed(&["protect", S1, "--by", "legal", "--nats", &bus.url()]);
    assert_blocked(&cli, S1);
    cli.succeed(ACCEPT);
    cli.succeed(&["protect", "OTHER", "--by", "legal", "--nats", &bus.url()]);
    cli.succeed(RUN);
    assert_eq!(server.purged(), [1, 2]);
}

#[test]
#[ignore = "needs nats-server"]
fn running_executor_keeps_its_decisions_until_the_bucket_is_restored() {
    let ([server], port, executor) = (start_servers(), Port::take().unwrap(), (Role::Executor, "one"));
    let cli = Cli::new(Store::NatsKv, &section("east", &server));
    let nats = cli.bus.as_ref().unwrap().url();
    let bus = BusClient::connect(&nats).unwrap();
    let settings = Settings { nats, config: Some(cli.config_file()), ..Settings::default() };
    let mut workers = WorkerSet::new(Path::new(&cli.path("workers")), settings);
    workers.start_with(executor, &["--http", &port.address()]);
    [Role::Scanner, Role::Decider, Role::Audit].into_iter().for_each(|role| workers.start((role, "one")));
    wait_for_readiness(&port, 200, "[+] protections ok");
    cli.protect(S0);
    wait_until_remembered(&workers.folder(executor), S0);

    bus.api("STREAM.PURGE.KV_tt_protected", &json!({}));
    workers.scan();
    wait_for_readiness(&port, 503, "[-] protections failed");
    eventually!("three queued decisions", bus.stream_info("TT_DEC"), |info| info["state"]["messages"] == 3);
    // An executor that is added now remembers nothing.
    eventually!("the loss is reported", workers.run(&["protect", "--export", "-"]).code, |code| *code == 1);
    let added = Port::take().unwrap();
    workers.start_with((Role::Executor, "two"), &["--http", &added.address()]);
    wait_for_readiness(&added, 503, "[-] protections failed");
    // This state directory has never seen the store.
    assert!(workers.run(&["status"]).exits(4).out.contains(S0));
    assert_eq!(server.purged(), [0; 0]);

    let _ = workers.run(&["protect", "--import", &memory_file(&workers.folder(executor)), "--by", "anna"]).exits(0);
    wait_for_readiness(&port, 200, "[+] protections ok");
    wait_for_readiness(&added, 200, "[+] protections ok");
    bus.wait_until_idle();
    assert_eq!(server.purged(), [1, 2]);
}

#[test]
#[ignore = "needs nats-server"]
fn running_process_outlasts_the_loss_of_its_state_directory() {
    let ([server], port) = (start_servers(), Port::take().unwrap());
    let cli = Cli::new(Store::Sqlite, &server.section("east", &[0]));
    cli.plan(&[]);
    cli.protect(S0);
    let args = ["run", "--apply", "--every", "1h", "--http", &port.address(), "--config", &cli.config_file()];
    let mut process = start("run", &cli.state(), &args, &[]).unwrap();
    wait_for_readiness(&port, 200, "[+] protections ok");
    std::fs::rename(cli.state(), cli.path("gone")).unwrap();
    wait_for_readiness(&port, 503, "[-] protections failed");
    process.stop().unwrap();
    assert_blocked(&cli, S0);
    assert_eq!(server.purged(), [0; 0]);
}

#[test]
fn scan_through_brokers_is_refused_while_the_store_is_lost() {
    let (_broker, mut cli) = crate::pulsar_admin_api::fixture::start(1);
    cli.protect("legal/cases");
    change_files(&mut cli, LOSE);
    assert!(cli.expect_exit(1, &["plan"]).err.contains("legal/cases"));
    cli.succeed(ACCEPT);
    cli.plan(&[]);
}
