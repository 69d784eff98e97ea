//! Reads the audit log across its segments, and checks the hash chain on the way.

use std::io::{BufRead, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use serde::Serialize;
use trimtab_events::internal::input::BYTE_ORDER_MARK;

use super::line::{hash, hex, parse_line};
use super::segments::{self, ChainPosition, DIRECTORY_EXTENSION, Location, Segment};
use super::{Journal, JournalError, Record};

/// Far above any record. It bounds the memory that a file of another kind takes.
const MAX_LINE_MIB: u64 = 256;

/// The summary of a verified hash chain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Chain {
    /// The number of records, including archived ones.
    pub records: u64,
    /// The hash of the last record, in hexadecimal. Save it elsewhere together with `records`: nothing else can detect
    /// a later truncation.
    pub head: String,
    /// The file ends with a partial record, because its writer stopped and has not resumed.
    pub torn: bool,
}

/// Reads all records of an audit log that are not archived, verifies the chain, and passes each record to `each`.
///
/// # Errors
/// If a segment is missing or cannot be read, or at the first record that breaks the chain.
pub fn read(path: &Path, mut each: impl FnMut(Record)) -> Result<Chain, JournalError> {
    Tail::new(path).read(u64::MAX, |record, _| each(record))
}

/// The paths of the audit logs in a directory, sorted. A log is also listed if only its sealed segments are left, so
/// that reading it fails.
///
/// # Errors
/// If the directory cannot be listed.
pub fn list_files(directory: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "jsonl" || extension == DIRECTORY_EXTENSION) {
            paths.push(path.with_extension("jsonl"));
        }
    }
    paths.sort();
    paths.dedup();
    Ok(paths)
}

/// The position of a record in its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordPosition {
    /// The offset of the first byte, counted over all segments.
    pub at: u64,
    /// The length in bytes, without the newline.
    pub length: u64,
}

/// Reads and verifies a growing audit log incrementally. Rotation does not affect it, and it skips archived records.
#[derive(Debug)]
pub struct Tail {
    path: PathBuf,
    archives: Vec<PathBuf>,
    pub(super) position: ChainPosition,
    skipped: u64,
}

impl Tail {
    /// Starts at the first record. `path` is the active segment of a log, or a directory of archived segments.
    pub fn new(path: &Path) -> Tail {
        Tail::starting_at(path, ChainPosition::default())
    }

    /// Like [`Tail::new`], but reads archived segments from these archives instead of skipping them.
    pub fn with_archives(path: &Path, archives: &[PathBuf]) -> Tail {
        Tail { archives: archives.to_vec(), ..Tail::new(path) }
    }

    pub(super) fn starting_at(path: &Path, position: ChainPosition) -> Tail {
        Tail { path: path.to_owned(), archives: Vec::new(), position, skipped: 0 }
    }

