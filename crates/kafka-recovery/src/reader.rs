//! Walks the batches of a segment with large positioned reads.
//!
//! A broker makes two small reads and allocates a buffer for each batch. Here one fixed-size buffer slides over the
//! file, so a scan costs one sequential read and one checksum pass, in constant memory. The file is never mapped,
//! because a mapped file that shrinks would kill the process.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use crate::batch::{
    BatchHeader, HEADER_UP_TO_MAGIC, LEGACY_CRC_FROM, LOG_OVERHEAD, MIN_LENGTH, V1_HEADER, V2_CRC_FROM, V2_HEADER, be,
};
use crate::control::Control;

/// The size of the sliding buffer. 512 KiB fits in a core's L2 cache, which speeds up the checksum.
const BUFFER_BYTES: usize = 512 * 1024;
/// The read size when the batches are large and their payload is skipped.
const HEADER_ONLY_READ_BYTES: usize = 4 * 1024;
/// Without checksum verification, the payload of a batch above this size is skipped.
const SKIP_THRESHOLD_BYTES: u64 = 64 * 1024;
/// The largest control batch that is read. A transaction marker has 78 bytes.
pub(crate) const CONTROL_BATCH_LIMIT: u64 = 64 * 1024;

/// The result of reading at the current position.
#[derive(Debug)]
pub(crate) enum Step {
    /// A complete batch, whose checksum matches if it was verified.
    Batch(BatchHeader),
    /// The end of the data. `torn` is set if an incomplete batch remains.
    End { torn: bool },
    /// Bytes that are not a valid batch.
    Corrupt(Corruption),
}

/// Why bytes are not a valid batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Corruption {
    /// The length field is below the smallest possible message (14).
    ImpossibleLength,
    /// A batch of magic 2 with a length below its own header.
    ShortBatch,
    /// The checksum does not match.
    Checksum,
    /// The checksum matches, but the batch's transaction marker cannot be read. The batch itself is kept.
    MalformedMarker,
}

impl Corruption {
    /// A description for messages.
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            Self::ImpossibleLength => "a length field below 14",
            Self::ShortBatch => "a batch shorter than its own header",
            Self::Checksum => "a checksum mismatch",
            Self::MalformedMarker => "a transaction marker that cannot be read",
        }
    }
}

/// Reads batches in sequence from the first `size` bytes of a file.
pub(crate) struct BatchReader<'a> {
    file: &'a File,
    control: &'a Control,
    size: u64,
    position: u64,
    verify_checksums: bool,
    buffer: Vec<u8>,
    /// Where in the file the buffer begins, and how much of it is filled.
    start: u64,
    filled: usize,
    last_size: u64,
}

impl<'a> BatchReader<'a> {
    /// A reader over bytes `from..size`. With `verify_checksums` every batch's checksum is verified.
    pub(crate) fn new(file: &'a File, from: u64, size: u64, verify_checksums: bool, control: &'a Control) -> Self {
        let capacity = usize::try_from(size.saturating_sub(from)).unwrap_or(BUFFER_BYTES).min(BUFFER_BYTES);
        let buffer = vec![0; capacity.max(V2_HEADER as usize)];
        Self { verify_checksums, buffer, ..Self::of_headers(file, from, size, control) }
    }

    /// A reader that reads nothing but each batch's header, for a few batches.
    pub(crate) fn of_headers(file: &'a File, from: u64, size: u64, control: &'a Control) -> Self {
        Self {
            file,
            control,
            size,
            position: from,
            verify_checksums: false,
            buffer: vec![0; V2_HEADER as usize],
            start: from,
            filled: 0,
            last_size: 0,
        }
    }

