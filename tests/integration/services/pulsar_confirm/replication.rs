//! A broker deletes a topic on loading if the topic's replication clusters leave out the broker's cluster.

use serde_json::{Value, json};

use super::{CONSENT, CONSUMED, seed};
use crate::protections::cli::outcome;
use crate::protections::pulsar::ZooKeeper;

const TOPIC: &str = "shop/orders/consumed";
const STORED_POLICY: &str = "/admin/topic-policies/global/shop/orders/persistent/consumed";

#[test]
#[ignore = "needs ZooKeeper"]
fn topic_is_loaded_only_if_it_belongs_to_this_cluster() {
    let zookeeper = ZooKeeper::start();
    let clusters = |replication: Value, allowed: Value| json!({ "replication_clusters": replication, "allowed_clusters": allowed });
    let both = || clusters(json!(["east", "west"]), json!([]));
    // The namespace's policies, the answer about the topic's own clusters, whether the role is a superuser, and the result.
    let cases = [
        (clusters(json!(["west"]), json!([])), None, true, false),
        (clusters(json!(["west"]), json!(["east", "west"])), None, true, true),
        (both(), Some((200, json!(["west"]))), true, false),
        (both(), Some((200, json!(["east"]))), true, true),
        (both(), Some((500, json!({}))), true, false),
        (both(), Some((404, json!({}))), true, false),
        // A tenant admin cannot read the cluster's name.
        (both(), Some((200, json!(["east"]))), false, false),
        (both(), Some((200, json!(["west", "east"]))), false, true),
    ];
    for (number, (namespace, answer, superuser, trimmed)) in cases.into_iter().enumerate() {
        let (cluster, cli) = seed(&zookeeper, &format!("case-{number}"));
        cluster.seed_namespace("shop/orders", namespace);
        cluster.answer("/runtime", if superuser { 200 } else { 403 }, json!({ "clusterName": "east" }));
        cli.configure(&(cluster.config() + CONSENT));
        let refused = if matches!(answer, Some((400.., _))) { "skipped/unconfirmed" } else { "skipped/unsafe-load" };
        if let Some((status, body)) = answer {
            cluster.put(STORED_POLICY, b"{}");
            cluster.answer("/consumed/replication?isGlobal=true", status, body);
        }
        cli.plan(&[]);
        let applied = cli.apply(&[]);
        let expected = if trimmed { ("done", 1) } else { (refused, 4) };
        assert_eq!((&*outcome(&applied, CONSUMED), cluster.ledger_count(TOPIC)), expected, "{number}: {applied:?}");
        let loads = ["trim", "stats"].map(|call| cluster.requests(&format!("{TOPIC}/{call}"))).concat();
        assert_eq!(!loads.is_empty(), trimmed, "{number}: {loads:?}");
        let reasons = applied.json()["reasons"].as_array().unwrap().clone();
        let explains = |reason: &Value| reason["rule"] != "storage" && reason.to_string().contains("replication");
        assert_eq!(reasons.iter().any(explains), !trimmed, "{number}: {applied:?}");
    }
}