    /// The number of archived records that were skipped so far.
    pub fn skipped(&self) -> u64 {
        self.skipped
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Passes up to `limit` new records and their positions to `each`. Returns the chain up to the last record read.
    ///
    /// # Errors
    /// If a segment is missing, cannot be read or has shrunk, or at the first record that breaks the chain. The next
    /// call starts at the same record.
    pub fn read(&mut self, limit: u64, each: impl FnMut(Record, RecordPosition)) -> Result<Chain, JournalError> {
        let until = (self.position.records - self.skipped).saturating_add(limit);
        self.read_while(|tail| tail.position.records - tail.skipped < until, each)
    }

    /// Like [`Tail::read`], but stops when the chain has `records` records. The returned chain is longer if archived
    /// records were skipped past that point.
    ///
    /// # Errors
    /// See [`Tail::read`].
    pub fn read_to(&mut self, records: u64, each: impl FnMut(Record, RecordPosition)) -> Result<Chain, JournalError> {
        self.read_while(|tail| tail.position.records < records, each)
    }

    pub(super) fn read_while(
        &mut self,
        wants_more: impl Fn(&Tail) -> bool,
        mut each: impl FnMut(Record, RecordPosition),
    ) -> Result<Chain, JournalError> {
        if self.position.offset == 0 {
            self.find_start()?;
        }
        let mut torn = false;
        while wants_more(self) {
            match segments::locate(&self.path, &self.archives, self.position.offset)? {
                Location::Archived(archived) => self.skip_to(archived.end),
                Location::End => break,
                Location::Segment(segment) => {
                    let is_sealed = segment.is_sealed;
                    torn = self.read_segment(segment, &wants_more, &mut each)?;
                    if !is_sealed {
                        break;
                    }
                    if torn {
                        let cause = format!("a sealed segment ends in the middle of record {}", self.position.records);
                        return Err(JournalError::new(&self.path, "is damaged", cause));
                    }
                }
            }
        }
        Ok(Chain { records: self.position.records, head: hex(&self.position.head), torn })
    }

    fn find_start(&mut self) -> Result<(), JournalError> {
        if !self.path.is_dir() {
            return segments::list_sealed(&self.path).map(|_| ());
        }
        // The earlier segments may be in another archive.
        let unreadable = |e| JournalError::unreadable(&self.path, e);
        let Some(&first) = segments::list(&self.path).map_err(unreadable)?.offsets.first() else {
            return Err(JournalError::new(&self.path, "cannot be read", "the directory contains no segments"));
        };
        let file = std::fs::File::open(segments::segment_path(&self.path, first)).map_err(unreadable)?;
        let start = segments::read_start(&file).map_err(unreadable)?;
        self.skip_to(start);
        Ok(())
    }

    fn skip_to(&mut self, position: ChainPosition) {
        let read = self.position.records - self.skipped;
        (self.position, self.skipped) = (position, position.records.saturating_sub(read));
    }

    /// Returns whether the segment ends with a partial record.
    fn read_segment(
        &mut self,
        Segment { mut file, offset, length, .. }: Segment,
        wants_more: &dyn Fn(&Tail) -> bool,
        each: &mut dyn FnMut(Record, RecordPosition),
    ) -> Result<bool, JournalError> {
        let already_read = self.position.offset - offset;
        if length < already_read {
            let cause = format!("the file shrank from {already_read} to {length} bytes");
            return Err(JournalError::new(&self.path, "was truncated or replaced", cause));
        }
        file.seek(SeekFrom::Start(already_read)).map_err(|e| JournalError::unreadable(&self.path, e))?;
        let (mut reader, mut line) = (BufReader::with_capacity(1 << 16, file), Vec::new());
        while wants_more(self) {
            line.clear();
            let read = reader.by_ref().take(MAX_LINE_MIB << 20).read_until(b'\n', &mut line);
            let read = read.map_err(|e| JournalError::unreadable(&self.path, e))?;
            if read as u64 == MAX_LINE_MIB << 20 {
                let cause = format!("a line exceeds the limit of {MAX_LINE_MIB} MiB; check that this is an audit log");
                return Err(JournalError::unreadable(&self.path, cause));
            }
            if line.pop() != Some(b'\n') {
                return Ok(read > 0);
            }
            let ChainPosition { offset: at, records: seq, head } = self.position;
            let mark = if at == 0 && line.starts_with(BYTE_ORDER_MARK) { BYTE_ORDER_MARK.len() } else { 0 };
            let (record, stored, covered) = parse_line(&line[mark..])
                .map_err(|e| JournalError::new(&self.path, "is damaged", format!("record {seq}: {e}")))?;
            if record.seq != seq || hash(&head, covered) != stored {
                let cause = format!("record {seq} was changed, or earlier records were changed, moved or removed");
                return Err(JournalError::new(&self.path, "is damaged", cause));
            }
            self.position = ChainPosition { offset: at + read as u64, records: seq + 1, head: stored };
            each(record, RecordPosition { at: at + mark as u64, length: (line.len() - mark) as u64 });
        }
        Ok(false)
    }
}

/// Reads the record at a position that a [`Tail`] reported.
///
/// # Errors
/// If the log cannot be read or has no valid record there.
pub fn read_at(path: &Path, position: RecordPosition) -> Result<Record, JournalError> {
    read_unless_archived(path, position)?.ok_or_else(|| JournalError::unreadable(path, "the record was archived"))
}

/// Like [`read_at`], but returns `None` for a record that has been archived.
///
/// # Errors
/// See [`read_at`].
pub fn read_unless_archived(path: &Path, position: RecordPosition) -> Result<Option<Record>, JournalError> {
    let parse = |line: Vec<u8>| parse_line(&line).map(|(record, ..)| record);
    read_bytes(path, position.at, position.length)?
        .map(parse)
        .transpose()
        .map_err(|e| JournalError::unreadable(path, e))
}

/// Like [`read_unless_archived`], and checks the record's hash against that of the record before it.
pub(super) fn read_verified(path: &Path, position: RecordPosition) -> Result<Option<Record>, JournalError> {
    // In this order, because archiving removes the earlier bytes first.
    let Some(previous) = read_head_at(path, position.at)? else { return Ok(None) };
    let Some(line) = read_bytes(path, position.at, position.length)? else { return Ok(None) };
    match parse_line(&line) {
        Ok((record, stored, covered)) if hash(&previous, covered) == stored => Ok(Some(record)),
        _ => Err(JournalError::new(path, "is damaged", format!("the record at byte {} was changed", position.at))),
    }
}

/// Reads the records of the active segment that contain `text`. It verifies nothing, so use them only for display.
pub fn search_active_segment(journal: &Journal, text: &str, mut each: impl FnMut(Record)) -> Result<(), JournalError> {
    let unreadable = |e| JournalError::unreadable(journal.path(), e);
    let (mut file, mut line) = (BufReader::new(std::fs::File::open(journal.path()).map_err(unreadable)?), Vec::new());
    while file.read_until(b'\n', &mut line).map_err(unreadable)? > 0 {
        if String::from_utf8_lossy(&line).contains(text)
            && let Ok((record, ..)) = parse_line(line.trim_ascii_end())
        {
            each(record);
        }
        line.clear();
    }
    Ok(())
}

/// The hash in the line that ends at `offset`. `None` if that line is archived.
pub(super) fn read_head_at(path: &Path, offset: u64) -> Result<Option<[u8; 32]>, JournalError> {
    const DIGITS: u64 = 64;
    let mut head = [0; 32];
    let Some(at) = offset.checked_sub(DIGITS + "\"}\n".len() as u64) else { return Ok(Some(head)) };
    let Some(digits) = read_bytes(path, at, DIGITS)? else { return Ok(None) };
    hex::decode_to_slice(digits, &mut head)
        .map_err(|_| JournalError::new(path, "is damaged", format!("no record ends at byte {offset}")))?;
    Ok(Some(head))
}

fn read_bytes(path: &Path, at: u64, length: u64) -> Result<Option<Vec<u8>>, JournalError> {
    let Location::Segment(Segment { mut file, offset, .. }) = segments::locate(path, &[], at)? else { return Ok(None) };
    let mut bytes = Vec::new();
    let read = file.seek(SeekFrom::Start(at - offset)).and_then(|_| file.take(length).read_to_end(&mut bytes));
    read.map_err(|e| JournalError::unreadable(path, e))?;
    Ok(Some(bytes))
}
