//! Verifies a whole audit log against a head hash that was saved earlier.

use std::path::Path;

use super::{Chain, JournalError, Tail};

/// Verifies an audit log. `earlier` is the record count and head hash of a previous verification, which the log must
/// still contain.
///
/// # Errors
/// At the first record that breaks the chain, or if the earlier head is missing because the log was truncated,
/// rewritten or archived.
pub fn verify(path: &Path, earlier: Option<(u64, &str)>) -> Result<Chain, JournalError> {
    Tail::new(path).verify(earlier)
}

impl Tail {
    /// Like [`verify`], for the records that this reader has not read yet.
    ///
    /// # Errors
    /// See [`verify`].
    pub fn verify(&mut self, earlier: Option<(u64, &str)>) -> Result<Chain, JournalError> {
        let Some((records, head)) = earlier else { return self.read(u64::MAX, |_, _| {}) };
        let then = self.read_to(records, |_, _| {})?;
        let chain = self.read(u64::MAX, |_, _| {})?;
        if then.records > records {
            let cause = format!("the saved head (record count {records}) is in an archived segment; add --archive DIR");
            return Err(JournalError::new(self.path(), "cannot be compared", cause));
        }
        if then.records < records || then.head != head {
            let cause = format!("the saved head {head} (record count {records}) is no longer in the log");
            return Err(JournalError::new(self.path(), "was truncated or replaced", cause));
        }
        Ok(chain)
    }
}
