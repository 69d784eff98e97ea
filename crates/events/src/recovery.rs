//! The events of Kafka log recovery: `recovery.segment` (a job), `recovery.report` (its result) and `recovery.outcome`
//! (the result for a partition or log directory).
//!
//! Jobs and reports are routed by *lane*. Each log directory of each host has its own lane, so that only workers with
//! access to that disk receive its jobs. The lane is the target of these events.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::ids::{event_id, key_of};

/// The lane of a log directory. `host` identifies the kernel or the shared file system, and `log_dir` is the
/// directory's id.
pub fn lane_of(host: &str, log_dir: &str) -> String {
    key_of(host, log_dir)
}

/// The attributes that detect whether a file has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FileSeen {
    /// The inode number.
    pub inode: u64,
    /// The size, in bytes.
    pub size: u64,
    /// The modification time, in nanoseconds since 1970.
    pub modified_ns: i64,
}

/// A job to verify one log segment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RecoverySegment {
    /// A deterministic id, derived from the segment, the state of its file and the index settings.
    pub id: Uuid,
    /// The lane, which identifies the host and log directory.
    pub lane: String,
    /// The partition's directory within the log directory.
    pub folder: String,
    /// The name of the segment's log file.
    pub file: String,
    /// The base offset, from the file name.
    pub base_offset: i64,
    /// The topic's `index.interval.bytes`.
    pub index_interval_bytes: i32,
    /// The topic's `segment.index.bytes`.
    pub segment_index_bytes: i32,
    /// The state of the file when the job was planned.
    pub seen: FileSeen,
    /// The job's deadline, in milliseconds since 1970. A worker that receives the job later reports it as void without
    /// reading the segment, because the requesting process may have exited.
    pub void_after_ms: i64,
}

impl RecoverySegment {
    /// Computes the job's id. The same segment, file state and settings give the same id in every process.
    pub fn id_of(&self) -> Uuid {
        let seen = self.seen;
        let numbers = format!(
            "{} {} {} {} {} {}",
            self.base_offset,
            self.index_interval_bytes,
            self.segment_index_bytes,
            seen.inode,
            seen.size,
            seen.modified_ns
        );
        event_id("recovery.segment", &[&self.lane, &self.folder, &self.file, &numbers])
    }
}

/// The state of a segment job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RecoveryWork {
    /// The worker is reading the segment.
    Working,
    /// The worker has read the whole segment. It may still be corrupt.
    Verified,
    /// The file could not be read, or has changed since the job was planned.
    Failed,
    /// The job arrived after its deadline and was not started. A process that still needs it submits it again.
    Void,
}

impl RecoveryWork {
    /// The name used in events and subjects.
    pub fn name(self) -> &'static str {
        match self {
            RecoveryWork::Working => "working",
            RecoveryWork::Verified => "verified",
            RecoveryWork::Failed => "failed",
            RecoveryWork::Void => "void",
        }
    }
}

/// The result of verifying a segment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SegmentFound {
    /// Whether every byte belongs to a valid batch.
    pub whole: bool,
    /// The number of bytes before the first invalid one.
    pub valid_bytes: u64,
    /// The offset after the last valid batch.
    pub next_offset: i64,
    /// The number of valid batches.
    pub batches: u64,
    /// The number of records in those batches.
    pub records: u64,
}

/// The file in which a worker stored the indexes and summaries of a segment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SideFile {
    /// The path within the directory that the workers and the finisher share.
    pub path: String,
    /// The size, in bytes.
    pub bytes: u64,
    /// The SHA-256 of the file, as 64 hexadecimal digits.
    pub sha256: String,
}

/// A worker's progress or result for a segment job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RecoveryReport {
    /// The job's id.
    pub job: Uuid,
    /// The job's lane.
    pub lane: String,
    /// The worker's name.
    pub worker: String,
    /// The state of the job.
    pub state: RecoveryWork,
    /// The bytes read so far.
    pub bytes: u64,
    /// The state of the file, once it has been read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seen: Option<FileSeen>,
    /// The result, if the segment was verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub found: Option<SegmentFound>,
    /// The file with the rebuilt indexes and summaries, if the segment was verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub images: Option<SideFile>,
    /// The cause, if the job failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

/// The result of recovering a partition or log directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RecoveryState {
    /// The broker had shut down cleanly, so no recovery was needed.
    Clean,
    /// The data was recovered to the state after a clean shutdown.
    Recovered,
    /// Recovery was refused, because a broker would not start on this data.
    Refused,
    /// Recovery failed with an error.
    Failed,
    /// A limit was reached before recovery finished.
    Unfinished,
    /// The partition was skipped, because it is waiting to be deleted.
    Skipped,
}

impl RecoveryState {
    /// The name used in events and subjects.
    pub fn name(self) -> &'static str {
        match self {
            RecoveryState::Clean => "clean",
            RecoveryState::Recovered => "recovered",
            RecoveryState::Refused => "refused",
            RecoveryState::Failed => "failed",
            RecoveryState::Unfinished => "unfinished",
            RecoveryState::Skipped => "skipped",
        }
    }
}

/// Bytes that were truncated from a segment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RecoveryCut {
    /// The segment's base offset.
    pub segment: i64,
    /// The position of the first removed byte. 0 if the whole segment was removed.
    pub from_byte: u64,
    /// The number of removed bytes.
    pub bytes: u64,
    /// The reason for the truncation.
    pub why: String,
}

/// The result of recovering a partition or, if `folder` is absent, a log directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RecoveryOutcome {
    /// The id of the run, a version 7 UUID that sorts by time.
    pub run: Uuid,
    /// The lane, which identifies the host and log directory.
    pub lane: String,
    /// The host name.
    pub host: String,
    /// The log directory.
    pub log_dir: String,
    /// The partition's directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub folder: Option<String>,
    /// The result.
    pub state: RecoveryState,
    /// The partition's log start offset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_start: Option<i64>,
    /// The partition's log end offset: the offset of its next record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_end: Option<i64>,
    /// The number of verified segments.
    pub segments: u64,
    /// The total bytes that were truncated.
    pub cut_bytes: u64,
    /// The truncations. Only the first ones are listed if there are many.
    pub cuts: Vec<RecoveryCut>,
    /// The directory that keeps the truncated bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut_folder: Option<String>,
    /// Warnings for the operator.
    pub warnings: Vec<String>,
    /// The causes, if the state is refused, failed or unfinished.
    pub errors: Vec<String>,
    /// When the run started, in milliseconds since 1970.
    pub started_ms: i64,
    /// When the run ended, in milliseconds since 1970.
    pub ended_ms: i64,
    /// The process that finished the recovery.
    pub finisher: String,
    /// The trace id, as 32 hexadecimal digits. Empty if tracing is off.
    pub trace_id: String,
}
