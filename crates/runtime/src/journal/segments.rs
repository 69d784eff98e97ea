//! The files of one audit log, and how a reader finds the one that holds an offset.
//!
//! Offsets count from the start of the whole log, so they stay valid when a segment is sealed. A sealed segment is named
//! after its offset. Every segment except the first begins with a note that specifies its place in the chain.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::line::{hex, parse_line};
use super::{Entry, JournalError};
use crate::journal::views::AuditEvent;

/// The extension of the directory of a log's sealed segments.
pub(super) const DIRECTORY_EXTENSION: &str = "segments";

/// The note at the start of a segment is shorter than this.
const MAX_HEADER_BYTES: u64 = 1024;

/// The place between two records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ChainPosition {
    /// The number of bytes before it.
    pub(super) offset: u64,
    /// The number of records before it.
    pub(super) records: u64,
    /// The hash of the record before it.
    pub(super) head: [u8; 32],
}

/// The oldest part of a log, which was moved to an archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ArchivedPrefix {
    pub(super) end: ChainPosition,
    pub(super) newest_ms: i64,
}

impl ArchivedPrefix {
    /// The number of archived records.
    pub fn records(&self) -> u64 {
        self.end.records
    }

    /// The latest time of an archived record, in milliseconds since 1970.
    pub fn newest_ms(&self) -> i64 {
        self.newest_ms
    }

    /// The marker is an empty file, because a log must be archivable when its disk is full.
    pub(super) fn marker_name(&self) -> String {
        let ChainPosition { offset, records, head } = self.end;
        format!("archived_{offset}_{records}_{}_{}", self.newest_ms, hex(&head))
    }

    pub(super) fn from_marker_name(name: &str) -> Option<ArchivedPrefix> {
        let ["archived", offset, records, newest_ms, head] = name.split('_').collect::<Vec<_>>()[..] else {
            return None;
        };
        let end = ChainPosition { offset: offset.parse().ok()?, records: records.parse().ok()?, head: decode(head)? };
        Some(ArchivedPrefix { end, newest_ms: newest_ms.parse().ok()? })
    }
}

fn decode(digits: &str) -> Option<[u8; 32]> {
    hex::decode(digits).ok()?.try_into().ok()
}

/// The archived part of the log at `path`, if there is one.
///
/// # Errors
/// If the directory of its sealed segments cannot be listed.
pub fn archived_prefix(path: &Path) -> Result<Option<ArchivedPrefix>, JournalError> {
    Ok(list(&directory_of(path)).map_err(|e| JournalError::unreadable(path, e))?.archived)
}

/// The directory of the sealed segments of the log at `path`.
pub(super) fn directory_of(path: &Path) -> PathBuf {
    path.with_extension(DIRECTORY_EXTENSION)
}

/// The directory in `archive` that receives the segments of the log at `path`.
pub(super) fn directory_in_archive(path: &Path, archive: &Path) -> PathBuf {
    archive.join(directory_of(path).file_name().unwrap_or_default())
}

pub(super) fn segment_path(directory: &Path, offset: u64) -> PathBuf {
    directory.join(format!("{offset:020}.jsonl"))
}

/// The contents of a directory of sealed segments.
#[derive(Default)]
pub(super) struct Listing {
    /// The offsets of the segments, in ascending order.
    pub(super) offsets: Vec<u64>,
    pub(super) archived: Option<ArchivedPrefix>,
}

pub(super) fn list(directory: &Path) -> io::Result<Listing> {
    let mut listing = Listing::default();
    let entries = match std::fs::read_dir(directory) {
        Err(e) if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(listing),
        entries => entries?,
    };
    for entry in entries {
        let name = entry?.file_name();
        let name = name.to_string_lossy();
        listing.offsets.extend(name.strip_suffix(".jsonl").and_then(|offset| offset.parse::<u64>().ok()));
        let markers = listing.archived.into_iter().chain(ArchivedPrefix::from_marker_name(&name));
        listing.archived = markers.max_by_key(|marker| marker.end.offset);
    }
    listing.offsets.sort_unstable();
    Ok(listing)
}

/// The first record of a segment that starts at `start`.
pub(super) fn header(start: ChainPosition) -> Entry {
    let segment = serde_json::json!({ "offset": start.offset, "previous": hex(&start.head) });
    Entry::note(serde_json::json!({ "says": "a new segment starts here", "segment": segment }))
}

/// Where a segment starts, according to its first record. Reading the chain verifies that record.
pub(super) fn read_start(file: &File) -> io::Result<ChainPosition> {
    let mut bytes = vec![0; file.metadata()?.len().min(MAX_HEADER_BYTES) as usize];
    let length = file.read_at(&mut bytes, 0)?;
    let parse = |line: &[u8]| {
        let (record, ..) = parse_line(line).ok()?;
        let AuditEvent::Note(note) = AuditEvent::of(&record) else { return None };
        let (offset, head) = (note.segment().offset()?, decode(note.segment().previous())?);
        Some(ChainPosition { offset, records: record.seq, head })
    };
    Ok(bytes[..length].split(|byte| *byte == b'\n').next().and_then(parse).unwrap_or_default())
}

/// An open segment.
pub(super) struct Segment {
    pub(super) file: File,
    pub(super) offset: u64,
    pub(super) length: u64,
    pub(super) is_sealed: bool,
}

/// Where an offset is.
pub(super) enum Location {
    Segment(Segment),
    Archived(ArchivedPrefix),
    /// After the last segment of a directory that is read on its own.
    End,
}

