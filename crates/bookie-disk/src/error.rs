//! Errors that prevent a report.

use std::path::PathBuf;

/// Invalid input. A damaged entry log is not an error; the report lists it.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DiskError {
    /// A ledger directory or its cookie cannot be read.
    #[error("cannot read {}: {source}; {advice}", path.display())]
    Unreadable {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
        /// The next step.
        advice: &'static str,
    },
    /// A directory does not belong in this report.
    #[error("{} {why}", path.display())]
    WrongDirectory {
        /// The directory or its cookie.
        path: PathBuf,
        /// The cause and the next step.
        why: String,
    },
    /// A bookie setting has an invalid value.
    #[error("{key}={value} is invalid; expected {expected}")]
    Setting {
        /// The setting.
        key: &'static str,
        /// Its value.
        value: String,
        /// The valid values.
        expected: &'static str,
    },
}

impl DiskError {
    pub(crate) fn unreadable(path: impl Into<PathBuf>, source: std::io::Error) -> DiskError {
        let advice = match source.kind() {
            std::io::ErrorKind::PermissionDenied => "run trimtab as a user who may read the bookie's files",
            _ => "give a directory from ledgerDirectories in bookkeeper.conf, which contains current/VERSION",
        };
        DiskError::Unreadable { path: path.into(), source, advice }
    }
}
