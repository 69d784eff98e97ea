//! Reads single entries of a segment's offset index and time index.

use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::{SeekFrom, seek};

use crate::batch::be;
use crate::control::Control;
use crate::error::{Error, Result};

/// An entry of an index. Its offset is relative to the segment's base offset.
pub(crate) trait Entry: Sized {
    const BYTES: usize;

    fn decode(bytes: &[u8]) -> Self;
}

/// The position of a batch that starts at or before `offset`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OffsetEntry {
    pub(crate) offset: i32,
    pub(crate) position: u32,
}

/// The largest timestamp so far, and an offset in the batch that has it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeEntry {
    pub(crate) timestamp: i64,
    pub(crate) offset: i32,
}

impl Entry for OffsetEntry {
    const BYTES: usize = 8;

    fn decode(bytes: &[u8]) -> Self {
        Self { offset: be!(i32, bytes, 0), position: be!(u32, bytes, 4) }
    }
}

impl Entry for TimeEntry {
    const BYTES: usize = 12;

    fn decode(bytes: &[u8]) -> Self {
        Self { timestamp: be!(i64, bytes, 0), offset: be!(i32, bytes, 8) }
    }
}

/// The entry that a broker takes for the last one, which is all zeros in a preallocated index. A missing index is empty.
pub(crate) fn last_entry<E: Entry>(path: &Path, control: &Control) -> Result<Option<E>> {
    let Some(index) = IndexFile::open(path, control)? else { return Ok(None) };
    let last = (index.size / E::BYTES as u64).checked_sub(1);
    last.map(|number| Ok(E::decode(&index.read::<E>(number)?))).transpose()
}

/// The last entry before the zeros of a preallocated index.
pub(crate) fn last_written_entry<E: Entry>(path: &Path, control: &Control) -> Result<Option<E>> {
    let Some(index) = IndexFile::open(path, control)? else { return Ok(None) };
    let hole = seek(&index.file, SeekFrom::Hole(0)).unwrap_or(index.size);
    let (mut low, mut high, mut last) = (0, hole.div_ceil(E::BYTES as u64).min(index.size / E::BYTES as u64), None);
    while low < high {
        let middle = u64::midpoint(low, high);
        match index.read::<E>(middle)? {
            zeros if zeros.iter().all(|byte| *byte == 0) => high = middle,
            entry => (low, last) = (middle + 1, Some(E::decode(&entry))),
        }
    }
    Ok(last)
}

struct IndexFile<'a> {
    path: &'a Path,
    file: File,
    size: u64,
    control: &'a Control,
}

impl<'a> IndexFile<'a> {
    fn open(path: &'a Path, control: &'a Control) -> Result<Option<Self>> {
        let file = match File::open(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            other => other.map_err(Error::io("open index", path))?,
        };
        let size = file.metadata().map_err(Error::io("read the metadata of", path))?.len();
        Ok(Some(Self { path, file, size, control }))
    }

    fn read<E: Entry>(&self, number: u64) -> Result<Vec<u8>> {
        let mut bytes = vec![0; E::BYTES];
        self.file.read_exact_at(&mut bytes, number * E::BYTES as u64).map_err(Error::io("read index", self.path))?;
        self.control.count(E::BYTES as u64);
        Ok(bytes)
    }
}
