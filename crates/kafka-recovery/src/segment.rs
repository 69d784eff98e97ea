//! Verifies one segment: finds where to truncate it, builds its indexes and summarises its effect on the partition.
//!
//! This needs no other segment and writes nothing to the log dir, so segments can be verified in any order, by any
//! thread or process that can read them. The rules and their order are those of the broker's segment recovery (Kafka
//! 4.4).

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::batch::{BatchHeader, Marker, be, read_marker};
use crate::control::Control;
use crate::error::{Error, Result};
use crate::reader::{BatchReader, CONTROL_BATCH_LIMIT, Corruption, Step};
use crate::spool::{Image, Spool, Writer};
use crate::summary::{BatchVerdict, EPOCH_BYTES, PRODUCER_BYTES, Summary, TRANSACTION_BYTES};

/// Bytes of an offset index entry: relative offset `i32`, position `i32`.
const OFFSET_ENTRY: i32 = 8;
/// Bytes of a time index entry: timestamp `i64`, relative offset `i32`.
const TIME_ENTRY: i32 = 12;

/// A self-contained request to verify one segment.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SegmentJob {
    /// The `.log` file (or the `.log.swap` that will take its name).
    pub path: PathBuf,
    /// The offset in the file's name.
    pub base_offset: i64,
    /// The topic's `index.interval.bytes`.
    pub index_interval_bytes: i32,
    /// The topic's `segment.index.bytes`.
    pub segment_index_bytes: i32,
}

/// The attributes that show whether a file has changed since it was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FileIdentity {
    /// Device number.
    pub device: u64,
    /// Inode number.
    pub inode: u64,
    /// Size in bytes.
    pub size: u64,
    /// Modification time in nanoseconds since 1970.
    pub modified_ns: i128,
}

impl FileIdentity {
    /// Reads the current identity of the file at `path`.
    ///
    /// # Errors
    /// If the file's metadata cannot be read.
    pub fn read(path: &Path) -> Result<Self> {
        Ok(Self::of(&std::fs::metadata(path).map_err(Error::io("read the metadata of", path))?))
    }

    pub(crate) fn of(metadata: &std::fs::Metadata) -> Self {
        Self {
            device: metadata.dev(),
            inode: metadata.ino(),
            size: metadata.len(),
            modified_ns: i128::from(metadata.mtime()) * 1_000_000_000 + i128::from(metadata.mtime_nsec()),
        }
    }
}

/// How the scan of a segment ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "end", rename_all = "kebab-case")]
pub enum ScanEnd {
    /// Every byte belongs to a valid batch.
    Complete,
    /// The file ends inside a batch.
    Torn,
    /// The bytes at `valid_bytes` are not a valid batch.
    Corrupt {
        /// The kind of damage.
        corruption: Corruption,
    },
    /// An offset goes backwards at an index entry. A broker empties the whole segment.
    OffsetsGoBack {
        /// The position of the batch whose offset is not above that of the last index entry.
        position: u64,
    },
    /// An offset is out of range for the segment. A broker tries to split the segment, which fails on damaged data. The
    /// indexes and the summary cover the preceding batches.
    Overflow {
        /// The last offset of the batch at `valid_bytes`.
        offset: i64,
    },
    /// A broker does not start on this.
    Refused {
        /// Where the batch begins.
        position: u64,
        /// What was found.
        why: String,
        /// What to do about it.
        hint: String,
    },
}

/// The result of verifying a segment. A worker can serialise it for the process that folds the partition; its images
/// are in the worker's spool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentReport {
    /// The offset in the file's name.
    pub base_offset: i64,
    /// The file as it was read.
    pub identity: FileIdentity,
    /// Why the scan ended.
    pub end: ScanEnd,
    /// The length to truncate the log to, which is its size if it is intact.
    pub valid_bytes: u64,
    /// Last offset + 1 of the last valid batch, or the base offset.
    pub next_offset: i64,
    /// Valid batches.
    pub batches: u64,
    /// The number of records in the valid batches, according to their headers.
    pub records: u64,
    /// Largest timestamp in milliseconds, -1 when none.
    pub max_timestamp: i64,
    /// Last offset + 1 of the last batch of magic 2, if there is one.
    pub map_end: Option<i64>,
    /// The rebuilt offset index.
    pub offset_index: Image,
    /// The rebuilt time index.
    pub time_index: Image,
    /// The increases of the leader epoch.
    pub epochs: Image,
    /// Net effect on each producer.
    pub producers: Image,
    /// The starts and ends of transactions.
    pub transactions: Image,
}

