//! A SQLite index of the audit log: the status of each action, the records of each resource, and whether the hash
//! chains are intact. The files in the state directory are read from the beginning at each start and then followed. The
//! index is a cache that lasts as long as the process.

mod follow;
mod ingest;
mod queries;
mod targets;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::body::Bytes;
use futures::FutureExt;
use parking_lot::Mutex;
use rusqlite::Connection;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::sync::broadcast;
use tokio_util::sync::CancellationToken;
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::Tail;
use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;

use ingest::TABLES;
use queries::read_outcomes;
pub(crate) use targets::TargetFilter;

/// The number of updates by which a subscriber may lag before it misses some.
const MAX_LAG: usize = 16;

/// The maximum number of actions in one update. A page would immediately drop any more.
const MAX_UPDATE_ACTIONS: usize = crate::PAGE_SIZE;

/// An action on one resource.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[schemars(rename = "ActView")]
pub(crate) struct Action {
    /// The row ID, which changes on restart.
    #[serde(skip)]
    pub(crate) id: i64,
    #[serde(skip)]
    pub(crate) target: String,
    /// False if the size is unknown. `bytes` is then 0, or `predicted_bytes` while the action is in progress.
    pub(crate) has_size: bool,
    /// When the action started, in milliseconds since the Unix epoch.
    pub(crate) begun_ms: i64,
    /// When its latest audit record was written, in milliseconds since the Unix epoch.
    pub(crate) at_ms: i64,
    /// The canonical name of the resource.
    pub(crate) subject: String,
    /// The ID of the decision.
    pub(crate) decision: String,
    /// The ID of the scan or plan.
    pub(crate) scan: String,
    /// The kind of action, such as `trim`.
    pub(crate) verdict: String,
    /// `under way`, `done`, `pending`, `skipped` or `failed`.
    pub(crate) status: String,
    /// The number of deleted ledgers.
    pub(crate) ledgers: u64,
    /// Freed bytes, for one replica.
    pub(crate) bytes: i64,
    /// The bytes that the decision predicted.
    pub(crate) predicted_bytes: i64,
    /// The trace ID; empty if tracing is off.
    pub(crate) trace_id: String,
    /// The URL of the trace, if `telemetry.trace_link` is set.
    pub(crate) trace_link: Option<String>,
    /// The name of the executor.
    pub(crate) executor: String,
    /// The first reason of the outcome.
    pub(crate) why: String,
}

/// A file of the audit log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "FileView")]
pub(crate) struct AuditFile {
    /// The file name in the `audit` directory.
    pub(crate) name: String,
    /// The number of complete records.
    pub(crate) records: u64,
    /// The hash of the last record. Store it elsewhere with the record count to detect a rewritten file.
    pub(crate) head: String,
    /// Why the file failed verification, if it did.
    pub(crate) damaged: Option<String>,
    /// When the whole hash chain was last verified, in milliseconds since the Unix epoch.
    pub(crate) checked_ms: Option<i64>,
}

/// The outcomes of a scan's actions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ScanOutcomes {
    /// The number of actions by status.
    pub(crate) statuses: BTreeMap<String, u64>,
    /// Freed bytes.
    pub(crate) bytes: i64,
}

/// The recovery outcome of a log directory or of one of its partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Recovery {
    pub(crate) at_ms: i64,
    pub(crate) run: String,
    pub(crate) host: String,
    pub(crate) log_dir: String,
    /// The partition's directory; empty for the log directory itself.
    pub(crate) partition: String,
    pub(crate) state: String,
    /// Segments verified.
    pub(crate) segments: u64,
    /// Bytes truncated from the logs.
    pub(crate) cut_bytes: Option<u64>,
    /// The first error or warning.
    pub(crate) why: String,
    /// The number of partitions by state.
    pub(crate) partitions: BTreeMap<String, u64>,
}

struct FollowedFile {
    id: i64,
    tail: Tail,
    /// The inode and length of the active segment when it was last read to its end.
    read_to_end: Option<(u64, u64)>,
}

/// The changes since the previous poll of the audit log.
#[derive(Debug, Default)]
pub(crate) struct AuditUpdate {
    /// The most recent changed actions.
    pub(crate) acts: Vec<Action>,
    /// The number of earlier changes that were omitted.
    pub(crate) missed: u64,
    /// The current outcomes of the affected scans.
    pub(crate) outcomes: BTreeMap<String, ScanOutcomes>,
    /// An approval was indexed.
    pub(crate) has_approval: bool,
    /// The server-sent events for each target.
    rendered: Mutex<BTreeMap<String, Bytes>>,
}

