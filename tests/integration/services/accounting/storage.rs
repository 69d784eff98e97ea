//! Logical, bookie and tiered-storage bytes in plans and outcomes.

use serde_json::{Value, json};
use trimtab_tests::formats::{self, Proto, ledger_path};
use trimtab_tests::{eventually, now_ms};

use super::fixture::{CLOSED, Cluster, node, text};
use super::subscribers::STALE;
use crate::protections::cli::{Store, actions, json_lines};

/// One replica of a seeded ledger: 1,000 bytes in 10 entries, with an HMAC digest.
const REPLICA: u64 = 1000 + 10 * 56;

#[derive(Clone, Copy, PartialEq)]
enum Copies {
    Bookies,
    Both,
    Tiered,
    IncompleteOffload,
}

/// A list of ledgers that were closed and offloaded 60 days ago, followed by the ledger `last`.
fn offloaded_list(copies: &[Copies], last: i64) -> Vec<u8> {
    let old_ms = now_ms() - 60 * 86_400_000;
    let closed = (last - copies.len() as i64..).zip(copies).map(|(id, copies)| {
        let info = Proto::default().int(1, id).int(2, 10).int(3, 1000).int(4, old_ms);
        let (complete, deleted) = (*copies != Copies::IncompleteOffload, *copies == Copies::Tiered);
        let offload = Proto::default().int(1, 1).int(2, 1).int(3, complete.into()).int(4, deleted.into());
        if *copies == Copies::Bookies { info } else { info.bytes(5, &offload.int(5, old_ms).0) }
    });
    let all = closed.chain([Proto::default().int(1, last).int(4, 0)]);
    all.fold(Proto::default(), |list, info| list.bytes(1, &info.0)).0
}

fn seed_topic(cluster: &Cluster, topic: &str, copies: &[Copies], last: i64, write_quorum: usize) {
    let bookies: Vec<String> = (0..write_quorum).map(|index| format!("bookie{index}:3181")).collect();
    cluster.put(&ledger_path(last), &formats::ledger(CLOSED, &bookies, None, &[]));
    cluster.put(&node(topic), &offloaded_list(copies, last));
}

fn figures(result: &Value) -> Value {
    ["logical", "bookie", "tiered"].map(|kind| result["storage"][kind]["bytes"].clone()).into()
}

pub(super) fn each_topic_has_its_own_write_quorum_and_copies(cluster: &mut Cluster) {
    cluster.namespace("t/n", 7, json!({}));
    seed_topic(cluster, "t/n/mixed", &[Copies::Tiered, Copies::Both, Copies::Bookies], 13, 3);
    seed_topic(cluster, "t/n/plain", &[Copies::Bookies], 21, 2);
    let cli = cluster.cli(Store::Sqlite, "");
    let plan = cli.plan(&[]);
    assert_eq!(figures(&plan), json!([4000, (2 * 3 + 2) * REPLICA, 2000]));
    assert_eq!(cli.succeed(&["run"]).json()["storage"], plan["storage"]);
    assert_eq!(cli.succeed(&["run", "--apply"]).json()["storage"], plan["storage"]);
    assert_eq!(["t/n/mixed", "t/n/plain"].map(|topic| cluster.ledgers(topic)), [13..14, 21..22]);

    seed_topic(cluster, "t/n/offloaded", &[Copies::Tiered], 31, 2);
    let out = text(&cli, &["run", "--apply"]).exits(0).out;
    assert!(
        out.contains("0 B on bookies after compaction, and 1000 B offloaded") && out.contains("not verified"),
        "{out}"
    );
    assert_eq!(text(&cli, &["audit", "list"]).exits(0).out.matches("deletion requested").count(), 2);
}

