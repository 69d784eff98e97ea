//! Gives every byte of a log dir one cause.

use std::collections::{BTreeMap, HashSet};
use std::ops::Range;
use std::path::PathBuf;

use rayon::prelude::*;
use serde::Serialize;

use super::broker::Broker;
use super::listing::{Segment, Size};
use super::log::Log;
use super::partition::{Kept, Partition};
use super::rules::Extent;
use super::timestamps::first_timestamp;
use crate::config::Retention;
use crate::discover::{FolderKind, LogDir, PartitionFolder};
use crate::error::Result;
use crate::file_names::{
    CLEAN_MARKER, CLEANER_OFFSETS, HIGH_WATERMARKS, LOG_STARTS, META_PROPERTIES, METADATA_DIR, RECOVERY_POINTS,
    REMOTE_INDEX_CACHE,
};
use crate::files::list_names;

/// A timestamp is in the future if it is this far after its segment's last write. Kafka 4 allows as much by default.
const FUTURE_MS: i64 = 3_600_000;
/// A working cleaner starts within seconds, but can be busy with other partitions for long.
const STALLED_MS: i64 = 3_600_000;
/// A shorter time between a partition's first and last record gives no usable write rate.
const RATE_SPAN_MS: i64 = 60_000;
/// The beginnings of the names of the broker's own files in a log dir.
const BROKER_FILES: [&str; 9] = [
    META_PROPERTIES,
    CLEAN_MARKER,
    RECOVERY_POINTS,
    LOG_STARTS,
    HIGH_WATERMARKS,
    CLEANER_OFFSETS,
    REMOTE_INDEX_CACHE,
    "bootstrap.checkpoint",
    ".lock",
];

/// Why bytes are in a log dir.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// Within retention, or kept by compaction.
    Retained,
    /// The broker's next retention check deletes them.
    Expired,
    /// They would have expired, but for a timestamp in the future.
    FutureTimestamp,
    /// The cleaner should have compacted them.
    StalledCleaner,
    /// Of a partition that is not assigned to the broker.
    Stray,
    /// Being moved, compacted or deleted.
    MovingOrDeleted,
    /// The KRaft metadata log.
    MetadataLog,
    /// Indexes, producer snapshots and checkpoints.
    Index,
    /// Not evaluated, or not the broker's.
    Unknown,
}

impl Cause {
    /// The name in a table.
    pub fn label(self) -> &'static str {
        match self {
            Self::Retained => "within retention",
            Self::Expired => "expired",
            Self::FutureTimestamp => "held by a future timestamp",
            Self::StalledCleaner => "waiting for a stalled cleaner",
            Self::Stray => "stray",
            Self::MovingOrDeleted => "being moved or deleted",
            Self::MetadataLog => "metadata log",
            Self::Index => "indexes",
            Self::Unknown => "unknown",
        }
    }

    pub(super) fn next_step(self, is_running: bool) -> &'static str {
        match self {
            Self::Retained => "lower retention.ms or retention.bytes of the largest topics, or add space",
            Self::Expired if is_running => "the broker deletes these within log.retention.check.interval.ms",
            Self::Expired => "start the broker, which deletes them; on a full disk, run `trimtab disk free` first",
            Self::FutureTimestamp => "fix the producer's clock, then use kafka-delete-records or retention.bytes",
            Self::StalledCleaner => "read log-cleaner.log and run `kafka-transactions find-hanging`; delete no segment",
            Self::Stray => "move them to another disk; delete one only if its topic is gone or in sync elsewhere",
            Self::MovingOrDeleted if is_running => "the broker finishes these by itself",
            Self::MovingOrDeleted => {
                "start the broker; on a full disk, run `trimtab disk free` and `trimtab recover` first"
            }
            Self::MetadataLog => "keep it; metadata.max.retention.bytes limits it",
            Self::Index => "none; indexes go with their segments",
            Self::Unknown => "see the details below",
        }
    }
}

/// One entry of a log dir.
#[derive(Debug)]
pub(crate) struct Usage<'a> {
    pub(crate) path: PathBuf,
    pub(crate) directory: Option<&'a PartitionFolder>,
    pub(crate) causes: BTreeMap<Cause, Size>,
    /// What an operator needs to know about a cause in this entry.
    pub(super) notes: Vec<(Cause, Kept)>,
    /// Set for a partition in service whose settings are known.
    pub(crate) retention: Option<Retention>,
    /// The valid length of its segments.
    pub(crate) log_bytes: u64,
    pub(super) bytes_per_ms: Option<f64>,
    pub(super) warnings: Vec<String>,
}

