//! Items that trimtab's crates share. They are unsupported and can change in any release.

#[cfg(feature = "nats")]
pub use crate::jetstream::usage::{StreamUsage, Usage, read_usage};

/// The bucket of the documents that describe the stored protections, and of the stopped targets.
/// It cannot be listed.
///
/// On NATS it shares the stream of the protections, so both have the same permissions and are lost and restored
/// together.
pub const PROTECTION_RECORDS: &str = "protection-records";

/// The bucket of the protections.
pub const PROTECTED: &str = "protected";

/// Converts an unsigned number, and saturates.
pub fn signed(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}
