//! The store in a SQLite file, for a single process. Inspect it with `sqlite3 FILE 'select * from documents'`.
//!
//! Only one worker process may use the file. SQLite could serialise two writers, but two independent processes that
//! share leases and counters are a configuration mistake, so the second one gets an error.

use std::fs::{File, OpenOptions, TryLockError};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use rusqlite::{Connection, ErrorCode, OptionalExtension, Transaction, TransactionBehavior, params};

use crate::error::{conflict, refused, unavailable};
use crate::internal::{PROTECTION_RECORDS, signed};
use crate::{BusError, Document, Expect, Lease, Result, Store, validate, wall_clock_ms};

/// `trim` in ASCII. Identifies the file as a trimtab store.
const APPLICATION_ID: i32 = 0x7472_696d;
/// The current schema version.
const SCHEMA_VERSION: i32 = 2;
/// The first schema, whose `documents` table had no row ids.
const FIRST_SCHEMA_VERSION: i32 = 1;

// Values are large. Row ids and a trailing value column let SQLite find a key or revision without reading any value.
const DOCUMENTS: &str = "
    CREATE TABLE documents (
        bucket TEXT NOT NULL, key TEXT NOT NULL, revision INTEGER NOT NULL, value BLOB NOT NULL,
        PRIMARY KEY (bucket, key)
    );
";

const OTHER_TABLES: &str = "
    -- The last revision outlives the document that had it: a revision must never come twice.
    CREATE TABLE revisions (bucket TEXT PRIMARY KEY, last INTEGER NOT NULL) WITHOUT ROWID;
    CREATE TABLE leases (
        name TEXT PRIMARY KEY, holder TEXT NOT NULL, fence INTEGER NOT NULL, revision INTEGER NOT NULL,
        expires_ms INTEGER NOT NULL
    ) WITHOUT ROWID;
";

/// The row of `revisions` that leases use. It is not a valid bucket name, so it cannot collide.
const LEASES: &str = ".leases";

/// A [`Store`] in a SQLite file.
#[derive(Clone)]
pub struct SqliteStore {
    inner: Arc<Inner>,
}

struct Inner {
    path: PathBuf,
    /// The file that was opened. `None` for a store in memory.
    inode: Option<u64>,
    connection: Mutex<Connection>,
    clock: fn() -> i64,
    /// The process lock. The operating system releases it when the process exits or crashes.
    _lock: Option<File>,
}

impl SqliteStore {
    /// Opens or creates the file. Blocks briefly.
    ///
    /// # Errors
    /// [`BusError::Refused`] if the file is in use by another process, is not a trimtab store, has a newer schema, is
    /// damaged, or is not readable and writable.
    pub fn open(path: impl AsRef<Path>) -> Result<SqliteStore> {
        SqliteStore::open_with_clock(path, wall_clock_ms)
    }

    /// [`SqliteStore::open`] with a custom clock for leases, in milliseconds since the Unix epoch.
    ///
    /// # Errors
    /// As [`SqliteStore::open`].
    pub fn open_with_clock(path: impl AsRef<Path>, clock: fn() -> i64) -> Result<SqliteStore> {
        let path = path.as_ref().to_path_buf();
        let lock = acquire_process_lock(&path)?;
        SqliteStore::connect(path, clock, Some(lock))
    }

    /// Opens the file without the process lock, for commands that only read it or change protections. A process that
    /// takes the lock later deletes the caller's leases.
    ///
    /// # Errors
    /// As [`SqliteStore::open`], except that another process may have the file open.
    pub fn open_shared(path: impl AsRef<Path>) -> Result<SqliteStore> {
        SqliteStore::connect(path.as_ref().to_path_buf(), wall_clock_ms, None)
    }

    fn connect(path: PathBuf, clock: fn() -> i64, lock: Option<File>) -> Result<SqliteStore> {
        let connection =
            open_database(&path, lock.is_some()).map_err(|e| refused(format!("open store {}", path.display()), e))?;
        let inner = Inner { inode: inode_of(&path), path, connection: Mutex::new(connection), clock, _lock: lock };
        Ok(SqliteStore { inner: Arc::new(inner) })
    }

