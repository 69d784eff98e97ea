//! Collects what a scan reads, and computes the difference between existing and referenced ledgers.
//!
//! Ledger IDs, references and owners are sorted in a temporary SQLite database, so its cache bounds memory use for any
//! cluster size. Only one entry per namespace and per unreadable ID range stays in memory.
//!
//! In the schema, `lonely` holds the unreferenced ledgers, `detail` their metadata, and `missing` the references to
//! ledgers that were not listed. `owner.hides` marks a cursor whose latest state is in a cursor ledger.

mod candidates;
mod difference;
mod existence;
mod report_only;

use std::collections::BTreeMap;

use rusqlite::{Connection, params};
use trimtab_events::{Evidence, LedgerContent, Marks, NamespaceState, ReferenceKind, SurveyReport, Unread};

use super::ledgers::{LONG_FROM, Layout};
use super::metadata::full_metadata;
use super::owner::{Ownership, identify_owner};
use super::reference_formats;
use super::timeline::{TimeBounds, Timeline};
use super::topology::Topology;
use crate::managed_ledger::{cursor_references, managed_ledger_info, topic_references};
use crate::zk::Stat;
use trimtab_target_api::{Class, Result, TargetError};

/// The most examples that the report keeps per finding.
const MAX_EXAMPLES: usize = 100;

fn db_error(e: rusqlite::Error) -> TargetError {
    let why = format!("{e}; check the free space in the temporary directory");
    TargetError::new(Class::Transient, "sorting BookKeeper metadata", why)
}

/// A namespace's part of the survey.
#[derive(Debug, Clone, Default)]
struct Shard {
    /// Set if the namespace has policies.
    state: Option<Evidence<NamespaceState>>,
    /// Why the namespace was not read completely.
    problem: Option<String>,
    /// A sign that another cluster has a namespace of this name.
    other_cluster: Option<String>,
    topics: u64,
}

/// A survey in progress.
pub(crate) struct Survey {
    db: Connection,
    root: String,
    pub(super) layout: Layout,
    topology: Topology,
    /// A sign that another cluster uses the BookKeeper.
    other_cluster: Option<String>,
    shards: BTreeMap<String, Shard>,
    /// Why the whole survey is invalid.
    broken: Option<String>,
    /// Why even the list of ledgers is invalid.
    listing_invalid: Option<String>,
    /// Why the set of namespaces with policies is unknown.
    policies_unknown: Option<String>,
    allocated: Evidence<i64>,
    highest_referenced: Option<i64>,
    unread: Vec<Unread>,
    timeline: Timeline,
    order: TimeBounds,
    pub(super) report: SurveyReport,
    /// The size of the existing ledgers that topics list. Other references have no size.
    pub(super) referenced_bytes: u64,
}

impl Survey {
    /// Creates an empty survey that ignores timestamps after `now_ms`.
    pub(crate) fn new(root: &str, topology: Topology, now_ms: i64) -> Result<Survey> {
        // An empty name opens a temporary database, which spills to disk and is removed when it is closed.
        let db = Connection::open("").map_err(db_error)?;
        db.execute_batch(
            "PRAGMA journal_mode=OFF; PRAGMA synchronous=OFF; PRAGMA cache_size=-4096; PRAGMA temp_store=FILE;
             CREATE TABLE ledger(id INTEGER);
             CREATE TABLE owner(row INTEGER PRIMARY KEY, path TEXT, version INTEGER, created INTEGER, modified INTEGER,
                 modified_ms INTEGER, hides INTEGER, created_ms INTEGER, first_listed INTEGER, last_listed INTEGER);
             CREATE TABLE reference(id INTEGER, kind INTEGER, owner INTEGER, bytes INTEGER);
             CREATE TABLE lonely(id INTEGER PRIMARY KEY, offloaded_by INTEGER);
             CREATE TABLE missing(path TEXT, id INTEGER, kind INTEGER, known INTEGER);
             CREATE TABLE detail(id INTEGER, value BLOB, version INTEGER, created INTEGER, modified INTEGER, created_ms INTEGER,
                 modified_ms INTEGER, why TEXT);
             BEGIN;",
        )
        .map_err(db_error)?;
        Ok(Survey {
            db,
            root: root.to_owned(),
            layout: Layout::default(),
            topology,
            other_cluster: None,
            shards: BTreeMap::new(),
            broken: None,
            listing_invalid: None,
            policies_unknown: None,
            allocated: Evidence::not_read(),
            highest_referenced: None,
            unread: Vec::new(),
            timeline: Timeline::new(now_ms),
            order: TimeBounds::default(),
            report: SurveyReport::default(),
            referenced_bytes: 0,
        })
    }

    /// The path of a ledger's node in the current layout.
    pub(crate) fn path_of(&self, id: i64) -> String {
        self.layout.path(&self.root, id)
    }

