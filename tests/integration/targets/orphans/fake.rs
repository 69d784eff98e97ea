//! An in-memory ZooKeeper tree that can fail or return wrong data, and the decisions that a scan of it yields.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use base64::Engine;
use futures::future::{BoxFuture, FutureExt};
use serde_json::{Value, json};
use trimtab_events::{Decision, Evidence, OrphanCandidate, ScanRef, Sighting, SurveyReport, Verdict};
use trimtab_policy::{Context, OrphanRules, Policy, PolicyConfig, check_orphan, decide_orphan};
use trimtab_targets::bookkeeper::{ExternalRoots, Listing, Topology, Tree, Valued, survey_snapshot_with, survey_with};
use trimtab_targets::{Class, Stat, TargetError};
use uuid::Uuid;

/// The time at which the captured tree is evaluated.
pub(crate) const NOW_MS: i64 = 1_795_986_124_974;
const DAY_MS: i64 = 86_400_000;
const BASE64: base64::engine::GeneralPurpose = base64::engine::general_purpose::STANDARD;

/// A ZooKeeper node.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Node {
    pub(crate) value: Vec<u8>,
    pub(crate) created_zxid: i64,
    pub(crate) modified_zxid: i64,
    pub(crate) created_ms: i64,
    pub(crate) modified_ms: i64,
    pub(crate) version: i32,
    pub(crate) children_version: i32,
}

/// Nodes by path. Child counts are derived from the paths.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Nodes(pub(crate) BTreeMap<String, Node>);

impl Nodes {
    /// The captured tree.
    pub(crate) fn captured() -> Nodes {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("data/pulsar/metadata-small.jsonl.gz");
        let mut text = String::new();
        flate2::read::GzDecoder::new(std::fs::File::open(path).unwrap()).read_to_string(&mut text).unwrap();
        let node = |line: &str| {
            let line: Value = serde_json::from_str(line).unwrap();
            let of = |name: &str| line[name].as_i64().unwrap();
            let node = Node {
                value: BASE64.decode(line["data"].as_str().unwrap()).unwrap(),
                created_zxid: of("czxid"),
                modified_zxid: of("mzxid"),
                created_ms: of("ctime"),
                modified_ms: of("mtime"),
                version: i32::try_from(of("version")).unwrap(),
                children_version: i32::try_from(of("cversion")).unwrap(),
            };
            (line["path"].as_str().unwrap().to_owned(), node)
        };
        Nodes(text.lines().map(node).collect())
    }

    /// A subset of the captured tree: a few namespaces that cover every kind of reference, their ledgers, and all
    /// unreferenced ledgers.
    pub(crate) fn captured_subset() -> Nodes {
        let mut nodes = Nodes::captured();
        let wanted = [
            "acme/week",
            "acme/none",
            "acme/compact",
            "acme/delayed",
            "acme/schema",
            "acme/crash",
            "acme/orphans",
            "acme/halfgone",
            "acme/live",
            "acme/misc2",
            "oldprop/lab",
            "pulsar/system",
        ];
        let roots = ["/managed-ledgers/", "/schemas/", "/admin/policies/"];
        let dropped = |path: &String| {
            let relative = roots.iter().find_map(|root| path.strip_prefix(root))?;
            let shard = relative.split('/').take(2).collect::<Vec<_>>().join("/");
            (shard.contains('/') && !wanted.contains(&shard.as_str())).then_some(())
        };
        let before = scan_live(&FakeTree::new(&nodes)).unwrap();
        nodes.0.retain(|path, _| dropped(path).is_none());
        nodes.0.retain(|path, _| {
            !["/admin/local-policies/", "/loadbalance/bundle-data/"].iter().any(|r| path.starts_with(r))
        });
        // Remove the ledgers that only the dropped namespaces referenced.
        let after = scan_live(&FakeTree::new(&nodes)).unwrap();
        for id in after.candidates.keys().filter(|id| !before.candidates.contains_key(id)) {
            nodes.remove(&format!("/ledgers/00/0000/L{id:04}"));
        }
        nodes
    }

