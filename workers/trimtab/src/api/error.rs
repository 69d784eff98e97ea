//! The error of every call.

use std::fmt;

use trimtab_runtime::worker::Failure;
use trimtab_target_api::{Class, TargetError};

use crate::error::{Interrupted, LimitExceeded, describe_error, is_usage_error};

/// A result with an [`Error`].
pub type Result<T> = std::result::Result<T, Error>;

/// A failed call. Its message names the resource, the cause and the next step, and can change in any release.
pub struct Error(pub(super) anyhow::Error);

/// What a caller can do about an [`Error`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The settings, an argument or the data that was read are invalid. Repeating the call does not help.
    Invalid,
    /// The plan exceeds a safety limit, and no action ran. Narrow the scope, or raise the limit under `[caps]`.
    LimitExceeded,
    /// [`Client::stop`](super::Client::stop) ended the call before it changed anything.
    Interrupted,
    /// Any other failure, such as an unreachable server or a locked state directory.
    Failed,
}

impl Error {
    pub(super) fn new(source: impl Into<anyhow::Error>) -> Error {
        Error(source.into())
    }

    /// The kind of failure.
    pub fn kind(&self) -> ErrorKind {
        let is_invalid = matches!(self.0.downcast_ref(), Some(Failure::Failed { class: Class::Invalid, .. }))
            || matches!(self.0.downcast_ref(), Some(TargetError { class: Class::Invalid, .. }));
        match &self.0 {
            error if error.is::<LimitExceeded>() => ErrorKind::LimitExceeded,
            error if error.is::<Interrupted>() => ErrorKind::Interrupted,
            error if is_invalid || is_usage_error(error) => ErrorKind::Invalid,
            _ => ErrorKind::Failed,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&describe_error(&self.0))
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {self}", self.kind())
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.0.source()
    }
}
