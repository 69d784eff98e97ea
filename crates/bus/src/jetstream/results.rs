//! Reads the results stream from a cursor without consuming it, for the console's live updates.
//!
//! This uses single-message reads instead of a consumer. Permission to create a consumer would let a client have stored
//! messages delivered unchanged to any subject, and an abandoned consumer stays on the server. The reply to a read is
//! an envelope, which is never a valid event. The reader keeps the cursor, so a server outage does not affect it.

use futures::{StreamExt, TryStreamExt, stream};
use serde::Deserialize;
use trimtab_events::Event;

use super::link::Link;
use super::streams::stream_of;
use crate::{Result, Role};

/// Concurrent message reads.
const CONCURRENT_READS: usize = 32;

/// A position in the results stream.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResultsCursor {
    /// The creation time of the stream, to detect that it was recreated. Empty before the first read.
    created: String,
    /// The next sequence.
    next: u64,
}

/// A page of the results stream.
#[derive(Debug, Default)]
pub struct Results {
    /// The events in stream order. Malformed messages are omitted; the audit worker dead-letters them.
    pub events: Vec<Event>,
    /// The cursor for the next read.
    pub place: ResultsCursor,
    /// The number of messages that were deleted before they could be read.
    pub missed: u64,
    /// The stream was recreated since the last read, so an unknown number of results was missed.
    pub anew: bool,
    /// More messages are available now.
    pub more: bool,
}

#[derive(Deserialize)]
struct StreamInfo {
    created: String,
    state: State,
}

#[derive(Deserialize)]
struct State {
    first_seq: u64,
    last_seq: u64,
}

/// Reads at most `most` messages from `cursor` on.
pub(super) async fn read_page(link: &Link, cursor: &ResultsCursor, most: u64) -> Result<Results> {
    let (what, results) = ("read the results", stream_of(Role::Audit));
    let info: StreamInfo = link.read_stream(what, results).await?;
    let (first, end) = (info.state.first_seq.max(1), info.state.last_seq + 1);
    let is_same_stream = cursor.created == info.created;
    let from = if is_same_stream { cursor.next.clamp(first, end.max(first)) } else { first };
    let to = end.min(from.saturating_add(most)).max(from);
    let read: Vec<_> = stream::iter(from..to)
        .map(|sequence| link.raw_message(what, results, sequence))
        .buffered(CONCURRENT_READS)
        .try_collect()
        .await?;
    let gone = read.iter().filter(|found| found.is_none()).count() as u64;
    // Skip the replies to direct gets, which no worker published; see `JetStream::delivery`.
    let published = read.iter().flatten().filter(|stored| stored.header("Nats-Stream").is_none());
    Ok(Results {
        events: published.filter_map(|stored| Event::from_bytes(&stored.payload).ok()).collect(),
        missed: gone + if is_same_stream { from.saturating_sub(cursor.next) } else { 0 },
        anew: !is_same_stream && !cursor.created.is_empty(),
        more: to < end,
        place: ResultsCursor { created: info.created, next: to },
    })
}
