//! Reads the leader epochs from segments, to rebuild an unreadable checkpoint.

use std::path::Path;

use crate::checkpoint::Epochs;
use crate::control::Control;
use crate::error::{Error, Result};
use crate::reader::{BatchReader, Step};
use crate::segment::{open_segment, read_error};

pub(crate) const RESTORE: &str = "restore the partition from an in-sync replica or a backup";

/// Adds the epochs in the first `size` bytes of a flushed segment. Checksums are skipped: they do not cover the epoch.
pub(crate) fn read_epochs(path: &Path, size: u64, epochs: &mut Epochs, control: &Control) -> Result<()> {
    let (file, _) = open_segment(path)?;
    let mut reader = BatchReader::new(&file, 0, size, false, control);
    loop {
        match reader.step().map_err(|error| read_error(error, path))? {
            Step::Batch(header) => epochs.observe(header.leader_epoch, header.base_offset),
            Step::End { torn: false } => return Ok(()),
            Step::End { torn: true } | Step::Corrupt(_) => {
                let why = format!("damage at byte {} prevents rebuilding the leader epochs", reader.position());
                return Err(Error::refused(path, why, RESTORE));
            }
        }
    }
}