    /// Where the next batch begins.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// Reads the next batch. The position advances only for [`Step::Batch`].
    pub(crate) fn step(&mut self) -> io::Result<Step> {
        let at = self.position;
        if at.saturating_add(HEADER_UP_TO_MAGIC) >= self.size {
            return Ok(Step::End { torn: at < self.size });
        }
        let head = self.window(at, HEADER_UP_TO_MAGIC as usize)?;
        let (length, magic) = (be!(i32, head, 8), be!(i8, head, 16));
        if length < MIN_LENGTH {
            return Ok(Step::Corrupt(Corruption::ImpossibleLength));
        }
        let size = LOG_OVERHEAD + length as u64;
        if size > self.size - at {
            return Ok(Step::End { torn: true });
        }
        let header_size = match magic {
            2.. => V2_HEADER,
            0 => HEADER_UP_TO_MAGIC,
            _ => V1_HEADER,
        };
        if size < header_size {
            return Ok(Step::Corrupt(if magic >= 2 { Corruption::ShortBatch } else { Corruption::Checksum }));
        }
        // One byte more for magic 0: its attributes.
        let wanted = header_size.max(18).min(size) as usize;
        let Some(header) = BatchHeader::parse(self.window(at, wanted)?) else {
            return Ok(Step::Corrupt(Corruption::ShortBatch));
        };
        if self.verify_checksums && !self.checksum_matches(at, &header)? {
            return Ok(Step::Corrupt(Corruption::Checksum));
        }
        self.position = at + size;
        self.last_size = size;
        Ok(Step::Batch(header))
    }

    /// The bytes of the batch just returned, at most [`CONTROL_BATCH_LIMIT`] of them; `None` when it is longer.
    pub(crate) fn bytes_of(&mut self, header: &BatchHeader) -> io::Result<Option<Vec<u8>>> {
        if header.size > CONTROL_BATCH_LIMIT {
            return Ok(None);
        }
        let mut bytes = vec![0; header.size as usize];
        let at = self.position - header.size;
        match self.buffered(at, bytes.len()) {
            Some(part) => bytes.copy_from_slice(part),
            None => self.file.read_exact_at(&mut bytes, at)?,
        }
        Ok(Some(bytes))
    }

    /// Whether the checksum of the batch at `at` matches its header.
    pub(crate) fn checksum_matches(&mut self, at: u64, header: &BatchHeader) -> io::Result<bool> {
        let end = at + header.size;
        if header.magic >= 2 {
            let mut crc = 0;
            self.each_part(at + V2_CRC_FROM, end, |part| crc = crc32c::crc32c_append(crc, part))?;
            Ok(crc == header.crc)
        } else {
            let mut crc = crc32fast::Hasher::new();
            self.each_part(at + LEGACY_CRC_FROM, end, |part| crc.update(part))?;
            Ok(crc.finalize() == header.crc)
        }
    }

    fn each_part(&mut self, mut from: u64, end: u64, mut take: impl FnMut(&[u8])) -> io::Result<()> {
        while from < end {
            let buffer_end = self.start + self.filled as u64;
            if from < self.start || from >= buffer_end {
                self.fill(from, 1)?;
                continue;
            }
            let part = &self.buffer[(from - self.start) as usize..(end.min(buffer_end) - self.start) as usize];
            take(part);
            from += part.len() as u64;
        }
        Ok(())
    }

    fn buffered(&self, at: u64, need: usize) -> Option<&[u8]> {
        let offset = usize::try_from(at.checked_sub(self.start)?).ok()?;
        let end = offset.checked_add(need)?;
        if end > self.filled { None } else { self.buffer.get(offset..end) }
    }

    fn window(&mut self, at: u64, need: usize) -> io::Result<&[u8]> {
        if self.buffered(at, need).is_none() {
            self.fill(at, need)?;
        }
        self.buffered(at, need).ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))
    }

    /// Makes the buffer begin at `at` and hold at least `need` bytes, keeping what it already has of them.
    fn fill(&mut self, at: u64, need: usize) -> io::Result<()> {
        self.control.check()?;
        let kept = match self.buffered(at, 0) {
            Some(_) => {
                let offset = (at - self.start) as usize;
                self.buffer.copy_within(offset..self.filled, 0);
                self.filled - offset
            }
            None => 0,
        };
        self.start = at;
        self.filled = kept;
        let skim = !self.verify_checksums && self.last_size > SKIP_THRESHOLD_BYTES;
        let room = if skim { HEADER_ONLY_READ_BYTES.min(self.buffer.len()) } else { self.buffer.len() };
        let left = usize::try_from(self.size - at).unwrap_or(usize::MAX);
        let target = room.max(need).min(left).min(self.buffer.len());
        while self.filled < target {
            let read = match self.file.read_at(&mut self.buffer[self.filled..target], at + self.filled as u64) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                other => other?,
            };
            if read == 0 {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the file became shorter while it was read"));
            }
            self.filled += read;
            self.control.count(read as u64);
        }
        Ok(())
    }
}
