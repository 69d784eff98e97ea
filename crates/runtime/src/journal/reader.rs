//! Reads the audit log and checks the hash chain on the way.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use serde::Serialize;

use super::line::{hash, hex, parse_line};
use super::{JournalError, Record};

/// The summary of a verified hash chain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Chain {
    /// The number of records.
    pub records: u64,
    /// The hash of the last record, in hexadecimal. Save it elsewhere together with `records`: nothing else can detect
    /// a later truncation.
    pub head: String,
    /// The file ends with a partial record, because its writer stopped and has not resumed.
    pub torn: bool,
}

/// Reads a whole audit log, verifies the chain, and passes each record to `each`.
///
/// # Errors
/// If the file cannot be read, or at the first record that breaks the chain.
pub fn read(path: &Path, mut each: impl FnMut(Record)) -> Result<Chain, JournalError> {
    Tail::new(path).read(u64::MAX, |record, _| each(record))
}

/// The audit log files in a directory, in no particular order.
///
/// # Errors
/// If the directory cannot be listed.
pub fn list_files(directory: &Path) -> std::io::Result<Vec<PathBuf>> {
    let paths = std::fs::read_dir(directory)?.map(|entry| Ok(entry?.path()));
    let mut paths: Vec<PathBuf> = paths.collect::<std::io::Result<_>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "jsonl"));
    Ok(paths)
}

/// The position of a record in its file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordPosition {
    /// The offset of the first byte.
    pub at: u64,
    /// The length in bytes, without the newline.
    pub length: u64,
}

/// Reads and verifies a growing audit log incrementally.
#[derive(Debug)]
pub struct Tail {
    path: PathBuf,
    at: u64,
    head: [u8; 32],
    seq: u64,
}

impl Tail {
    /// Starts at the first record.
    pub fn new(path: &Path) -> Tail {
        Tail { path: path.to_owned(), at: 0, head: [0; 32], seq: 0 }
    }

    /// Passes up to `limit` new records and their positions to `each`. Returns the chain up to the last record read.
    ///
    /// # Errors
    /// If the file cannot be read or has shrunk, or at the first record that breaks the chain. The next call starts at
    /// the same record.
    pub fn read(&mut self, limit: u64, mut each: impl FnMut(Record, RecordPosition)) -> Result<Chain, JournalError> {
        let unreadable = |e: std::io::Error| JournalError::new(&self.path, "cannot be read", e);
        let mut file = File::open(&self.path).map_err(unreadable)?;
        let length = file.metadata().map_err(unreadable)?.len();
        if length < self.at {
            let cause = format!("the file shrank from {} to {length} bytes", self.at);
            return Err(JournalError::new(&self.path, "was truncated or replaced", cause));
        }
        file.seek(SeekFrom::Start(self.at)).map_err(unreadable)?;
        let mut reader = BufReader::with_capacity(1 << 16, file);
        let (mut line, until) = (Vec::new(), self.seq.saturating_add(limit));
        while self.seq < until {
            line.clear();
            let read = reader.read_until(b'\n', &mut line).map_err(unreadable)?;
            if read == 0 || line.last() != Some(&b'\n') {
                return Ok(Chain { records: self.seq, head: hex(&self.head), torn: read > 0 });
            }
            line.pop();
            let seq = self.seq;
            let (record, stored, covered) = parse_line(&line)
                .map_err(|e| JournalError::new(&self.path, "is damaged", format!("record {seq}: {e}")))?;
            let computed = hash(&self.head, covered);
            if record.seq != seq || computed != stored {
                let cause = format!("record {seq} was changed, or earlier records were changed, moved or removed");
                return Err(JournalError::new(&self.path, "is damaged", cause));
            }
            let position = RecordPosition { at: self.at, length: line.len() as u64 };
            (self.head, self.seq, self.at) = (computed, seq + 1, self.at + read as u64);
            each(record, position);
        }
        Ok(Chain { records: self.seq, head: hex(&self.head), torn: false })
    }
}

/// Reads the record at a position that a [`Tail`] reported.
///
/// # Errors
/// If the file cannot be read or has no valid record there.
pub fn read_at(path: &Path, position: RecordPosition) -> Result<Record, JournalError> {
    let unreadable = |e: std::io::Error| JournalError::new(path, "cannot be read", e);
    let mut file = File::open(path).map_err(unreadable)?;
    file.seek(SeekFrom::Start(position.at)).map_err(unreadable)?;
    let mut line = Vec::new();
    file.take(position.length).read_to_end(&mut line).map_err(unreadable)?;
    parse_line(&line).map(|(record, ..)| record).map_err(|e| JournalError::new(path, "cannot be read", e))
}
