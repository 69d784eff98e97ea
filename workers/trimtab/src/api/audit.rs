//! Reads and verifies the audit log.

use std::path::PathBuf;

use anyhow::Context as _;
use trimtab_runtime::internal::audit::kind_name;
use trimtab_runtime::journal::{self, Record, Tail};

use super::{Error, Result, Settings};
use crate::config::ProcessConfig;
use crate::error::Usage;
use crate::terminal::warn_once;
use crate::wiring;

/// The audit log of a state directory. Its methods block, and take no lock.
#[derive(Debug, Clone)]
pub struct AuditLog {
    directory: PathBuf,
}

impl AuditLog {
    /// The log that clients and commands with these settings write.
    ///
    /// # Errors
    /// If the state directory cannot be determined.
    pub fn open(settings: &Settings) -> Result<AuditLog> {
        let mut config = settings.0.clone();
        warn_once(config.choose_state_dir(None).map_err(Error::new)?);
        AuditLog::of(&config).map_err(Error)
    }

    pub(super) fn of(config: &ProcessConfig) -> anyhow::Result<AuditLog> {
        Ok(AuditLog { directory: wiring::audit_directory(config)? })
    }

    /// Passes every record that is not archived to `each`. Each writer has its own file, so only the records of one
    /// writer are in order.
    ///
    /// # Errors
    /// If nothing has been recorded, or a file cannot be read or is damaged.
    pub fn records(&self, mut each: impl FnMut(AuditRecord)) -> Result<()> {
        for file in self.files().map_err(Error)? {
            journal::read(&file, |record| each(AuditRecord { kind: kind_name(record.kind), record }))
                .map_err(Error::new)?;
        }
        Ok(())
    }

    /// Checks the hash chain of every file, and returns the number of records. It does not read archived records, and
    /// cannot notice that the last records of a file were removed; `trimtab audit verify` can compare a saved head.
    ///
    /// # Errors
    /// If nothing has been recorded, or a file cannot be read or was changed.
    pub fn verify(&self) -> Result<u64> {
        let verify = |file: &PathBuf| {
            let mut log = Tail::new(file);
            Ok(log.verify(None).map_err(Error::new)?.records - log.skipped())
        };
        self.files().map_err(Error)?.iter().map(verify).sum()
    }

    pub(super) fn files(&self) -> anyhow::Result<Vec<PathBuf>> {
        let directory = self.directory.display();
        let files = match self.directory.try_exists() {
            Ok(false) => Vec::new(),
            _ => journal::list_files(&self.directory).with_context(|| format!("cannot read {directory}"))?,
        };
        anyhow::ensure!(!files.is_empty(), Usage(format!("nothing has been recorded in {directory}; check state_dir")));
        Ok(files)
    }
}

/// One record of the audit log.
#[derive(Debug, Clone)]
pub struct AuditRecord {
    kind: String,
    record: Record,
}

impl AuditRecord {
    /// The kind, such as `approve`, `intent`, `outcome` or `protect`.
    pub fn kind(&self) -> &str {
        &self.kind
    }

    /// The id of the action or plan. An action's is [`Outcome::id`](super::Outcome::id).
    pub fn id(&self) -> &str {
        &self.record.id
    }

    /// The canonical name of the resource. Empty if the record concerns none.
    pub fn subject(&self) -> &str {
        &self.record.subject
    }

    /// The whole record, with its time and its body.
    pub fn to_json(&self) -> String {
        serde_json::json!(self.record).to_string()
    }
}
