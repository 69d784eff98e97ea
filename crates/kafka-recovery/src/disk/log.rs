//! A partition's log as the broker would load it: the sizes, offsets and timestamps that retention depends on.

use std::collections::HashMap;

use super::partition::Partition;
use super::rules::{Expired, Extent, Limits, find_expired};
use super::timestamps::{Batches, Reading, read_batches, read_tail};
use crate::control::Control;
use crate::error::{Error, Result};
use crate::index_check::{Indexes, check_indexes};
use crate::index_file::{TimeEntry, last_entry};
use crate::tail::data_end;

pub(super) struct Log<'a> {
    pub(super) partition: &'a Partition<'a>,
    pub(super) extent: Extent,
    control: &'a Control,
    first_unflushed: usize,
    /// The batches of the segments that have been read, by position in the log.
    known: HashMap<usize, Batches>,
    /// The first segment that recovery would cut, with more than an unfinished write.
    damaged: Option<usize>,
}

impl<'a> Log<'a> {
    /// Reads the end of the last segment, and trusts the indexes.
    pub(super) fn estimate(partition: &'a Partition<'a>) -> Result<Self> {
        let (segments, dir, key) = (&partition.files.segments, partition.dir, partition.key());
        let control = &partition.broker.control;
        let mut extent = Extent {
            segments: segments.iter().map(|segment| (segment.base, segment.size.bytes)).collect(),
            log_start: dir.log_starts.get(&key).copied().max(segments.first().map(|first| first.base)).unwrap_or(0),
            log_end: 0,
            high_watermark: dir.high_watermarks.get(&key).copied().unwrap_or(0),
        };
        let mut known = HashMap::new();
        if let Some(last) = segments.len().checked_sub(1) {
            let tail = read_tail(&partition.log_path(last), segments[last].base, control)?;
            (extent.segments[last].1, extent.log_end) = (tail.end, tail.next_offset);
            known.insert(last, tail);
        }
        let recovery_point = dir.recovery_points.get(&key).copied().unwrap_or(0);
        let first_unflushed = match dir.clean {
            true => segments.len(),
            false => segments.partition_point(|segment| segment.base <= recovery_point).saturating_sub(1),
        };
        Ok(Self { partition, extent, control, first_unflushed, known, damaged: None })
    }

    /// Whether the broker would validate the segment and rebuild its indexes when it starts.
    pub(super) fn needs_recovery(&self, at: usize) -> bool {
        at >= self.first_unflushed || !self.partition.files.segments[at].has_index
    }

    /// The time that the broker takes for the segment's newest, or the true one if that is obviously later.
    pub(super) fn estimate_newest_ms(&self, at: usize) -> Result<i64> {
        let (segment, path) = (&self.partition.files.segments[at], self.partition.log_path(at));
        let newest_ms = match self.known.get(&at) {
            Some(batches) if self.needs_recovery(at) => batches.newest_ms,
            known => match last_entry::<TimeEntry>(&path.with_extension("timeindex"), self.control)? {
                Some(entry) if entry.timestamp > 0 => entry.timestamp,
                entry => {
                    let tail = known.copied().map_or_else(|| read_tail(&path, segment.base, self.control), Ok)?;
                    let by_file_time = entry.is_none_or(|entry| entry.timestamp < 0) && !self.needs_recovery(at);
                    tail.newest_ms.max(if by_file_time { segment.modified_ms } else { -1 })
                }
            },
        };
        Ok(if newest_ms < 0 { segment.modified_ms } else { newest_ms })
    }

    /// Applies the rules to `extent`, which is this log's or a variation of it, with estimated timestamps.
    pub(super) fn estimate_expired(&self, extent: &Extent, limits: Limits, now_ms: i64) -> Expired {
        find_expired(extent, limits, now_ms, &|at, cutoff| Ok(self.estimate_newest_ms(at)? < cutoff))
    }

    /// Whether the broker would trust a time index that reads as 1970, and delete the segment.
    pub(super) fn has_padded_time_index(&self, at: usize) -> bool {
        let index = self.partition.log_path(at).with_extension("timeindex");
        let is_padded = |entry: Option<TimeEntry>| entry.is_some_and(|entry| entry.timestamp == 0);
        !self.needs_recovery(at) && last_entry(&index, self.control).is_ok_and(is_padded)
    }

    /// Validates the segments that the broker would, and ends the log where its recovery would.
    pub(super) fn recover(&mut self) -> Result<()> {
        let segments = &self.partition.files.segments;
        for (at, segment) in segments.iter().enumerate() {
            let is_last = at + 1 == segments.len();
            if !self.needs_recovery(at) && !is_last {
                continue;
            }
            let path = self.partition.log_path(at);
            let batches = match self.known.get(&at) {
                Some(tail) if !self.needs_recovery(at) => *tail,
                _ => read_batches(&path, segment.base, 0, Reading::Checksums, self.control)?,
            };
            self.known.insert(at, batches);
            (self.extent.segments[at].1, self.extent.log_end) = (batches.end, batches.next_offset);
            if batches.end < segment.size.bytes && !self.is_unfinished_write(at, batches)? {
                self.extent.segments.truncate(at + 1);
                self.damaged = Some(at);
                break;
            }
        }
        Ok(())
    }

    /// Whether the bytes after a segment's last valid batch are preallocated zeros, or a write that a full disk cut short.
    fn is_unfinished_write(&self, at: usize, batches: Batches) -> Result<bool> {
        let later = &self.partition.files.segments[at + 1..];
        // An interrupted removal leaves an empty segment at the log end.
        if later.iter().any(|segment| segment.size.bytes > 0 || segment.base != batches.next_offset) {
            return Ok(false);
        }
        // A wrong length field looks the same, but then hides replicated batches.
        Ok((batches.is_torn && self.extent.high_watermark <= batches.next_offset)
            || data_end(&self.partition.log_path(at), batches.end, self.control)? == batches.end)
    }

    /// Fails for the segment at which [`Self::recover`] ended the log.
    pub(super) fn check_intact(&self, at: usize) -> Result<()> {
        if self.damaged == Some(at) {
            let why = format!("the segment is damaged at byte {}", self.extent.segments[at].1);
            return Err(Error::refused(&self.partition.log_path(at), why, "run `trimtab recover`, and plan again"));
        }
        Ok(())
    }

    /// [`Self::estimate_newest_ms`], checked against the batch headers unless it is `cutoff_ms` or later.
    pub(super) fn verify_newest_ms(&self, at: usize, cutoff_ms: i64) -> Result<i64> {
        let (segment, path) = (&self.partition.files.segments[at], self.partition.log_path(at));
        let estimate = self.estimate_newest_ms(at)?;
        if estimate >= cutoff_ms || self.needs_recovery(at) {
            return Ok(estimate);
        }
        // Reading every header of a full disk takes hours. Sound indexes and an old file time make that unnecessary.
        let from = match check_indexes(&path, segment.base, self.control)? {
            Indexes::Sound { newest_position } if segment.modified_ms < cutoff_ms => newest_position,
            _ => 0,
        };
        let batches = read_batches(&path, segment.base, from, Reading::Headers, self.control)?;
        if batches.end < segment.size.bytes && data_end(&path, batches.end, self.control)? > batches.end {
            let why = format!("the segment is damaged at byte {}, so its age is unknown", batches.end);
            return Err(Error::refused(
                &path,
                why,
                "restore it from a replica, or limit the topic with retention.bytes",
            ));
        }
        Ok(estimate.max(if batches.newest_ms < 0 { segment.modified_ms } else { batches.newest_ms }))
    }
}
