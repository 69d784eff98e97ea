//! Appends records to the active segment, and removes partial records after a crash or a failed write.

use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};

use tokio::sync::oneshot;
use tracing::warn;

use super::index::{Index, Indexer};
use super::line::{Line, LineError, hash, hex, parse_line};
use super::segments::{self, ChainPosition};
use super::{Entry, JournalError, RecordPosition, rotation};
use crate::clock::Clock;

/// The maximum number of records per write and sync.
const MAX_BATCH: usize = 512;

/// Work for the writer thread.
pub(super) enum Request {
    Write(Entry, oneshot::Sender<Result<u64, JournalError>>),
    /// A lookup failed in this generation of the index.
    RebuildIndex(u64, oneshot::Sender<()>),
}

/// The file operations of a [`Journal`]. Tests implement this trait to make single calls fail.
pub trait Disk: Send {
    /// Appends all of `bytes`.
    ///
    /// # Errors
    /// Any I/O error. Some of the bytes may have been appended.
    fn append(&mut self, bytes: &[u8]) -> std::io::Result<()>;
    /// Waits until all appended bytes are on disk.
    ///
    /// # Errors
    /// Any I/O error.
    fn sync(&mut self) -> std::io::Result<()>;
    /// Truncates the file to `length` bytes.
    ///
    /// # Errors
    /// Any I/O error.
    fn cut(&mut self, length: u64) -> std::io::Result<()>;
}

impl Disk for File {
    fn append(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.write_all(bytes)
    }

    fn sync(&mut self) -> std::io::Result<()> {
        self.sync_data()
    }

    fn cut(&mut self, length: u64) -> std::io::Result<()> {
        self.set_len(length)
    }
}

pub(super) struct Writer {
    // Dropped first, so that the index file is closed while the log is still locked.
    indexer: Indexer,
    disk: Box<dyn Disk>,
    /// `None` if the active segment is never sealed.
    rotation: Option<Rotation>,
    path: PathBuf,
    clock: Clock,
    /// The offset of the active segment in the log.
    start: u64,
    end: ChainPosition,
    /// A partial record follows `end`, and removing it has failed so far.
    torn: bool,
    /// The name of the active segment might not survive a power failure yet.
    needs_directory_sync: bool,
}

