//! The summary and the exit codes.

use serde_json::{Value, json};
use trimtab_tests::formats::LedgerState;

use super::fixture::{CLOSED, Cluster, cursor, ledger_list, node, text};
use crate::protections::cli::{Store, verdict};

/// The reclaimable, retained, held and not evaluated bytes, which must add up.
pub(super) fn parts(result: &Value) -> [u64; 4] {
    let bytes = |part| result["accounting"][format!("{part}_bytes")].as_u64().unwrap();
    let parts = ["reclaimable", "retained", "held", "not_evaluated"].map(bytes);
    assert_eq!(parts.iter().sum::<u64>(), bytes("scanned"), "{result}");
    parts
}

pub(super) fn plan_and_run_divide_the_scanned_bytes(cluster: &mut Cluster) {
    cluster.namespace("t/known", 7, json!({}));
    cluster.topic("t/known/partly-read", 10..16, CLOSED);
    cluster.subscription("t/known/partly-read", "reader", 12);
    cluster.topic("t/known/__offsets", 20..25, LedgerState::Open);
    cluster.subscription("t/known/__offsets", "leftover", 20);
    cluster.namespace("t/unknown", 7, json!({}));
    cluster.topic("t/unknown/__change_events", 30..31, CLOSED);
    cluster.topic("t/unknown/orders", 40..45, CLOSED);
    let cli = cluster.cli(Store::Sqlite, "");

    let plan = cli.plan(&[]);
    assert_eq!((parts(&plan), &plan["totals"]["unknown"]), ([2000, 2000, 7000, 5000], &json!(1)));
    let holders = json!({
        "persistent://t/known/__offsets?subscription=leftover": 4000,
        "persistent://t/known/partly-read?subscription=reader": 3000,
    });
    assert_eq!(plan["accounting"]["holders"], holders);
    assert_eq!(verdict(&plan, "persistent://t/unknown/orders"), ("skip", "topic-policies-unknown"));
    cli.expect_exit(4, &["plan", "--detailed-exitcode"]);
    cli.expect_exit(5, &["plan", "--detailed-exitcode", "--namespace", "t/known"]);
    for command in [&["plan"][..], &["run"], &["run", "--apply"]] {
        let out = text(&cli, &[command, &["--namespace", "t/unknown"]].concat()).exits(0).out;
        assert!(out.contains("4.9 KiB  not evaluated") && out.contains("--ask-brokers"), "{out}");
        assert!(!out.to_lowercase().contains("nothing to reclaim") && !out.contains("no action was needed"), "{out}");
        let mut expected = plan["accounting"].clone();
        // Only a plan or dry run reads the last ledger of `__change_events`, which no decision needs.
        if command.contains(&"--apply") {
            (expected["scanned_bytes"], expected["retained_bytes"], expected["unmeasured_ledgers"]) =
                (json!(15_000), json!(1000), json!(2));
        }
        assert_eq!(cli.succeed(command).json()["accounting"], expected, "{command:?}");
    }
    assert_eq!(["t/known/partly-read", "t/unknown/orders"].map(|t| cluster.ledgers(t)), [12..16, 40..45]);
}

pub(super) fn unknown_owner_matters_only_for_overdue_data(cluster: &mut Cluster) {
    cluster.put("/loadbalance/extension", b"{}");
    cluster.namespace("t/n", 7, json!({}));
    cluster.topic("t/n/empty", 10..11, LedgerState::Open);
    cluster.topic("t/n/held", 20..23, LedgerState::Open);
    cluster.subscription("t/n/held", "reader", 20);
    let cli = cluster.cli(Store::Sqlite, "");
    assert_eq!(parts(&cli.plan(&["--detailed-exitcode", "--explain"])), [0, 0, 2000, 0]);

    cluster.topic("t/n/overdue", 30..34, LedgerState::Open);
    let plan = cli.expect_exit(4, &["plan", "--detailed-exitcode"]).json();
    assert_eq!(parts(&plan), [0, 0, 2000, 3000]);
    assert_eq!(plan["accounting"]["not_evaluated"]["owner-unknown"]["resources"], 1);
}

pub(super) fn assumed_topic_policies_are_named(cluster: &mut Cluster) {
    cluster.namespace("t/n", 365, json!({}));
    cluster.topic("t/n/orders", 10..13, CLOSED);
    let cli = cluster.cli(Store::Sqlite, "");
    assert_eq!(cli.plan(&[])["accounting"]["assumed_policies"], 0);
    cluster.topic("t/n/__change_events", 20..21, LedgerState::Open);
    assert_eq!(cli.plan(&[])["accounting"]["assumed_policies"], 1);
    assert!(text(&cli, &["plan"]).exits(0).out.contains("--ask-brokers"));
}

pub(super) fn run_reports_refused_actions(cluster: &mut Cluster) {
    cluster.namespace("t/n", 7, json!({ "message_ttl_in_seconds": 60 }));
    cluster.topic("t/n/backlog", 10..13, CLOSED);
    cluster.subscription("t/n/backlog", "billing", 10);
    let run = || cluster.cli(Store::Sqlite, "");
    assert_eq!(run().expect_exit(4, &["run", "--apply"]).json()["skipped"], json!({ "unconfirmed": 1 }));
    let out = text(&run(), &["run", "--apply"]).exits(4).out;
    assert!(out.contains("Skipped: 1 unconfirmed") && out.contains("superuser"), "{out}");
    assert_eq!(cluster.ledgers("t/n/backlog"), 10..13);
}

pub(super) fn only_a_dry_run_reads_a_last_ledger_that_is_not_due(cluster: &mut Cluster) {
    for namespace in ["t/known", "t/unknown"] {
        cluster.namespace(namespace, 365, json!({}));
        let name = |index| format!("{namespace}/{}{index}", if index < 50 { "__system" } else { "user" });
        let topics = || (0..400).map(|index| node(&name(index)));
        cluster.put_all(topics(), &ledger_list(10..13));
        cluster.put_all(topics().map(|topic| format!("{topic}/reader")), &cursor(10).0);
    }
    cluster.topic("t/unknown/__change_events", 30..31, CLOSED);
    // Creates the last ledger that all topics list. A dry run reads it for its size.
    cluster.topic("t/known/user50", 10..13, CLOSED);
    let cli = cluster.cli(Store::Sqlite, "");
    let report = cli.succeed(&["run"]).json();
    assert_eq!((&report["topics"], &report["unknown"]), (&json!(801), &json!(350)));
    let per_topic = report["operations"].as_f64().unwrap() / 801.0;
    assert!((1.0..=2.05).contains(&per_topic), "{per_topic:.3} metadata operations per topic");
    assert_eq!(report["accounting"]["unmeasured_ledgers"], 0);
    assert_eq!(cli.succeed(&["run", "--apply"]).json()["accounting"]["unmeasured_ledgers"], 801);
}
