//! Errors from target systems.

/// The class of an error, which tells the caller how to handle it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// A temporary failure. Retry later.
    Transient,
    /// The target refused the request because of credentials, permissions or a conflict. An operator must fix that.
    Refused,
    /// The resource no longer exists.
    Gone,
    /// The input, or the data that was read, is invalid.
    Invalid,
    /// A bug in trimtab.
    Bug,
}

/// A failed operation on a target.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{what}: {why}")]
pub struct TargetError {
    /// The operation and its resource.
    pub what: String,
    /// The cause and, if known, the next step.
    pub why: String,
    /// How the caller should handle the error.
    pub class: Class,
}

impl TargetError {
    /// Creates an error, and redacts credentials in its URLs.
    pub fn new(class: Class, what: impl Into<String>, why: impl std::fmt::Display) -> TargetError {
        // Errors are logged, traced and stored, and those of libraries can quote a URL.
        let redact = |text: String| trimtab_events::secret::redact_urls(&text).into_owned();
        TargetError { what: redact(what.into()), why: redact(why.to_string()), class }
    }

    /// How the caller should handle the error.
    pub fn class(&self) -> Class {
        self.class
    }
}

/// A stored value that could not be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Undecodable(pub String);

impl Undecodable {
    /// Creates an error with this cause.
    pub fn new(why: impl std::fmt::Display) -> Undecodable {
        Undecodable(why.to_string())
    }
}

/// A result with a [`TargetError`].
pub type Result<T> = std::result::Result<T, TargetError>;