struct Rotation {
    segment_size: u64,
    /// The length of the active segment at which the next attempt is made.
    due_at: u64,
    active: File,
    /// Stays locked. A process of release 0.1.0 that opened it just before the rotation would otherwise append to it.
    previous: Option<File>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum AppendError {
    #[error(transparent)]
    Encode(#[from] serde_json::Error),
    #[error(transparent)]
    Write(std::io::Error),
    #[error("{source}; the partial record could not be removed either: {truncate}")]
    WriteAndTruncate { source: std::io::Error, truncate: std::io::Error },
    #[error("cannot remove the partial record at the end of the file: {0}")]
    Truncate(#[source] std::io::Error),
    #[error("cannot sync the directory of the new segment: {0}")]
    SyncDirectory(#[source] std::io::Error),
}

impl Writer {
    pub(super) fn open(
        path: &Path,
        clock: Clock,
        disk: impl FnOnce(File) -> Box<dyn Disk>,
        segment_size: Option<u64>,
    ) -> Result<Writer, JournalError> {
        let cannot_open = |e: std::io::Error| JournalError::new(path, "cannot be opened", e);
        let mut file = open_locked(path)?;
        // Refuses to start a second chain beside existing segments.
        let (_, start) = segments::list_sealed(path)?;
        let End { length, seq, head, removed } =
            find_end(&mut file).map_err(|e| JournalError::new(path, "cannot be resumed", e))?;
        let end = ChainPosition { offset: start + length, records: seq, head };
        let rotation = segment_size.map(|segment_size| {
            Ok(Rotation { segment_size, due_at: segment_size.max(1), active: file.try_clone()?, previous: None })
        });
        let mut writer = Writer {
            rotation: rotation.transpose().map_err(cannot_open)?,
            indexer: Indexer::open(path, end),
            disk: disk(file),
            path: path.to_owned(),
            clock,
            start,
            end,
            torn: false,
            // The file may be new, or the previous writer may have stopped between a rotation and its sync.
            needs_directory_sync: true,
        };
        if removed > 0 {
            let message = format!("removed a {removed}-byte partial record that a crash left behind");
            let note = Entry::note(serde_json::json!({ "says": message }));
            writer.append(&[note]).map_err(|e| JournalError::new(path, "cannot be written", e))?;
        }
        Ok(writer)
    }

    pub(super) fn index(&self) -> Arc<Index> {
        self.indexer.index()
    }

    pub(super) fn save_index(&mut self) {
        self.indexer.save_if_due(self.end);
    }

    pub(super) fn rebuild_index(&mut self, generation: u64) {
        self.indexer.rebuild(generation, self.end);
    }

    pub(super) fn run(&mut self, receiver: &mpsc::Receiver<Request>, pending: &AtomicUsize) {
        while let Ok(first) = receiver.recv() {
            let (mut entries, mut replies) = (Vec::new(), Vec::new());
            for request in std::iter::once(first).chain(receiver.try_iter()).take(MAX_BATCH) {
                match request {
                    Request::Write(entry, reply) => {
                        entries.push(entry);
                        replies.push(reply);
                    }
                    Request::RebuildIndex(generation, reply) => {
                        self.rebuild_index(generation);
                        let _ = reply.send(());
                    }
                }
            }
            if entries.is_empty() {
                continue;
            }
            let written = self.append(&entries).map_err(|e| JournalError::new(&self.path, "cannot be written", e));
            for (index, reply) in replies.into_iter().enumerate() {
                let _ = reply.send(written.clone().map(|first| first + index as u64));
                pending.fetch_sub(1, Ordering::SeqCst);
            }
            self.save_index();
        }
    }

    /// Appends and syncs the entries, and returns the first sequence number. A failed write is rolled back.
    pub(super) fn append(&mut self, entries: &[Entry]) -> Result<u64, AppendError> {
        // Otherwise the new records would continue the line of the partial record.
        if self.torn {
            self.disk.cut(self.end.offset - self.start).map_err(AppendError::Truncate)?;
            self.torn = false;
        }
        self.rotate_if_due()?;
        if self.needs_directory_sync {
            segments::sync_parent(&self.path).map_err(AppendError::SyncDirectory)?;
            self.needs_directory_sync = false;
        }
        let Encoded { bytes, positions, end } = encode(entries, self.end, &self.clock)?;
        let written = self.disk.append(&bytes).and_then(|()| self.disk.sync());
        if let Err(source) = written {
            let truncated = self.disk.cut(self.end.offset - self.start);
            self.torn = truncated.is_err();
            return Err(match truncated {
                Ok(()) => AppendError::Write(source),
                Err(truncate) => AppendError::WriteAndTruncate { source, truncate },
            });
        }
        for (entry, position) in entries.iter().zip(positions) {
            self.indexer.add(entry.kind, &entry.id, &entry.body, position);
        }
        Ok(std::mem::replace(&mut self.end, end).records)
    }

    /// A failed rotation loses nothing, so it does not fail the write: the active segment grows until the next attempt.
    fn rotate_if_due(&mut self) -> Result<(), AppendError> {
        let length = self.end.offset - self.start;
        let Some(state) = self.rotation.as_mut().filter(|state| length >= state.due_at) else { return Ok(()) };
        let header = encode(&[segments::header(self.end)], self.end, &self.clock)?;
        match rotation::rotate(&self.path, &state.active, self.start, &header.bytes) {
            Ok([active, for_writing]) => {
                state.previous = Some(std::mem::replace(&mut state.active, active));
                state.due_at = state.segment_size;
                self.disk = Box::new(for_writing);
                (self.start, self.end, self.needs_directory_sync) = (self.end.offset, header.end, true);
            }
            Err(e) => {
                warn!(log = %self.path.display(), error = %e, "cannot start a new audit log segment; retrying later");
                state.due_at = length + state.segment_size / 16;
            }
        }
        Ok(())
    }
}

fn open_locked(path: &Path) -> Result<File, JournalError> {
    let cannot_open = |e: std::io::Error| JournalError::new(path, "cannot be opened", e);
    let in_use = |why: &dyn std::fmt::Display| {
        let cause = format!("{why}; another trimtab is using it: stop that one, or change --state-dir");
        JournalError::new(path, "is open elsewhere", cause)
    };
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory).map_err(cannot_open)?;
    }
    let file = OpenOptions::new().create(true).read(true).append(true).open(path).map_err(cannot_open)?;
    file.try_lock().map_err(|e| in_use(&e))?;
    if !rotation::is_same_file(path, &file).map_err(cannot_open)? {
        return Err(in_use(&"a new segment was started"));
    }
    Ok(file)
}

struct Encoded {
    bytes: Vec<u8>,
    positions: Vec<RecordPosition>,
    end: ChainPosition,
}

/// The lines that continue the chain at `end`.
fn encode(entries: &[Entry], mut end: ChainPosition, clock: &Clock) -> serde_json::Result<Encoded> {
    let (mut bytes, mut positions) = (Vec::new(), Vec::with_capacity(entries.len()));
    for Entry { kind, id, subject, trace_id, body } in entries {
        let start = bytes.len();
        let record = Line { seq: end.records, at_ms: clock.now_ms(), kind: *kind, id, subject, trace_id, body };
        serde_json::to_writer(&mut bytes, &record)?;
        bytes.pop();
        let head = hash(&end.head, &bytes[start..]);
        bytes.extend_from_slice(format!(",\"hash\":\"{}\"}}\n", hex(&head)).as_bytes());
        let length = (bytes.len() - start) as u64;
        positions.push(RecordPosition { at: end.offset, length: length - 1 });
        end = ChainPosition { offset: end.offset + length, records: end.records + 1, head };
    }
    Ok(Encoded { bytes, positions, end })
}

/// The end of the last complete record, where writing resumes.
struct End {
    length: u64,
    seq: u64,
    head: [u8; 32],
    /// The size of the partial record that was removed, in bytes.
    removed: u64,
}

#[derive(Debug, thiserror::Error)]
enum ResumeError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(
        "the last record is damaged: {0}; run `trimtab audit verify`, then move the file away, with its .segments \
         directory, to start a new log"
    )]
    Damaged(#[from] LineError),
}

/// Finds the end of the last complete record and truncates the file there.
fn find_end(file: &mut File) -> Result<End, ResumeError> {
    let size = file.metadata()?.len();
    let length = last_newline(file, size)?;
    let mut end = End { length, seq: 0, head: [0; 32], removed: size - length };
    if length > 0 {
        let start = last_newline(file, length - 1)?;
        file.seek(SeekFrom::Start(start))?;
        let mut line = Vec::new();
        (&*file).take(length - start).read_to_end(&mut line)?;
        let (record, hash, _) = parse_line(line.trim_ascii_end())?;
        (end.seq, end.head) = (record.seq + 1, hash);
    }
    if end.removed > 0 {
        file.set_len(length)?;
        file.sync_data()?;
    }
    Ok(end)
}

/// The offset after the last newline before `end`, or 0 if there is none.
fn last_newline(file: &mut File, end: u64) -> std::io::Result<u64> {
    let mut block = [0; 8192];
    let mut at = end;
    while at > 0 {
        let size = at.min(block.len() as u64);
        at -= size;
        let part = &mut block[..usize::try_from(size).unwrap_or(0)];
        file.seek(SeekFrom::Start(at))?;
        file.read_exact(part)?;
        if let Some(found) = part.iter().rposition(|byte| *byte == b'\n') {
            return Ok(at + found as u64 + 1);
        }
    }
    Ok(0)
}