    /// The names of a node's children, in order.
    pub(crate) fn children(&self, path: &str) -> Vec<String> {
        let above = if path == "/" { "/".to_owned() } else { format!("{path}/") };
        let below = self.0.range(above.clone()..).take_while(|(path, _)| path.starts_with(&above));
        below
            .filter_map(|(path, _)| {
                let name = &path[above.len()..];
                (!name.is_empty() && !name.contains('/')).then(|| name.to_owned())
            })
            .collect()
    }

    pub(crate) fn stat(&self, path: &str) -> Option<Stat> {
        let node = self.0.get(path)?;
        let children = self.children(path).len();
        // A synthetic node has 1 change per child.
        let children_version = node.children_version.max(i32::try_from(children).unwrap());
        Some(Stat {
            created_zxid: node.created_zxid,
            modified_zxid: node.modified_zxid,
            created_ms: node.created_ms,
            modified_ms: node.modified_ms,
            version: node.version,
            children_version,
            children_zxid: i64::from(children_version),
            children: children as u64,
            ephemeral: false,
        })
    }

    /// The form that [`FakeTree`] reads.
    pub(crate) fn shared(&self) -> Shared {
        let node = |(path, node): (&String, &Node)| {
            (path.clone(), (node.clone(), self.stat(path).unwrap(), self.children(path)))
        };
        Arc::new(self.0.iter().map(node).collect())
    }

    /// Creates a node or replaces its value.
    pub(crate) fn put(&mut self, path: &str, value: &[u8]) {
        let newest = self.0.values().map(|node| node.modified_zxid).max().unwrap_or(0) + 1;
        let old = NOW_MS - 30 * DAY_MS;
        let node = self.0.entry(path.to_owned()).or_insert(Node {
            value: Vec::new(),
            created_zxid: newest,
            modified_zxid: newest,
            created_ms: old,
            modified_ms: old,
            version: 0,
            children_version: 0,
        });
        node.value = value.to_vec();
        node.version = i32::from(!value.is_empty());
    }

    /// Removes a node and its descendants.
    pub(crate) fn remove(&mut self, path: &str) {
        let below = format!("{path}/");
        self.0.retain(|known, _| known != path && !known.starts_with(&below));
    }

    /// Writes the nodes to a snapshot file.
    pub(crate) fn file(&self) -> tempfile::NamedTempFile {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        for (path, node) in &self.0 {
            let own = u64::from(path == "/");
            let line = json!({
                "path": path, "data": BASE64.encode(&node.value), "czxid": node.created_zxid, "mzxid": node.modified_zxid,
                "ctime": node.created_ms, "mtime": node.modified_ms, "version": node.version,
                "cversion": node.children_version, "ephemeralOwner": 0, "numChildren": self.children(path).len() as u64 + own,
            });
            writeln!(file, "{line}").unwrap();
        }
        file.flush().unwrap();
        file
    }
}

/// How a call goes wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The call fails once.
    Fails,
    /// The call fails, and so does every later call for the same node.
    FailsPermanently,
    /// The server denies access to the node, and every later call for it fails.
    Refused,
    /// The server reports that the node does not exist.
    Gone,
    /// The value is empty.
    Empty,
    /// The value is cut in half.
    Cut,
    /// The value is corrupted.
    Garbage,
    /// A listing is empty, or a stat reports no children.
    NoChildren,
    /// Half of the children, and a count that agrees.
    HalfOfChildren,
    /// The session is replaced by one on a lagging server, which does not have the node.
    LaggingSession,
}

impl Fault {
    pub(crate) const ALL: [Fault; 10] = [
        Fault::Fails,
        Fault::FailsPermanently,
        Fault::Refused,
        Fault::Gone,
        Fault::Empty,
        Fault::Cut,
        Fault::Garbage,
        Fault::NoChildren,
        Fault::HalfOfChildren,
        Fault::LaggingSession,
    ];
}

/// Nodes with the names of their children.
pub(crate) type Shared = Arc<BTreeMap<String, (Node, Stat, Vec<String>)>>;

/// A tree that counts calls and injects faults at chosen ones.
pub(crate) struct FakeTree {
    nodes: Shared,
    faults: BTreeMap<u64, Fault>,
    calls: AtomicU64,
    generation: AtomicU64,
    /// The paths for which every call fails.
    broken: Mutex<BTreeSet<String>>,
    /// The number of faults that were injected.
    pub(crate) injected: AtomicU64,
    pub(crate) log: Mutex<Vec<String>>,
}