    /// An open connection keeps reading a deleted file, and would miss the protections in its successor.
    fn check_not_replaced(&self) -> Result<()> {
        let Inner { path, inode, .. } = &*self.inner;
        if inode_of(path) == *inode {
            return Ok(());
        }
        Err(unavailable(
            format!("use store {}", path.display()),
            "the file was deleted or replaced while this process had it open; restart the process",
        ))
    }

    /// Runs `work` in one transaction on a thread that may block.
    async fn run<T: Send + 'static>(
        &self,
        what: String,
        work: impl FnOnce(&Transaction<'_>, i64) -> rusqlite::Result<Result<T>> + Send + 'static,
    ) -> Result<T> {
        let inner = Arc::clone(&self.inner);
        let task = tokio::task::spawn_blocking(move || {
            // A panic inside rolls the transaction back, so the connection stays usable.
            let mut connection = inner.connection.lock().unwrap_or_else(PoisonError::into_inner);
            let now_ms = (inner.clock)();
            let outcome =
                connection.transaction_with_behavior(TransactionBehavior::Immediate).and_then(|transaction| {
                    let answer = work(&transaction, now_ms)?;
                    // A conflict changes nothing, and committing would cost a disk write.
                    if answer.is_ok() {
                        transaction.commit()?;
                    }
                    Ok(answer)
                });
            outcome.unwrap_or_else(|e| Err(query_error(what, &inner.path, &e)))
        });
        task.await.unwrap_or_else(|e| Err(unavailable("use the store", format!("the database task failed: {e}"))))
    }
}

fn inode_of(path: &Path) -> Option<u64> {
    path.metadata().ok().map(|file| file.ino())
}

fn acquire_process_lock(path: &Path) -> Result<File> {
    let mut name = path.as_os_str().to_owned();
    name.push(".lock");
    let lock_path = PathBuf::from(name);
    let what = || format!("open store {}", path.display());
    let file = OpenOptions::new().create(true).append(true).open(&lock_path).map_err(|e| {
        refused(what(), format!("cannot open {}: {e}; the directory must exist and be writable", lock_path.display()))
    })?;
    let lock = lock_path.display();
    let why = match file.try_lock() {
        Ok(()) => return Ok(file),
        Err(TryLockError::WouldBlock) => {
            format!("another process uses it and holds {lock}; stop that process, or wait until it has ended")
        }
        Err(TryLockError::Error(e)) => format!("cannot lock {lock}: {e}; use a file system that supports locks"),
    };
    Err(refused(what(), why))
}

fn open_database(path: &Path, exclusive: bool) -> std::result::Result<Connection, OpenError> {
    let mut connection = Connection::open(path)?;
    connection.busy_timeout(Duration::from_secs(5))?;
    let pragma = |name: &str| connection.pragma_query_value(None, name, |row| row.get::<_, i32>(0));
    let (application, version) = (pragma("application_id")?, pragma("user_version")?);
    let tables: i64 = connection.query_row("SELECT count(*) FROM sqlite_schema", [], |row| row.get(0))?;
    match (application, version, tables) {
        (APPLICATION_ID, FIRST_SCHEMA_VERSION | SCHEMA_VERSION, _) => {}
        (APPLICATION_ID, newer, _) => return Err(OpenError::UnknownSchema(newer)),
        (0, 0, 0) => {}
        _ => return Err(OpenError::Foreign),
    }
    // With WAL, external readers such as `sqlite3` and the writer do not block each other. FULL makes a write durable
    // before it returns, also in WAL mode.
    connection.pragma_update(None, "journal_mode", "WAL")?;
    connection.pragma_update(None, "synchronous", "FULL")?;
    if tables == 0 {
        // In one transaction, so that a crash leaves either an empty file or a whole store.
        let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
        transaction.execute_batch(DOCUMENTS)?;
        transaction.execute_batch(OTHER_TABLES)?;
        transaction.pragma_update(None, "user_version", SCHEMA_VERSION)?;
        transaction.pragma_update(None, "application_id", APPLICATION_ID)?;
        transaction.commit()?;
        return Ok(connection);
    }
    let check: String = connection.query_row("PRAGMA quick_check(1)", [], |row| row.get(0))?;
    if check != "ok" {
        return Err(OpenError::Damaged(check));
    }
    if !exclusive {
        return Ok(connection);
    }
    if version == FIRST_SCHEMA_VERSION {
        migrate_schema(&mut connection)?;
    }
    // This process holds the lock, so every earlier lease holder has exited. Fencing tokens keep increasing.
    connection.execute("DELETE FROM leases", [])?;
    Ok(connection)
}

