//! The SQLite file of the index.
//!
//! A lookup that wrongly finds nothing would let an action repeat, and SQLite does not notice changed bytes within a
//! row. So each row has a checksum, and a lookup also checks the rows on both sides of the range that it asks for.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use rusqlite::{Connection, ErrorCode, OpenFlags, Row, params};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::keys::OpenIntents;
use crate::journal::RecordPosition;
use crate::journal::segments::ChainPosition;

/// Part of every checksum, so that an index with another format is rebuilt.
const FORMAT: &str = "1";

// With these settings, a power failure loses the last transactions but leaves the file consistent.
const SETTINGS: &str = "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; PRAGMA cache_size = -1024;";

const TABLES: &str = "
    CREATE TABLE positions (
        key TEXT PRIMARY KEY, at INTEGER NOT NULL, length INTEGER NOT NULL, checksum INTEGER NOT NULL
    ) WITHOUT ROWID;
    CREATE TABLE checkpoint (id INTEGER PRIMARY KEY, json TEXT NOT NULL, checksum INTEGER NOT NULL);
";

#[derive(Debug, thiserror::Error)]
pub(super) enum DatabaseError {
    #[error(transparent)]
    Sqlite(#[from] rusqlite::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("a row does not match its checksum")]
    Checksum,
    #[error("the index is ahead of the log")]
    AheadOfLog,
    #[error("the log does not contain the last record of the index")]
    OtherLog,
}

impl DatabaseError {
    pub(super) fn is_damage(&self) -> bool {
        let DatabaseError::Sqlite(e) = self else { return false };
        matches!(e.sqlite_error_code(), Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase))
    }
}

/// The part of the log that the file covers.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    /// The keys of archived records, which are before this offset, have been removed.
    pub(super) start: u64,
    pub(super) end: ChainPosition,
    /// The intents that are open at `end`.
    pub(super) open: OpenIntents,
}

pub(super) fn path_of(log: &Path) -> PathBuf {
    log.with_extension("index")
}

pub(super) struct Database(Connection);

impl Database {
    /// Opens an existing file.
    pub(super) fn open(path: &Path) -> Result<Database, DatabaseError> {
        Database::connect(path, OpenFlags::empty())
    }

    /// Replaces any existing file with an empty one.
    pub(super) fn create(path: &Path) -> Result<Database, DatabaseError> {
        Database::remove(path)?;
        let database = Database::connect(path, OpenFlags::SQLITE_OPEN_CREATE)?;
        database.0.execute_batch(TABLES)?;
        Ok(database)
    }

    pub(super) fn remove(path: &Path) -> std::io::Result<()> {
        for extension in ["index", "index-wal", "index-shm"] {
            match std::fs::remove_file(path.with_extension(extension)) {
                Err(e) if e.kind() != ErrorKind::NotFound => return Err(e),
                _ => {}
            }
        }
        Ok(())
    }

    fn connect(path: &Path, flags: OpenFlags) -> Result<Database, DatabaseError> {
        let flags = flags | OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let connection = Connection::open_with_flags(path, flags)?;
        connection.execute_batch(SETTINGS)?;
        Ok(Database(connection))
    }

    pub(super) fn read_checkpoint(&self) -> Result<Checkpoint, DatabaseError> {
        let (json, stored): (String, i64) =
            self.0.query_row("SELECT json, checksum FROM checkpoint", [], |row| Ok((row.get(0)?, row.get(1)?)))?;
        if checksum(&json, 0, 0) != stored {
            return Err(DatabaseError::Checksum);
        }
        Ok(serde_json::from_str(&json)?)
    }

    /// Adds the rows and moves the checkpoint in one transaction. `prune` removes the rows before its start.
    pub(super) fn save(
        &mut self,
        rows: &[(String, RecordPosition)],
        checkpoint: &Checkpoint,
        prune: bool,
    ) -> Result<(), DatabaseError> {
        let transaction = self.0.transaction()?;
        let mut insert = transaction.prepare_cached("INSERT OR REPLACE INTO positions VALUES (?1, ?2, ?3, ?4)")?;
        for (key, position) in rows {
            let (at, length) = (position.at.cast_signed(), position.length.cast_signed());
            insert.execute(params![key, at, length, checksum(key, at, length)])?;
        }
        drop(insert);
        if prune {
            // A damaged row stays, so that a lookup still detects it.
            let mut archived = transaction.prepare("SELECT * FROM positions WHERE at < ?1")?;
            let mut rows = archived.query([checkpoint.start.cast_signed()])?;
            let mut is_intact = true;
            while let Some(row) = rows.next()? {
                is_intact &= read_row(row).is_ok();
            }
            drop(rows);
            if is_intact {
                transaction.execute("DELETE FROM positions WHERE at < ?1", [checkpoint.start.cast_signed()])?;
            }
        }
        let json = serde_json::to_string(checkpoint)?;
        let row = params![json, checksum(&json, 0, 0)];
        transaction.execute("INSERT OR REPLACE INTO checkpoint VALUES (0, ?1, ?2)", row)?;
        Ok(transaction.commit()?)
    }

    /// The rows whose key starts with `prefix`.
    pub(super) fn find(&self, prefix: &str) -> Result<Vec<(String, RecordPosition)>, DatabaseError> {
        let mut before = self.0.prepare_cached("SELECT * FROM positions WHERE key < ?1 ORDER BY key DESC")?;
        let mut from = self.0.prepare_cached("SELECT * FROM positions WHERE key >= ?1 ORDER BY key")?;
        // While the first query is unfinished, the second one shares its read transaction.
        let (mut before, mut from) = (before.query([prefix])?, from.query([prefix])?);
        if before.next()?.map(read_row).transpose()?.is_some_and(|(key, _)| key.as_str() >= prefix) {
            return Err(DatabaseError::Checksum);
        }
        let mut found = Vec::new();
        while let Some((key, position)) = from.next()?.map(read_row).transpose()? {
            if key.as_str() < prefix {
                return Err(DatabaseError::Checksum);
            }
            if !key.starts_with(prefix) {
                break;
            }
            found.push((key, position));
        }
        Ok(found)
    }
}

fn read_row(row: &Row<'_>) -> Result<(String, RecordPosition), DatabaseError> {
    let (key, at, length): (String, i64, i64) = (row.get(0)?, row.get(1)?, row.get(2)?);
    if checksum(&key, at, length) != row.get::<_, i64>(3)? {
        return Err(DatabaseError::Checksum);
    }
    Ok((key, RecordPosition { at: at.cast_unsigned(), length: length.cast_unsigned() }))
}

fn checksum(text: &str, at: i64, length: i64) -> i64 {
    let hasher = Sha256::new().chain_update(FORMAT).chain_update(text);
    let digest: [u8; 32] = hasher.chain_update(at.to_le_bytes()).chain_update(length.to_le_bytes()).finalize().into();
    i64::from_le_bytes(std::array::from_fn(|index| digest[index]))
}
