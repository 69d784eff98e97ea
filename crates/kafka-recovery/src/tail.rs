//! Finds where the data of a segment ends. With `log.preallocate=true`, up to 1 GiB of zeros follows it.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

use crate::control::Control;
use crate::error::Result;
use crate::reader::{BatchReader, Step};
use crate::segment::{open_segment, read_error};

const CHUNK: u64 = 256 * 1024;
const PAGE: u64 = 4096;

/// The end of the data from `from` on, without trailing zeros. Returns `from` if there are only zeros.
pub(crate) fn data_end(path: &Path, from: u64, control: &Control) -> Result<u64> {
    let (file, identity) = open_segment(path)?;
    find_data_end(&file, from, identity.size, control).map_err(|error| read_error(error, path))
}

fn find_data_end(file: &File, from: u64, size: u64, control: &Control) -> io::Result<u64> {
    let Some(last) = last_nonzero(file, from, end_of_extents(file, from, size), control)? else {
        return Ok(from);
    };
    // A batch can end in zeros that belong to it.
    let mut reader = BatchReader::new(file, from, size, false, control);
    while reader.position() <= last && matches!(reader.step()?, Step::Batch(_)) {}
    Ok(reader.position().max((last + 1).next_multiple_of(PAGE)).min(size))
}

/// The start of the hole at the end of the file, or `size` if the file system does not report holes.
fn end_of_extents(file: &File, mut at: u64, size: u64) -> u64 {
    loop {
        match seek(file, SeekFrom::Data(at)).and_then(|data| seek(file, SeekFrom::Hole(data))) {
            Ok(hole) if hole > at && hole < size => at = hole,
            Err(Errno::NXIO) => return at,
            _ => return size,
        }
    }
}

fn last_nonzero(file: &File, from: u64, mut end: u64, control: &Control) -> io::Result<Option<u64>> {
    let mut buffer = Vec::new();
    while end > from {
        control.check()?;
        let start = end.saturating_sub(CHUNK).max(from);
        buffer.resize((end - start) as usize, 0);
        file.read_exact_at(&mut buffer, start)?;
        if let Some(at) = buffer.iter().rposition(|byte| *byte != 0) {
            return Ok(Some(start + at as u64));
        }
        end = start;
    }
    Ok(None)
}
