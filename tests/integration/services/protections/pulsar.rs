//! Pulsar metadata in a real ZooKeeper, with a mock broker. Each cluster has its own chroot, so one JVM serves many.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use trimtab_targets::pulsar::managed_ledger_info;
use trimtab_tests::formats::{self, LedgerState, Proto, ledger_path, topic_node};
use trimtab_tests::java::Shift;
use trimtab_tests::mock_broker::{MockBroker, no_clients, ok, topic_call, url_ends_with};
use trimtab_tests::now_ms;
use trimtab_tests::proxy::zk::ZkProxy;
use trimtab_tests::shared_zookeeper::{self, Nodes};
use wiremock::{Request, ResponseTemplate};

use super::cli::ANY_SHARE;

/// Age of everything that is seeded.
const AGE_DAYS: i64 = 60;
const ENTRIES: i64 = 10;
const BYTES: i64 = 1000;

/// Has a clock in the past, so that seeded nodes are old.
pub(crate) struct ZooKeeper(shared_zookeeper::ZooKeeper);

impl ZooKeeper {
    pub(crate) fn start() -> ZooKeeper {
        ZooKeeper(shared_zookeeper::ZooKeeper::shared(Shift::days_ago(AGE_DAYS)).unwrap())
    }

    /// A server that can be restarted.
    pub(crate) fn start_private() -> ZooKeeper {
        ZooKeeper(shared_zookeeper::ZooKeeper::private(Shift::days_ago(AGE_DAYS)).unwrap())
    }

    pub(crate) fn restart_with_real_clock(&mut self) {
        self.0.restart(Shift::NONE).unwrap();
    }

    pub(crate) fn create_cluster(&self, chroot: &str) -> Cluster {
        let nodes = self.0.chroot(chroot);
        for node in ["/managed-ledgers", "/admin/partitioned-topics", "/namespace", "/schemas", "/loadbalance/brokers"]
        {
            nodes.put(node, b"").unwrap();
        }
        let (broker, metadata) = (MockBroker::bare().unwrap(), nodes.clone());
        broker.on_anything(move |request: &Request| answer_admin_call(&metadata, request));
        Cluster { nodes, broker, proxy: ZkProxy::start(self.0.server()).unwrap(), next_ledger: 1000 }
    }
}

fn managed_ledger(topic: &str) -> String {
    let (namespace, local) = topic.rsplit_once('/').unwrap();
    format!("{namespace}/persistent/{local}")
}

/// Accepts every call. A trim removes all ledgers but the last without checking cursors or retention.
fn answer_admin_call(nodes: &Nodes, request: &Request) -> ResponseTemplate {
    let path = request.url.path();
    if path.ends_with("/runtime") {
        return ok(json!({}));
    }
    if let Some(namespace) = path.strip_prefix("/admin/v2/namespaces/") {
        return ResponseTemplate::new(200).set_body_bytes(nodes.get(&format!("/admin/policies/{namespace}")).unwrap());
    }
    let ledgers = |list: &[u8]| managed_ledger_info(list).unwrap().ledgers;
    match topic_call(path) {
        Some((topic, "internal-info")) => {
            let listed = ledgers(&nodes.get(&topic_node(topic)).unwrap());
            ok(json!({ "ledgers": Vec::from_iter(listed.iter().map(|info| json!({ "ledgerId": info.id }))) }))
        }
        Some((_, "stats")) => no_clients(),
        Some((topic, "trim")) => {
            nodes
                .update(&topic_node(topic), |list| Some(formats::without_first(list, ledgers(list).len() - 1)))
                .unwrap();
            ResponseTemplate::new(204)
        }
        _ => ResponseTemplate::new(204),
    }
}

/// Topics are named `tenant/namespace/topic`.
pub(crate) struct Cluster {
    nodes: Nodes,
    broker: MockBroker,
    proxy: ZkProxy,
    next_ledger: i64,
}

impl Cluster {
    pub(crate) fn metadata_url(&self) -> String {
        self.nodes.url_through(self.proxy.address())
    }

    pub(crate) fn chroot(&self) -> &str {
        self.nodes.root()
    }

    pub(crate) fn admin_url(&self) -> String {
        self.broker.url()
    }

    pub(crate) fn config(&self) -> String {
        format!("[pulsar]\nmetadata = {:?}\nadmin = [{:?}]\n{ANY_SHARE}", self.metadata_url(), self.admin_url())
    }

    /// Creates a namespace with a retention of 7 days, unless `policies` specifies another.
    pub(crate) fn seed_namespace(&self, name: &str, mut policies: Value) {
        let week = json!({ "retentionTimeInMinutes": 7 * 24 * 60, "retentionSizeInMB": -1 });
        policies.as_object_mut().unwrap().entry("retention_policies").or_insert(week);
        policies["bundles"] = json!({ "boundaries": ["0x00000000", "0xffffffff"], "numBundles": 1 });
        self.put(&format!("/admin/policies/{name}"), policies.to_string().as_bytes());
    }