/// Finds the segment that holds `offset`, in the log at `path` or in `archives`. The end of the log is in the active
/// segment. `path` may also be a directory of sealed segments.
pub(super) fn locate(path: &Path, archives: &[PathBuf], offset: u64) -> Result<Location, JournalError> {
    let unreadable = |e| JournalError::unreadable(path, e);
    let file = File::open(path).map_err(unreadable)?;
    let metadata = file.metadata().map_err(unreadable)?;
    if !metadata.is_dir() {
        let start = read_start(&file).map_err(unreadable)?.offset;
        if offset >= start {
            return Ok(Location::Segment(Segment { file, offset: start, length: metadata.len(), is_sealed: false }));
        }
    }
    let own = if metadata.is_dir() { path.to_owned() } else { directory_of(path) };
    let in_archives = archives.iter().map(|archive| directory_in_archive(path, archive));
    for directory in std::iter::once(own.clone()).chain(in_archives) {
        if let Some(segment) = open_sealed(&directory, offset).map_err(unreadable)? {
            return Ok(Location::Segment(segment));
        }
    }
    // A segment is removed only after its marker exists, so this listing must be the last step.
    let Listing { offsets, archived } = list(&own).map_err(unreadable)?;
    match archived.filter(|archived| archived.end.offset > offset) {
        Some(archived) if archives.is_empty() => Ok(Location::Archived(archived)),
        Some(_) => {
            let segment = segment_path(&directory_in_archive(path, Path::new("")), offset);
            let cause = format!("{} was archived, but is in none of the given archives", segment.display());
            Err(JournalError::new(path, "is incomplete", cause))
        }
        None if metadata.is_dir() && offsets.last().is_none_or(|last| *last < offset) => Ok(Location::End),
        None => Err(missing_segment(path, &own, offset)),
    }
}

fn missing_segment(path: &Path, directory: &Path, offset: u64) -> JournalError {
    let segment = segment_path(directory, offset);
    let cause = format!(
        "{} is missing or the segment before it was changed, and no archiving is recorded; restore it from a backup",
        segment.display()
    );
    JournalError::new(path, "is incomplete", cause)
}

fn open_sealed(directory: &Path, offset: u64) -> io::Result<Option<Segment>> {
    let open = |start: u64| -> io::Result<Option<Segment>> {
        let file = match File::open(segment_path(directory, start)) {
            Err(e) if e.kind() == ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let length = file.metadata()?.len();
        Ok((offset - start < length).then_some(Segment { file, offset: start, length, is_sealed: true }))
    };
    // A sequential reader asks for the start of a segment, which needs no listing.
    if let Some(segment) = open(offset)? {
        return Ok(Some(segment));
    }
    list(directory)?.offsets.into_iter().rfind(|start| *start < offset).map_or(Ok(None), open)
}

/// The sealed segments of the log at `path`, and the offset of its active segment. Fails if they continue beyond the
/// active segment, which has then been replaced.
pub(super) fn list_sealed(path: &Path) -> Result<(Listing, u64), JournalError> {
    let unreadable = |e| JournalError::unreadable(path, e);
    let directory = directory_of(path);
    // Listed first, so that a concurrent rotation cannot add a segment that is newer than the opened one.
    let mut listing = list(&directory).map_err(unreadable)?;
    let active = File::open(path).map_err(unreadable)?;
    let start = read_start(&active).map_err(unreadable)?.offset;
    let mut is_replaced = listing.archived.is_some_and(|archived| archived.end.offset > start);
    if let Some(last) = listing.offsets.pop_if(|last| *last >= start) {
        // During a rotation, and after a crash in one, the active segment also has its sealed name.
        let length = std::fs::metadata(segment_path(&directory, last)).map_or(0, |metadata| metadata.len());
        is_replaced |= last > start || length > active.metadata().map_err(unreadable)?.len();
    }
    if is_replaced {
        let cause = format!(
            "it does not continue the segments in {}; restore the file, or move it away together with that directory",
            directory.display()
        );
        return Err(JournalError::new(path, "was truncated or replaced", cause));
    }
    Ok((listing, start))
}

/// Checks, without reading them, that the sealed segments leave no gap.
pub(super) fn check_contiguous(path: &Path) -> Result<(), JournalError> {
    let (listing, active) = list_sealed(path)?;
    let mut offset = listing.archived.map_or(0, |archived| archived.end.offset);
    while offset < active {
        offset = match locate(path, &[], offset)? {
            Location::Segment(segment) if segment.is_sealed => segment.offset + segment.length,
            Location::Archived(archived) => archived.end.offset,
            _ => return Err(missing_segment(path, &directory_of(path), offset)),
        };
    }
    Ok(())
}

/// Whether `file` begins with all bytes of `prefix`.
pub(super) fn starts_with(file: &Path, prefix: &Path) -> io::Result<bool> {
    let (mut file, mut prefix) = (File::open(file)?, File::open(prefix)?);
    let (mut found, mut expected) = (vec![0; 1 << 16], vec![0; 1 << 16]);
    loop {
        let length = prefix.read(&mut expected)?;
        match file.read_exact(&mut found[..length]) {
            _ if length == 0 => return Ok(true),
            Ok(()) if found[..length] == expected[..length] => {}
            Err(e) if e.kind() != ErrorKind::UnexpectedEof => return Err(e),
            _ => return Ok(false),
        }
    }
}

/// Makes the creation, renaming or removal of `path` durable.
pub(super) fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}
