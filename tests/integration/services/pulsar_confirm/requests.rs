//! The number of ZooKeeper requests of a trim.

use std::time::Instant;

use serde_json::json;
use trimtab_tests::formats;

use crate::protections::cli::{Cli, Store};
use crate::protections::pulsar::ZooKeeper;

const BROKERS: u64 = 30;

#[test]
#[ignore = "needs ZooKeeper"]
fn trim_needs_few_metadata_requests_with_many_brokers() {
    check_requests(24, 1, 14);
}

mod soak {
    /// A slow machine does not reach the rate limit, and then shares fewer reads.
    #[test]
    #[ignore = "needs ZooKeeper"]
    fn concurrent_trims_share_their_metadata_requests() {
        super::check_requests(400, 8, 8);
    }
}

fn check_requests(topics: u64, at_once: u64, most: u64) {
    let zookeeper = ZooKeeper::start();
    let mut cluster = zookeeper.create_cluster(&format!("requests-{at_once}"));
    cluster.seed_namespace("shop/orders", json!({}));
    for number in 0..topics {
        let first = cluster.seed_topic(&format!("shop/orders/t{number}"), 2);
        cluster.set_cursor(&format!("shop/orders/t{number}"), first + 1, 9);
    }
    for number in 0..BROKERS {
        let registration = json!({ "webServiceUrl": cluster.admin_url() }).to_string();
        cluster.put(&format!("/loadbalance/brokers/b{number}"), registration.as_bytes());
    }
    // The namespace is awake and has no topic policies.
    cluster.put("/namespace/shop/orders/0x00000000_0xffffffff", b"");
    cluster.put("/managed-ledgers/shop/orders/persistent/__change_events", &formats::managed_ledger(&[1]));
    cluster.open_ledger(1);
    cluster.answer("/internalStats", 200, json!({ "numberOfEntries": 0, "compactedLedger": { "ledgerId": -1 } }));
    let cli = Cli::new(Store::Sqlite, &cluster.config());
    cli.plan(&[]);
    std::fs::write(
        cli.config_file(),
        format!("{}\n[limits]\nbroker_rate = 0\nacts_at_once = {at_once}", cluster.config()),
    )
    .unwrap();

    let (_, started) = (cluster.take_metadata_requests(), Instant::now());
    cli.succeed(&["apply", &cli.path("plan.json")]);
    let paths = cluster.take_metadata_requests();
    // A process reads each registration once, and the namespace's bundles every 5 s.
    let overhead = 2 * BROKERS + 30 * (1 + started.elapsed().as_secs() / 5);
    println!("{} requests for {topics} trims, of which {overhead} may be overhead", paths.len());
    assert!(paths.len() as u64 <= most * topics + overhead, "{:?}", &paths[paths.len() - 100..]);
}
