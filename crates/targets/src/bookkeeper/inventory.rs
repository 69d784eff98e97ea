//! Inventories of unreferenced ledgers, for a live cluster and for a snapshot of its whole metadata tree.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use trimtab_events::{Candidate, OrphanCandidate, Scope, ledger_of_subject};

use super::ledgers::layout_of;
use super::referrers::ExternalRoots;
use super::revalidate::read_candidate_with;
use super::scan::{Surveyed, survey_with};
use super::snapshot::survey_snapshot_with;
use super::topology::Topology;
use crate::snapshot::{Emit, Header, SnapshotFile, items};
use crate::stores::{Stores, cluster_identity};
use crate::zk::Zk;
use crate::{Inventory, Item, ReadsOf};
use trimtab_target_api::filter::FilterMatches;
use trimtab_target_api::pulsar::names::TopicName;
use trimtab_target_api::pulsar::scope::ScopeFilter;
use trimtab_target_api::{Class, Finding, Result, TargetError, ZK_RIGHTS};

/// Items per batch from the survey thread to the consumer.
const BATCH: usize = 64;
pub use trimtab_target_api::ALL_LEDGERS;

/// The locations of ledger metadata and of the nodes that reference ledgers.
#[derive(Debug, Clone)]
pub struct LedgerOptions {
    /// BookKeeper's ledger root in the metadata store.
    pub root: String,
    /// The roots of other systems that use the same BookKeeper.
    pub others: ExternalRoots,
}

impl Default for LedgerOptions {
    fn default() -> Self {
        LedgerOptions { root: "/ledgers".to_owned(), others: ExternalRoots::default() }
    }
}

/// The total of the latest survey. Concurrent scans can share it, because a survey ignores their scopes.
#[derive(Clone, Default)]
struct ReferencedBytes(Arc<Mutex<Option<u64>>>);

impl ReferencedBytes {
    fn record(&self, surveyed: &Surveyed) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(surveyed.survey.referenced_bytes);
    }

    fn get(&self) -> Option<u64> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The ledgers of a live cluster.
pub struct LedgerInventory {
    matches: FilterMatches,
    referenced: ReferencedBytes,
    pub(super) stores: Stores,
    /// The connections for revalidation and actions.
    pub(super) revalidation: Stores,
    pub(super) options: LedgerOptions,
    pub(super) topology: Topology,
}

impl LedgerInventory {
    /// Creates an inventory. `zk` serves scans. `revalidation` has its own sessions and serves revalidation and
    /// actions.
    pub fn new(zk: Zk, revalidation: Zk, options: LedgerOptions) -> LedgerInventory {
        LedgerInventory::with_stores(Stores::new(zk), Stores::new(revalidation), options)
    }

    /// As [`LedgerInventory::new`], with two sets of connections to the same stores.
    pub fn with_stores(stores: Stores, revalidation: Stores, options: LedgerOptions) -> LedgerInventory {
        let (matches, referenced) = Default::default();
        LedgerInventory { topology: Topology::of(&stores), stores, revalidation, options, matches, referenced }
    }

    /// Declares that no other Pulsar cluster uses the BookKeeper, whatever the metadata suggests.
    #[must_use]
    pub fn exclusive(mut self, exclusive: bool) -> Self {
        self.topology.exclusive = exclusive;
        self
    }

    pub(super) fn root(&self) -> &str {
        &self.options.root
    }
}

pub(super) fn now_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis());
    i64::try_from(now).unwrap_or(i64::MAX)
}

/// The scope only filters the candidates. A survey always reads the whole cluster.
fn in_scope(filter: Option<&ScopeFilter>, candidate: &OrphanCandidate) -> bool {
    let Some(filter) = filter else { return true };
    let name = candidate.owner().and_then(|owner| TopicName::of_subject(&owner.topic));
    trimtab_target_api::internal::includes_ledger(filter, &candidate.subject, name.as_ref())
}

fn scope_filter(scope: &Scope, matches: &FilterMatches) -> Result<Option<ScopeFilter>> {
    if scope.is_all() { Ok(None) } else { ScopeFilter::new(scope).map(|filter| Some(filter.recording(matches))) }
}

/// Sends the candidates of a survey to `emit`, followed by its report.
fn send_items(surveyed: Surveyed, filter: Option<&ScopeFilter>, emit: Emit<'_>) -> Result<()> {
    let report = surveyed.candidates(&mut |candidate| {
        !in_scope(filter, &candidate) || emit(Item::Candidate(Candidate::Orphan(Box::new(candidate))))
    })?;
    emit(Item::Surveyed(Box::new(report)));
    Ok(())
}

impl Inventory for LedgerInventory {
    fn matched_filters(&self, scope: &Scope) -> Vec<String> {
        self.matches.of(scope)
    }

    fn referenced_bytes(&self) -> Option<u64> {
        self.referenced.get()
    }