    /// Registers a topic with 2 partitions and returns their names.
    pub(crate) fn seed_partitioned_topic(&self, topic: &str) -> Vec<String> {
        self.put(&format!("/admin/partitioned-topics/{}", managed_ledger(topic)), br#"{"partitions":2}"#);
        (0..2).map(|index| format!("{topic}-partition-{index}")).collect()
    }

    /// Creates an unloaded topic without subscriptions and returns the id of its first ledger.
    pub(crate) fn seed_topic(&mut self, topic: &str, ledgers: i64) -> i64 {
        let first = self.next_ledger;
        self.next_ledger += ledgers;
        let mut list = Proto::default();
        for id in first..self.next_ledger {
            let info = Proto::default().int(1, id);
            let is_last = id + 1 == self.next_ledger;
            let info = if is_last { info.int(4, 0) } else { info.int(2, ENTRIES).int(3, BYTES).int(4, seeded_ms()) };
            list = list.bytes(1, &info.0);
            self.seed_ledger(topic, id);
        }
        self.put(&topic_node(topic), &list.0);
        first
    }

    fn seed_ledger(&self, topic: &str, id: i64) {
        let owner = managed_ledger(topic);
        let custom = [("application", "pulsar"), ("component", "managed-ledger"), ("pulsar/managed-ledger", &owner)];
        let metadata = formats::ledger(LedgerState::Closed(ENTRIES, BYTES), &["bookie:3181".to_owned()], None, &custom);
        self.put(&ledger_path(id), &metadata);
    }

    /// Opens a ledger, as loading its topic does.
    pub(crate) fn open_ledger(&self, id: i64) {
        self.put(&ledger_path(id), &formats::ledger(LedgerState::Open, &["bookie:3181".to_owned()], None, &[]));
    }

    /// Creates a ledger that belongs to `topic` but is not listed by it. Ids must count up from 0.
    pub(crate) fn seed_orphan(&self, topic: &str, id: i64) {
        // BookKeeper changes the children of this node twice for each id that it allocates.
        for change in 0..2 {
            self.put(&format!("/ledgers/idgen/ID-{id}-{change}"), b"");
        }
        self.seed_ledger(topic, id);
    }

    /// Sets the last acknowledged entry of the subscription `billing`.
    pub(crate) fn set_cursor(&self, topic: &str, ledger: i64, entry: i64) {
        self.set_named_cursor(topic, "billing", ledger, entry);
    }

    pub(crate) fn set_named_cursor(&self, topic: &str, name: &str, ledger: i64, entry: i64) {
        let cursor = Proto::default().int(1, -1).int(2, ledger).int(3, entry).int(6, seeded_ms());
        self.put(&format!("{}/{name}", topic_node(topic)), &cursor.0);
    }

    /// Writes a recent node. The age of an orphan counts from the newest time in ZooKeeper.
    pub(crate) fn register_broker(&self) {
        self.put("/loadbalance/brokers/mock", json!({ "webServiceUrl": self.admin_url() }).to_string().as_bytes());
    }

    pub(crate) fn put(&self, node: &str, value: &[u8]) {
        self.nodes.put(node, value).unwrap();
    }

    pub(crate) fn delete(&self, node: &str) {
        self.nodes.delete(node).unwrap();
    }

    pub(crate) fn get(&self, node: &str) -> Vec<u8> {
        self.nodes.get(node).unwrap()
    }

    /// Overrides the answer to the requests whose URL ends with `suffix`.
    pub(crate) fn answer(&self, suffix: &str, status: u16, body: Value) {
        self.broker.answer(suffix, status, body);
    }

    /// Rewrites a topic's node, as loading it does, when a request ends with `suffix` for the first time.
    pub(crate) fn preload_on(&self, suffix: &str, topic: &str) {
        let (nodes, node) = (self.nodes.clone(), topic_node(topic));
        let preload = move |request: &Request| {
            nodes.update(&node, |list| Some(list.to_vec())).unwrap();
            answer_admin_call(&nodes, request)
        };
        self.broker.intercept(url_ends_with(suffix), 1, preload);
    }

    /// Sets the `Date` header of every answer.
    pub(crate) fn set_date(&self, date: &'static str) {
        let nodes = self.nodes.clone();
        let dated = move |request: &Request| answer_admin_call(&nodes, request).insert_header("date", date);
        self.broker.intercept(url_ends_with(""), u64::MAX, dated);
    }

    /// The requested paths that contain `part`, in order.
    pub(crate) fn requests(&self, part: &str) -> Vec<String> {
        self.broker.paths(part)
    }

    /// The path of each metadata request since the last call.
    pub(crate) fn take_metadata_requests(&self) -> Vec<String> {
        let requests = self.proxy.record().requests();
        self.proxy.record().clear();
        requests.into_iter().flat_map(|request| request.paths).collect()
    }

    pub(crate) fn reject_next_trim(&self, topic: &str) {
        self.broker.fail(&format!("/persistent/{topic}/trim"), 403, 1);
    }

    pub(crate) fn ledger_count(&self, topic: &str) -> usize {
        managed_ledger_info(&self.get(&topic_node(topic))).unwrap().ledgers.len()
    }

    pub(crate) fn has_ledger(&self, id: i64) -> bool {
        self.nodes.find(&ledger_path(id)).unwrap().is_some()
    }

    /// Counts reads too: any call loads the topic, and the broker then applies its own retention.
    pub(crate) fn broker_calls(&self, topic: &str) -> usize {
        let prefix = format!("/admin/v2/persistent/{topic}");
        let is_about_topic =
            |path: &&String| path.strip_prefix(&prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        self.broker.paths(&prefix).iter().filter(is_about_topic).count()
    }

    /// The ledgers that appear in a ZooKeeper write from trimtab.
    pub(crate) fn written_ledgers(&self) -> BTreeSet<i64> {
        let nodes = self.proxy.record().writes().into_iter().flat_map(|write| write.paths);
        nodes.filter_map(|node| formats::ledger_of(node.strip_prefix(self.chroot())?)).collect()
    }
}

fn seeded_ms() -> i64 {
    now_ms() - AGE_DAYS * 86_400_000
}