impl FakeTree {
    pub(crate) fn new(nodes: &Nodes) -> FakeTree {
        FakeTree::of(nodes.shared())
    }

    pub(crate) fn of(nodes: Shared) -> FakeTree {
        FakeTree {
            nodes,
            faults: BTreeMap::new(),
            calls: AtomicU64::new(0),
            generation: AtomicU64::new(0),
            broken: Mutex::default(),
            injected: AtomicU64::new(0),
            log: Mutex::default(),
        }
    }

    pub(crate) fn with_fault(nodes: Shared, at: u64, fault: Fault) -> FakeTree {
        FakeTree::with_faults(nodes, BTreeMap::from([(at, fault)]))
    }

    pub(crate) fn with_faults(nodes: Shared, faults: BTreeMap<u64, Fault>) -> FakeTree {
        FakeTree { faults, ..FakeTree::of(nodes) }
    }

    pub(crate) fn shared(&self) -> Shared {
        self.nodes.clone()
    }

    fn call(&self, what: &str, path: &str) -> Result<Option<Fault>, TargetError> {
        let call = self.calls.fetch_add(1, Ordering::Relaxed);
        self.log.lock().unwrap().push(format!("{what} {path}"));
        let error = |class| Err(TargetError::new(class, format!("{what} {path}"), "injected"));
        if self.broken.lock().unwrap().contains(path) {
            return error(Class::Transient);
        }
        let Some(fault) = self.faults.get(&call).copied() else { return Ok(None) };
        self.injected.fetch_add(1, Ordering::Relaxed);
        match fault {
            Fault::Fails => error(Class::Transient),
            Fault::FailsPermanently | Fault::Refused => {
                self.broken.lock().unwrap().insert(path.to_owned());
                error(if fault == Fault::Refused { Class::Refused } else { Class::Transient })
            }
            Fault::LaggingSession => {
                self.generation.fetch_add(1, Ordering::Relaxed);
                Ok(Some(Fault::Gone))
            }
            fault => Ok(Some(fault)),
        }
    }
}

impl Tree for FakeTree {
    fn get<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Valued>, TargetError>> {
        async move {
            let fault = self.call("get", path)?;
            let Some((node, mut stat, _)) = self.nodes.get(path).cloned() else { return Ok(None) };
            let mut value = node.value;
            match fault {
                Some(Fault::Gone) => return Ok(None),
                Some(Fault::Empty) => value.clear(),
                Some(Fault::Cut) => value.truncate(value.len() / 2),
                Some(Fault::Garbage) => value.iter_mut().for_each(|byte| *byte ^= 0x55),
                Some(Fault::NoChildren) => stat.children = 0,
                _ => {}
            }
            Ok(Some((value, stat)))
        }
        .boxed()
    }

    fn children<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Listing>, TargetError>> {
        async move {
            let fault = self.call("children", path)?;
            let Some((_, mut stat, mut names)) = self.nodes.get(path).cloned() else { return Ok(None) };
            match fault {
                Some(Fault::Gone) => return Ok(None),
                Some(Fault::NoChildren | Fault::Empty) => names.clear(),
                Some(Fault::HalfOfChildren | Fault::Cut) => names.truncate(names.len() / 2),
                _ => {}
            }
            stat.children = names.len() as u64;
            Ok(Some((names, stat)))
        }
        .boxed()
    }

    fn stat<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Stat>, TargetError>> {
        async move {
            let fault = self.call("stat", path)?;
            let stat = self.nodes.get(path).map(|(_, stat, _)| *stat);
            Ok(match fault {
                Some(Fault::Gone) => None,
                Some(Fault::NoChildren) => stat.map(|stat| Stat { children: 0, ..stat }),
                _ => stat,
            })
        }
        .boxed()
    }

    fn sync(&self) -> BoxFuture<'_, Result<(), TargetError>> {
        async move { self.call("sync", "/").map(drop) }.boxed()
    }

    fn generation(&self) -> u64 {
        self.generation.load(Ordering::Relaxed)
    }

    fn window(&self) -> usize {
        // Sequential calls make the n-th call the same in every run.
        1
    }

    fn operations(&self) -> u64 {
        self.calls.load(Ordering::Relaxed)
    }
}

