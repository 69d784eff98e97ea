//! Records finished work, so that a killed run can resume.
//!
//! The journal is an append-only file in each log dir, which brokers ignore and which is removed at the end. It is not
//! flushed, because it only has to survive a killed process, as the page cache does. After a machine crash the boot id
//! differs and the journal is discarded. Each entry is bound to its file's device, inode, size and modification time.
//! If they have changed, the file is read again.
//!
//! In a dry run and on a nearly full disk, the file is kept elsewhere and cannot be resumed from.
//!
//! Format: 8 bytes of magic, then frames of kind `u8`, length `u32`, CRC-32C of the payload `u32` and payload. The
//! first frame is the header. A truncated frame ends the journal.

use std::collections::HashMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{Mode, OFlags};
use serde::{Deserialize, Serialize};

use crate::batch::be;
use crate::error::{Error, Result};
use crate::files::remove;
use crate::finish::log_start_line;
use crate::owner::Owner;
use crate::plan::PlanInput;
use crate::report::PartitionReport;
use crate::scratch::Scratch;
use crate::segment::{SegmentJob, SegmentReport};
use crate::space::Space;
use crate::spool::Spool;

/// Name of the journal in a log dir.
pub(crate) const JOURNAL: &str = ".trimtab-recovery.journal";
/// The last digits are the version of the frame format and of the reports' semantics.
const MAGIC: [u8; 8] = *b"ttrcvj01";
const FRAME_HEADER_BYTES: usize = 9;
const HEADER: u8 = 1;
const PART: u8 = 2;
const SEGMENT: u8 = 3;
const PARTITION: u8 = 4;
/// Far above any valid frame: a report has a few KiB, and images are split into parts of 256 KiB.
const FRAME_LIMIT: usize = 64 << 20;

#[derive(Debug, Serialize, Deserialize)]
struct Header {
    boot_id: String,
}

#[derive(Debug, Serialize, Deserialize)]
struct SegmentEntry {
    job: SegmentJob,
    report: SegmentReport,
}

/// A partition that was finished.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PartitionEntry {
    /// The settings and flags of the run that finished the partition.
    pub(crate) inputs: String,
    /// The recovery point and log start offset that the run read.
    pub(crate) points: (i64, i64),
    /// The fingerprint of the directory after the repair.
    pub(crate) folder: u32,
    /// The temporary and final names of the files that may not be renamed yet.
    pub(crate) pending: Vec<(String, String)>,
    pub(crate) report: PartitionReport,
}

impl PartitionEntry {
    /// Whether the checkpoints are those that the earlier run read or those that it wrote. It may have been killed
    /// between writing the checkpoints and the marker.
    pub(crate) fn fits(&self, input: &PlanInput<'_>) -> bool {
        let written = log_start_line(&self.report, input.settings.remote_storage).unwrap_or(0);
        [self.points.0, self.report.log_end].contains(&input.recovery_point)
            && [self.points.1, written].contains(&input.log_start)
    }
}

/// The work that an earlier run finished.
#[derive(Debug, Default)]
pub(crate) struct JournalContents {
    pub(crate) segments: HashMap<SegmentJob, SegmentReport>,
    pub(crate) partitions: HashMap<String, PartitionEntry>,
}

/// The open journal of a log dir.
#[derive(Debug)]
pub(crate) struct Journal {
    file: Scratch,
    header: Vec<u8>,
}

impl Journal {
    /// Opens the journal of `dir` and returns its valid entries. A dry run does not touch the file.
    pub(crate) fn open(dir: &Path, owner: Owner, space: &Arc<Space>, dry_run: bool) -> Result<(Self, JournalContents)> {
        let path = dir.join(JOURNAL);
        space.add_free(space.disk(dir)?, &path);
        let boot_id = boot_id();
        let header = [&MAGIC[..], &frame(HEADER, &[&encode(&Header { boot_id: boot_id.clone() }, &path)?])].concat();
        let journal = Self { file: Scratch::new(path.clone(), !dry_run, owner, space.clone()), header };
        if dry_run {
            return Ok((journal, JournalContents::default()));
        }
        if let Ok(file) =
            rustix::fs::open(&path, OFlags::RDWR | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty()).map(File::from)
            && let Some((end, remembered)) = read_entries(&file, &path, &boot_id)?
        {
            journal.file.resume(file, end)?;
            return Ok((journal, remembered));
        }
        remove(&path)?;
        Ok((journal, JournalContents::default()))
    }

    fn append_entry(&self, kind: u8, entry: &impl Serialize) -> Result<()> {
        if self.file.is_in_log_dir() {
            self.file.append(&self.header, &frame(kind, &[&encode(entry, self.path())?]))?;
        }
        Ok(())
    }

