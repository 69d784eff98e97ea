//! Builds the metadata of a small synthetic cluster.

use trimtab_events::Decision;
use trimtab_targets::bookkeeper::Topology;
use trimtab_tests::formats::{self, LedgerState, ledger_path};

use super::fake::{FakeTree, NOW_MS, Nodes, ScanResult, scan_live_with, scan_snapshot_file_with};

pub(crate) const DAY_MS: i64 = 86_400_000;

/// A synthetic cluster. Initially it has the namespace `t/n` and 100,000 allocated ids, and every node is 30 days old.
#[derive(Debug, Clone)]
pub(crate) struct World {
    pub(crate) nodes: Nodes,
}

impl World {
    pub(crate) fn new() -> World {
        let mut world = World { nodes: Nodes::default() };
        for path in [
            "/",
            "/ledgers",
            "/ledgers/available",
            "/ledgers/idgen",
            "/managed-ledgers",
            "/managed-ledgers/t",
            "/schemas",
            "/admin",
            "/admin/policies",
            "/pulsar",
            "/loadbalance",
            "/loadbalance/brokers",
        ] {
            world.nodes.put(path, b"");
        }
        // No transaction created the root node.
        world.nodes.0.get_mut("/").unwrap().created_zxid = 0;
        world.set_allocated_ids(100_000);
        world.namespace("t/n");
        world
    }

    pub(crate) fn set_allocated_ids(&mut self, ids: i32) {
        self.nodes.0.get_mut("/ledgers/idgen").unwrap().children_version = ids * 2;
    }

    /// Creates a node and its ancestors.
    pub(crate) fn node(&mut self, path: &str, value: &[u8]) {
        for (at, _) in path.match_indices('/').skip(1) {
            if !self.nodes.0.contains_key(&path[..at]) {
                self.nodes.put(&path[..at], b"");
            }
        }
        self.nodes.put(path, value);
    }

    pub(crate) fn namespace(&mut self, name: &str) {
        self.node(&format!("/admin/policies/{name}"), b"{}");
        self.node(&format!("/managed-ledgers/{name}/persistent"), b"");
    }

    /// A topic by its path below `/managed-ledgers/`.
    pub(crate) fn topic(&mut self, managed_ledger: &str, ledgers: &[i64]) {
        self.node(&format!("/managed-ledgers/{managed_ledger}"), &formats::managed_ledger(ledgers));
    }

    pub(crate) fn cursor(&mut self, managed_ledger: &str, name: &str, value: &[u8]) {
        self.node(&format!("/managed-ledgers/{managed_ledger}/{name}"), value);
    }

    pub(crate) fn schema(&mut self, id: &str, ledgers: &[i64]) {
        self.node(&format!("/schemas/{id}"), &formats::schema(ledgers));
    }

    /// Adds a ledger with this custom metadata.
    pub(crate) fn ledger_with_metadata(&mut self, id: i64, stage: LedgerState, custom_metadata: &[(&str, &str)]) {
        let value = formats::ledger(stage, &["bookie:3181".to_owned()], None, custom_metadata);
        self.node(&ledger_path(id), &value);
    }

    /// A closed ledger of a topic.
    pub(crate) fn ledger(&mut self, id: i64, managed_ledger: &str) {
        self.ledger_in_stage(id, managed_ledger, LedgerState::Closed(10, 1000));
    }

    pub(crate) fn ledger_in_stage(&mut self, id: i64, managed_ledger: &str, stage: LedgerState) {
        let custom_metadata =
            [("application", "pulsar"), ("component", "managed-ledger"), ("pulsar/managed-ledger", managed_ledger)];
        self.ledger_with_metadata(id, stage, &custom_metadata);
    }

    /// Sets a ledger's creation and modification times.
    pub(crate) fn set_ledger_time(&mut self, id: i64, ms: i64) {
        let node = self.nodes.0.get_mut(&ledger_path(id)).unwrap();
        (node.created_ms, node.modified_ms) = (ms, ms);
    }

    /// The nodes, plus a recent broker registration that sets ZooKeeper's current time.
    pub(crate) fn finished(&self) -> Nodes {
        let mut nodes = self.nodes.clone();
        nodes.put("/loadbalance/brokers/b:8080", b"{}");
        let clock = nodes.0.get_mut("/loadbalance/brokers/b:8080").unwrap();
        (clock.created_ms, clock.modified_ms) = (NOW_MS - 60_000, NOW_MS - 60_000);
        nodes
    }

    pub(crate) fn tree(&self) -> FakeTree {
        FakeTree::new(&self.finished())
    }

    /// Scans both live and from a snapshot, and asserts that the results agree.
    pub(crate) fn scan(&self) -> ScanResult {
        self.scan_with(Topology::default())
    }

    pub(crate) fn scan_with(&self, topology: Topology) -> ScanResult {
        let nodes = self.finished();
        let live = scan_live_with(&FakeTree::new(&nodes), topology).unwrap();
        let snapshot = scan_snapshot_file_with(nodes.file().path(), topology).unwrap();
        let rules = |result: &ScanResult| {
            let rule = |(id, d): (&i64, &Decision)| (*id, d.verdict, d.reasons[0].rule.clone());
            result.decisions.iter().map(rule).collect::<Vec<_>>()
        };
        assert_eq!(rules(&live), rules(&snapshot));
        let without_reasons = |result: &ScanResult| {
            let mut report = result.report.clone();
            report.incomplete.values_mut().for_each(String::clear);
            report.unread.iter_mut().for_each(|unread| unread.why.clear());
            report.broken = report.broken.map(|_| String::new());
            report
        };
        assert_eq!(without_reasons(&live), without_reasons(&snapshot));
        live
    }
}
