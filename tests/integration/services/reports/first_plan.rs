//! Without a rule, `plan` lists the largest holders and prints rules that work when they are pasted.

use serde_json::Value;
use trimtab_runtime::clock::Clock;

use super::{HEDWIG, HEDWIG_NOW_MS, HEDWIG_SNAPSHOT, assert_lacks, days_after, rows, text};
use crate::protections::cli::{Cli, Store, actions, subject};
use crate::protections::nats::{MESSAGES, start_server, target_config};

fn printed_rules(out: &str) -> String {
    out.split("\n\n").filter(|block| block.starts_with("[[rules]]")).map(|block| format!("{block}\n")).collect()
}

/// Records 4 scans over 18 days. Returns the verdicts and subjects of the last one's actions.
fn actions_after_18_days(cli: &Cli, start_ms: i64, args: &[&str]) -> Vec<String> {
    let scan = |days| cli.run(&[&["plan", "--remember", "--now", &days_after(start_ms, days)], args].concat()).json();
    let [.., last]: [Value; 4] = [0, 6, 12, 18].map(scan);
    actions(&last).into_iter().map(|item| format!("{} {}", item["verdict"].as_str().unwrap(), subject(item))).collect()
}

#[test]
#[ignore = "needs nats-server"]
fn jetstream_plan_lists_largest_holders_and_a_working_rule() {
    let (server, account) = start_server();
    // As globs, the first two names would match the other stream and consumer instead.
    account.seed_stream("A[B]", &["o[l]\"d"]);
    account.seed_stream("AB", &["ol\"d", "c1", "c2", "c3", "c4", "c5", "c6", "c7", "c8", "c9", "c10"]);
    let cli = Cli::new(Store::Sqlite, &target_config(&server));
    let now_ms = Clock::system().now_ms();
    let out = text(&cli, &["plan", "--now", &days_after(now_ms, 3)]).exits(0).out;
    let listed = rows(&out, "$G/");
    assert_eq!(listed.len(), 5, "{out}");
    assert!(listed[0].starts_with("$G/A[B] o[l]\"d 5 670 B 3 d") && listed[0].ends_with("keep (no rule)"), "{out}");
    assert!(out.contains("and 7 more"), "{out}");
    assert_lacks(&out, &["Nothing to reclaim", "topic", "ledger", "cursor", "subscriber", "leaf nodes"]);

    cli.configure(&(target_config(&server) + &printed_rules(&out)));
    assert_eq!(actions_after_18_days(&cli, now_ms, &[]), ["mark jetstream://$G/A[B]?subscription=o%5Bl%5D%22d"]);
    let again = text(&cli, &["plan"]).exits(0);
    assert_lacks(&again.err, &["warning:"]);
    assert!(printed_rules(&again.out).contains("\"$G/AB\""), "the next holder gets a rule: {again:?}");
}

#[test]
#[ignore = "needs nats-server"]
fn limits_stream_gets_a_working_ttl_rule_unless_it_is_protected() {
    let (server, account) = start_server();
    account.seed_stream("EVENTS", &[]);
    account.seed_stream("PROTECTED", &[]);
    account.seed_stream("PROTECTED_TOO", &["old"]);
    let cli = Cli::new(Store::Sqlite, &target_config(&server));
    cli.protect("$G/PROTECTED*");
    let out = text(&cli, &["plan"]).exits(0).out;
    assert_eq!(rows(&out, "$G/EVENTS"), ["$G/EVENTS limits 5 680 B keep (no rule)"], "{out}");
    assert_lacks(&printed_rules(&out), &["PROTECTED"]);

    // Message ages come from the server's clock, so --now cannot stand in for the 30 days.
    cli.configure(&(target_config(&server) + &printed_rules(&out).replace("30d", "1s")));
    cli.plan_until_due(1, &[]);
    let _ = cli.apply(&[]).exits(0);
    assert_eq!(["EVENTS", "PROTECTED"].map(|stream| account.messages(stream)), [0, MESSAGES]);
}

#[test]
fn hedwig_plan_lists_largest_holders_and_a_working_rule() {
    let cli = Cli::new(Store::Sqlite, HEDWIG);
    let source = ["--snapshot", HEDWIG_SNAPSHOT];
    // One topic of the snapshot is damaged.
    let out = text(&cli, &[&["plan", "--now", &days_after(HEDWIG_NOW_MS, 0)], &source[..]].concat()).exits(4).out;
    let listed = rows(&out, "local/t").into_iter().chain(rows(&out, "local/ns"));
    assert_eq!(listed.count(), 5, "{out}");
    assert_eq!(rows(&out, "local/t01-idle"), ["local/t01-idle idle 200 - 40 d keep (no rule)"], "{out}");
    assert_lacks(&out, &[" 0 B", "cursor", "namespace"]);

    cli.configure(&format!("{HEDWIG}{}", printed_rules(&out)));
    assert_eq!(actions_after_18_days(&cli, HEDWIG_NOW_MS, &source), ["mark hedwig://local/t01-idle?subscription=idle"]);
}
