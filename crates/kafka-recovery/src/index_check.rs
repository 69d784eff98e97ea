//! Compares the last entries of a flushed segment's indexes with its last batches, which takes a few small reads.
//!
//! A broker trusts these indexes. A wrong time index makes it delete a segment early (KAFKA-10207), and a wrong offset
//! index makes a fetch skip records.

use std::fs::File;
use std::path::{Path, PathBuf};

use rustix::fs::{Advice, fadvise};

use crate::batch::BatchHeader;
use crate::control::Control;
use crate::error::Result;
use crate::index_file::{OffsetEntry, TimeEntry, last_entry};
use crate::reader::{BatchReader, Step};
use crate::replay::OffsetIndex;
use crate::segment::{ScanEnd, SegmentReport, open_segment, read_error};

/// Why the indexes of a segment cannot be trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum IndexFault {
    #[error("its time index ends in zeros")]
    PaddedTimes,
    #[error("its offset index ends in zeros")]
    PaddedOffsets,
    #[error("its offset index does not match its last batches")]
    Offsets,
    #[error("its time index does not end with its newest timestamp")]
    Times,
}

/// The result of [`check_indexes`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum Indexes {
    /// No batch before this position is newer than the time index's last entry.
    Sound {
        newest_position: u64,
    },
    Faulty(IndexFault),
}

impl Indexes {
    pub(crate) fn fault(self) -> Option<IndexFault> {
        match self {
            Self::Sound { .. } => None,
            Self::Faulty(fault) => Some(fault),
        }
    }
}

/// What replaces faulty indexes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum IndexRepair {
    Rebuild,
    EmptyTimes,
}

impl IndexFault {
    /// The repair and its warning. A damaged segment is not cut, which would lose records that a broker still serves.
    pub(crate) fn choose_repair(self, base: i64, report: &SegmentReport) -> (Option<IndexRepair>, String) {
        if report.end == ScanEnd::Complete {
            return (
                Some(IndexRepair::Rebuild),
                format!("segment {base} is flushed, but {self}; rebuilding its indexes"),
            );
        }
        let repair = (self == Self::PaddedTimes).then_some(IndexRepair::EmptyTimes);
        let emptied = repair.map_or("", |_| " Its time index is emptied, so it expires by file time.");
        let warning = format!(
            "segment {base} is flushed, but {self}, and it cannot be indexed beyond byte {}.{emptied} Restore the \
             segment from a replica",
            report.valid_bytes
        );
        (repair, warning)
    }
}

pub(crate) fn check_indexes(log: &Path, base: i64, control: &Control) -> Result<Indexes> {
    check_files(&["log", "index", "timeindex"].map(|suffix| log.with_extension(suffix)), base, control)
}

/// [`check_indexes`] for a log, an offset index and a time index that may still have the names of an unfinished swap.
pub(crate) fn check_files([log, index, time_index]: &[PathBuf; 3], base: i64, control: &Control) -> Result<Indexes> {
    let offsets = last_entry::<OffsetEntry>(index, control)?;
    let times = last_entry::<TimeEntry>(time_index, control)?;
    let (file, identity) = open_segment(log)?;
    // Read-ahead would fetch far more than the few headers.
    let _ = fadvise(&file, 0, None, Advice::Random);
    let segment = Segment { file, path: log, index, size: identity.size, base, control };
    let fault = match segment.compare(offsets, times)? {
        sound @ Indexes::Sound { .. } => return Ok(sound),
        _ if times.is_some_and(|entry| entry.timestamp == 0 && entry.offset == 0) => IndexFault::PaddedTimes,
        Indexes::Faulty(fault) => fault,
    };
    Ok(Indexes::Faulty(fault))
}

struct Segment<'a> {
    file: File,
    path: &'a Path,
    index: &'a Path,
    size: u64,
    base: i64,
    control: &'a Control,
}

impl Segment<'_> {
    fn compare(&self, offsets: Option<OffsetEntry>, times: Option<TimeEntry>) -> Result<Indexes> {
        // No broker indexes the first batch.
        if offsets.is_some_and(|entry| entry.position == 0) {
            return Ok(Indexes::Faulty(IndexFault::PaddedOffsets));
        }
        let from = offsets.map_or(0, |entry| u64::from(entry.position));
        let (mut first, mut last, mut tail_ms, mut newest_position) = (None, i64::MIN, -1, None);
        let is_whole = self.walk(from, |position, header| {
            first.get_or_insert(header.base_offset);
            last = header.last_offset();
            if header.max_timestamp > tail_ms {
                (tail_ms, newest_position) = (header.max_timestamp, Some(position));
            }
            true
        })?;
        // One entry can cover several batches that were appended together.
        let covers =
            |entry: OffsetEntry| first.is_some_and(|first| (first..=last).contains(&self.offset(entry.offset)));
        if !is_whole || !offsets.is_none_or(covers) {
            return Ok(Indexes::Faulty(IndexFault::Offsets));
        }
        let newest_position = match times {
            None => (tail_ms < 0).then_some(0),
            Some(entry) if entry.timestamp == tail_ms => {
                newest_position.filter(|_| (self.base..=last).contains(&self.offset(entry.offset)))
            }
            Some(entry) if entry.timestamp > tail_ms => self.find(entry)?,
            Some(_) => None,
        };
        Ok(newest_position
            .map_or(Indexes::Faulty(IndexFault::Times), |newest_position| Indexes::Sound { newest_position }))
    }

    /// The position of the batch that `entry` describes, if there is one.
    fn find(&self, entry: TimeEntry) -> Result<Option<u64>> {
        let (offset, index) = (self.offset(entry.offset), self.index.to_owned());
        // The entry for `offset` itself can point behind the batch if that was appended together with others.
        let from =
            if index.exists() { OffsetIndex::File(index).position(self.base, offset.wrapping_sub(1))? } else { 0 };
        let mut found = None;
        self.walk(from, |position, header| {
            found = (header.max_timestamp == entry.timestamp).then_some(position);
            found.is_none() && header.last_offset() < offset
        })?;
        Ok(found)
    }

    /// Visits batches while `visit` returns true. Returns whether they reach the end of the file exactly.
    fn walk(&self, from: u64, mut visit: impl FnMut(u64, &BatchHeader) -> bool) -> Result<bool> {
        let mut reader = BatchReader::of_headers(&self.file, from, self.size, self.control);
        loop {
            let position = reader.position();
            match reader.step().map_err(|error| read_error(error, self.path))? {
                Step::Batch(header) if visit(position, &header) => {}
                _ => return Ok(position == self.size),
            }
        }
    }

    fn offset(&self, relative: i32) -> i64 {
        self.base.wrapping_add(i64::from(relative))
    }
}
