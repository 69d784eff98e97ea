//! The deletion of a JetStream consumer that is more than 100,000 sequences behind.
//!
//! The server then does not check each message. It only cuts the stream at the lowest acknowledgement floor, which
//! leaves the later backlog stored, and removes other consumers' earlier messages past `max_deliver`.
//!
//! Source: `cleanupNoInterestMessages` and `checkInterestState` in nats-server 2.10 to 2.15.

use crate::JetStreamStream;

/// Leaves a margin for the messages that arrive between a read and the deletion.
const MAX_SEQUENCES: u64 = 90_000;

/// Why such a deletion is not executed.
pub const ENDANGERS_DEAD_LETTERS: &str = "deleting a consumer that is this far behind can make the server drop other \
    consumers' messages past max_deliver; handle those first, or use action = \"reclaim\"";

/// Whether this may apply to a consumer with this acknowledgement floor.
pub fn is_large(stream: &JetStreamStream, floor: u64) -> bool {
    stream.last.saturating_sub(floor.max(stream.first)) > MAX_SEQUENCES
}
