//! Finds the newest timestamp and the end of a segment.

use std::path::Path;

use crate::control::Control;
use crate::error::Result;
use crate::index_file::{OffsetEntry, TimeEntry, last_written_entry};
use crate::reader::{BatchReader, Step};
use crate::segment::{open_segment, read_error};

/// How much of each batch is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reading {
    /// The header, with one read for each batch.
    FewHeaders,
    /// The header, with sequential reads.
    Headers,
    Checksums,
}

/// What the batches from some position on show.
#[derive(Clone, Copy, Debug)]
pub(super) struct Batches {
    /// -1 without a timestamp.
    pub(super) newest_ms: i64,
    pub(super) next_offset: i64,
    /// The position after the last valid batch.
    pub(super) end: u64,
    /// Whether the file ends inside the next batch.
    pub(super) is_torn: bool,
}

/// Reads batches until the file ends or one is invalid, as a broker's recovery does.
pub(super) fn read_batches(log: &Path, base: i64, from: u64, reading: Reading, control: &Control) -> Result<Batches> {
    let (file, identity) = open_segment(log)?;
    let mut reader = match reading {
        Reading::FewHeaders => BatchReader::of_headers(&file, from, identity.size, control),
        _ => BatchReader::new(&file, from, identity.size, reading == Reading::Checksums, control),
    };
    let mut found = Batches { newest_ms: -1, next_offset: base, end: from, is_torn: false };
    loop {
        match reader.step().map_err(|error| read_error(error, log))? {
            // No checksum covers the offset.
            Step::Batch(header)
                if (found.next_offset..=base.saturating_add(i32::MAX.into())).contains(&header.last_offset()) =>
            {
                found.newest_ms = found.newest_ms.max(header.max_timestamp);
                (found.next_offset, found.end) = (header.last_offset().saturating_add(1), reader.position());
            }
            step => return Ok(Batches { is_torn: matches!(step, Step::End { torn: true }), ..found }),
        }
    }
}

/// Reads the batches after the last entries of indexes that may be preallocated. The time index covers the earlier ones.
pub(super) fn read_tail(log: &Path, base: i64, control: &Control) -> Result<Batches> {
    // A running broker writes the offset index first, so the time index is read second.
    let position = last_written_entry::<OffsetEntry>(&log.with_extension("index"), control)?
        .map(|entry| u64::from(entry.position));
    if let (Some(from), Some(time)) =
        (position, last_written_entry::<TimeEntry>(&log.with_extension("timeindex"), control)?)
    {
        let tail = read_batches(log, base, from, Reading::FewHeaders, control)?;
        if tail.end > from {
            return Ok(Batches { newest_ms: tail.newest_ms.max(time.timestamp), ..tail });
        }
    }
    read_batches(log, base, 0, Reading::FewHeaders, control)
}

/// The timestamp of the first batch.
pub(super) fn first_timestamp(log: &Path, control: &Control) -> Result<Option<i64>> {
    let (file, identity) = open_segment(log)?;
    match BatchReader::of_headers(&file, 0, identity.size, control).step().map_err(|error| read_error(error, log))? {
        Step::Batch(header) => Ok(Some(header.max_timestamp).filter(|ms| *ms >= 0)),
        _ => Ok(None),
    }
}