impl SegmentReport {
    /// Bytes that must be cut from the log.
    #[must_use]
    pub fn cut_bytes(&self) -> u64 {
        self.identity.size - self.valid_bytes
    }

    /// Checks that the report's sizes and ordering are consistent with each other and with `job`. Use it on reports
    /// from other processes. It does not prove that the report is correct.
    ///
    /// # Errors
    /// A description of the inconsistency, or of the failure to read `spool`.
    pub fn check(&self, job: &SegmentJob, spool: &dyn Spool) -> std::result::Result<(), String> {
        let whole = matches!(self.end, ScanEnd::Complete);
        let ends = self.valid_bytes <= self.identity.size && (!whole || self.valid_bytes == self.identity.size);
        if self.base_offset != job.base_offset || !ends || self.next_offset < self.base_offset {
            return Err("the report's offsets or sizes do not match the segment".to_owned());
        }
        let entries = [
            (&self.offset_index, OFFSET_ENTRY as u64, "offset index"),
            (&self.time_index, TIME_ENTRY as u64, "time index"),
            (&self.epochs, EPOCH_BYTES as u64, "epochs"),
            (&self.producers, PRODUCER_BYTES as u64, "producers"),
            (&self.transactions, TRANSACTION_BYTES as u64, "transactions"),
        ];
        for (image, entry, what) in entries {
            let parts = image.parts.iter().try_fold(0_u64, |sum, part| sum.checked_add(part.1));
            if parts != Some(image.length) || image.length % entry != 0 {
                return Err(format!("the report has an invalid length for its {what}"));
            }
        }
        let capacity = job.segment_index_bytes.max(0) as u64;
        if self.offset_index.length.max(self.time_index.length) > capacity {
            return Err("the report's indexes exceed segment.index.bytes".to_owned());
        }
        let mut last = (-1_i64, 0_u64);
        let mut in_order = true;
        self.offset_index
            .entries::<8>(spool, |entry| {
                let (offset, position) = (i64::from(be!(i32, entry, 0)), u64::from(be!(u32, entry, 4)));
                in_order &= offset > last.0 && position > last.1 && position < self.valid_bytes;
                last = (offset, position);
                Ok(())
            })
            .map_err(|error| error.to_string())?;
        let mut last = (-1_i64, 0_i32);
        self.time_index
            .entries::<12>(spool, |entry| {
                let (timestamp, offset) = (be!(i64, entry, 0), be!(i32, entry, 8));
                in_order &= timestamp > last.0 && offset >= last.1 && timestamp <= self.max_timestamp;
                last = (timestamp, offset);
                Ok(())
            })
            .map_err(|error| error.to_string())?;
        if in_order { Ok(()) } else { Err("the report's index entries are not in order".to_owned()) }
    }

    /// Copies the report's images from a worker's spool to another spool, and returns the updated report.
    ///
    /// # Errors
    /// When either spool fails, or an image is not what the worker wrote.
    pub fn import(self, from: &dyn Spool, to: &dyn Spool) -> Result<Self> {
        Ok(Self {
            offset_index: self.offset_index.copy(from, to)?,
            time_index: self.time_index.copy(from, to)?,
            epochs: self.epochs.copy(from, to)?,
            producers: self.producers.copy(from, to)?,
            transactions: self.transactions.copy(from, to)?,
            ..self
        })
    }
}

/// Opens a segment, and refuses one that is too large for a broker.
pub(crate) fn open_segment(path: &Path) -> Result<(File, FileIdentity)> {
    let file = File::open(path).map_err(Error::io("open segment", path))?;
    let identity = FileIdentity::of(&file.metadata().map_err(Error::io("read the metadata of", path))?);
    if identity.size > i32::MAX as u64 {
        return Err(Error::refused(
            path,
            format!("the segment has {} bytes, but a broker can open at most 2147483647", identity.size),
            "move the file away if it is not a segment",
        ));
    }
    Ok((file, identity))
}