    /// Sets the first unallocated ledger ID. It must have been read before the ledgers and references.
    pub(crate) fn set_allocated(&mut self, allocated: Evidence<i64>) {
        self.allocated = allocated;
    }

    /// Invalidates the whole survey, so that no ledger is deleted. The first reason is reported.
    pub(crate) fn invalidate(&mut self, why: impl ToString) {
        self.broken.get_or_insert(why.to_string());
    }

    /// As `invalidate`, if the list of ledgers cannot be trusted either.
    pub(crate) fn invalidate_listing(&mut self, why: impl ToString) {
        self.listing_invalid.get_or_insert(why.to_string());
        self.invalidate(why);
    }

    pub(crate) fn record_times(&mut self, stat: &Stat) {
        self.record_store_times(stat, !self.topology.separate_bookkeeper);
    }

    /// As `record_times`, for a node of the configuration store.
    pub(crate) fn record_policy_times(&mut self, stat: &Stat) {
        self.record_store_times(stat, !self.topology.separate_bookkeeper && !self.topology.separate_configuration);
    }

    fn record_store_times(&mut self, stat: &Stat, in_ledger_store: bool) {
        for (zxid, ms) in [(stat.created_zxid, stat.created_ms), (stat.modified_zxid, stat.modified_ms)] {
            // Zxids of two stores have no order. Sorted last, the node advances the clock and precedes no ledger.
            self.timeline.record(if in_ledger_store { zxid } else { i64::MAX }, ms);
        }
    }

    // ---- ledgers

    /// Records ledgers that exist.
    pub(crate) fn record_ledgers(&mut self, ids: &[i64]) -> Result<()> {
        let mut insert = self.db.prepare_cached("INSERT INTO ledger VALUES(?)").map_err(db_error)?;
        for id in ids {
            insert.execute(params![id]).map_err(db_error)?;
        }
        self.report.ledgers += ids.len() as u64;
        Ok(())
    }

    /// Records a range of IDs that could not be listed.
    pub(crate) fn record_unread(&mut self, unread: Unread) {
        self.unread.push(unread);
    }

    /// Records an unexpected node below the ledger root, including a ledger at a path of another layout.
    pub(crate) fn record_stray(&mut self, path: &str) {
        self.report.strays += 1;
        if self.report.stray_examples.len() < MAX_EXAMPLES {
            self.report.stray_examples.push(path.to_owned());
        }
    }

    // ---- references

    fn shard(&mut self, name: &str) -> &mut Shard {
        self.shards.entry(name.to_owned()).or_default()
    }

    /// Marks a namespace as not completely read. The first reason is reported.
    pub(crate) fn mark_incomplete(&mut self, shard: &str, why: impl ToString) {
        self.shard(shard).problem.get_or_insert(why.to_string());
    }

    /// Records the state of a namespace's policies.
    pub(crate) fn record_namespace(&mut self, shard: &str, state: Evidence<NamespaceState>) {
        self.shard(shard).state = Some(state);
    }

    /// Records that the namespaces with policies could not all be listed.
    pub(crate) fn mark_policies_unknown(&mut self, why: impl ToString) {
        self.policies_unknown.get_or_insert(why.to_string());
    }

    fn insert_owner(&mut self, path: &str, stat: &Stat, in_cursor_ledger: bool, listed: &[(i64, bool)]) -> Result<i64> {
        self.record_times(stat);
        let mut insert =
            self.db.prepare_cached("INSERT INTO owner VALUES(NULL, ?, ?, ?, ?, ?, ?, ?, ?, ?)").map_err(db_error)?;
        let Stat { version, created_zxid: created, modified_zxid: modified, created_ms, modified_ms, .. } = stat;
        let ids = || listed.iter().map(|(id, _)| *id);
        let (first, last) = (ids().min(), ids().max());
        let row = params![path, version, created, modified, modified_ms, in_cursor_ledger, created_ms, first, last];
        insert.insert(row).map_err(db_error)
    }

    fn record_reference(&mut self, id: i64, kind: ReferenceKind, owner: i64, bytes: Option<i64>) -> Result<()> {
        self.highest_referenced = self.highest_referenced.max(Some(id));
        *self.report.references.entry(kind.name().to_owned()).or_default() += 1;
        let mut insert = self.db.prepare_cached("INSERT INTO reference VALUES(?, ?, ?, ?)").map_err(db_error)?;
        insert.execute(params![id, kind_to_number(kind), owner, bytes]).map_err(db_error)?;
        Ok(())
    }

