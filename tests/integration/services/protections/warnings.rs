//! Rules, exclusions, protections and scopes that match nothing are reported by name.

use trimtab_tests::nats::NatsRig;
use trimtab_tests::trimtab::CommandOutput;

use super::cli::{Cli, Store};
use super::console::Console;
use super::nats::{start_server, target_config};

const UNMATCHED: [&str; 4] = ["TYPO_RULE", "TYPO_HOLD", "TYPO_EXCLUSION", "TYPO_PROTECTION"];
const EXCLUSIONS: [&str; 4] = ["--exclude", "$G/TYPO_EXCLUSION", "--exclude", "$G/REAL_EXCLUSION"];
const COMMANDS: [&[&str]; 3] = [&["plan"], &["run"], &["run", "--apply"]];

/// Sets up one matching and one misspelt pattern of each kind.
fn set_up(store: Store) -> (NatsRig, Cli) {
    let (server, account) = start_server();
    UNMATCHED.iter().for_each(|name| account.seed_stream(&name.replace("TYPO", "REAL"), &[]));
    let rules = ["REAL", "TYPO"].map(|prefix| {
        format!(
            "[[rules]]\nmatch = [\"$G/{prefix}_RULE\"]\nstale_after = \"30d\"\n\
             [[rules]]\nmatch = [\"$G/{prefix}_HOLD\"]\nprotect = {{ by = \"legal\" }}\n"
        )
    });
    let cli = Cli::new(store, &(target_config(&server) + &rules.concat()));
    cli.protect("jetstream://$G/REAL_PROTECTION");
    cli.protect("jetstream://$G/TYPO_PROTECTION");
    (server, cli)
}

#[track_caller]
fn assert_warns_only_about(cli: &Cli, args: &[&str], names: &[&str]) -> CommandOutput {
    let ended = cli.run(args);
    let warnings: Vec<String> = serde_json::from_value(ended.json()["warnings"].take())
        .unwrap_or_else(|e| panic!("{args:?} printed no array of warnings: {e}: {ended:?}"));
    for name in names {
        assert!(warnings.iter().any(|text| text.contains(name)), "{args:?}: no {name} in {warnings:?}");
        assert!(ended.err.contains(name), "{args:?}: no {name} on stderr: {}", ended.err);
    }
    assert!(warnings.iter().all(|text| names.iter().any(|name| text.contains(name))), "{args:?}: {warnings:?}");
    ended
}

#[test]
#[ignore = "needs nats-server"]
fn plan_and_run_warn_about_unmatched_patterns() {
    for store in [Store::Sqlite, Store::NatsKv] {
        let (_server, cli) = set_up(store);
        for command in COMMANDS {
            let _ = assert_warns_only_about(&cli, &[command, &EXCLUSIONS].concat(), &UNMATCHED).exits(0);
        }
    }
}

#[test]
#[ignore = "needs nats-server"]
fn console_overview_warns_about_unmatched_patterns() {
    let (_server, cli) = set_up(Store::Sqlite);
    let overview = Console::start(&cli, &[&["console"], &EXCLUSIONS[..]].concat()).get("/").body;
    for name in UNMATCHED {
        assert!(overview.contains(name), "no {name} in {overview}");
    }
}

/// A scoped scan cannot tell whether the other patterns match, so it must not report them.
#[test]
#[ignore = "needs nats-server"]
fn missing_jetstream_scope_is_named() {
    let (_server, cli) = set_up(Store::Sqlite);
    for scope in [["--tenant", "ABSENT"], ["--namespace", "$G/ABSENT"], ["--topic", "jetstream://$G/ABSENT"]] {
        for command in COMMANDS {
            assert_warns_only_about(&cli, &[command, &scope].concat(), &["ABSENT"]);
        }
    }
}

#[test]
fn missing_pulsar_scope_is_named() {
    let cli = Cli::new(Store::Sqlite, "");
    let snapshot = concat!(env!("CARGO_MANIFEST_DIR"), "/data/pulsar/metadata-small.jsonl.gz");
    let topic = "persistent://acme/week/typo";
    for (flag, name) in [("--tenant", "typo"), ("--namespace", "acme/typo"), ("--topic", topic), ("--explain", topic)] {
        assert_warns_only_about(&cli, &["plan", "--snapshot", snapshot, flag, name], &["typo"]);
    }
}

#[test]
#[ignore = "needs ZooKeeper"]
fn byte_limit_on_hedwig_is_reported_as_ineffective() {
    let zookeeper = super::pulsar::ZooKeeper::start();
    let region = zookeeper.create_cluster("hedwig");
    ["topics", "hosts"].iter().for_each(|node| region.put(&format!("/hedwig/standalone/{node}"), b""));
    let cli = Cli::new(Store::Sqlite, &format!("system = 'hedwig'\nhedwig.metadata = {:?}", region.metadata_url()));
    assert!(!cli.succeed(&["run"]).err.contains("max_bytes"));
    let limited = cli.succeed(&["run", "--max-bytes", "1MiB"]);
    assert!(limited.err.contains("caps.max_bytes") && limited.err.contains("caps.max_acts"), "{limited:?}");
}
