//! State, a bus and plans of the second release still work. `data/format-2/README.md` describes them.

use std::path::Path;
use std::process::Command;

use async_nats::ConnectOptions;
use trimtab_tests::nats::NatsRig;

use super::RUN;
use crate::protections::cli::{Cli, Store};
use crate::protections::nats::{Account, MESSAGES};

fn fixture(name: &str) -> String {
    format!("{}/data/format-2/{name}", env!("CARGO_MANIFEST_DIR"))
}

fn unpack(name: &str, directory: &Path) {
    std::fs::create_dir_all(directory).unwrap();
    let archive = fixture(&format!("{name}.tar.gz"));
    assert!(Command::new("tar").args(["-xzf", &archive, "-C"]).arg(directory).status().unwrap().success());
}

fn restore_server(server: &mut NatsRig, name: &str) {
    server.kill9(0).unwrap();
    server.clean_store(0).unwrap();
    unpack(name, &server.store(0));
    server.start(0).unwrap();
}

/// The servers `east` and `west`, configured under these names.
fn restore(store: Store, names: [&str; 2]) -> ([NatsRig; 2], Cli) {
    let mut config = std::fs::read_to_string(fixture("targets.toml"))
        .unwrap()
        .replace("jetstream.url", "jetstream.probe = '2s'\njetstream.url");
    let servers = ["east", "west"].map(|name| {
        let mut server = NatsRig::single().unwrap();
        restore_server(&mut server, name);
        config = config.replace(&format!("{}_URL", name.to_uppercase()), &server.url());
        server
    });
    let mut cli =
        Cli::new(store, &config.replace("east", "FIRST").replace("west", names[1]).replace("FIRST", names[0]));
    match &mut cli.bus {
        Some(bus) => restore_server(bus, "bus"),
        None => unpack("state", &cli.state()),
    }
    (servers, cli)
}

fn full_streams(server: &NatsRig) -> Vec<&'static str> {
    let account = Account::connect(server, ConnectOptions::new());
    ["HELD", "SHARED", "IDLE", "MARKED"].into_iter().filter(|name| account.messages(name) == MESSAGES).collect()
}

#[test]
#[ignore = "needs nats-server"]
fn plans_history_marks_and_protections_stay_in_effect() {
    for (store, plan) in [(Store::Sqlite, "sqlite-plan.json"), (Store::NatsKv, "nats-plan.json")] {
        let ([east, west], cli) = restore(store, ["east", "west"]);
        cli.expect_exit(4, &["apply", &fixture(plan)]);
        let left = full_streams(&west);
        assert!(left.starts_with(&["HELD", "SHARED"]) && !left.contains(&"IDLE"), "{store:?}: {left:?}");
        // Without the history nothing would be stale. Without the mark, MARKED would only be marked again.
        cli.succeed(RUN);
        assert_eq!([full_streams(&east), full_streams(&west)], [vec!["SHARED"], vec!["HELD", "SHARED"]], "{store:?}");
        cli.succeed(&["audit", "verify"]);
    }
}

#[test]
#[ignore = "needs nats-server"]
fn old_protection_follows_a_target_that_is_renamed_with_the_upgrade() {
    for (store, names) in [(Store::Sqlite, ["east", "eu"]), (Store::NatsKv, ["west", "east"])] {
        let ([_east, west], cli) = restore(store, names);
        let run = || {
            cli.succeed(&["run", "--apply", "--target", names[1]]);
            full_streams(&west)
        };
        // The history starts again under a new name.
        trimtab_tests::eventually!("the unprotected stream is empty", run(), |left| !left.contains(&"IDLE"));
        cli.succeed(RUN);
        assert!(full_streams(&west).starts_with(&["HELD", "SHARED"]), "{store:?}");
    }
}