    /// Records a topic's references. An undecodable value makes its namespace incomplete.
    pub(crate) fn record_topic(&mut self, shard: &str, path: &str, value: &[u8], stat: &Stat) -> Result<()> {
        let listed = topic_references(value);
        let owner = self.insert_owner(path, stat, false, listed.as_deref().unwrap_or_default())?;
        // Topics named as before Pulsar 2.0 belong to a namespace with a different name.
        let legacy = !path[..path.rfind('/').unwrap_or(0)].ends_with(&format!("{shard}/persistent"));
        self.shard(shard).topics += u64::from(!legacy);
        self.report.topics += 1;
        match listed {
            // A topic's node is created empty and gets its value with the first ledger list.
            Ok(_) if value.is_empty() && stat.version > 0 => {
                self.mark_incomplete(shard, format!("{path} was modified but is empty"));
            }
            Ok(listed) => {
                let mut sizes =
                    managed_ledger_info(value).into_iter().flat_map(|list| list.ledgers).map(|one| one.bytes);
                for (id, tiered) in listed {
                    let kind = if tiered { ReferenceKind::Tiered } else { ReferenceKind::Topic };
                    self.record_reference(id, kind, owner, sizes.next().flatten().filter(|_| !tiered))?;
                }
            }
            Err(e) => self.mark_incomplete(shard, format!("cannot decode {path}: {e}")),
        }
        Ok(())
    }

    /// Records a cursor's references. An undecodable value makes its namespace incomplete.
    pub(crate) fn record_cursor(&mut self, shard: &str, path: &str, value: &[u8], stat: &Stat) -> Result<()> {
        let found = match cursor_references(value) {
            Ok(found) => found,
            Err(e) => {
                self.insert_owner(path, stat, true, &[])?;
                self.mark_incomplete(shard, format!("cannot decode {path}: {e}"));
                return Ok(());
            }
        };
        let owner = self.insert_owner(path, stat, found.positions.is_some(), &[])?;
        let all = (found.positions.iter().map(|id| (id, ReferenceKind::Cursor)))
            .chain(found.compacted.iter().map(|id| (id, ReferenceKind::Compacted)))
            .chain(found.buckets.iter().map(|id| (id, ReferenceKind::DelayedBucket)));
        for (id, kind) in all {
            self.record_reference(*id, kind, owner, None)?;
        }
        Ok(())
    }

    /// Records a schema's references. An undecodable value makes its namespace incomplete.
    pub(crate) fn record_schema(&mut self, shard: &str, path: &str, value: &[u8], stat: &Stat) -> Result<()> {
        let owner = self.insert_owner(path, stat, false, &[])?;
        match reference_formats::schema_locator(value) {
            Ok(ids) => ids.into_iter().try_for_each(|id| self.record_reference(id, ReferenceKind::Schema, owner, None)),
            Err(e) => {
                self.mark_incomplete(shard, format!("cannot decode {path}: {e}"));
                Ok(())
            }
        }
    }

    /// Records the references of a DistributedLog or Hedwig node.
    pub(crate) fn record_external(&mut self, kind: ReferenceKind, path: &str, ids: &[i64], stat: &Stat) -> Result<()> {
        let owner = self.insert_owner(path, stat, false, &[])?;
        ids.iter().try_for_each(|id| self.record_reference(*id, kind, owner, None))
    }
}

/// The Pulsar owner in a ledger's raw metadata, if it has one.
pub(super) fn decode_owner(value: &[u8]) -> Option<Ownership> {
    full_metadata(value).ok().and_then(|ledger| identify_owner(&ledger).ok())
}

/// Decodes a ledger's content and owner. `why` is the error of a failed read.
fn decode_ledger(value: &[u8], why: Option<String>) -> (Evidence<LedgerContent>, Marks, Option<Ownership>) {
    let unknown = |why: String| (Evidence::Unknown(why.clone()), Marks::Unknown { why }, None);
    let ledger = match (why, full_metadata(value)) {
        (Some(why), _) => return unknown(why),
        (None, Err(e)) => return unknown(e.to_string()),
        (None, Ok(ledger)) => ledger,
    };
    match identify_owner(&ledger) {
        Ok(owned) => (Evidence::Present(ledger.content), Marks::Pulsar(owned.owner.clone()), Some(owned)),
        Err(marks) => (Evidence::Present(ledger.content), marks, None),
    }
}

/// The first two segments of a managed ledger name. This is the unit that is read completely or not at all.
pub(crate) fn shard_of(managed_ledger: &str) -> String {
    let end = managed_ledger.match_indices('/').nth(1).map_or(managed_ledger.len(), |(at, _)| at);
    managed_ledger[..end].to_owned()
}

fn kind_to_number(kind: ReferenceKind) -> u8 {
    ReferenceKind::ALL.iter().position(|known| *known == kind).and_then(|at| u8::try_from(at).ok()).unwrap_or(0)
}

fn number_to_kind(number: u8) -> ReferenceKind {
    ReferenceKind::ALL.get(usize::from(number)).copied().unwrap_or(ReferenceKind::Topic)
}