pub(super) fn unknown_sizes_make_a_lower_bound(cluster: &mut Cluster) {
    cluster.namespace("t/n", 7, json!({}));
    seed_topic(cluster, "t/n/interrupted", &[Copies::IncompleteOffload], 11, 2);
    let cli = cluster.cli(Store::Sqlite, "");
    assert_eq!(figures(&cli.plan(&[])), json!([1000, 2 * REPLICA, null]));

    // BookKeeper has lost this topic's last ledger, so its write quorum is unknown.
    cluster.put(&node("t/n/lost"), &offloaded_list(&[Copies::Both, Copies::Bookies], 22));
    let plan = cli.plan(&[]);
    assert_eq!(figures(&plan), json!([3000, 2 * REPLICA, 1000]));
    let complete = ["logical", "bookie", "tiered"].map(|kind| plan["storage"][kind]["complete"] == true);
    assert_eq!(complete, [true, false, false]);
    assert_eq!(figures(&cli.plan(&["--topic", "persistent://t/n/lost"])), json!([2000, null, 1000]));
    let out = text(&cli, &["plan"]).exits(0).out;
    assert!(out.contains("That is at least") && out.contains("at least 1000 B offloaded"), "{out}");
}

pub(super) fn apply_reports_what_was_freed_and_not_the_plan(cluster: &mut Cluster) {
    cluster.namespace("t/n", 365, json!({}));
    for (topic, last) in [("t/n/partly", 12), ("t/n/protected", 22)] {
        seed_topic(cluster, topic, &[Copies::Both; 2], last, 2);
    }
    cluster.set_trim_result("t/n/partly", &offloaded_list(&[Copies::Tiered, Copies::Both], 12));
    let cli = cluster.cli(Store::Sqlite, "");
    assert_eq!(figures(&cli.plan(&[])), json!([0, 4 * 2 * REPLICA, 0]));
    // A tenant admin would not wake an idle namespace with a hold.
    cluster.put("/namespace/t/n/0x00000000_0xffffffff", b"{}");
    cli.protect("persistent://t/n/protected");
    let out = text(&cli, &["apply", &cli.path("plan.json")]).exits(4).out;
    let freed = "Storage freed: about 3.0 KiB on bookies after compaction;";
    assert!(out.contains(freed) && out.contains("`trimtab disk`"), "{out}");
    assert_eq!(["t/n/partly", "t/n/protected"].map(|topic| cluster.ledgers(topic)), [10..13, 20..23]);
    let repeated = text(&cli, &["apply", &cli.path("plan.json")]).exits(4).out;
    assert!(!repeated.contains("Storage freed"), "{repeated}");
}

pub(super) fn plan_without_figures_is_applied_and_measured(cluster: &mut Cluster) {
    cluster.namespace("t/n", 7, json!({}));
    seed_topic(cluster, "t/n/orders", &[Copies::Both, Copies::Bookies], 12, 2);
    let cli = cluster.cli(Store::Sqlite, "");
    let mut plan = cli.plan(&[]);
    plan.as_object_mut().unwrap().remove("storage").unwrap();
    let predicted = plan["items"][0]["reasons"].as_array_mut().unwrap().pop().unwrap();
    assert_eq!(predicted["inputs"]["bookie_bytes"], (2 * 2 * REPLICA).to_string());
    std::fs::write(cli.path("plan.json"), plan.to_string()).unwrap();
    let outcomes = json_lines(&cli.apply(&[]).exits(0));
    assert_eq!(outcomes[0]["reasons"].as_array().unwrap().last(), Some(&predicted));
}

pub(super) fn data_that_a_trim_and_a_move_both_free_counts_once(cluster: &mut Cluster) {
    cluster.namespace("t/n", 7, json!({}));
    seed_topic(cluster, "t/n/orders", &[Copies::Bookies, Copies::Both, Copies::Bookies], 13, 2);
    // The trim frees ledger 10 and the bookie copy of 11. The move frees 10 to 12.
    cluster.subscription("t/n/orders", "billing", 11);
    let cli = cluster.cli(Store::Sqlite, STALE);
    let plan = eventually!("a trim and a move", cli.plan(&[]), |plan| actions(plan).len() == 2);
    assert_eq!(figures(&plan), json!([3000, 3 * 2 * REPLICA, 1000]));
    let bookie_bytes = |code: &str| {
        let reason = actions(&plan)[1]["reasons"].as_array().unwrap().iter().find(|reason| reason["rule"] == code);
        reason.unwrap()["inputs"]["bookie_bytes"].as_str().unwrap().parse::<u64>().unwrap()
    };
    assert_eq!(["storage", "storage-after-trim"].map(bookie_bytes), [3 * 2 * REPLICA, 2 * REPLICA]);
}