impl Usage<'_> {
    pub(crate) fn allocated(&self, cause: Cause) -> u64 {
        self.causes.get(&cause).map_or(0, |size| size.allocated)
    }

    /// Whether this is a partition that is assigned to the broker, as far as is known.
    pub(crate) fn is_in_service(&self) -> bool {
        self.directory.is_some_and(|directory| directory.kind == FolderKind::Current)
            && !self.causes.contains_key(&Cause::Stray)
    }

    pub(super) fn is_evaluated(&self) -> bool {
        self.notes.iter().all(|(_, note)| note.reason != Kept::UNKNOWN)
    }

    fn add(&mut self, cause: Cause, size: Size) {
        *self.causes.entry(cause).or_default() += size;
    }

    fn add_segments(&mut self, cause: Cause, segments: &[Segment], note: Option<Kept>) {
        segments.iter().for_each(|segment| self.add(cause, segment.size));
        self.notes.extend(note.filter(|_| !segments.is_empty()).map(|note| (cause, note)));
    }

    fn add_tree(&mut self, cause: Cause) {
        let mut size = Size::default();
        // The directory of a partition can be a link to another disk.
        let result = size.add_tree(&if self.directory.is_some() { self.path.join("") } else { self.path.clone() });
        self.add(cause, size);
        self.notes.extend(result.err().map(|error| (cause, error.into())));
    }
}

/// The entries of a log dir, in no order.
pub(crate) fn explain(broker: &Broker, at: usize, now_ms: i64) -> Result<Vec<Usage<'_>>> {
    let dir = &broker.dirs[at];
    let mut entries: Vec<Usage<'_>> =
        dir.folders.par_iter().map(|directory| explain_directory(broker, dir, directory, now_ms)).collect();
    let partitions: HashSet<&str> = dir.folders.iter().map(|directory| directory.name.as_str()).collect();
    for name in list_names(&dir.path)? {
        let (text, mut usage) = (name.to_string_lossy(), new_usage(dir.path.join(&name), None));
        match &*text {
            name if partitions.contains(name) => continue,
            METADATA_DIR => usage.add_tree(Cause::MetadataLog),
            name if BROKER_FILES.iter().any(|own| name.starts_with(own)) => usage.add_tree(Cause::Index),
            _ => {
                usage.add_tree(Cause::Unknown);
                usage.notes.push((Cause::Unknown, foreign()));
            }
        }
        entries.push(usage);
    }
    let mut own = new_usage(dir.path.clone(), None);
    own.add(Cause::Index, dir.path.metadata().map(|found| Size::of(&found)).unwrap_or_default());
    entries.push(own);
    Ok(entries)
}

fn foreign() -> Kept {
    Kept::new("foreign", "files that are not the broker's, such as heap dumps or cut data; move them to another disk")
}

fn new_usage(path: PathBuf, directory: Option<&PartitionFolder>) -> Usage<'_> {
    let (causes, notes, warnings) = Default::default();
    Usage { path, directory, causes, notes, retention: None, log_bytes: 0, bytes_per_ms: None, warnings }
}

fn explain_directory<'a>(
    broker: &'a Broker,
    dir: &'a LogDir,
    directory: &'a PartitionFolder,
    now_ms: i64,
) -> Usage<'a> {
    let fresh = || new_usage(dir.path.join(&directory.name), Some(directory));
    let whole = |cause, note: Option<Kept>| {
        let mut usage = fresh();
        usage.add_tree(cause);
        usage.notes.extend(note.map(|note| (cause, note)));
        usage
    };
    if matches!(directory.kind, FolderKind::Delete | FolderKind::Future) {
        return whole(Cause::MovingOrDeleted, None);
    }
    let attempt = || match Partition::read(broker, dir, directory) {
        Err(error) => whole(Cause::Unknown, Some(error.into())),
        Ok(partition) => match partition.retention() {
            Err(kept) if kept.reason == Kept::STRAY => whole(Cause::Stray, Some(kept)),
            retention => explain_partition(fresh(), &partition, retention, now_ms),
        },
    };
    let usage = attempt();
    // A running broker renames segments while they are read.
    let is_unreadable = usage.retention.is_some() && !usage.is_evaluated();
    if broker.is_running && is_unreadable { attempt() } else { usage }
}

fn explain_partition<'a>(
    mut usage: Usage<'a>,
    partition: &Partition<'_>,
    retention: std::result::Result<Retention, Kept>,
    now_ms: i64,
) -> Usage<'a> {
    let files = &partition.files;
    usage.add(Cause::Index, files.bookkeeping);
    usage.add(Cause::MovingOrDeleted, files.leftovers);
    if files.foreign != Size::default() {
        usage.add(Cause::Unknown, files.foreign);
        usage.notes.push((Cause::Unknown, foreign()));
    }
    (usage.retention, usage.log_bytes) = (retention.clone().ok(), files.log_bytes());
    match retention.and_then(|retention| Ok((retention, Log::estimate(partition)?))) {
        Ok((retention, log)) => explain_log(&mut usage, &log, retention, now_ms),
        Err(kept) => usage.add_segments(Cause::Unknown, &files.segments, Some(kept)),
    }
    usage
}

