//! Counts and limits the bytes that are read from a bookie's disk.

use std::io::{self, Read, Seek, SeekFrom};
use std::time::{Duration, Instant};

/// Leaves most of a disk's bandwidth to the bookie.
const BYTES_PER_SECOND: f64 = 100.0 * 1024.0 * 1024.0;
/// Shorter waits are accumulated, because sleeping has a cost of its own.
const MIN_WAIT: Duration = Duration::from_millis(10);

/// A file that is read at a limited rate.
pub(crate) struct Throttled<F> {
    file: F,
    started: Instant,
    pub(crate) bytes_read: u64,
}

impl<F> Throttled<F> {
    pub(crate) fn new(file: F) -> Throttled<F> {
        Throttled { file, started: Instant::now(), bytes_read: 0 }
    }
}

impl<F: Read> Read for Throttled<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read(buffer)?;
        self.bytes_read += read as u64;
        let due = Duration::from_secs_f64(self.bytes_read as f64 / BYTES_PER_SECOND);
        if let Some(wait) = due.checked_sub(self.started.elapsed()).filter(|wait| *wait >= MIN_WAIT) {
            std::thread::sleep(wait);
        }
        Ok(read)
    }
}

impl<F: Seek> Seek for Throttled<F> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.file.seek(to)
    }
}
