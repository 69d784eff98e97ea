//! Moves the oldest sealed segments of a log to another directory, while the log may be in use.
//!
//! The order is: verify the log, copy and compare the segments, record the end of the archived prefix, remove the
//! segments. After an interruption every segment is in at least one place, and the next run finishes the work.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::index::OpenIntents;
use super::segments::{self, ArchivedPrefix, segment_path, sync_parent};
use super::{JournalError, Record, RecordPosition, Tail};
use crate::journal::views::AuditEvent;

/// What [`archive`] did.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ArchiveReport {
    /// The number of segments that were moved.
    pub segments: usize,
    /// Their total size.
    pub bytes: u64,
    /// The oldest sealed segment that stays, and why. All later ones stay too.
    pub kept: Option<(PathBuf, String)>,
}

/// Moves sealed segments of the log at `path` to the directory `to`, oldest first. Stops at the first segment that has
/// an intent without an outcome, or a record for which `reason_to_keep` returns a reason.
///
/// # Errors
/// If the log fails verification, another process is archiving it, or a segment cannot be moved.
pub fn archive(
    path: &Path,
    to: &Path,
    reason_to_keep: impl Fn(&Record) -> Option<String>,
) -> Result<ArchiveReport, JournalError> {
    let failed = |e: io::Error| JournalError::new(path, "cannot be archived", e);
    let directory = segments::directory_of(path);
    if segments::list_sealed(path)?.0.offsets.is_empty() {
        return Ok(ArchiveReport::default());
    }
    let lock = File::create(directory.join("archive.lock")).map_err(failed)?;
    lock.try_lock().map_err(|e| {
        JournalError::new(path, "cannot be archived", format!("{e}; wait for the other `trimtab audit archive`"))
    })?;
    let (listing, active) = segments::list_sealed(path)?;
    let ends = listing.offsets.iter().copied().skip(1).chain([active]);
    let Selection { prefix, reason } = select(path, listing.archived, ends, reason_to_keep)?;
    let end = prefix.map_or(0, |prefix| prefix.end.offset);
    let (moved, kept): (Vec<u64>, Vec<u64>) = listing.offsets.iter().partition(|offset| **offset < end);
    let kept = kept.first().map(|offset| segment_path(&directory, *offset)).zip(reason);
    let bytes = match prefix.filter(|_| !moved.is_empty()) {
        Some(prefix) => {
            move_segments(&directory, &segments::directory_in_archive(path, to), &moved, prefix).map_err(failed)?
        }
        None => 0,
    };
    Ok(ArchiveReport { segments: moved.len(), bytes, kept })
}

struct Selection {
    /// The longest prefix that may be archived.
    prefix: Option<ArchivedPrefix>,
    /// Why the first record that is still needed stays.
    reason: Option<String>,
}

/// Verifies the whole log, because the outcome of an intent can be in any later segment. `ends` are the offsets at
/// which the sealed segments end.
fn select(
    path: &Path,
    archived: Option<ArchivedPrefix>,
    ends: impl Iterator<Item = u64>,
    reason_to_keep: impl Fn(&Record) -> Option<String>,
) -> Result<Selection, JournalError> {
    let mut tail = Tail::starting_at(path, archived.map(|archived| archived.end).unwrap_or_default());
    let mut newest_ms = archived.map_or(0, |archived| archived.newest_ms);
    let (mut open, mut needed, mut prefixes) = (OpenIntents::default(), None::<(u64, String)>, Vec::new());
    let mut keep = |at: u64, reason: &dyn Fn() -> Option<String>| {
        if needed.as_ref().is_none_or(|(first, _)| at < *first)
            && let Some(reason) = reason()
        {
            needed = Some((at, reason));
        }
    };
    for end in ends.map(Some).chain([None]) {
        let each = |record: Record, position: RecordPosition| {
            newest_ms = newest_ms.max(record.at_ms);
            // An intent stays as long as its outcome must, because `undo` reads both.
            let closed = open.add(AuditEvent::of(&record), position);
            keep(closed.map_or(position.at, |intent| intent.at), &|| reason_to_keep(&record));
        };
        tail.read_while(|tail| end.is_none_or(|end| tail.position.offset < end), each)?;
        if end == Some(tail.position.offset) {
            prefixes.push(ArchivedPrefix { end: tail.position, newest_ms });
        }
    }
    for intent in open.iter() {
        keep(intent.at, &|| {
            Some(format!("action {} has no outcome; start its executor, which verifies the action", intent.key))
        });
    }
    prefixes.retain(|prefix| needed.as_ref().is_none_or(|(first, _)| prefix.end.offset <= *first));
    Ok(Selection { prefix: prefixes.pop().or(archived), reason: needed.map(|(_, reason)| reason) })
}

/// Returns the number of bytes moved.
fn move_segments(from: &Path, to: &Path, offsets: &[u64], prefix: ArchivedPrefix) -> io::Result<u64> {
    let at = |path: &Path, e: io::Error| io::Error::new(e.kind(), format!("{}: {e}", path.display()));
    fs::create_dir_all(to).map_err(|e| at(to, e))?;
    let resolved = to.canonicalize()?;
    if resolved == from.canonicalize()? {
        return Err(io::Error::other("the archive is the log's own directory; give another directory"));
    }
    // Any of the parents may be new. One that cannot be opened was not created here.
    resolved.ancestors().try_for_each(|directory| match sync_parent(directory) {
        Err(e) if e.kind() == io::ErrorKind::PermissionDenied || directory.parent().is_none() => Ok(()),
        Err(e) if e.kind() == io::ErrorKind::InvalidInput && directory != resolved => Ok(()),
        synced => synced,
    })?;
    let mut bytes = 0;
    for offset in offsets {
        let copy = segment_path(to, *offset);
        bytes += copy_segment(&segment_path(from, *offset), &copy).map_err(|e| at(&copy, e))?;
    }
    let marker = from.join(prefix.marker_name());
    File::create(&marker)?.sync_all()?;
    sync_parent(&marker)?;
    offsets.iter().try_for_each(|offset| fs::remove_file(segment_path(from, *offset)))?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if ArchivedPrefix::from_marker_name(&entry.file_name().to_string_lossy()).is_some_and(|old| old != prefix) {
            fs::remove_file(entry.path())?;
        }
    }
    sync_parent(&marker)?;
    Ok(bytes)
}

/// Makes `copy` a durable copy of `segment`, and returns its size. Never overwrites a file.
fn copy_segment(segment: &Path, copy: &Path) -> io::Result<u64> {
    if !copy.try_exists()? {
        let partial = copy.with_extension("tmp");
        let copied = fs::copy(segment, &partial).and_then(|_| File::open(&partial)?.sync_all());
        copied.and_then(|()| fs::rename(&partial, copy)).inspect_err(|_| drop(fs::remove_file(&partial)))?;
    }
    let (length, found) = (fs::metadata(segment)?.len(), fs::symlink_metadata(copy)?);
    if !found.is_file() || found.len() != length || !segments::starts_with(copy, segment)? {
        return Err(io::Error::other("the file differs from the segment; give each log an archive of its own"));
    }
    File::open(copy)?.sync_all()?;
    sync_parent(copy)?;
    Ok(length)
}
