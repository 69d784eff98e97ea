//! The errors of a recovery.

use std::io;
use std::path::{Path, PathBuf};

/// Any error of this crate. The text says what was attempted, on what, why it failed and what to do.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An operation on a file or directory failed.
    #[error(
        "could not {action} {}: {reason}; check the disk, the mount and the permissions, then run again",
        path.display()
    )]
    Io {
        /// The operation, as a verb phrase such as "read".
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error. The message includes it, so it is not also exposed as a source.
        reason: io::Error,
    },
    /// A broker would not start on this data either, or would silently lose some of it.
    #[error("refused {}: {why}; {hint}", path.display())]
    Refused {
        /// The file or directory that is refused.
        path: PathBuf,
        /// What was found.
        why: String,
        /// What the operator can do.
        hint: String,
    },
    /// Another process (a broker, or a second recovery) holds the log dir.
    #[error("log dir {} is in use by process {pid}: stop that broker (or wait for that recovery) first", dir.display())]
    InUse {
        /// The log dir.
        dir: PathBuf,
        /// The process that holds the lock, or 0 if it is in another PID namespace.
        pid: i32,
    },
    /// A setting or flag cannot be used.
    #[error("cannot use {what}: {why}")]
    Setting {
        /// The flag, file or key.
        what: String,
        /// Why it is not usable, and what would be.
        why: String,
    },
    /// The overall time limit was reached, or the caller asked to stop.
    #[error("recovery stopped early: {0}; run again, finished segments are not read twice")]
    Stopped(&'static str),
    /// Segments of a partition were not verified when the run had to stop.
    #[error(
        "recovery stopped early: {why}; segments not verified yet: {segments}; run again, finished segments are \
             not read twice"
    )]
    Unfinished {
        /// Why the run had to stop.
        why: &'static str,
        /// The base offsets of the unverified segments.
        segments: String,
    },
    /// A disk cannot hold what recovery must write.
    #[error("not enough space on the file system of {}: {why}", path.display())]
    NoSpace {
        /// A path on that file system.
        path: PathBuf,
        /// How much is needed, and what to do.
        why: String,
    },
    /// This process cannot create files that the broker's user can write.
    #[error(
        "cannot create files that the broker can write at {}: they must belong to user {uid}; run as that user \
             or as root, or make the files writable for a group of both",
        path.display()
    )]
    Owner {
        /// The file or directory.
        path: PathBuf,
        /// The user who owns the broker's files.
        uid: u32,
    },
    /// A stored intermediate result is corrupt.
    #[error("the intermediate result in {} is corrupt ({why}); remove that file and run again", path.display())]
    Spool {
        /// The file that holds intermediate results.
        path: PathBuf,
        /// The check that failed.
        why: &'static str,
    },
}

/// A result with this crate's [`Error`].
pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    /// Wraps an operating-system error with what was attempted on which path.
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_path_buf();
        move |reason| Self::Io { action, path, reason }
    }

    /// A refusal of `path`: what was found and what to do about it.
    pub(crate) fn refused(path: &Path, why: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::Refused { path: path.to_path_buf(), why: why.into(), hint: hint.into() }
    }

    /// A flag, key or file that cannot be used.
    pub(crate) fn setting(what: impl Into<String>, why: impl Into<String>) -> Self {
        Self::Setting { what: what.into(), why: why.into() }
    }

    /// Whether the operating system reported a full disk or an exceeded quota.
    pub(crate) fn is_disk_full(&self) -> bool {
        use io::ErrorKind::{QuotaExceeded, StorageFull};
        matches!(self, Self::Io { reason, .. } if matches!(reason.kind(), StorageFull | QuotaExceeded))
    }

    /// Whether the operator must resolve this error, as opposed to a failure that may be transient.
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused { .. } | Self::InUse { .. })
    }
}