    /// Records a verified segment.
    pub(crate) fn record_segment(&self, job: &SegmentJob, report: &SegmentReport) -> Result<()> {
        self.append_entry(SEGMENT, &SegmentEntry { job: job.clone(), report: report.clone() })
    }

    /// Records a finished partition.
    pub(crate) fn record_partition(&self, entry: &PartitionEntry) -> Result<()> {
        self.append_entry(PARTITION, entry)
    }

    pub(crate) fn leave_full_disk(&self) -> Result<()> {
        self.file.leave_full_disk()
    }

    /// Removes the journal from the log dir.
    pub(crate) fn remove(&self) -> Result<()> {
        remove(self.path())
    }
}

impl Spool for Journal {
    fn append(&self, parts: &[&[u8]]) -> Result<u64> {
        Ok(self.file.append(&self.header, &frame(PART, parts))? + FRAME_HEADER_BYTES as u64)
    }

    fn read(&self, at: u64, into: &mut [u8]) -> Result<()> {
        self.file.read(at, into)
    }

    fn path(&self) -> &Path {
        self.file.path()
    }
}

fn frame(kind: u8, parts: &[&[u8]]) -> Vec<u8> {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let crc = parts.iter().fold(0, |crc, part| crc32c::crc32c_append(crc, part));
    let mut bytes = Vec::with_capacity(FRAME_HEADER_BYTES + length);
    bytes.push(kind);
    bytes.extend_from_slice(&u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
    bytes.extend_from_slice(&crc.to_be_bytes());
    for part in parts {
        bytes.extend_from_slice(part);
    }
    bytes
}

fn encode(value: &impl Serialize, path: &Path) -> Result<Vec<u8>> {
    serde_json::to_vec(value).map_err(|error| Error::io("serialise an entry of the journal", path)(error.into()))
}

/// Identifies the current boot of this machine. The fallback is unique to the process, which disables resuming.
fn boot_id() -> String {
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let id = id.trim();
    if id.is_empty() { format!("unknown-{}", std::process::id()) } else { id.to_owned() }
}

/// Reads a journal up to its last complete frame. Returns `None` if it is from another boot or version.
fn read_entries(file: &File, path: &Path, boot_id: &str) -> Result<Option<(u64, JournalContents)>> {
    let size = file.metadata().map_err(Error::io("read the metadata of", path))?.len();
    let mut reader = std::io::BufReader::with_capacity(256 * 1024, file);
    let mut magic = [0; MAGIC.len()];
    if reader.read_exact(&mut magic).is_err() || magic != MAGIC {
        return Ok(None);
    }
    let mut at = MAGIC.len() as u64;
    let mut remembered = JournalContents::default();
    let mut payload = Vec::new();
    let mut head = [0; FRAME_HEADER_BYTES];
    let mut has_header = false;
    while at + FRAME_HEADER_BYTES as u64 <= size && reader.read_exact(&mut head).is_ok() {
        let (kind, length, crc) = (head[0], be!(u32, head, 1) as usize, be!(u32, head, 5));
        if length > FRAME_LIMIT || at + (FRAME_HEADER_BYTES + length) as u64 > size {
            break;
        }
        payload.resize(length, 0);
        if reader.read_exact(&mut payload).is_err() || crc32c::crc32c(&payload) != crc {
            break;
        }
        match kind {
            HEADER => {
                let same = serde_json::from_slice::<Header>(&payload).is_ok_and(|header| header.boot_id == boot_id);
                if !same {
                    return Ok(None);
                }
                has_header = true;
            }
            _ if !has_header => return Ok(None),
            SEGMENT => {
                if let Ok(entry) = serde_json::from_slice::<SegmentEntry>(&payload) {
                    remembered.segments.insert(entry.job, entry.report);
                }
            }
            PARTITION => {
                if let Ok(entry) = serde_json::from_slice::<PartitionEntry>(&payload) {
                    remembered.partitions.insert(entry.report.folder.clone(), entry);
                }
            }
            _ => {}
        }
        at += (FRAME_HEADER_BYTES + length) as u64;
    }
    Ok(has_header.then_some((at, remembered)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_or_corrupt_journal_still_opens() {
        let dir = tempfile::tempdir().expect("a directory");
        let owner = Owner::of_path(dir.path()).expect("an owner");
        let open = || Journal::open(dir.path(), owner, &Arc::new(Space::new(0)), false).expect("opened");
        let (journal, _) = open();
        let at = journal.append(&[b"abc", b"def"]).expect("written");
        let mut back = [0; 6];
        journal.read(at, &mut back).expect("read");
        assert_eq!(&back, b"abcdef");
        let path = dir.path().join(JOURNAL);
        let bytes = std::fs::read(&path).expect("read");
        for length in 0..bytes.len() {
            std::fs::write(&path, &bytes[..length]).expect("written");
            open();
        }
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 0xFF;
            std::fs::write(&path, &damaged).expect("written");
            open();
        }
    }
}
