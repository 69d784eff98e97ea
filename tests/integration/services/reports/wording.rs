//! Output uses the target's own terms, shows unknown sizes as unknown, and names what a purge cannot check.

use serde_json::json;

use super::{HEDWIG, HEDWIG_NOW_MS, HEDWIG_SNAPSHOT, assert_lacks, days_after, text};
use crate::protections::cli::{Cli, Store};
use crate::protections::nats::{PURGE, config_with_rule, start_server};

#[test]
#[ignore = "needs nats-server"]
fn purge_counts_as_a_stream_and_warns_once_about_remote_copies() {
    let (server, account) = start_server();
    account.seed_stream("A", &[]);
    account.seed_stream("B", &[]);
    let cli = Cli::new(Store::Sqlite, &config_with_rule(&server, PURGE));
    let plan = cli.plan_until_due(2, &[]);
    assert_eq!(plan.get("storage"), None);
    let totals = &plan["totals"];
    assert_eq!((&totals["verdicts"], &totals["subscribers"]), (&json!({ "purge": 2 }), &json!(null)));

    let commands: [&[&str]; 4] = [&["plan"], &["plan", "--explain"], &["run"], &["apply", &cli.path("plan.json")]];
    let outputs = commands.map(|args| text(&cli, args).exits(0).out);
    for out in &outputs {
        assert_eq!(out.matches("This plan purges streams. Mirrors and sources").count(), 1, "{out}");
        assert!(out.contains("trimtab protect"), "{out}");
        assert_lacks(out, &["topic", "ledger", "cursor", "subscriber", "namespace", "bookie"]);
    }
    assert!(
        outputs[0].starts_with("2 actions would free") && outputs[1].contains("2 streams: 2 purge\n"),
        "{}",
        outputs[0]
    );
    assert!(outputs[3].find("leaf nodes") < outputs[3].find("\ndone"), "{}", outputs[3]);
    assert_lacks(&text(&cli, &["run", "--apply"]).exits(0).out, &["topic", "ledger", "cursor", "leaf nodes", "bookie"]);

    cli.plan(&[]);
    let empty = cli.apply(&[]).exits(0);
    assert!(empty.out.is_empty() && empty.err.contains("no actions"), "{empty:?}");
}

#[test]
fn hedwig_sizes_are_unknown_instead_of_zero() {
    for (settings, expected) in [
        ("", "ledgers (size unknown)"),
        ("action = \"report\"", "would free ledgers (size unknown)"),
        ("min_reclaim = \"1MiB\"", "Hedwig records no sizes"),
    ] {
        let rule = format!("[[rules]]\nstale_after = \"30d\"\ntrust = \"field\"\ngrace = \"0s\"\n{settings}\n");
        let cli = Cli::new(Store::Sqlite, &format!("{HEDWIG}{rule}"));
        let args = ["plan", "--snapshot", HEDWIG_SNAPSHOT, "--now", &days_after(HEDWIG_NOW_MS, 0)];
        let out = text(&cli, &args).exits(4).out + &text(&cli, &[&args[..], &["--explain"]].concat()).exits(4).out;
        assert!(out.contains(expected), "{out}");
        assert_lacks(&out, &[" 0 B", "cursor"]);
    }
}
