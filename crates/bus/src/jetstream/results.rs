//! Reading what executors say without taking it from the audit: message by message, from a place on, as a page that goes on by itself needs it.
//!
//! Reads, not a consumer: whoever may make one may have the servers send what is stored to any subject, as it is, and one that nobody
//! removes stays behind. The answer to such a read is an envelope that is no event wherever it goes. Where the reader is, it knows itself, so a
//! server that was away changes nothing.

use futures::{StreamExt, TryStreamExt, stream};
use serde::Deserialize;
use trimtab_events::Event;

use super::connect::{Empty, Link};
use super::streams::stream_of;
use crate::{BusError, Result, Role};

/// Messages that are read at once.
const READS: usize = 32;

/// Where somebody is who reads the results.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Place {
    /// When the stream was made: another one begins anew. Empty before the first read.
    created: String,
    /// The next sequence.
    next: u64,
}

/// What was read.
#[derive(Debug, Default)]
pub struct Results {
    /// In the order in which they were stored. What is no event is left out: the audit gives it up, and the dead letters show it.
    pub events: Vec<Event>,
    /// Where to go on.
    pub place: Place,
    /// Messages that were gone before they were read.
    pub missed: u64,
    /// It is not the stream that was read before: what that one held and was not read is not known.
    pub anew: bool,
    /// There is more already.
    pub more: bool,
}

#[derive(Deserialize)]
struct Told {
    created: String,
    state: State,
}

#[derive(Deserialize)]
struct State {
    first_seq: u64,
    last_seq: u64,
}

/// What follows `place`, at most `most` messages.
pub(super) async fn after(link: &Link, place: &Place, most: u64) -> Result<Results> {
    let (what, results) = ("read the results", stream_of(Role::Audit));
    let told = link.api::<Told>(what, &format!("STREAM.INFO.{results}"), &Empty {}).await?;
    let told = told.map_err(|e| BusError::Refused { what: what.to_owned(), why: e.to_string() })?;
    let (first, end) = (told.state.first_seq.max(1), told.state.last_seq + 1);
    let known = place.created == told.created;
    let from = if known { place.next.clamp(first, end.max(first)) } else { first };
    let to = end.min(from.saturating_add(most)).max(from);
    let read: Vec<_> = stream::iter(from..to)
        .map(|sequence| link.raw_message(what, results, sequence))
        .buffered(READS)
        .try_collect()
        .await?;
    let gone = read.iter().filter(|found| found.is_none()).count() as u64;
    // What a read has placed there is nobody's word; see `JetStream::delivery`.
    let published = read.iter().flatten().filter(|stored| stored.header("Nats-Stream").is_none());
    Ok(Results {
        events: published.filter_map(|stored| Event::from_bytes(&stored.payload).ok()).collect(),
        missed: gone + if known { from.saturating_sub(place.next) } else { 0 },
        anew: !known && !place.created.is_empty(),
        more: to < end,
        place: Place { created: told.created, next: to },
    })
}
