//! The error type of the bus and the store.

/// An error of the bus or the store.
#[derive(Debug, thiserror::Error)]
pub enum BusError {
    /// The queue is full. Slow down and try again.
    #[error("queue {queue} is full")]
    Full {
        /// The queue.
        queue: String,
    },
    /// The server or disk failed temporarily or timed out. Try again.
    #[error("{what}: {why}")]
    Unavailable {
        /// The operation and its resource.
        what: String,
        /// The cause.
        why: String,
    },
    /// The operation was rejected, and retrying will not help without an operator.
    #[error("{what}: refused: {why}")]
    Refused {
        /// The operation and its resource.
        what: String,
        /// The cause and the next step.
        why: String,
    },
    /// The event is invalid or too large.
    #[error("event {id} cannot be sent: {why}")]
    Unfit {
        /// The event's id.
        id: String,
        /// The cause.
        why: String,
    },
    /// The document changed since it was read.
    #[error("document {bucket}/{key} is not at the expected revision")]
    Conflict {
        /// The bucket.
        bucket: String,
        /// The key.
        key: String,
    },
    /// The bus was closed.
    #[error("the bus is closed")]
    Closed,
}

/// The start of the reason when a server's version is too old. [`BusError`] is exhaustive, so it cannot get a new
/// variant.
pub(crate) const TOO_OLD: &str = "the server has version";

pub(crate) fn refused(what: impl Into<String>, why: impl ToString) -> BusError {
    BusError::Refused { what: what.into(), why: why.to_string() }
}

pub(crate) fn unavailable(what: impl Into<String>, why: impl ToString) -> BusError {
    BusError::Unavailable { what: what.into(), why: why.to_string() }
}

pub(crate) fn conflict(bucket: &str, key: &str) -> BusError {
    BusError::Conflict { bucket: bucket.to_owned(), key: key.to_owned() }
}

impl BusError {
    /// Whether a connection was refused because of the server's version.
    pub fn is_server_too_old(&self) -> bool {
        matches!(self, BusError::Refused { why, .. } if why.starts_with(TOO_OLD))
    }
}

/// Result with a [`BusError`].
pub type Result<T> = std::result::Result<T, BusError>;