    fn identity(&self) -> BoxFuture<'_, Result<String>> {
        cluster_identity(self.revalidation.local()).boxed()
    }

    fn shards<'a>(&'a self, scope: &'a Scope) -> BoxFuture<'a, Result<Vec<String>>> {
        futures::future::ready(scope_filter(scope, &self.matches).map(|_| vec![ALL_LEDGERS.to_owned()])).boxed()
    }

    fn scan<'a>(&'a self, _shard: &'a str, scope: &'a Scope, _reads: ReadsOf<'a>) -> BoxStream<'a, Result<Item>> {
        let surveyed = async move {
            let filter = scope_filter(scope, &self.matches)?;
            let surveyed =
                survey_with(&self.stores, &self.options.root, &self.options.others, self.topology, now_ms()).await?;
            self.referenced.record(&surveyed);
            Ok::<_, TargetError>(items(BATCH, move |emit| send_items(surveyed, filter.as_ref(), emit)))
        };
        stream::once(surveyed).try_flatten().boxed()
    }

    fn observe<'a>(&'a self, subject: &'a str) -> BoxFuture<'a, Result<Option<Candidate>>> {
        async move {
            let id = parse_ledger_id(subject)?;
            let found =
                read_candidate_with(&self.revalidation, &self.options.root, id, self.topology, now_ms()).await?;
            Ok(found.map(|ledger| Candidate::Orphan(Box::new(ledger))))
        }
        .boxed()
    }

    fn operations(&self) -> u64 {
        self.stores.local().pace().started()
    }

    fn reachable(&self) -> BoxFuture<'_, Result<()>> {
        self.revalidation.reachable().boxed()
    }

    fn examine(&self) -> BoxFuture<'_, Vec<Finding>> {
        async move {
            let root = self.root();
            let name = format!("metadata, {root}");
            if let Err(e) = self.stores.check_migration().await {
                return vec![Finding::failed("metadata migration", &e, "use the store that the brokers use")];
            }
            let found = match self.stores.get(&format!("{root}/LAYOUT")).await {
                Ok(value) => value.map(|(value, _)| value),
                Err(e) => return vec![Finding::failed(name, &e, ZK_RIGHTS)],
            };
            if found.is_none() && !matches!(self.stores.stat(root).await, Ok(Some(_))) {
                let advice =
                    "set pulsar.ledgers_root to BookKeeper's ledger root, relative to the chroot of the address";
                return vec![Finding::bad(name, "the node does not exist", advice)];
            }
            vec![match layout_of(found.as_deref()) {
                Ok(_) => Finding::good(name, "the ledger layout is supported"),
                Err(why) => {
                    Finding::bad(name, why.to_string(), "trimtab cannot scan for unreferenced ledgers with this layout")
                }
            }]
        }
        .boxed()
    }
}

fn parse_ledger_id(subject: &str) -> Result<i64> {
    ledger_of_subject(subject).ok_or_else(|| {
        TargetError::new(Class::Invalid, format!("reading {subject:?}"), "invalid ledger name; expected ledger/ID")
    })
}

/// The ledgers in a snapshot of the whole metadata tree.
pub struct LedgerSnapshot {
    file: SnapshotFile,
    referenced: ReferencedBytes,
    options: LedgerOptions,
    topology: Topology,
    now_ms: i64,
}

impl LedgerSnapshot {
    /// Opens a snapshot and reads its header. Timestamps after `at_ms` are ignored. It defaults to the time of the
    /// snapshot, or else to the current time.
    ///
    /// # Errors
    /// If the file cannot be read, or its first line is not a node.
    pub fn open(path: &Path, options: LedgerOptions, at_ms: Option<i64>) -> Result<LedgerSnapshot> {
        let file = SnapshotFile::open(path)?;
        let now_ms = at_ms.or(file.header.taken_ms).unwrap_or_else(now_ms);
        Ok(LedgerSnapshot { file, options, topology: Topology::default(), now_ms, referenced: Default::default() })
    }

    /// Declares that no other Pulsar cluster uses the BookKeeper, whatever the metadata suggests.
    #[must_use]
    pub fn exclusive(mut self, exclusive: bool) -> Self {
        self.topology.exclusive = exclusive;
        self
    }

    /// The header from the file's first line.
    pub fn header(&self) -> &Header {
        &self.file.header
    }
}

impl Inventory for LedgerSnapshot {
    fn matched_filters(&self, scope: &Scope) -> Vec<String> {
        self.file.matches.of(scope)
    }

    fn referenced_bytes(&self) -> Option<u64> {
        self.referenced.get()
    }

    fn identity(&self) -> BoxFuture<'_, Result<String>> {
        futures::future::ready(Ok(self.file.identity())).boxed()
    }

    fn shards<'a>(&'a self, scope: &'a Scope) -> BoxFuture<'a, Result<Vec<String>>> {
        futures::future::ready(scope_filter(scope, &self.file.matches).map(|_| vec![ALL_LEDGERS.to_owned()])).boxed()
    }

    fn scan<'a>(&'a self, _shard: &'a str, scope: &'a Scope, _reads: ReadsOf<'a>) -> BoxStream<'a, Result<Item>> {
        let filter = match scope_filter(scope, &self.file.matches) {
            Ok(filter) => filter,
            Err(e) => return stream::once(futures::future::ready(Err(e))).boxed(),
        };
        let (SnapshotFile { path, lines, .. }, options, now_ms) =
            (self.file.clone(), self.options.clone(), self.now_ms);
        let (topology, referenced) = (self.topology, self.referenced.clone());
        items(BATCH, move |emit| {
            let surveyed = survey_snapshot_with(&path, &options.root, &options.others, topology, now_ms, &lines)?;
            referenced.record(&surveyed);
            send_items(surveyed, filter.as_ref(), emit)
        })
    }

    fn observe<'a>(&'a self, subject: &'a str) -> BoxFuture<'a, Result<Option<Candidate>>> {
        async move {
            parse_ledger_id(subject)?;
            let scope = Scope::default();
            let mut items = self.scan(ALL_LEDGERS, &scope, &|_| crate::Reads::default());
            while let Some(item) = items.next().await {
                match item? {
                    Item::Candidate(candidate) if candidate.subject() == subject => return Ok(Some(candidate)),
                    _ => {}
                }
            }
            Ok(None)
        }
        .boxed()
    }

    fn operations(&self) -> u64 {
        self.file.lines.load(Ordering::Relaxed)
    }
}
