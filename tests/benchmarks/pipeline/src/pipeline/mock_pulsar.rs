//! A mock Pulsar cluster: a ZooKeeper with topics that are all due, and a broker that trims them.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Result, ensure};
use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post, put};
use axum::serve::ListenerExt;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use trimtab_tests::formats::{self, LedgerState, Proto};

use super::mock_zookeeper::{self, SharedTree, Tree};

/// Ledgers per topic. All but the last are due.
const LEDGERS: i64 = 4;
const TOPICS_PER_NAMESPACE: u64 = 1_000;
const CREATED_MS: i64 = 1_700_000_000_000;

struct Broker {
    tree: SharedTree,
    latency: Duration,
    /// The number of trim calls by topic.
    trims: Mutex<HashMap<String, u64>>,
}

impl Broker {
    fn trims(&self) -> MutexGuard<'_, HashMap<String, u64>> {
        self.trims.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A cluster that is served by one thread.
pub(super) struct MockPulsar {
    runtime: Option<Runtime>,
    broker: Arc<Broker>,
    zookeeper: SocketAddr,
    admin: SocketAddr,
    topics: u64,
}

impl MockPulsar {
    /// Starts a cluster whose broker takes `latency` for each trim.
    pub(super) fn start(topics: u64, latency: Duration) -> Result<MockPulsar> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let bind = || runtime.block_on(TcpListener::bind("127.0.0.1:0"));
        let (zookeeper_listener, admin_listener) = (bind()?, bind()?);
        let (zookeeper, admin) = (zookeeper_listener.local_addr()?, admin_listener.local_addr()?);
        let tree = SharedTree::default();
        seed(&mut tree.lock(), topics, admin);
        runtime.spawn(mock_zookeeper::serve(zookeeper_listener, tree.clone()));
        let broker = Arc::new(Broker { tree, latency, trims: Mutex::default() });
        let settings = json!({ "clusterName": "mock", "metadataStoreUrl": format!("zk:{zookeeper}") }).to_string();
        let topic = "/admin/v2/persistent/{tenant}/{namespace}/{topic}";
        let router = Router::new()
            .route("/admin/v2/brokers/configuration/runtime", get(async move || settings.clone()))
            .route(&format!("{topic}/trim"), post(trim))
            .route(
                &format!("{topic}/stats"),
                get(async || r#"{"publishers":[],"subscriptions":{"s":{"consumers":[]}}}"#),
            )
            .route(&format!("{topic}/unload"), put(async || StatusCode::NO_CONTENT))
            .with_state(broker.clone());
        let admin_listener = admin_listener.tap_io(|socket| drop(socket.set_nodelay(true)));
        runtime.spawn(async move { axum::serve(admin_listener, router).await });
        Ok(MockPulsar { runtime: Some(runtime), broker, zookeeper, admin, topics })
    }

    /// The keys that select this cluster, for the top level of a configuration or for a target's section.
    pub(super) fn config(&self) -> String {
        let MockPulsar { zookeeper, admin, .. } = self;
        format!("system = \"pulsar\"\npulsar.metadata = \"zk://{zookeeper}\"\npulsar.admin = [\"http://{admin}\"]\n")
    }

    pub(super) fn topics(&self) -> u64 {
        self.topics
    }

    pub(super) fn trimmed_topics(&self) -> u64 {
        self.broker.trims().len() as u64
    }

    pub(super) fn metadata_requests(&self) -> u64 {
        self.broker.tree.lock().requests
    }

    /// Checks that the broker has received exactly one trim call for each topic.
    pub(super) fn check_trimmed_once(&self) -> Result<()> {
        let once = self.broker.trims().values().filter(|calls| **calls == 1).count() as u64;
        ensure!(once == self.topics, "{once} of {} topics were trimmed exactly once", self.topics);
        Ok(())
    }

    /// Closes all connections and both ports.
    pub(super) fn stop(&mut self) {
        self.runtime = None;
    }
}

async fn trim(
    State(broker): State<Arc<Broker>>,
    Path((tenant, namespace, topic)): Path<(String, String, String)>,
) -> StatusCode {
    if !broker.latency.is_zero() {
        tokio::time::sleep(broker.latency).await;
    }
    let node = format!("/managed-ledgers/{tenant}/{namespace}/persistent/{topic}");
    let mut tree = broker.tree.lock();
    let Some(list) = tree.get(&node) else { return StatusCode::NOT_FOUND };
    let trimmed = formats::without_first(list, LEDGERS as usize - 1);
    tree.set(&node, trimmed, trimtab_tests::now_ms());
    *broker.trims().entry(node).or_default() += 1;
    StatusCode::NO_CONTENT
}

/// Creates unloaded topics, each with one subscription that has acknowledged everything.
fn seed(tree: &mut Tree, topics: u64, admin: SocketAddr) {
    let mut set = |path: &str, value: Vec<u8>| tree.set(path, value, CREATED_MS);
    let encode = |value: serde_json::Value| value.to_string().into_bytes();
    set("/admin/clusters/mock", encode(json!({})));
    set("/admin/policies/bench", encode(json!({ "allowedClusters": ["mock"], "adminRoles": [] })));
    set(&format!("/loadbalance/brokers/{admin}"), encode(json!({ "webServiceUrl": format!("http://{admin}") })));
    let bundles = json!({ "boundaries": ["0x00000000", "0xffffffff"], "numBundles": 1 });
    let policies = json!({
        "bundles": bundles,
        "replication_clusters": ["mock"],
        "retention_policies": { "retentionTimeInMinutes": 7 * 24 * 60, "retentionSizeInMB": -1 },
    });
    let last_ledger = formats::ledger(LedgerState::Closed(5, 500), &["bookie:3181".to_owned()], Some(CREATED_MS), &[]);
    for number in 0..topics {
        let namespace = format!("bench/n{:04}", number / TOPICS_PER_NAMESPACE);
        if number.is_multiple_of(TOPICS_PER_NAMESPACE) {
            set(&format!("/admin/policies/{namespace}"), encode(policies.clone()));
            set(&format!("/admin/local-policies/{namespace}"), encode(json!({ "bundles": bundles })));
        }
        let last = (number as i64 + 1) * LEDGERS;
        let topic = format!("/managed-ledgers/{namespace}/persistent/t{number:06}");
        set(&formats::ledger_path(last), last_ledger.clone());
        set(&topic, formats::managed_ledger(&Vec::from_iter(last - LEDGERS + 1..=last)));
        set(&format!("{topic}/s"), Proto::default().int(1, -1).int(2, last).int(3, 4).int(6, CREATED_MS).0);
    }
}