impl AuditUpdate {
    /// The server-sent events for the pages of `target`, rendered on first use.
    pub(crate) fn render_once(&self, target: &str, render: impl FnOnce() -> Bytes) -> Bytes {
        let mut rendered = self.rendered.lock();
        rendered.entry(target.to_owned()).or_insert_with(render).clone()
    }
}

/// The latest actions, and the value of `changes` at which they were read.
type NewestActions = (u64, Arc<[Action]>);

struct Inner {
    db: Connection,
    files: BTreeMap<PathBuf, FollowedFile>,
}

/// The index of the audit log.
pub(crate) struct AuditIndex {
    /// The directory of the audit log.
    pub(crate) directory: PathBuf,
    clock: Clock,
    inner: Mutex<Inner>,
    /// Allows one full verification at a time.
    checking: Mutex<()>,
    /// The status of each file, locked separately so that pages do not wait for indexing.
    states: Mutex<BTreeMap<PathBuf, AuditFile>>,
    /// Incremented whenever an action changes.
    changes: AtomicU64,
    newest: Mutex<BTreeMap<Option<TargetFilter>, NewestActions>>,
    /// The target whose outcome feed indexes recoveries.
    #[cfg(feature = "nats")]
    recovery_feed: std::sync::OnceLock<String>,
    live: broadcast::Sender<Arc<AuditUpdate>>,
}

fn index_failure(e: impl std::fmt::Display) -> Failure {
    Failure::new(Class::Transient, format!("cannot index the audit log: {e}"))
}

impl AuditIndex {
    /// Creates an index in `directory`, and keeps it current and verified until `stop` is cancelled.
    ///
    /// # Errors
    /// When the index cannot be created.
    pub(crate) fn start(
        directory: &Path,
        audit: PathBuf,
        clock: Clock,
        stop: &CancellationToken,
    ) -> Result<Arc<AuditIndex>, Failure> {
        std::fs::create_dir_all(directory).map_err(|e| index_failure(format!("{}: {e}", directory.display())))?;
        let path = directory.join("record.index");
        let _ = std::fs::remove_file(&path);
        let db = Connection::open(path).map_err(index_failure)?;
        db.execute_batch(TABLES).map_err(index_failure)?;
        let index = Arc::new(AuditIndex {
            directory: audit,
            clock,
            inner: Mutex::new(Inner { db, files: BTreeMap::new() }),
            checking: Mutex::default(),
            states: Mutex::default(),
            changes: AtomicU64::new(0),
            newest: Mutex::default(),
            #[cfg(feature = "nats")]
            recovery_feed: std::sync::OnceLock::new(),
            live: broadcast::channel(MAX_LAG).0,
        });
        tokio::spawn(index.clone().follow(stop.clone()).boxed());
        tokio::spawn(index.clone().verify_periodically(stop.clone()).boxed());
        Ok(index)
    }

    /// Notifies subscribers of changed actions.
    fn publish_actions(&self, db: &Connection, mut acts: Vec<Action>) -> Result<(), Failure> {
        if acts.is_empty() {
            return Ok(());
        }
        self.changes.fetch_add(1, Ordering::Release);
        let mut outcomes = BTreeMap::new();
        for act in &acts {
            if !outcomes.contains_key(&act.scan) {
                outcomes.insert(act.scan.clone(), read_outcomes(db, &act.scan)?);
            }
        }
        let missed = acts.len().saturating_sub(MAX_UPDATE_ACTIONS);
        acts.drain(..missed);
        let _ =
            self.live.send(Arc::new(AuditUpdate { acts, missed: missed as u64, outcomes, ..AuditUpdate::default() }));
        Ok(())
    }

    /// Notifies subscribers that a scan's status changed without a change to its actions.
    ///
    /// # Errors
    /// When the index cannot be read.
    pub(crate) fn publish_scan_change(&self, scan: &str) -> Result<(), Failure> {
        let outcomes = BTreeMap::from([(scan.to_owned(), self.outcomes(scan)?)]);
        let _ = self.live.send(Arc::new(AuditUpdate { outcomes, ..AuditUpdate::default() }));
        Ok(())
    }

    /// Subscribes to future updates.
    pub(crate) fn subscribe(&self) -> broadcast::Receiver<Arc<AuditUpdate>> {
        self.live.subscribe()
    }

    /// The status of each file.
    pub(crate) fn files(&self) -> Vec<AuditFile> {
        self.states.lock().values().cloned().collect()
    }

    /// The name and error of a file that failed verification, if any.
    pub(crate) fn damaged(&self) -> Option<(String, String)> {
        self.states.lock().values().find_map(|file| Some((file.name.clone(), file.damaged.clone()?)))
    }
}
