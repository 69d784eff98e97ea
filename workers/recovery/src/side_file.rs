//! Side files, which pass a worker's results for one segment to the coordinator.
//!
//! Format: the images, at the offsets that the report gives; the report as JSON; the report's length as a big-endian
//! `u32`; 8 magic bytes. The worker's event carries the file's name and SHA-256.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::Path;

use sha2::{Digest, Sha256};
use trimtab_events::{FileSeen, RecoverySegment, SideFile};
use trimtab_recovery::{Control, FileIdentity, FileSpool, SegmentReport, Spool, verify_segment};
use trimtab_runtime::journal::hex;

use crate::job::{file_seen, segment_job};
use crate::lane::{COMPLETE_SUFFIX, LogDirLane, PARTIAL_SUFFIX, is_side_file_name};

/// The last digits are the version of the format and of the report's meaning.
const MAGIC: [u8; 8] = *b"ttrcvs01";
const TRAILER_BYTES: usize = 4 + MAGIC.len();
/// A report has a few KiB, plus one line per 256 KiB of images.
const MAX_REPORT_BYTES: u64 = 16 << 20;
/// How much larger than its segment a side file may be. The summaries of very small batches are large.
const MAX_EXTRA_BYTES: u64 = 64 << 20;

/// Why a side file could not be built or was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SideError(pub String);

impl SideError {
    fn from_cause(why: impl std::fmt::Display) -> SideError {
        SideError(why.to_string())
    }
}

/// Verifies a job's segment and writes its images to a side file. `unique` becomes part of the file's name.
///
/// # Errors
/// When the job names no segment of this log directory, the segment is not the offered file or changes meanwhile, it
/// cannot be read, or the side file cannot be written.
pub fn build(
    log_dir: &LogDirLane,
    job: &RecoverySegment,
    unique: &str,
    control: &Control,
) -> Result<(SegmentReport, SideFile), SideError> {
    let segment = segment_job(&log_dir.dir, job)
        .ok_or_else(|| SideError(format!("the job names no segment of log directory {}", log_dir.dir.display())))?;
    let check_unchanged = |now: FileIdentity| match file_seen(now) {
        Some(now) if now == job.seen => Ok(()),
        now => Err(SideError(format!(
            "the segment file changed since it was offered: expected {:?}, found {now:?}",
            job.seen
        ))),
    };
    check_unchanged(FileIdentity::read(&segment.path).map_err(SideError::from_cause)?)?;
    std::fs::create_dir_all(&log_dir.side).map_err(|e| {
        SideError(format!("cannot create {}: {e}; choose another directory with --side-dir", log_dir.side.display()))
    })?;
    let name = format!("{}-{unique}{COMPLETE_SUFFIX}", job.id);
    let part = log_dir.side.join(format!("{}-{unique}{PARTIAL_SUFFIX}", job.id));
    let built = (|| {
        let spool = FileSpool::create(&part).map_err(SideError::from_cause)?;
        let report = verify_segment(&segment, &spool, control).map_err(SideError::from_cause)?;
        check_unchanged(report.identity)?;
        check_unchanged(FileIdentity::read(&segment.path).map_err(SideError::from_cause)?)?;
        append_report(&spool, &report).map_err(SideError::from_cause)?;
        let (bytes, sha256) = hash_file(&part)?;
        let target = log_dir.side.join(&name);
        std::fs::rename(&part, &target).map_err(|e| SideError(format!("cannot rename {}: {e}", part.display())))?;
        Ok((report, SideFile { path: name.clone(), bytes, sha256 }))
    })();
    if built.is_err() {
        let _ = std::fs::remove_file(&part);
    }
    built
}

fn append_report(spool: &FileSpool, report: &SegmentReport) -> anyhow::Result<()> {
    let json = serde_json::to_vec(report)?;
    let length = u32::try_from(json.len())?.to_be_bytes();
    spool.append(&[&json, &length, &MAGIC])?;
    Ok(())
}

fn hash_file(path: &Path) -> Result<(u64, String), SideError> {
    let failed = |e: std::io::Error| SideError(format!("cannot read {}: {e}", path.display()));
    let mut file = File::open(path).map_err(failed)?;
    let mut hash = Sha256::new();
    let mut buffer = vec![0; 256 * 1024];
    let mut bytes = 0;
    loop {
        let n = file.read(&mut buffer).map_err(failed)?;
        if n == 0 {
            break;
        }
        hash.update(&buffer[..n]);
        bytes += n as u64;
    }
    Ok((bytes, hex(&hash.finalize())))
}

/// Opens the side file that a worker's event names, and returns its report and images.
///
/// # Errors
/// When the file cannot be read, does not match the event, or is not about the expected segment.
pub fn open(
    side: &Path,
    file: &SideFile,
    base_offset: i64,
    expected: &FileSeen,
) -> Result<(SegmentReport, FileSpool), SideError> {
    if !is_side_file_name(&file.path) || !file.path.ends_with(COMPLETE_SUFFIX) {
        return Err(SideError(format!("{:?} is not a valid side file name", file.path)));
    }
    if file.bytes > expected.size.saturating_add(MAX_EXTRA_BYTES) {
        return Err(SideError(format!(
            "a side file of {} bytes is too large for a segment of {} bytes",
            file.bytes, expected.size
        )));
    }
    let path = side.join(&file.path);
    let failed = |e: std::io::Error| SideError(format!("cannot read {}: {e}", path.display()));
    let found = std::fs::symlink_metadata(&path).map_err(failed)?;
    if !found.is_file() || found.len() != file.bytes {
        return Err(SideError(format!("{} is not a regular file of {} bytes", path.display(), file.bytes)));
    }
    let (bytes, sha256) = hash_file(&path)?;
    if (bytes, &sha256) != (file.bytes, &file.sha256) {
        return Err(SideError(format!("the SHA-256 of {} does not match the worker's report", path.display())));
    }
    let report = read_report(&File::open(&path).map_err(failed)?, bytes).map_err(|e| match e {
        ReportError::Io(e) => failed(e),
        invalid => SideError(format!("{}: {invalid}", path.display())),
    })?;
    if report.base_offset != base_offset || file_seen(report.identity) != Some(*expected) {
        return Err(SideError(format!("the report in {} is about another segment file", path.display())));
    }
    let spool = FileSpool::open(&path).map_err(SideError::from_cause)?;
    Ok((report, spool))
}

/// Why the report at the end of a side file cannot be read.
#[derive(Debug, thiserror::Error)]
enum ReportError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("the side file is truncated")]
    Truncated,
    #[error("the side file has an unsupported format version")]
    Version,
    #[error("cannot decode the side file's report: {0}")]
    Decode(#[from] serde_json::Error),
}

fn read_report(file: &File, bytes: u64) -> Result<SegmentReport, ReportError> {
    let tail_at = bytes.checked_sub(TRAILER_BYTES as u64).ok_or(ReportError::Truncated)?;
    let mut tail = [0; TRAILER_BYTES];
    file.read_exact_at(&mut tail, tail_at)?;
    let (length, magic) = tail.split_at(4);
    if magic != MAGIC {
        return Err(ReportError::Version);
    }
    let length = u64::from(length.try_into().map_or(0, u32::from_be_bytes));
    let offset = tail_at.checked_sub(length).filter(|_| length <= MAX_REPORT_BYTES).ok_or(ReportError::Truncated)?;
    let mut json = vec![0; length as usize];
    file.read_exact_at(&mut json, offset)?;
    Ok(serde_json::from_slice(&json)?)
}
