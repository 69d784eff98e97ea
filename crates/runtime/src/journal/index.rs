//! Finds records without reading the whole log.
//!
//! The index is a cache. Open intents and recent keys are in memory, and older keys are in a SQLite file. A record is
//! added after it is synced and before its writer continues. A lookup that cannot trust the index has it rebuilt from
//! the log, and fails if that is impossible. It never reports a record as absent instead.

mod database;
mod indexer;
mod keys;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::path::Path;

use parking_lot::{Mutex, MutexGuard};
use tracing::warn;

use self::database::Database;
pub(super) use self::indexer::Indexer;
pub use self::keys::OpenIntent;
pub(super) use self::keys::OpenIntents;
use super::reader::read_verified;
use super::{Entry, Journal, JournalError, Record, RecordKind, RecordPosition};

#[derive(Default)]
pub(super) struct Index(Mutex<State>);

#[derive(Default)]
struct State {
    /// The keys that are not in `database` yet.
    recent: BTreeMap<String, RecordPosition>,
    open: OpenIntents,
    database: Option<Database>,
    /// Why the index cannot be used.
    failure: Option<JournalError>,
    /// How often the index has been built. Lookups that fail together cause one rebuild.
    generation: u64,
}

impl Index {
    fn lock_if_usable(&self) -> Result<MutexGuard<'_, State>, JournalError> {
        let state = self.0.lock();
        state.failure.clone().map_or(Ok(state), Err)
    }

    fn find(&self, log: &Path, prefix: &str) -> Result<Vec<(String, RecordPosition)>, JournalError> {
        let state = self.lock_if_usable()?;
        let saved = state.database.as_ref().map(|database| database.find(prefix)).transpose();
        let mut found = saved.map_err(|e| JournalError::new(log, "has a damaged index", e))?.unwrap_or_default();
        let recent = state.recent.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        found.extend(recent.take_while(|(key, _)| key.starts_with(prefix)).map(|(key, at)| (key.clone(), *at)));
        Ok(found)
    }
}

/// Lookups. An action is identified by `DECISION/SCAN`. Each lookup fails if the log is damaged or cannot be read.
impl Journal {
    /// Checks that the log could be indexed.
    ///
    /// # Errors
    /// If a segment is missing, or a record that had to be read breaks the chain.
    pub fn check_index(&self) -> Result<(), JournalError> {
        self.index.lock_if_usable().map(|_| ())
    }

    /// The intents of all targets that have no outcome.
    ///
    /// # Errors
    /// See [`Journal::check_index`].
    pub fn open_intents(&self) -> Result<Vec<OpenIntent>, JournalError> {
        Ok(self.index.lock_if_usable()?.open.iter().cloned().collect())
    }

    /// The latest intent of an action, if no outcome follows it.
    ///
    /// # Errors
    /// If the log is damaged or cannot be read.
    pub async fn read_open_intent(&self, action: &str) -> Result<Option<Record>, JournalError> {
        self.look_up(|| {
            let position = self.index.lock_if_usable()?.open.get(action).map(OpenIntent::position);
            position.map_or(Ok(None), |position| read_verified(&self.path, position))
        })
        .await
    }

    /// The latest outcome of an action, unless it is archived.
    ///
    /// # Errors
    /// If the log is damaged or cannot be read.
    pub async fn read_last_outcome(&self, action: &str) -> Result<Option<Record>, JournalError> {
        let prefix = keys::prefix_of_action(action);
        self.look_up(|| {
            let positions = self.index.find(&self.path, &prefix)?.into_iter().map(|(_, position)| position);
            positions.max_by_key(|position| position.at).map_or(Ok(None), |last| read_verified(&self.path, last))
        })
        .await
    }

    /// The last intent of a reversible action and the evidence after it, or nothing. Unsupported outside trimtab.
    #[doc(hidden)]
    pub async fn read_for_undo(&self, decision: &str, scan: &str) -> Result<Vec<Record>, JournalError> {
        let read = || {
            let found = self.index.find(&self.path, &keys::prefix_for_undo(decision, scan))?;
            let positions: BTreeMap<_, _> = found.into_iter().map(|(_, position)| (position.at, position)).collect();
            positions.into_values().filter_map(|position| read_verified(&self.path, position).transpose()).collect()
        };
        let mut records: Vec<Record> = self.look_up(read).await?;
        let intent = records.iter().rposition(|record| record.kind == RecordKind::Intent);
        Ok(records.split_off(intent.unwrap_or(records.len())))
    }

    /// The actions of a scan that have an outcome.
    ///
    /// # Errors
    /// If the log is damaged or cannot be read.
    pub async fn list_finished_actions(&self, scan: &str) -> Result<BTreeSet<String>, JournalError> {
        let found = self.look_up(|| self.index.find(&self.path, &keys::prefix_of_scan(scan))).await?;
        Ok(found.iter().filter_map(|(key, _)| keys::action_of_key(key)).collect())
    }

    /// Whether the log already has this outcome, notice, scan report, recovery outcome or received record.
    /// False for any other entry.
    ///
    /// # Errors
    /// If the log is damaged or cannot be read.
    pub async fn contains(&self, entry: &Entry) -> Result<bool, JournalError> {
        let Some(key) = keys::key_of_record(entry.kind, &entry.id, &entry.body) else { return Ok(false) };
        Ok(self.look_up(|| self.index.find(&self.path, &key)).await?.iter().any(|(found, _)| *found == key))
    }

    async fn look_up<T>(&self, lookup: impl Fn() -> Result<T, JournalError>) -> Result<T, JournalError> {
        let generation = self.index.0.lock().generation;
        match lookup() {
            Ok(found) => return Ok(found),
            Err(e) => warn!(error = %e, "a lookup failed; rebuilding the index of the audit log"),
        }
        self.rebuild_index(generation).await?;
        lookup()
    }
}
