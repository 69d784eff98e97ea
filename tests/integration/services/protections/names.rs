//! Every interface accepts the same resource names, and only patterns that keep data match broadly.

use serde_json::json;
use trimtab_tests::eventually;

use super::cli::{Cli, Store, actions, json_lines, subject};
use super::console::Console;
use super::nats::{MESSAGES, PURGE, config_with_rule, start_server, target_config};

#[test]
#[ignore = "needs nats-server"]
fn scopes_accept_jetstream_names() {
    let (server, account) = start_server();
    let streams = ["A", "B", "C"];
    streams.iter().for_each(|stream| account.seed_stream(stream, &[]));
    let cli = Cli::new(Store::Sqlite, &config_with_rule(&server, PURGE));
    cli.plan_until_due(3, &[]);
    for (flag, name, purged) in [
        ("--topic", "jetstream://$G/A", [true, false, false]),
        ("--namespace", "$G/B", [true, true, false]),
        ("--tenant", "$G", [true, true, true]),
    ] {
        cli.succeed(&["run", "--apply", flag, name]);
        assert_eq!(streams.map(|stream| account.messages(stream) < MESSAGES), purged, "{flag} {name}");
    }
}

#[test]
#[ignore = "needs nats-server"]
fn webhooks_accept_jetstream_names() {
    let (server, account) = start_server();
    let streams = ["A", "B", "C", "D", "FIRST", "OTHER"];
    streams.iter().for_each(|stream| account.seed_stream(stream, &[]));
    let cli = Cli::new(Store::Sqlite, &config_with_rule(&server, PURGE));
    cli.plan_until_due(streams.len(), &[]);
    // The scope limits the timer's scan, not the scans that webhooks request.
    let daemon = Console::start(&cli, &["run", "--apply", "--every", "1h", "--include", "*/FIRST"]);
    eventually!("the first scan has purged its stream", account.messages("FIRST"), |count| *count < MESSAGES);
    for (stream, path, body) in [
        ("A", "/v1/trims", json!({ "topic": "jetstream://$G/A" })),
        ("B", "/v1/scans", json!({ "topic": "jetstream://$G/B" })),
        ("C", "/v1/scans", json!({ "namespace": "$G/C" })),
        ("D", "/v1/scans", json!({ "alerts": [{ "status": "firing", "labels": { "topic": "jetstream://$G/D" } }] })),
    ] {
        let reply = daemon.post_json(path, &body);
        assert_eq!(reply.status, 202, "{path} {body}: {}", reply.body);
        eventually!(format!("{stream} is purged"), account.messages(stream), |count| *count < MESSAGES);
    }
    daemon.stop();
    assert_eq!(account.messages("OTHER"), MESSAGES);
}

#[test]
#[ignore = "needs nats-server"]
fn console_and_webhook_protect_globs_without_scheme() {
    let (server, account) = start_server();
    let cli = Cli::new(Store::Sqlite, &config_with_rule(&server, PURGE));
    let daemon = Console::start(&cli, &["run", "--apply", "--every", "1h"]);
    daemon.protect("$G/FO*");
    daemon.post_json("/v1/protections", &json!({ "subject": "$G/HO*", "by": "legal" })).ok().unwrap();
    daemon.stop();
    ["FORM", "HOOK", "OTHER"].iter().for_each(|stream| account.seed_stream(stream, &[]));
    assert_eq!(subject(actions(&cli.plan_until_due(1, &[]))[0]), "jetstream://$G/OTHER");
}

#[test]
fn config_explain_accepts_jetstream_names() {
    let rule = format!("[[rules]]\nname = \"old-events\"\nmatch = [\"*/EVENTS\"]\n{PURGE}");
    let cli = Cli::new(Store::Sqlite, &format!("system = \"jetstream\"\n{rule}"));
    for (name, matches) in [("jetstream://$G/EVENTS", true), ("$G/EVENTS", true), ("jetstream://$G/OTHER", false)] {
        let explained = cli.succeed(&["config", "explain", name]);
        assert_eq!(explained.out.contains("old-events"), matches, "{name}: {explained:?}");
    }
}

#[test]
fn protect_rejects_malformed_names() {
    let cli = Cli::new(Store::Sqlite, "");
    // The first is what a shell makes of an unquoted `jetstream://$G/ORDERS`.
    for name in ["jetstream:///ORDERS", "persistant://acme/shop/orders", "persistent://acme//orders"] {
        let refused = cli.run(&["protect", name, "--by", "legal"]);
        assert!(refused.code != 0 && refused.err.contains(name), "{refused:?}");
    }
    assert_eq!(cli.list_stored("protected"), [].into());
}

#[test]
#[ignore = "needs nats-server"]
fn deleting_rules_and_include_keep_narrow_matching() {
    let (server, account) = start_server();
    account.seed_stream("EVENTS", &[]);
    let everything = Cli::new(Store::Sqlite, &config_with_rule(&server, PURGE));
    everything.plan_until_due(1, &[]);
    for pattern in ["jetstream://$G/EVENTS", "jetstream://$G/*", "$G"] {
        let config = format!("{}[[rules]]\nmatch = [{pattern:?}]\n{PURGE}", target_config(&server));
        let plan = Cli::new(Store::Sqlite, &config).plan(&[]);
        assert!(actions(&plan).is_empty(), "{pattern}: {plan}");
    }
    for glob in ["jetstream://$G/*", "$*", "$G/"] {
        assert!(actions(&everything.plan(&["--include", glob])).is_empty(), "{glob}");
    }
}

#[test]
#[ignore = "needs nats-server"]
fn printed_names_of_streams_work_in_every_command() {
    let (server, account) = start_server();
    let cases =
        [("BARE", "BARE"), ("A[1]", "jetstream://$G/A[1]"), ("B\u{202e}", r"$G/B\u{202e}"), ("C\u{202e}", r"C\u202e")];
    cases.iter().for_each(|(stream, _)| account.seed_stream(stream, &[]));
    account.seed_stream("A1", &[]);
    let cli = Cli::new(Store::Sqlite, &config_with_rule(&server, PURGE));
    cli.plan_until_due(cases.len() + 1, &[]);
    let planned = |args: &[&str]| Vec::from_iter(actions(&cli.plan(args)).into_iter().map(subject));
    for (stream, name) in cases {
        let canonical = format!("jetstream://$G/{stream}");
        for flag in ["--explain", "--namespace", "--include"] {
            assert_eq!(planned(&[flag, name]), [canonical.as_str()], "{flag} {name}");
        }
        assert!(!planned(&["--exclude", name]).contains(&canonical), "{name}");
        cli.protect(name);
        assert!(!planned(&[]).contains(&canonical), "{name}");
        cli.succeed(&["protect", "--remove", name, "--by", "legal"]);
        cli.succeed(&["run", "--apply", "--topic", name]);
        assert!(account.messages(stream) < MESSAGES, "{name}");
        let listed = json_lines(&cli.succeed(&["audit", "list", "--subject", name]));
        assert_eq!(Vec::from_iter(listed.iter().map(subject)), [canonical.as_str()]);
        let records = json_lines(&cli.succeed(&["audit", "show", name]));
        assert!(records.iter().any(|record| record["kind"] == "outcome"), "{name}: {records:?}");
    }
    assert_eq!(planned(&["--namespace", "$G"]), ["jetstream://$G/A1"]);
}
