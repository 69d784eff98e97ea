//! Stale subscriptions in a plan.

use serde_json::json;
use trimtab_tests::eventually;
use trimtab_tests::formats::{LedgerState, Proto};

use super::fixture::{CLOSED, Cluster, cursor, node, text};
use super::summary::parts;
use crate::protections::cli::{Store, actions, verdict};

pub(super) const STALE: &str = "[[rules]]\nmatch = [\"**\"]\nstale_after = \"1s\"\ntrust = \"field\"\ngrace = \"0s\"\n";

pub(super) fn plan_shows_what_a_move_discards(cluster: &mut Cluster) {
    cluster.namespace("t/n", 7, json!({}));
    cluster.topic("t/n/orders", 10..15, CLOSED);
    cluster.subscription("t/n/orders", "billing", 11);
    let cli = cluster.cli(Store::Sqlite, STALE);
    let plan = eventually!("a trim and a move", cli.plan(&[]), |plan| actions(plan).len() == 2);
    // Both actions free ledger 10, which counts once.
    assert_eq!((parts(&plan), &plan["accounting"]["holders"]), ([4000, 1000, 0, 0], &json!({})));
    assert_eq!(actions(&plan)[1]["reasons"][1]["inputs"], json!({ "entries": "30", "undo": "no" }));
    let out = text(&cli, &["plan"]).exits(0).out;
    assert!(out.starts_with("2 actions would free 3.9 KiB"), "{out}");
    assert!(out.contains("Up to 30 unacknowledged entries") && out.contains("cannot be undone"), "{out}");
}

pub(super) fn one_partition_speaks_for_the_subscription(cluster: &mut Cluster) {
    cluster.put("/loadbalance/extension", b"{}");
    cluster.namespace("t/n", 7, json!({}));
    let bucket = Proto::default().bytes(1, b"#pulsar.internal.delayed.bucket_25_25").bytes(2, b"99");
    let second_partitions = [
        ("open", 10, LedgerState::Open, cursor(15)),
        ("delayed", 20, CLOSED, cursor(25).bytes(8, &bucket.0)),
        ("idle", 30, CLOSED, cursor(35)),
    ];
    for (name, id, last, cursor) in second_partitions {
        let [first, second] = [0, 1].map(|index| format!("t/n/{name}-partition-{index}"));
        cluster.put(&format!("/admin/partitioned-topics/t/n/persistent/{name}"), br#"{"partitions":2}"#);
        cluster.topic(&first, id..id + 3, CLOSED);
        cluster.subscription(&first, "billing", id);
        cluster.topic(&second, id + 5..id + 6, last);
        cluster.put(&format!("{}/billing", node(&second)), &cursor.0);
    }
    let cli = cluster.cli(Store::Sqlite, STALE);
    let plan = eventually!("a move", cli.plan(&[]), |plan| !actions(plan).is_empty());
    let of = |name| verdict(&plan, &format!("persistent://t/n/{name}-partition-0?subscription=billing"));
    let expected = [("skip", "consumers-unknown"), ("report", "delayed-messages"), ("consume", "stale")];
    assert_eq!(["open", "delayed", "idle"].map(of), expected);

    // A topic that is loaded after planning passes revalidation and reaches the broker, which refuses here.
    cluster.topic("t/n/idle-partition-1", 35..36, LedgerState::Open);
    assert_eq!(cli.apply(&[]).json()["reasons"][0]["rule"], "unconfirmed");
}