/// Converts a read error, which is either a wrapped [`Error::Stopped`] or an I/O failure.
pub(crate) fn read_error(error: std::io::Error, path: &Path) -> Error {
    match error.downcast::<Error>() {
        Ok(ours) => ours,
        Err(error) => Error::io("read segment", path)(error),
    }
}

/// Verifies one segment.
///
/// Reads the file once, sequentially, in chunks of 512 KiB. Memory use depends on the number of producers, not on the
/// file size. A damaged or refused segment also yields a report.
///
/// # Errors
/// If the file cannot be read, the spool cannot be written, or `control` stops the run. Damage is never an error.
pub fn verify_segment(job: &SegmentJob, spool: &dyn Spool, control: &Control) -> Result<SegmentReport> {
    let (file, identity) = open_segment(&job.path)?;
    let mut scan = Scan::new(job, spool);
    let mut reader = BatchReader::new(&file, 0, identity.size, true, control);
    let end = loop {
        match reader.step().map_err(|error| read_error(error, &job.path))? {
            Step::Batch(header) => {
                if let Some(end) = scan.add_batch(&header, &mut reader)? {
                    break end;
                }
            }
            Step::End { torn: false } => break ScanEnd::Complete,
            Step::End { torn: true } => break ScanEnd::Torn,
            Step::Corrupt(corruption) => break ScanEnd::Corrupt { corruption },
        }
    };
    scan.finish(end, identity)
}

/// The running state of a scan.
struct Scan<'a> {
    job: &'a SegmentJob,
    spool: &'a dyn Spool,
    offset_index: Writer,
    time_index: Writer,
    offset_entries: i32,
    time_entries: i32,
    last_indexed_offset: i64,
    /// Position of the first index entry, if its offset is the base offset itself, and the next offset before it.
    entry_at_base: Option<(u64, i64)>,
    last_time: (i64, i64),
    /// Running maximum: timestamp, and last offset of the batch that has it.
    max_time: (i64, i64),
    last_entry_position: u64,
    valid_bytes: u64,
    next_offset: i64,
    batches: u64,
    records: u64,
    summary: Summary,
}

impl<'a> Scan<'a> {
    fn new(job: &'a SegmentJob, spool: &'a dyn Spool) -> Self {
        Self {
            job,
            spool,
            offset_index: Writer::default(),
            time_index: Writer::default(),
            offset_entries: 0,
            time_entries: 0,
            last_indexed_offset: job.base_offset,
            entry_at_base: None,
            last_time: (-1, job.base_offset),
            max_time: (-1, job.base_offset),
            last_entry_position: 0,
            valid_bytes: 0,
            next_offset: job.base_offset,
            batches: 0,
            records: 0,
            summary: Summary::default(),
        }
    }

    fn refuse(&self, why: impl Into<String>, hint: &str) -> Option<ScanEnd> {
        Some(ScanEnd::Refused { position: self.valid_bytes, why: why.into(), hint: hint.to_owned() })
    }

    /// Processes one valid batch. Returns `Some` if it ends the scan.
    fn add_batch(&mut self, header: &BatchHeader, reader: &mut BatchReader<'_>) -> Result<Option<ScanEnd>> {
        let last = header.last_offset();
        let relative = last.wrapping_sub(self.job.base_offset);
        if !(0..=i64::from(i32::MAX)).contains(&relative) {
            return Ok(Some(ScanEnd::Overflow { offset: last }));
        }
        if header.max_timestamp > self.max_time.0 {
            self.max_time = (header.max_timestamp, last);
        }
        if self.valid_bytes - self.last_entry_position > self.job.index_interval_bytes.max(0) as u64
            && let Some(end) = self.add_index_entry(last, relative as i32)?
        {
            return Ok(Some(end));
        }
        self.valid_bytes += header.size;
        self.next_offset = last.wrapping_add(1);
        self.batches += 1;
        self.records += u64::try_from(header.records).unwrap_or(0);
        if header.magic < 2 {
            return Ok(None);
        }
        self.summary.record_epoch(header, self.spool)?;
        let path = &self.job.path;
        let marker = || read_batch_marker(header, reader, path);
        Ok(match self.summary.record_batch(header, marker, self.spool)? {
            BatchVerdict::Continue => None,
            BatchVerdict::CutAfter => Some(ScanEnd::Corrupt { corruption: Corruption::MalformedMarker }),
            BatchVerdict::Refuse(why) => {
                self.refuse(why, "inspect the segment with kafka-dump-log, and restore an intact copy")
            }
        })
    }

