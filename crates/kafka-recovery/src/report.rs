//! The reports of a recovery, for a partition, a log dir and the whole run, and its progress.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::discover::{FolderKind, PartitionFolder};
use crate::error::Error;
use crate::plan::EarlyReason;

/// The result for a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PartitionState {
    /// The partition was recovered, or would be in a dry run.
    Recovered,
    /// A broker would not start on the partition.
    Refused,
    /// An operation failed.
    Failed,
    /// The run stopped before the partition was finished.
    Unfinished,
    /// The partition awaits deletion by the broker and was not recovered.
    Skipped,
}

/// Bytes cut from the end of a segment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutReport {
    /// Base offset of the segment.
    pub segment: i64,
    /// The position of the cut.
    pub at_byte: u64,
    /// The number of bytes cut.
    pub bytes: u64,
    /// The first offset that is lost.
    pub next_offset: i64,
    /// The damage that requires the cut.
    pub why: String,
}

/// A segment that is removed entirely.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedReport {
    /// Base offset.
    pub segment: i64,
    /// The size in bytes.
    pub bytes: u64,
    /// The reason for the removal.
    pub why: String,
}

/// The report for one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionReport {
    /// The directory name.
    pub folder: String,
    /// Topic.
    pub topic: String,
    /// Partition number.
    pub partition: i32,
    /// The role of the directory.
    pub kind: FolderKind,
    /// The result.
    pub state: PartitionState,
    /// First offset of the log.
    pub log_start: i64,
    /// Offset that the next record gets; also the new recovery point.
    pub log_end: i64,
    /// The base offset of the first segment.
    pub first_segment: i64,
    /// The recovery point before recovery.
    pub recovery_point: i64,
    /// Segments that remain.
    pub segments: usize,
    /// Segments from the recovery point on.
    pub unflushed_segments: usize,
    /// Segments that were recovered because their indexes were unusable.
    pub early: Vec<(i64, EarlyReason)>,
    /// Producers in the last snapshot.
    pub producers: usize,
    /// The truncated segments.
    pub cuts: Vec<CutReport>,
    /// The removed segments.
    pub removed: Vec<RemovedReport>,
    /// Files written, trimmed or cut.
    pub files_written: u64,
    /// Whether an earlier run had already finished the partition.
    pub resumed: bool,
    /// Segments that were not verified when the run had to stop.
    pub unverified: Vec<i64>,
    /// Warnings for the operator.
    pub warnings: Vec<String>,
    /// Why the partition is refused, failed or unfinished, with one message per segment or step.
    pub errors: Vec<String>,
}

impl PartitionReport {
    /// Creates an empty report.
    pub(crate) fn new(directory: &PartitionFolder) -> Self {
        Self {
            folder: directory.name.clone(),
            topic: directory.topic.clone(),
            partition: directory.partition,
            kind: directory.kind,
            state: PartitionState::Recovered,
            log_start: 0,
            log_end: 0,
            first_segment: 0,
            recovery_point: 0,
            segments: 0,
            unflushed_segments: 0,
            early: Vec::new(),
            producers: 0,
            cuts: Vec::new(),
            removed: Vec::new(),
            files_written: 0,
            resumed: false,
            unverified: Vec::new(),
            warnings: Vec::new(),
            errors: Vec::new(),
        }
    }

    /// The bytes that are cut or removed from the log.
    #[must_use]
    pub fn lost_bytes(&self) -> u64 {
        let cut: u64 = self.cuts.iter().map(|cut| cut.bytes).sum();
        cut + self.removed.iter().map(|gone| gone.bytes).sum::<u64>()
    }
}

/// The result for a log dir.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DirState {
    /// The log dir was shut down cleanly, or is unused.
    Clean,
    /// The log dir was recovered, flushed and marked as clean.
    Recovered,
    /// A dry run found that the log dir can be recovered.
    WouldRecover,
    /// The log dir or one of its partitions is refused. No marker was written, unless only the KRaft metadata is refused.
    Refused,
    /// An operation failed. No marker was written.
    Failed,
    /// The run stopped early. No marker was written.
    Unfinished,
}

/// The report for one log dir.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirReport {
    /// The path of the log dir.
    pub path: PathBuf,
    /// The result.
    pub state: DirState,
    /// The partitions, sorted by directory name.
    pub partitions: Vec<PartitionReport>,
    /// Log bytes that were read.
    pub bytes_read: u64,
    /// Segments that an earlier run had verified, those of partitions that it had finished included.
    pub segments_remembered: u64,
    /// Where cut data was kept.
    pub cut_folder: Option<PathBuf>,
    /// Warnings for the operator.
    pub warnings: Vec<String>,
    /// Why the log dir itself is refused or failed.
    pub errors: Vec<String>,
}

impl DirReport {
    pub(crate) fn new(path: &Path, state: DirState, warnings: Vec<String>) -> Self {
        Self {
            path: path.to_path_buf(),
            state,
            partitions: Vec::new(),
            bytes_read: 0,
            segments_remembered: 0,
            cut_folder: None,
            warnings,
            errors: Vec::new(),
        }
    }

    pub(crate) fn of_error(path: &Path, error: &Error, warnings: Vec<String>) -> Self {
        let state = if error.is_refusal() { DirState::Refused } else { DirState::Failed };
        Self { errors: vec![error.to_string()], ..Self::new(path, state, warnings) }
    }
}

/// The result of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// Every log dir was clean.
    NothingToDo,
    /// Every log dir is now clean, or would be in a dry run.
    Recovered,
    /// An operation failed.
    Failed,
    /// The run reached its time limit or was cancelled.
    Stopped,
    /// A log dir or partition is refused; the others were recovered.
    Refused,
}

/// The report for a whole run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunReport {
    /// The result.
    pub outcome: Outcome,
    /// Whether this was a dry run.
    pub check: bool,
    /// The reports of the log dirs.
    pub dirs: Vec<DirReport>,
    /// Threads used.
    pub threads: usize,
    /// The time used for expiring producers, in milliseconds since the Unix epoch.
    pub now_ms: i64,
    /// The duration in milliseconds.
    pub duration_ms: u64,
    /// One message for each failure or refusal.
    pub errors: Vec<String>,
}

/// The progress of one log dir.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DirProgress {
    /// The path of the log dir.
    pub path: PathBuf,
    /// The current phase: `plan`, `verify`, `flush` or `done`.
    pub phase: &'static str,
    /// The log bytes read, and their total.
    pub bytes: (u64, u64),
    /// The segments verified, and their total.
    pub segments: (u64, u64),
    /// The partitions finished, and their total.
    pub partitions: (u64, u64),
    /// Partitions among the finished that failed or are refused.
    pub failed: u64,
    /// Bytes per second since the verification began.
    pub bytes_per_second: u64,
    /// Seconds left at that rate, once it is known.
    pub seconds_left: Option<u64>,
}