/// The result of a scan, with the decisions that follow if an earlier scan observed the same.
#[derive(Debug)]
pub(crate) struct ScanResult {
    pub(crate) candidates: BTreeMap<i64, OrphanCandidate>,
    pub(crate) decisions: BTreeMap<i64, Decision>,
    pub(crate) report: SurveyReport,
}

impl ScanResult {
    /// Ledgers that would be deleted.
    pub(crate) fn orphans(&self) -> BTreeSet<i64> {
        let delete = |(id, decision): (&i64, &Decision)| (decision.verdict == Verdict::DeleteOrphan).then_some(*id);
        self.decisions.iter().filter_map(delete).collect()
    }

    /// The ledgers whose first reason is this rule.
    pub(crate) fn by_rule(&self, rule: &str) -> Vec<i64> {
        self.decisions.iter().filter(|(_, d)| d.reasons[0].rule == rule).map(|(id, _)| *id).collect()
    }
}

pub(crate) fn rules() -> OrphanRules {
    OrphanRules { absent_topics: true, ..OrphanRules::default() }
}

/// Built once, because that compiles its patterns.
pub(crate) fn policy() -> &'static Policy {
    static POLICY: OnceLock<Policy> = OnceLock::new();
    POLICY.get_or_init(|| Policy::new(PolicyConfig { orphans: rules(), ..PolicyConfig::default() }, "test").unwrap())
}

pub(crate) fn context() -> Context<'static> {
    Context { scan: ScanRef { id: Uuid::from_u128(2), fence: 0 }, target: "pulsar", now_ms: NOW_MS }
}

/// Adds an identical observation from 2 days ago.
pub(crate) fn add_earlier_observation(candidate: &mut OrphanCandidate) {
    let sighting = Sighting { scan: Uuid::from_u128(1), at_ms: NOW_MS - 2 * DAY_MS, seen: candidate.seen };
    candidate.sightings = vec![sighting];
}

fn decide_all(surveyed: trimtab_targets::bookkeeper::Surveyed) -> ScanResult {
    let (policy, context) = (policy(), context());
    let mut result =
        ScanResult { candidates: BTreeMap::new(), decisions: BTreeMap::new(), report: SurveyReport::default() };
    result.report = surveyed
        .candidates(&mut |mut candidate| {
            add_earlier_observation(&mut candidate);
            let decision = decide_orphan(&candidate, policy, &context);
            if decision.verdict == Verdict::DeleteOrphan {
                check_orphan(&decision, &candidate, &rules(), NOW_MS).unwrap();
            }
            assert!(candidate.references != Evidence::Present(Vec::new()));
            let id = candidate.ledger;
            assert!(result.decisions.insert(id, decision).is_none(), "ledger {id} was reported twice");
            result.candidates.insert(id, candidate);
            true
        })
        .unwrap();
    result
}

pub(crate) fn scan_snapshot(nodes: &Nodes) -> Result<ScanResult, TargetError> {
    scan_snapshot_file(nodes.file().path())
}

pub(crate) fn scan_snapshot_file(path: &Path) -> Result<ScanResult, TargetError> {
    scan_snapshot_file_with(path, Topology::EXCLUSIVE)
}

pub(crate) fn scan_snapshot_file_with(path: &Path, topology: Topology) -> Result<ScanResult, TargetError> {
    survey_snapshot_with(path, "/ledgers", &ExternalRoots::default(), topology, NOW_MS, &AtomicU64::new(0))
        .map(decide_all)
}

pub(crate) fn captured_file() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("data/pulsar/metadata-small.jsonl.gz")
}

/// Declares exclusive use, because the captured tree has two registered clusters.
pub(crate) fn scan_live(tree: &FakeTree) -> Result<ScanResult, TargetError> {
    scan_live_with(tree, Topology::EXCLUSIVE)
}

/// Scans a tree through the live code path. The clock is paused, so retry delays take no time.
pub(crate) fn scan_live_with(tree: &FakeTree, topology: Topology) -> Result<ScanResult, TargetError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(survey_with(tree, "/ledgers", &ExternalRoots::default(), topology, NOW_MS)).map(decide_all)
}