/// Migrates the first schema to the current one, in one transaction.
fn migrate_schema(connection: &mut Connection) -> rusqlite::Result<()> {
    let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
    transaction.execute_batch("ALTER TABLE documents RENAME TO before")?;
    transaction.execute_batch(DOCUMENTS)?;
    transaction.execute_batch("INSERT INTO documents SELECT bucket, key, revision, value FROM before")?;
    transaction.execute_batch("DROP TABLE before")?;
    transaction.pragma_update(None, "user_version", SCHEMA_VERSION)?;
    transaction.commit()
}

#[derive(Debug, thiserror::Error)]
enum OpenError {
    #[error("the file is a SQLite database of another program; use another file")]
    Foreign,
    #[error(
        "the file has schema version {0}, but this trimtab supports {SCHEMA_VERSION}; upgrade trimtab, or \
         {RESET_ADVICE}"
    )]
    UnknownSchema(i32),
    #[error("the file is damaged ({0}); {RESET_ADVICE}")]
    Damaged(String),
    #[error("{}", explain_open_error(.0))]
    Sqlite(#[from] rusqlite::Error),
}

fn explain_open_error(e: &rusqlite::Error) -> String {
    match e.sqlite_error_code() {
        Some(ErrorCode::NotADatabase) => "the file is not a SQLite database; use another file".to_owned(),
        Some(ErrorCode::DatabaseCorrupt) => format!("the file is damaged ({e}); {RESET_ADVICE}"),
        // SQLite reports most writes to a full volume as I/O errors.
        Some(ErrorCode::DiskFull | ErrorCode::SystemIoFailure) => {
            format!("{e}; check that the file's volume has free space and is writable")
        }
        _ => format!("{e}; the file and its directory must be readable and writable"),
    }
}

/// The advice for a file that cannot be used.
const RESET_ADVICE: &str = "move the file away to start with an empty store: subscriber history starts over, and all \
    stored protections are lost, so restore them with `trimtab protect --import`";

fn query_error(what: String, path: &Path, error: &rusqlite::Error) -> BusError {
    let what = format!("{what} in {}", path.display());
    match error.sqlite_error_code() {
        Some(
            ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked | ErrorCode::SystemIoFailure | ErrorCode::DiskFull,
        ) => unavailable(what, error),
        Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase) => {
            refused(what, format!("the file is damaged ({error}); stop trimtab, then {RESET_ADVICE}"))
        }
        _ => refused(what, error),
    }
}

fn next_revision(transaction: &Transaction<'_>, bucket: &str) -> rusqlite::Result<i64> {
    transaction
        .prepare_cached(
            "INSERT INTO revisions VALUES (?1, 1) ON CONFLICT (bucket) DO UPDATE SET last = last + 1 RETURNING last",
        )?
        .query_row([bucket], |row| row.get(0))
}

fn revision_of(transaction: &Transaction<'_>, bucket: &str, key: &str) -> rusqlite::Result<Option<u64>> {
    transaction
        .prepare_cached("SELECT revision FROM documents WHERE bucket = ?1 AND key = ?2")?
        .query_row([bucket, key], |row| row.get::<_, i64>(0))
        .optional()
        .map(|found| found.map(i64::cast_unsigned))
}

fn document(row: &rusqlite::Row<'_>) -> rusqlite::Result<Document> {
    Ok(Document { key: row.get(0)?, value: row.get(1)?, revision: row.get::<_, i64>(2)?.cast_unsigned() })
}

