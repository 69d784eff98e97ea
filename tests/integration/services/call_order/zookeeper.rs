//! Runs the Pulsar, BookKeeper and Hedwig scenarios on one ZooKeeper, without brokers, bookies or hubs.

use std::sync::{Arc, Mutex};

use tokio::runtime::Runtime;
use trimtab_targets::{Connection, RateLimiter, Zk, ZkOptions};
use trimtab_tests::java::JavaClient;
use trimtab_tests::pulsar::PulsarRig;
use trimtab_tests::subtests::run_concurrently;

use super::{bookkeeper, hedwig, pulsar};

#[derive(Clone)]
pub(super) struct ZooKeeper {
    pub(super) address: String,
    client: Arc<Mutex<JavaClient>>,
}

impl ZooKeeper {
    pub(super) fn get(&self, path: &str) -> Vec<u8> {
        self.client.lock().unwrap().get(path).unwrap()
    }

    pub(super) fn put(&self, path: &str, value: &[u8]) {
        self.client.lock().unwrap().put(path, value).unwrap();
    }

    pub(super) fn delete(&self, path: &str) {
        self.client.lock().unwrap().run(&format!("rm {path}")).unwrap();
    }
}

pub(super) async fn connect(address: &str) -> Zk {
    let connection = Connection::parse(&format!("zk://{address}")).unwrap();
    Zk::connect(connection, ZkOptions::default(), Arc::new(RateLimiter::new(0.0).unwrap())).await.unwrap()
}

#[test]
#[ignore = "needs ZooKeeper"]
fn target_actions_follow_the_modelled_order() {
    let _ = rustls::crypto::ring::default_provider().install_default();
    let rig = PulsarRig::builder().only_zookeeper().start().unwrap();
    let mut client = rig.client().unwrap();
    client.run("fill order 8 4").unwrap();
    let server = &ZooKeeper { address: rig.zk(), client: Arc::new(Mutex::new(client)) };
    let runtime = Runtime::new().unwrap();
    run_concurrently(vec![
        ("Pulsar".into(), Box::new(|| runtime.block_on(pulsar::expires_trims_and_unloads(server)))),
        ("BookKeeper".into(), Box::new(|| runtime.block_on(bookkeeper::deletion_is_conditional(server)))),
        ("Hedwig".into(), Box::new(|| runtime.block_on(hedwig::checks_precede_the_attach(server)))),
    ]);
}
