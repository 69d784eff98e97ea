//! The audit log: append-only JSON lines, chained by hashes. Each record is on disk before the caller
//! continues. The log is kept outside the bus, so it outlives the bus's retention.
//!
//! A line is a [`Record`] with a final `hash` field: the SHA-256 of the previous line's hash (32 bytes, all zero for
//! the first line) followed by the line up to `,"hash"`. A changed, moved, repeated or missing line breaks the chain.
//! Truncation does not, so [`verify`] returns the head hash for safekeeping elsewhere and can check a saved one.
//!
//! The path of a log names its active segment. `segments.rs` describes the other files, `rotation.rs` seals a full
//! segment, `archive.rs` moves old ones away, and `index.rs` finds single records.

mod archive;
pub(crate) mod forward;
mod index;
mod line;
pub(crate) mod reader;
mod record;
mod rotation;
mod segments;
#[cfg(test)]
mod tests;
mod verification;
pub(crate) mod views;
mod writer;

use std::fs::File;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, mpsc};

use parking_lot::Mutex;
use tokio::sync::oneshot;

pub use self::archive::{ArchiveReport, archive};
use self::index::Index;
pub use self::index::OpenIntent;
pub use self::line::hex;
pub use self::reader::{Chain, RecordPosition, Tail, list_files, read, read_at, read_unless_archived};
pub use self::record::{Entry, Record, RecordKind, key_of_outcome, key_of_recovery};
pub use self::segments::{ArchivedPrefix, archived_prefix};
pub use self::verification::verify;
pub use self::writer::Disk;
use self::writer::{Request, Writer};
use crate::clock::Clock;
#[allow(deprecated, reason = "released name")]
pub use crate::compat::Place;
use crate::metrics::{Counter, RECORD_FAILURES};

/// The size at which [`Journal::open`] seals the active segment, in bytes.
pub const DEFAULT_SEGMENT_SIZE: u64 = 64 << 20;

/// An audit log cannot be opened, written, read or verified.
#[derive(Debug, Clone)]
pub struct JournalError {
    path: String,
    problem: &'static str,
    /// The wrapper keeps the auto traits of this released type.
    cause: Arc<AssertUnwindSafe<Box<Cause>>>,
}

type Cause = dyn std::error::Error + Send + Sync;

impl std::fmt::Display for JournalError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "audit log {} {}: {}", self.path, self.problem, self.cause.0)
    }
}

impl std::error::Error for JournalError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(self.cause.0.as_ref())
    }
}

impl JournalError {
    fn new(path: &Path, problem: &'static str, cause: impl Into<Box<Cause>>) -> JournalError {
        JournalError { path: path.display().to_string(), problem, cause: Arc::new(AssertUnwindSafe(cause.into())) }
    }

    fn unreadable(path: &Path, cause: impl Into<Box<Cause>>) -> JournalError {
        JournalError::new(path, "cannot be read", cause)
    }
}

/// An audit log that is open for writing. Concurrent writes are batched and synced together.
pub struct Journal {
    path: PathBuf,
    // Dropped before the writer, so that the index file is closed while the log is still locked.
    index: Arc<Index>,
    mode: WriterMode,
    pending: Arc<AtomicUsize>,
    failures: Counter,
    /// The wrapper keeps the auto traits of this released type.
    forwarding: OnceLock<AssertUnwindSafe<forward::Forwarding>>,
}

enum WriterMode {
    /// A dedicated thread writes, so that a slow disk does not block the caller's thread.
    Thread(mpsc::Sender<Request>),
    /// The calling task writes.
    Caller(Box<Mutex<Writer>>),
}

impl std::fmt::Debug for Journal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Journal({})", self.path.display())
    }
}

impl Journal {
    /// Opens or creates the log at `path` and locks it against other processes.
    ///
    /// A partial record left by a crash was never acknowledged to its writer. It is removed, and a note is written.
    /// Blocks while it indexes the records that the index lacks, which is the whole log if there is no index.
    ///
    /// # Errors
    /// If the file cannot be opened, is locked, or its last complete record is damaged.
    pub fn open(path: &Path, clock: Clock) -> Result<Journal, JournalError> {
        Journal::open_with_segment_size(path, clock, DEFAULT_SEGMENT_SIZE)
    }

