//! State, plans and snapshots written by the first release still work. `data/format-1/README.md` describes them.

use std::path::Path;
use std::process::Command;

use async_nats::ConnectOptions;
use serde_json::json;
use trimtab_tests::nats::NatsRig;

use super::cli::{Cli, Store, json_lines, outcome, verdict};
use super::nats::{Account, MESSAGES, target_config};

const RULES: &str = include_str!("../../../data/format-1/rules.toml");

fn fixture(name: &str) -> String {
    format!("{}/data/format-1/{name}", env!("CARGO_MANIFEST_DIR"))
}

fn unpack(archive: &str, directory: &Path) {
    assert!(Command::new("tar").args(["-xzf", &fixture(archive), "-C"]).arg(directory).status().unwrap().success());
}

fn restore_server(server: &mut NatsRig, archive: &str) {
    server.kill9(0).unwrap();
    std::fs::remove_dir_all(server.store(0)).unwrap();
    std::fs::create_dir(server.store(0)).unwrap();
    unpack(archive, &server.store(0));
    server.start(0).unwrap();
}

fn restore_store(store: Store, config: &str) -> Cli {
    let mut cli = Cli::new(store, config);
    match &mut cli.bus {
        Some(bus) => restore_server(bus, "nats-store.tar.gz"),
        None => unpack("state.tar.gz", &cli.state()),
    }
    cli
}

fn restore_jetstream(store: Store) -> (NatsRig, Account, Cli) {
    let mut server = NatsRig::single().unwrap();
    restore_server(&mut server, "jetstream-target.tar.gz");
    let account = Account::connect(&server, ConnectOptions::new());
    let cli = restore_store(store, &(target_config(&server) + RULES));
    (server, account, cli)
}

fn consumer(stream: &str) -> String {
    format!("jetstream://$G/{stream}?subscription=billing")
}

#[test]
#[ignore = "needs nats-server"]
fn old_protections_history_and_marks_stay_in_effect() {
    for store in [Store::Sqlite, Store::NatsKv] {
        let (_server, account, cli) = restore_jetstream(store);
        assert!(cli.list_stored("protected").contains("jetstream://$G/HELD"), "{store:?}");
        assert_eq!(cli.list_stored("marked"), [consumer("MARKED")].into(), "{store:?}");
        // Without the history nothing would be stale. Without the mark, MARKED would only be marked again.
        cli.succeed(&["run", "--apply"]);
        assert_eq!(["HELD", "IDLE", "MARKED"].map(|stream| account.messages(stream)), [MESSAGES, 0, 0], "{store:?}");

        cli.succeed(&["protect", "jetstream://$G/HELD", "--by", "legal", "--remove"]);
        assert_eq!(verdict(&cli.plan(&[]), &consumer("HELD")).0, "consume", "{store:?}");
    }
}

#[test]
#[ignore = "needs nats-server"]
fn old_plan_is_applied_except_for_protected_item() {
    for store in [Store::Sqlite, Store::NatsKv] {
        let (_server, account, cli) = restore_jetstream(store);
        let applied = cli.expect_exit(4, &["apply", &fixture("jetstream-plan.json")]);
        assert_eq!(outcome(&applied, &consumer("IDLE")), "done", "{store:?}");
        assert_eq!(["HELD", "IDLE"].map(|stream| account.messages(stream)), [MESSAGES, 0], "{store:?}");
    }
}

#[test]
#[ignore = "needs nats-server"]
fn old_audit_log_supports_undo_and_new_records() {
    let (_server, account, cli) = restore_jetstream(Store::Sqlite);
    let records = json_lines(&cli.succeed(&["audit", "list", "--subject", "DELETED"]));
    assert_eq!(account.consumers("DELETED"), json!([]));
    cli.succeed(&["undo", records[0]["decision"].as_str().unwrap(), "--by", "operator"]);
    assert_eq!(account.consumers("DELETED"), json!(["billing"]));
    cli.succeed(&["run", "--apply"]);
    cli.succeed(&["audit", "verify"]);
}

#[test]
#[ignore = "needs nats-server"]
fn old_snapshot_is_planned_with_old_history_and_protections() {
    for store in [Store::Sqlite, Store::NatsKv] {
        // Ages count from the time in the snapshot's header.
        let plan = restore_store(store, RULES).plan(&["--remember", "--snapshot", &fixture("snapshot.jsonl.gz")]);
        assert_eq!(verdict(&plan, "persistent://acme/shop/due").0, "trim", "{store:?}");
        assert_eq!(verdict(&plan, "persistent://acme/shop/idle?subscription=billing").0, "consume", "{store:?}");
        assert_eq!(verdict(&plan, "persistent://acme/shop/held"), ("keep", "protected"), "{store:?}");
    }
}
