//! Verifies a whole audit log against a head hash that was saved earlier.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;

use super::line::{hex, parse_line};
use super::{Chain, JournalError, read};

/// Verifies an audit log. `earlier` is the record count and head hash of a previous verification, which the log must
/// still contain.
///
/// # Errors
/// At the first record that breaks the chain, or if the earlier head is missing because the log was truncated or
/// rewritten.
pub fn verify(path: &Path, earlier: Option<(u64, &str)>) -> Result<Chain, JournalError> {
    let chain = read(path, |_| {})?;
    let Some((records, head)) = earlier else { return Ok(chain) };
    if head_at(path, records)?.as_deref() == Some(head) {
        return Ok(chain);
    }
    let cause = format!("the saved head {head} (record count {records}) is no longer in the log");
    Err(JournalError::new(path, "was truncated or replaced", cause))
}

pub(super) fn head_at(path: &Path, records: u64) -> Result<Option<String>, JournalError> {
    let error = |e: std::io::Error| JournalError::new(path, "cannot be read", e);
    if records == 0 {
        return Ok(Some(hex(&[0; 32])));
    }
    let reader = BufReader::new(File::open(path).map_err(error)?);
    let index = usize::try_from(records - 1).unwrap_or(usize::MAX);
    let line = reader.split(b'\n').nth(index).transpose().map_err(error)?;
    Ok(line.and_then(|line| parse_line(&line).ok().map(|(_, hash, _)| hex(&hash))))
}