    /// Like [`Journal::open`], but seals the active segment once it has `segment_size` bytes.
    ///
    /// # Errors
    /// See [`Journal::open`].
    pub fn open_with_segment_size(path: &Path, clock: Clock, segment_size: u64) -> Result<Journal, JournalError> {
        Journal::start_thread(path, Writer::open(path, clock, |file| Box::new(file), Some(segment_size))?)
    }

    /// Like [`Journal::open_with_disk`], but writes on the calling task. Use this if the disk never blocks or if the
    /// order of operations must be deterministic.
    ///
    /// # Errors
    /// See [`Journal::open`].
    pub fn open_inline(
        path: &Path,
        clock: Clock,
        disk: impl FnOnce(File) -> Box<dyn Disk>,
    ) -> Result<Journal, JournalError> {
        let writer = Writer::open(path, clock, disk, None)?;
        let (index, mode) = (writer.index(), WriterMode::Caller(Box::new(Mutex::new(writer))));
        let failures = RECORD_FAILURES.counter();
        Ok(Journal {
            path: path.to_owned(),
            index,
            mode,
            pending: Arc::default(),
            failures,
            forwarding: OnceLock::new(),
        })
    }

    /// Like [`Journal::open`], but writes through the [`Disk`] that `disk` returns. That value must keep the file open,
    /// because closing the file releases the lock. The active segment is never sealed.
    ///
    /// # Errors
    /// See [`Journal::open`].
    pub fn open_with_disk(
        path: &Path,
        clock: Clock,
        disk: impl FnOnce(File) -> Box<dyn Disk>,
    ) -> Result<Journal, JournalError> {
        Journal::start_thread(path, Writer::open(path, clock, disk, None)?)
    }

    fn start_thread(path: &Path, mut writer: Writer) -> Result<Journal, JournalError> {
        let index = writer.index();
        let (sender, receiver) = mpsc::channel();
        let pending = Arc::new(AtomicUsize::new(0));
        let counter = pending.clone();
        std::thread::Builder::new()
            .name("journal".to_owned())
            .spawn(move || writer.run(&receiver, &counter))
            .map_err(|e| JournalError::new(path, "cannot be opened", e))?;
        let failures = RECORD_FAILURES.counter();
        Ok(Journal {
            path: path.to_owned(),
            index,
            mode: WriterMode::Thread(sender),
            pending,
            failures,
            forwarding: OnceLock::new(),
        })
    }

    /// Writes a record and returns its sequence number once it is on disk.
    ///
    /// # Errors
    /// If the disk is full or fails. The record is then not in the log, and the caller must not start the operation
    /// that the record announces.
    pub async fn write(&self, entry: Entry) -> Result<u64, JournalError> {
        let written = match forward::request_kind(&entry) {
            Some(kind) => Box::pin(self.write_request(kind, entry)).await,
            None => self.submit(entry).await,
        };
        self.failures.add(u64::from(written.is_err()), &[]);
        written
    }

    async fn submit(&self, entry: Entry) -> Result<u64, JournalError> {
        let sender = match &self.mode {
            WriterMode::Thread(sender) => sender,
            WriterMode::Caller(writer) => {
                let mut writer = writer.lock();
                let written = writer.append(&[entry]);
                writer.save_index();
                return written.map_err(|e| JournalError::new(&self.path, "cannot be written", e));
            }
        };
        let (reply, answer) = oneshot::channel();
        let gone = || JournalError::new(&self.path, "cannot be written", "the writer thread has stopped");
        self.pending.fetch_add(1, Ordering::SeqCst);
        if sender.send(Request::Write(entry, reply)).is_err() {
            self.pending.fetch_sub(1, Ordering::SeqCst);
            return Err(gone());
        }
        answer.await.map_err(|_| gone())?
    }

    async fn rebuild_index(&self, generation: u64) -> Result<(), JournalError> {
        match &self.mode {
            WriterMode::Caller(writer) => {
                writer.lock().rebuild_index(generation);
                Ok(())
            }
            WriterMode::Thread(sender) => {
                let (reply, answer) = oneshot::channel();
                // If this fails, the reply is dropped.
                let _ = sender.send(Request::RebuildIndex(generation, reply));
                answer.await.map_err(|_| JournalError::unreadable(&self.path, "the writer thread has stopped"))
            }
        }
    }

    /// The number of records that are queued or being written.
    pub fn pending(&self) -> usize {
        self.pending.load(Ordering::SeqCst)
    }

    /// The path of the active segment.
    pub fn path(&self) -> &Path {
        &self.path
    }
}
