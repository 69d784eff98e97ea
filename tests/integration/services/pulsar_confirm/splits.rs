//! Whether a topic counts as loaded after its bundle was split.

use std::sync::{Arc, Once};

use futures::TryStreamExt;
use serde_json::json;
use trimtab_events::{Candidate, LedgerCandidate, Loaded, Scope};
use trimtab_targets::pulsar::{PulsarInventory, Settings};
use trimtab_targets::{Connection, Inventory, Item, RateLimiter, Reads, Zk, ZkOptions};

use crate::protections::pulsar::{Cluster, ZooKeeper};

const LOCAL_POLICIES: &str = "/admin/local-policies/shop/orders";

fn load(cluster: &mut Cluster, topic: &str) {
    let ledger = cluster.seed_topic(topic, 1);
    cluster.open_ledger(ledger);
}

fn split(cluster: &Cluster) {
    cluster.put("/namespace/shop/orders/0x00000001_0xffffffff", b"{}");
    let policies = json!({ "bundles": { "boundaries": ["0x00000000", "0x00000001", "0xffffffff"] } });
    cluster.put(LOCAL_POLICIES, policies.to_string().as_bytes());
}

#[test]
#[ignore = "needs ZooKeeper"]
fn split_during_a_scan_hides_no_topic_that_was_loaded_since_the_wake() {
    let (zookeeper, runtime) = (ZooKeeper::start(), tokio::runtime::Runtime::new().unwrap());
    let mut cluster = zookeeper.create_cluster("split");
    cluster.seed_namespace("shop/orders", json!({}));
    cluster.put(LOCAL_POLICIES, &cluster.get("/admin/policies/shop/orders"));
    cluster.register_broker();
    load(&mut cluster, "shop/orders/abandoned");
    cluster.put("/loadbalance/brokers/restarted", b"{}");

    let (connection, pace) = (Connection::parse(&cluster.metadata_url()).unwrap(), RateLimiter::new(0.0).unwrap());
    let zk = runtime.block_on(Zk::connect(connection, ZkOptions::default(), Arc::new(pace))).unwrap();
    let inventory = PulsarInventory::new(zk, Settings::default(), None);
    runtime.block_on(inventory.loading().unwrap().set_woken("shop/orders", true));
    cluster.put("/namespace/shop/orders/0x00000000_0xffffffff", b"{}");
    load(&mut cluster, "shop/orders/used");
    cluster.put("/loadbalance/brokers/added", b"{}");
    // A second caller still has the namespace cached as idle.
    runtime.block_on(inventory.loading().unwrap().set_woken("shop/orders", true));
    cluster.delete("/namespace/shop/orders/0x00000000_0xffffffff");

    let once = Once::new();
    let reads = |_: &LedgerCandidate| {
        // The cluster's client cannot block inside the runtime.
        once.call_once(|| std::thread::scope(|scope| drop(scope.spawn(|| split(&cluster)))));
        Reads::ALL
    };
    let items: Vec<_> =
        runtime.block_on(inventory.scan("shop/orders", &Scope::default(), &reads).try_collect()).unwrap();
    let states = Vec::from_iter(items.into_iter().filter_map(|item| match item {
        Item::Candidate(Candidate::Ledger(topic)) => Some(topic.loaded),
        _ => None,
    }));
    assert!(matches!(states[..], [Loaded::LeftOver, Loaded::Unknown { .. }]), "{states:?}");
}
