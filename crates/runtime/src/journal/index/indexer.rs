//! Keeps the index in step with the log. Only the log's writer uses it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::Value;
use tracing::{info, warn};

use super::database::{self, Checkpoint, Database, DatabaseError};
use super::keys::{key_for_undo, key_of_record};
use super::{Index, State};
use crate::journal::reader::read_head_at;
use crate::journal::segments::{self, ChainPosition};
use crate::journal::views::AuditEvent;
use crate::journal::{JournalError, RecordKind, RecordPosition, Tail};

/// The index is saved after this many records or bytes. That bounds its memory and what a start must read.
const SAVE_RECORDS: u64 = 1024;
const SAVE_BYTES: u64 = 8 << 20;

/// The number of records per transaction while catching up.
const CATCH_UP_RECORDS: u64 = 16 * SAVE_RECORDS;

pub(in crate::journal) struct Indexer {
    index: Arc<Index>,
    log: PathBuf,
    /// `None` until the first save, so a small log has no index file.
    database: Option<Database>,
    /// The start of the saved checkpoint.
    start: u64,
    /// The end of the log at the last attempt to save.
    attempted: ChainPosition,
    /// False if loading failed. The index then lacks records and must not be saved.
    is_complete: bool,
}

impl Indexer {
    /// Loads the index of a log that ends at `end`. If the log cannot be read, lookups report that.
    pub(in crate::journal) fn open(log: &Path, end: ChainPosition) -> Indexer {
        let mut indexer = Indexer {
            index: Arc::default(),
            log: log.to_owned(),
            database: None,
            start: 0,
            attempted: ChainPosition::default(),
            is_complete: false,
        };
        let file = database::path_of(log);
        if file.exists()
            && let Err(e) = indexer.restore(&file, end)
        {
            warn!(file = %file.display(), why = e.to_string(), "rebuilding the index of the audit log");
            let _ = Database::remove(&file);
        }
        indexer.catch_up(end);
        indexer
    }

    pub(in crate::journal) fn index(&self) -> Arc<Index> {
        self.index.clone()
    }

    fn restore(&mut self, file: &Path, end: ChainPosition) -> Result<(), DatabaseError> {
        let (writer, reader) = (Database::open(file)?, Database::open(file)?);
        let checkpoint = reader.read_checkpoint()?;
        if checkpoint.end.offset > end.offset {
            return Err(DatabaseError::AheadOfLog);
        }
        let archived = || segments::archived_prefix(&self.log).ok().flatten().map(|archived| archived.end);
        let head = read_head_at(&self.log, checkpoint.end.offset).ok().flatten();
        if head != Some(checkpoint.end.head) && archived() != Some(checkpoint.end) {
            return Err(DatabaseError::OtherLog);
        }
        (self.database, self.start, self.attempted) = (Some(writer), checkpoint.start, checkpoint.end);
        let mut state = self.index.0.lock();
        (state.database, state.open) = (Some(reader), checkpoint.open);
        Ok(())
    }

    /// Builds the index from the log again, unless that was done since a lookup failed in `generation`.
    pub(in crate::journal) fn rebuild(&mut self, generation: u64, end: ChainPosition) {
        let mut state = self.index.0.lock();
        if state.generation != generation {
            return;
        }
        let failure = Some(JournalError::new(&self.log, "cannot be searched", "its index is being rebuilt"));
        *state = State { generation, failure, ..State::default() };
        drop(state);
        (self.database, self.start, self.attempted) = (None, 0, ChainPosition::default());
        let _ = Database::remove(&database::path_of(&self.log));
        self.catch_up(end);
    }

    fn catch_up(&mut self, end: ChainPosition) {
        if end.records.saturating_sub(self.attempted.records) > CATCH_UP_RECORDS {
            info!(log = %self.log.display(), records = end.records, "indexing the audit log");
        }
        self.is_complete = true;
        let failure = self.read_log(end).err();
        self.is_complete = failure.is_none();
        let mut state = self.index.0.lock();
        (state.failure, state.generation) = (failure, state.generation + 1);
    }

    /// Reads no further than `end`: what follows it is a failed write that has not been removed yet.
    fn read_log(&mut self, end: ChainPosition) -> Result<(), JournalError> {
        segments::check_contiguous(&self.log)?;
        let mut tail = Tail::starting_at(&self.log, self.attempted);
        while tail.position.offset < end.offset {
            let before = tail.position;
            let until = before.records.saturating_add(CATCH_UP_RECORDS);
            tail.read_while(
                |tail| tail.position.offset < end.offset && tail.position.records < until,
                |record, position| self.add(record.kind, &record.id, &record.body, position),
            )?;
            if tail.position == before {
                break;
            }
            self.save_if_due(tail.position);
        }
        if tail.position != end {
            let cause = format!("it has {} records instead of {}", tail.position.records, end.records);
            return Err(JournalError::new(&self.log, "was truncated or replaced", cause));
        }
        Ok(())
    }

    /// Adds a record that is on disk.
    pub(in crate::journal) fn add(&self, kind: RecordKind, id: &str, body: &Value, position: RecordPosition) {
        if self.is_complete {
            let event = AuditEvent::decode(kind, body);
            let key = key_of_record(kind, id, body).or_else(|| key_for_undo(event, id, position));
            let mut state = self.index.0.lock();
            state.open.add(event, position);
            state.recent.extend(key.map(|key| (key, position)));
        }
    }

    /// Saves the recent keys if there are enough. If that fails, they stay in memory for the next attempt.
    pub(in crate::journal) fn save_if_due(&mut self, end: ChainPosition) {
        let is_due = end.records.saturating_sub(self.attempted.records) >= SAVE_RECORDS
            || end.offset.saturating_sub(self.attempted.offset) >= SAVE_BYTES;
        if !is_due || !self.is_complete {
            return;
        }
        self.attempted = end;
        if let Err(e) = self.save(end) {
            let file = database::path_of(&self.log);
            warn!(file = %file.display(), error = %e, "cannot save the index of the audit log; keeping it in memory");
            if e.is_damage() {
                self.index.0.lock().failure = Some(JournalError::new(&self.log, "has a damaged index", e));
            }
        }
    }

    /// Does not hold the lock while it writes, so lookups continue.
    fn save(&mut self, end: ChainPosition) -> Result<(), DatabaseError> {
        let file = database::path_of(&self.log);
        let database = match &mut self.database {
            Some(database) => database,
            None => {
                let (writer, reader) = (Database::create(&file)?, Database::open(&file)?);
                self.index.0.lock().database = Some(reader);
                self.database.insert(writer)
            }
        };
        let archived = segments::list(&segments::directory_of(&self.log))?.archived;
        let start = archived.map_or(0, |archived| archived.end.offset);
        let state = self.index.0.lock();
        let rows: Vec<_> = state.recent.iter().map(|(key, position)| (key.clone(), *position)).collect();
        let checkpoint = Checkpoint { start, end, open: state.open.clone() };
        drop(state);
        database.save(&rows, &checkpoint, start > self.start)?;
        self.start = start;
        self.index.0.lock().recent.clear();
        Ok(())
    }
}