impl Store for SqliteStore {
    fn get<'a>(&'a self, bucket: &'a str, key: &'a str) -> BoxFuture<'a, Result<Option<Document>>> {
        Box::pin(async move {
            validate::document(bucket, key)?;
            if bucket == PROTECTION_RECORDS {
                self.check_not_replaced()?;
            }
            let (b, k) = (bucket.to_owned(), key.to_owned());
            self.run(format!("read document {bucket}/{key}"), move |transaction, _| {
                transaction
                    .prepare_cached("SELECT key, value, revision FROM documents WHERE bucket = ?1 AND key = ?2")?
                    .query_row([b, k], document)
                    .optional()
                    .map(Ok)
            })
            .await
        })
    }

    fn put<'a>(&'a self, bucket: &'a str, key: &'a str, value: &'a [u8], expect: Expect) -> BoxFuture<'a, Result<u64>> {
        Box::pin(async move {
            validate::document(bucket, key)?;
            validate::value(bucket, key, value)?;
            let (b, k, v) = (bucket.to_owned(), key.to_owned(), value.to_vec());
            self.run(format!("write document {bucket}/{key}"), move |transaction, _| {
                if !expect.holds(revision_of(transaction, &b, &k)?) {
                    return Ok(Err(conflict(&b, &k)));
                }
                let revision = next_revision(transaction, &b)?;
                transaction
                    .prepare_cached(
                        "INSERT INTO documents VALUES (?1, ?2, ?3, ?4)
                         ON CONFLICT (bucket, key) DO UPDATE SET revision = ?3, value = ?4",
                    )?
                    .execute(params![b, k, revision, v])?;
                Ok(Ok(revision.cast_unsigned()))
            })
            .await
        })
    }

    fn delete<'a>(&'a self, bucket: &'a str, key: &'a str, expect: Expect) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            validate::document(bucket, key)?;
            let (b, k) = (bucket.to_owned(), key.to_owned());
            self.run(format!("delete document {bucket}/{key}"), move |transaction, _| {
                if !expect.holds(revision_of(transaction, &b, &k)?) {
                    return Ok(Err(conflict(&b, &k)));
                }
                transaction
                    .prepare_cached("DELETE FROM documents WHERE bucket = ?1 AND key = ?2")?
                    .execute([b, k])
                    .map(|_| Ok(()))
            })
            .await
        })
    }

    fn list<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<Document>>> {
        Box::pin(async move {
            validate::prefix(bucket, prefix)?;
            let (b, p, a) = (bucket.to_owned(), prefix.to_owned(), after.unwrap_or_default().to_owned());
            let limit = signed(limit);
            self.run(format!("list documents of {bucket} with prefix {prefix:?}"), move |transaction, _| {
                // '~' sorts after every valid key character, so this range covers the prefix and can use the index.
                let end = format!("{p}~");
                transaction
                    .prepare_cached(
                        "SELECT key, value, revision FROM documents
                         WHERE bucket = ?1 AND key >= ?2 AND key < ?3 AND key > ?4 ORDER BY key LIMIT ?5",
                    )?
                    .query_map(params![b, p, end, a, limit], document)?
                    .collect::<rusqlite::Result<Vec<_>>>()
                    .map(Ok)
            })
            .await
        })
    }

    fn acquire<'a>(&'a self, name: &'a str, holder: &'a str, ttl: Duration) -> BoxFuture<'a, Result<Option<Lease>>> {
        Box::pin(async move {
            validate::lease(name, holder)?;
            let (n, h) = (name.to_owned(), holder.to_owned());
            self.run(format!("acquire lease {name}"), move |transaction, now_ms| {
                let expires_ms: Option<i64> = transaction
                    .query_row("SELECT expires_ms FROM leases WHERE name = ?1", [&n], |row| row.get(0))
                    .optional()?;
                if expires_ms.is_some_and(|expires_ms| expires_ms > now_ms) {
                    return Ok(Ok(None));
                }
                let fence = next_revision(transaction, LEASES)?;
                transaction.execute(
                    "INSERT OR REPLACE INTO leases VALUES (?1, ?2, ?3, ?3, ?4)",
                    params![n, h, fence, expiry_ms(now_ms, ttl)],
                )?;
                let fence = fence.cast_unsigned();
                Ok(Ok(Some(Lease { name: n, fence, revision: fence, ttl })))
            })
            .await
        })
    }

    fn renew<'a>(&'a self, lease: &'a mut Lease, holder: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            validate::lease(&lease.name, holder)?;
            let (mine, h) = (lease.clone(), holder.to_owned());
            lease.revision = self
                .run(format!("renew lease {}", lease.name), move |transaction, now_ms| {
                    let revision = next_revision(transaction, LEASES)?;
                    // An expired lease is lost even if it has no new holder: another process may already have seen it
                    // as free.
                    let renewed = transaction.execute(
                        "UPDATE leases SET revision = ?1, expires_ms = ?2
                         WHERE name = ?3 AND holder = ?4 AND fence = ?5 AND revision = ?6 AND expires_ms > ?7",
                        params![
                            revision,
                            expiry_ms(now_ms, mine.ttl),
                            mine.name,
                            h,
                            mine.fence.cast_signed(),
                            mine.revision.cast_signed(),
                            now_ms
                        ],
                    )?;
                    Ok(if renewed == 1 { Ok(revision.cast_unsigned()) } else { Err(conflict("lease", &mine.name)) })
                })
                .await?;
            Ok(())
        })
    }

    fn release(&self, lease: Lease) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.run(format!("release lease {}", lease.name), move |transaction, _| {
                transaction.execute(
                    "DELETE FROM leases WHERE name = ?1 AND fence = ?2 AND revision = ?3",
                    params![lease.name, lease.fence.cast_signed(), lease.revision.cast_signed()],
                )?;
                Ok(Ok(()))
            })
            .await
        })
    }
}