    fn add_index_entry(&mut self, last: i64, relative: i32) -> Result<Option<ScanEnd>> {
        let capacity = self.job.segment_index_bytes;
        if self.offset_entries >= capacity / OFFSET_ENTRY || self.time_entries >= capacity / TIME_ENTRY - 1 {
            let interval = self.job.index_interval_bytes;
            return Ok(self.refuse(
                format!("an index of {capacity} bytes is full at byte {}", self.valid_bytes),
                &format!(
                    "segment.index.bytes={capacity} and index.interval.bytes={interval} are too small for this \
                     segment; give the settings it was written with"
                ),
            ));
        }
        if self.offset_entries > 0 && last <= self.last_indexed_offset {
            return Ok(Some(ScanEnd::OffsetsGoBack { position: self.valid_bytes }));
        }
        if self.offset_entries == 0 && relative == 0 {
            self.entry_at_base = Some((self.valid_bytes, self.next_offset));
        }
        self.offset_index.push(&relative.to_be_bytes(), self.spool)?;
        // Positions fit 31 bits: larger files are refused when they are opened.
        self.offset_index.push(&(self.valid_bytes as u32).to_be_bytes(), self.spool)?;
        self.offset_entries += 1;
        self.last_indexed_offset = last;
        if self.time_goes_back() {
            return Ok(Some(ScanEnd::OffsetsGoBack { position: self.valid_bytes }));
        }
        self.add_time_entry()?;
        self.last_entry_position = self.valid_bytes;
        Ok(None)
    }

    fn time_goes_back(&self) -> bool {
        self.time_entries > 0 && self.max_time.1 < self.last_time.1
    }

    fn add_time_entry(&mut self) -> Result<()> {
        if self.max_time.0 > self.last_time.0 {
            let relative = self.max_time.1.wrapping_sub(self.job.base_offset) as i32;
            self.time_index.push(&self.max_time.0.to_be_bytes(), self.spool)?;
            self.time_index.push(&relative.to_be_bytes(), self.spool)?;
            self.time_entries += 1;
            self.last_time = self.max_time;
        }
        Ok(())
    }

    fn finish(mut self, mut end: ScanEnd, identity: FileIdentity) -> Result<SegmentReport> {
        // A closed segment always ends its time index with the largest timestamp.
        if !matches!(end, ScanEnd::Refused { .. } | ScanEnd::OffsetsGoBack { .. }) {
            if self.time_goes_back() {
                end = ScanEnd::OffsetsGoBack { position: self.valid_bytes };
            } else {
                self.add_time_entry()?;
            }
        }
        if matches!(end, ScanEnd::OffsetsGoBack { .. }) {
            // A broker looks up the base offset in the index built so far and truncates there. That is position 0,
            // unless the first entry has the base offset itself. It then empties the indexes.
            (self.valid_bytes, self.next_offset) = self.entry_at_base.unwrap_or((0, self.job.base_offset));
            self.offset_index.clear();
            self.time_index.clear();
        }
        let map_end = self.summary.map_end;
        let [epochs, producers, transactions] = self.summary.into_writers(self.spool)?;
        let writers = [self.offset_index, self.time_index, epochs, producers, transactions];
        let [offset_index, time_index, epochs, producers, transactions] = Writer::finish(writers, self.spool)?;
        Ok(SegmentReport {
            base_offset: self.job.base_offset,
            identity,
            end,
            valid_bytes: self.valid_bytes,
            next_offset: self.next_offset,
            batches: self.batches,
            records: self.records,
            max_timestamp: self.max_time.0,
            map_end,
            offset_index,
            time_index,
            epochs,
            producers,
            transactions,
        })
    }
}

/// Reads the record of a control batch that `reader` has just returned.
pub(crate) fn read_batch_marker(header: &BatchHeader, reader: &mut BatchReader<'_>, path: &Path) -> Result<Marker> {
    match reader.bytes_of(header).map_err(|error| read_error(error, path))? {
        Some(bytes) => Ok(read_marker(header, &bytes)),
        None => {
            const _: () = assert!(CONTROL_BATCH_LIMIT == 65_536, "the text below names the limit");
            Ok(Marker::Refused("a control batch above 65536 bytes, which no broker writes"))
        }
    }
}
