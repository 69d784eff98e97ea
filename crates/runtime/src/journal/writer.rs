//! Appends records to the file, and removes partial records after a crash or a failed write.

use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;

use tokio::sync::oneshot;

use super::line::{Line, LineError, hash, hex, parse_line};
use super::{Entry, JournalError, RecordKind};
use crate::clock::Clock;

/// The maximum number of records per write and sync.
const MAX_BATCH: usize = 512;

pub(super) type Reply = oneshot::Sender<Result<u64, JournalError>>;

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
    disk: Box<dyn Disk>,
    path: PathBuf,
    clock: Clock,
    length: u64,
    seq: u64,
    head: [u8; 32],
    /// A partial record follows `length`, and removing it has failed so far.
    torn: bool,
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
}

impl Writer {
    pub(super) fn open(
        path: &Path,
        clock: Clock,
        disk: impl FnOnce(File) -> Box<dyn Disk>,
    ) -> Result<Writer, JournalError> {
        let cannot_open = |e: std::io::Error| JournalError::new(path, "cannot be opened", e);
        if let Some(directory) = path.parent() {
            std::fs::create_dir_all(directory).map_err(cannot_open)?;
        }
        let mut file = OpenOptions::new().create(true).read(true).append(true).open(path).map_err(cannot_open)?;
        file.try_lock().map_err(|e| {
            let cause = format!("{e}; another trimtab is using it: stop that one, or change --state-dir");
            JournalError::new(path, "is open elsewhere", cause)
        })?;
        let End { length, seq, head, removed } =
            find_end(&mut file).map_err(|e| JournalError::new(path, "cannot be resumed", e))?;
        let mut writer = Writer { disk: disk(file), path: path.to_owned(), clock, length, seq, head, torn: false };
        if removed > 0 {
            let message = format!("removed a {removed}-byte partial record that a crash left behind");
            let note = Entry {
                kind: RecordKind::Note,
                id: String::new(),
                subject: String::new(),
                trace_id: String::new(),
                body: serde_json::json!({ "says": message }),
            };
            writer.append(&[note]).map_err(|e| JournalError::new(path, "cannot be written", e))?;
        }
        Ok(writer)
    }

    pub(super) fn run(&mut self, receiver: &mpsc::Receiver<(Entry, Reply)>, pending: &AtomicUsize) {
        while let Ok(first) = receiver.recv() {
            let mut batch = vec![first];
            while batch.len() < MAX_BATCH
                && let Ok(next) = receiver.try_recv()
            {
                batch.push(next);
            }
            let (entries, replies): (Vec<Entry>, Vec<Reply>) = batch.into_iter().unzip();
            let written = self.append(&entries);
            for (index, reply) in replies.into_iter().enumerate() {
                let answer = written.as_ref().map(|first| first + index as u64);
                let answer = answer.map_err(|e| JournalError::new(&self.path, "cannot be written", e));
                let _ = reply.send(answer);
                pending.fetch_sub(1, Ordering::SeqCst);
            }
        }
    }

    /// Appends and syncs the entries, and returns the first sequence number. A failed write is rolled back.
    pub(super) fn append(&mut self, entries: &[Entry]) -> Result<u64, AppendError> {
        let first = self.seq;
        let (mut head, mut bytes) = (self.head, Vec::new());
        for (seq, entry) in (first..).zip(entries) {
            let Entry { kind, id, subject, trace_id, body } = entry;
            let record = Line { seq, at_ms: self.clock.now_ms(), kind: *kind, id, subject, trace_id, body };
            let mut line = serde_json::to_vec(&record)?;
            line.pop();
            head = hash(&head, &line);
            bytes.extend_from_slice(&line);
            bytes.extend_from_slice(format!(",\"hash\":\"{}\"}}\n", hex(&head)).as_bytes());
        }
        // Otherwise the new records would continue the line of the partial record.
        if self.torn {
            self.disk.cut(self.length).map_err(AppendError::Truncate)?;
            self.torn = false;
        }
        let written = self.disk.append(&bytes).and_then(|()| self.disk.sync());
        if let Err(source) = written {
            let truncated = self.disk.cut(self.length);
            self.torn = truncated.is_err();
            return Err(match truncated {
                Ok(()) => AppendError::Write(source),
                Err(truncate) => AppendError::WriteAndTruncate { source, truncate },
            });
        }
        self.length += bytes.len() as u64;
        self.seq = first + entries.len() as u64;
        self.head = head;
        Ok(first)
    }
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
    #[error("the last record is damaged: {0}; run `trimtab audit verify`, then move the file away to start a new log")]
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