fn expiry_ms(now_ms: i64, ttl: Duration) -> i64 {
    now_ms.saturating_add(signed(ttl.as_millis()))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicI64, Ordering};

    use super::*;

    fn why(result: Result<SqliteStore>) -> String {
        result.err().expect("refused").to_string()
    }

    #[test]
    fn second_process_is_refused_with_the_file_name() {
        let dir = tempfile::tempdir().expect("folder");
        let path = dir.path().join("state.db");
        let first = SqliteStore::open(&path).expect("new");
        let text = why(SqliteStore::open(&path));
        assert!(text.contains("state.db") && text.contains("another process uses it"), "{text}");
        drop(first);
        SqliteStore::open(&path).expect("free again");
    }

    #[test]
    fn foreign_files_are_not_modified() {
        let dir = tempfile::tempdir().expect("folder");
        let text = dir.path().join("notes.txt");
        std::fs::write(&text, "not a database, but long enough to have a header of one hundred bytes ".repeat(20))
            .expect("written");
        let before = std::fs::read(&text).expect("read");
        assert!(why(SqliteStore::open(&text)).contains("not a SQLite database"));
        assert_eq!(std::fs::read(&text).expect("read"), before);

        let foreign = dir.path().join("foreign.db");
        Connection::open(&foreign).expect("open").execute_batch("CREATE TABLE t (x)").expect("table");
        assert!(why(SqliteStore::open(&foreign)).contains("another program"));

        let newer = dir.path().join("newer.db");
        drop(SqliteStore::open(&newer).expect("new"));
        Connection::open(&newer).expect("open").pragma_update(None, "user_version", 99).expect("set");
        assert!(why(SqliteStore::open(&newer)).contains("version 99"));

        assert!(why(SqliteStore::open(dir.path().join("absent/state.db"))).contains("directory"));
        assert!(why(SqliteStore::open(dir.path())).contains("open store"));
    }

    #[tokio::test]
    async fn migration_keeps_documents_and_revisions() {
        let dir = tempfile::tempdir().expect("folder");
        let path = dir.path().join("state.db");
        let first = "
            CREATE TABLE documents (
                bucket TEXT NOT NULL, key TEXT NOT NULL, value BLOB NOT NULL, revision INTEGER NOT NULL,
                PRIMARY KEY (bucket, key)
            ) WITHOUT ROWID;
            INSERT INTO documents VALUES ('b', 'k', x'010203', 7), ('b', 'l', x'', 9);
            INSERT INTO revisions VALUES ('b', 9);
        ";
        let connection = Connection::open(&path).expect("open");
        connection.execute_batch(OTHER_TABLES).expect("tables");
        connection.execute_batch(first).expect("tables");
        connection.pragma_update(None, "user_version", FIRST_SCHEMA_VERSION).expect("set");
        connection.pragma_update(None, "application_id", APPLICATION_ID).expect("set");
        drop(connection);
        for _ in 0..2 {
            let store = SqliteStore::open(&path).expect("brought up to date");
            let document = store.get("b", "k").await.expect("read").expect("there");
            assert_eq!((document.value, document.revision), (vec![1, 2, 3], 7));
            assert_eq!(store.list("b", "", None, 9).await.expect("listed").len(), 2);
        }
        let store = SqliteStore::open(&path).expect("open");
        assert_eq!(store.put("b", "k", b"x", Expect::Revision(7)).await.expect("written"), 10);
    }

    #[tokio::test]
    async fn damaged_file_is_reported_without_panic() {
        let dir = tempfile::tempdir().expect("folder");
        let path = dir.path().join("state.db");
        let store = SqliteStore::open(&path).expect("new");
        for n in 0..200 {
            store.put("b", &format!("key-{n}"), &[b'x'; 2000], Expect::Anything).await.expect("written");
        }
        drop(store);
        let whole = std::fs::read(&path).expect("read");
        assert!(whole.len() > 100_000, "closing moves the log into the file");
        let mut found = 0;
        for at in (0..whole.len()).step_by(whole.len() / 40) {
            let mut bytes = whole.clone();
            let end = (at + 3000).min(bytes.len());
            bytes[at..end].fill(0xA5);
            std::fs::write(&path, bytes).expect("written");
            for extra in ["-wal", "-shm"] {
                let _ = std::fs::remove_file(dir.path().join(format!("state.db{extra}")));
            }
            found += usize::from(SqliteStore::open(&path).is_err());
        }
        assert!(found > 20, "only {found} of 40 damages were found");
    }

    #[tokio::test]
    async fn documents_and_revisions_outlive_the_process() {
        let dir = tempfile::tempdir().expect("folder");
        let path = dir.path().join("state.db");
        let store = SqliteStore::open(&path).expect("new");
        let first = store.put("b", "k", b"1", Expect::Absent).await.expect("written");
        store.delete("b", "k", Expect::Revision(first)).await.expect("gone");
        drop(store);
        let store = SqliteStore::open(&path).expect("again");
        assert!(store.put("b", "k", b"2", Expect::Absent).await.expect("written") > first);
    }

    #[tokio::test]
    async fn leases_expire_by_the_given_clock() {
        static NOW_MS: AtomicI64 = AtomicI64::new(1_000);
        let dir = tempfile::tempdir().expect("folder");
        let path = dir.path().join("state.db");
        let store = SqliteStore::open_with_clock(&path, || NOW_MS.load(Ordering::Relaxed)).expect("new");
        let ttl = Duration::from_secs(30);
        let mut first = store.acquire("scan/x", "a", ttl).await.expect("works").expect("free");
        NOW_MS.fetch_add(29_999, Ordering::Relaxed);
        assert_eq!(store.acquire("scan/x", "b", ttl).await.expect("works"), None);
        store.renew(&mut first, "a").await.expect("still mine");
        NOW_MS.fetch_add(30_000, Ordering::Relaxed);
        assert!(
            matches!(store.renew(&mut first, "a").await, Err(BusError::Conflict { .. })),
            "it ended at this moment"
        );
        let second = store.acquire("scan/x", "b", ttl).await.expect("works").expect("free");
        assert!(second.fence > first.fence);
        store.release(first).await.expect("nothing happens");
        assert_eq!(store.acquire("scan/x", "a", ttl).await.expect("works"), None, "b has it");
        store.release(second.clone()).await.expect("given up");
        let third = store.acquire("scan/x", "a", ttl).await.expect("works").expect("free");
        assert!(third.fence > second.fence);
        // A crashed process's lease does not block the next process, even if the clock has gone back.
        drop(store);
        NOW_MS.fetch_sub(86_400_000, Ordering::Relaxed);
        let store = SqliteStore::open_with_clock(&path, || NOW_MS.load(Ordering::Relaxed)).expect("opens");
        let fourth = store.acquire("scan/x", "b", ttl).await.expect("works").expect("free");
        assert!(fourth.fence > third.fence);
    }
}
