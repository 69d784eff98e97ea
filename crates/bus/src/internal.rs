//! Items that trimtab's crates share. They are unsupported and can change in any release.

use futures::future::BoxFuture;
use trimtab_events::Event;

#[cfg(feature = "nats")]
pub use crate::jetstream::records::NatsRecords;
#[cfg(feature = "nats")]
pub use crate::jetstream::recovery::prepare_recovery;
#[cfg(feature = "nats")]
pub use crate::jetstream::usage::{StreamUsage, Usage, read_usage};

/// Takes records to the audit worker of a deployment.
pub trait RecordSink: Send + Sync {
    /// Returns once the event is stored, or is known to have no receiver. Gives up within seconds.
    fn send<'a>(&'a self, event: &'a Event) -> BoxFuture<'a, crate::Result<()>>;
}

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