fn explain_log(usage: &mut Usage<'_>, log: &Log<'_>, retention: Retention, now_ms: i64) {
    let segments = &log.partition.files.segments[..];
    let find = |extent| log.estimate_expired(extent, retention.into(), now_ms);
    let expired = find(&log.extent);
    let mut at = expired.reasons.len();
    usage.add_segments(Cause::Expired, &segments[..at], None);
    if retention.ms.is_some() && at + 1 < segments.len() && log.has_padded_time_index(at) {
        usage.warnings.push(format!(
            "the time index of segment {} ends in zeros, so the broker would delete that segment early; run `trimtab \
             recover` before the broker's next start",
            segments[at].base
        ));
    }
    let replicated = Extent { high_watermark: i64::MAX, ..log.extent.clone() };
    let (cause, end, note) = match expired.blocked {
        Some(kept) if kept.reason == Kept::UNKNOWN => (Cause::Unknown, segments.len(), Some(kept)),
        Some(kept) => (Cause::Unknown, find(&replicated).reasons.len().max(at), Some(kept)),
        None => match retention
            .ms
            .filter(|_| at < segments.len())
            .map(|ms| held_by_future(usage, log, at, now_ms.saturating_sub(ms)))
        {
            Some(Ok(end)) => (Cause::FutureTimestamp, end, Some(future_note(log, at, end))),
            Some(Err(error)) => (Cause::Unknown, segments.len(), Some(error.into())),
            None => (Cause::Retained, at, None),
        },
    };
    usage.add_segments(cause, &segments[at..end], note);
    at = end;
    let stalled = if retention.compacts { stalled_segments(log, retention, at, now_ms) } else { at..at };
    let note = (!stalled.is_empty()).then(|| stalled_note(retention, segments[stalled.start].base));
    usage.add_segments(Cause::Retained, &segments[at..stalled.start], None);
    usage.add_segments(Cause::Retained, &segments[stalled.end..], None);
    usage.add_segments(Cause::StalledCleaner, &segments[stalled], note);
    usage.log_bytes = log.extent.bytes();
    usage.bytes_per_ms = write_rate(log, now_ms);
}

/// The end of the segments from `first` on that would have expired if none were newer than its file.
fn held_by_future(usage: &mut Usage<'_>, log: &Log<'_>, first: usize, cutoff_ms: i64) -> Result<usize> {
    let (mut end, mut is_blocked) = (first, false);
    for (at, segment) in log.partition.files.segments.iter().enumerate().skip(first) {
        let newest_ms = log.estimate_newest_ms(at)?;
        let is_future = newest_ms > segment.modified_ms.saturating_add(FUTURE_MS);
        is_blocked |= is_future;
        if !is_blocked || (!is_future && newest_ms >= cutoff_ms) {
            break;
        } else if newest_ms.min(segment.modified_ms) < cutoff_ms {
            end = at + 1;
        }
    }
    if is_blocked && end == first {
        let base = log.extent.segments[first].0;
        usage
            .warnings
            .push(format!("segment {base} has a future timestamp, and will keep later segments from expiring"));
    }
    Ok(end)
}

fn future_note(log: &Log<'_>, first: usize, end: usize) -> Kept {
    let (base, offset) = (log.extent.segments[first].0, log.extent.end_of(end.saturating_sub(1)));
    let message =
        format!("segment {base} has a future timestamp; deleting the records before offset {offset} frees these");
    Kept::new("future-timestamp", message)
}

/// The closed segments from `first` on that have been due for compaction for [`STALLED_MS`] while the broker ran.
fn stalled_segments(log: &Log<'_>, retention: Retention, first: usize, now_ms: i64) -> Range<usize> {
    let (partition, sizes) = (log.partition, &log.extent.segments);
    let closed = partition.files.segments.split_last().map_or(&[][..], |(_, closed)| closed);
    let cleaned = partition.dir.cleaner_offsets.get(&partition.key()).copied().unwrap_or(0);
    let start = (first..closed.len()).find(|at| log.extent.end_of(*at) > cleaned).unwrap_or(closed.len().max(first));
    let active_ms =
        if partition.broker.is_running { now_ms } else { partition.broker.settings_ms().unwrap_or(now_ms).min(now_ms) };
    let due_ms = active_ms.saturating_sub(STALLED_MS).saturating_sub(retention.compaction_lag_ms);
    let end = start
        + closed.iter().skip(start).take_while(|segment| !retention.has_cleaner || segment.closed_ms < due_ms).count();
    let bytes = |range: Range<usize>| sizes[range].iter().map(|segment| segment.1).sum::<u64>() as f64;
    if bytes(start..end) > retention.dirty_ratio * bytes(first..end) { start..end } else { first..first }
}

fn stalled_note(retention: Retention, base: i64) -> Kept {
    let why = if retention.has_cleaner {
        "the segments have been due for over an hour"
    } else {
        "log.cleaner.enable is false"
    };
    Kept::new("stalled-cleaner", format!("compaction has not passed offset {base}; {why}"))
}

fn write_rate(log: &Log<'_>, now_ms: i64) -> Option<f64> {
    let last = log.extent.segments.iter().rposition(|segment| segment.1 > 0)?;
    let first_ms = first_timestamp(&log.partition.log_path(0), &log.partition.broker.control).ok()??;
    let span_ms = log.estimate_newest_ms(last).ok()?.min(now_ms).saturating_sub(first_ms);
    (span_ms >= RATE_SPAN_MS).then(|| log.extent.bytes() as f64 / span_ms as f64)
}
