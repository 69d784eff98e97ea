//! The interface of the event queues.

use std::time::Duration;

use futures::future::BoxFuture;
use trimtab_events::Event;

#[cfg(doc)]
use crate::BusError;
use crate::{DeadLetter, Result, Role};

/// The queues between workers.
///
/// A delivered event is redelivered after `ack_wait` (60 s by default; [`Settle::working`] restarts it), unless
/// [`Settle::done`] or [`Settle::dead`] removes it from the queue.
pub trait Bus: Send + Sync {
    /// Returns once the event is stored (in process: queued). Waits while the queue is full, and fails with
    /// [`BusError::Full`] only after `full_wait`.
    fn publish<'a>(&'a self, event: &'a Event) -> BoxFuture<'a, Result<Published>>;

    /// Publishes independent events and returns their results in the same order. An implementation can pipeline them,
    /// which saves most of the cost per event.
    fn publish_all<'a>(&'a self, events: &'a [Event]) -> BoxFuture<'a, Vec<Result<Published>>> {
        Box::pin(futures::future::join_all(events.iter().map(|event| self.publish(event))))
    }

    /// Waits for the next event for `role`. Cancel-safe: dropping the future loses no event.
    fn take(&self, role: Role) -> BoxFuture<'_, Result<Delivery>>;

    /// As [`Bus::take`], for a role of [`Role::LANED`]: the next event of one lane.
    fn take_lane<'a>(&'a self, role: Role, lane: &'a str) -> BoxFuture<'a, Result<Delivery>>;

    /// The number of queued and unacknowledged events for `role`, over all its lanes.
    fn depth(&self, role: Role) -> BoxFuture<'_, Result<u64>>;

    /// Returns the newest `limit` dead letters, oldest first.
    fn dead(&self, limit: usize) -> BoxFuture<'_, Result<Vec<DeadLetter>>>;

    /// Returns the dead letter with this id.
    fn letter<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<DeadLetter>>>;

    /// Republishes a dead letter's event, bypassing deduplication by id, and deletes the dead letter. Returns `None` if
    /// there is no such dead letter. It is kept if another event with its key is outstanding. Fails with
    /// [`BusError::Unfit`] if it does not hold a valid event.
    fn retry<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<Published>>>;

    /// Deletes a dead letter permanently. Returns false if it does not exist.
    fn forget<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<bool>>;

    /// Stops deliveries: waiting [`Bus::take`] calls fail with [`BusError::Closed`]. Outstanding events can still be
    /// acknowledged.
    fn close(&self) -> BoxFuture<'_, ()>;
}

/// The result of a successful publish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Published {
    /// The event was stored.
    Stored,
    /// An event with this id was already stored within the deduplication window.
    Duplicate,
    /// An event with this key is queued or unacknowledged. This ensures at most one action per resource.
    Outstanding,
}

/// An event that was delivered to a worker.
pub struct Delivery {
    /// The event, or the message that could not be parsed as one.
    pub event: std::result::Result<Event, Malformed>,
    /// The number of deliveries that the bus knows of, including this one.
    pub tries: u64,
    /// The handle for acknowledging the event.
    pub settle: Box<dyn Settle>,
}

/// A message that is not a valid event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Malformed {
    /// The bytes.
    pub bytes: Vec<u8>,
    /// The parse error.
    pub why: String,
}

/// Parses a message as an event.
pub(crate) fn read_event(bytes: &[u8]) -> std::result::Result<Event, Malformed> {
    Event::from_bytes(bytes).map_err(|e| Malformed { bytes: bytes.to_vec(), why: e.to_string() })
}

/// Acknowledges one delivery. Every method except [`Settle::working`] consumes the handle.
pub trait Settle: Send + Sync {
    /// Acknowledges the event. Call it after the handler's results are stored.
    fn done(self: Box<Self>) -> BoxFuture<'static, Result<()>>;
    /// Requests redelivery after a delay of at least `after`.
    fn again(self: Box<Self>, after: Duration) -> BoxFuture<'static, Result<()>>;
    /// Moves the event from its queue to the dead letters, with this reason.
    fn dead(self: Box<Self>, why: String) -> BoxFuture<'static, Result<()>>;
    /// Reports that the event is still being handled, which restarts `ack_wait`.
    fn working(&self) -> BoxFuture<'_, Result<()>>;
}

/// The limits and timeouts of both bus implementations.
#[derive(Debug, Clone)]
pub struct BusOptions {
    /// How long a delivery may stay unacknowledged before the event is redelivered.
    pub ack_wait: Duration,
    /// The number of deliveries after which the bus dead-letters an event.
    pub max_deliver: u64,
    /// The capacity of a queue in events, including unacknowledged ones. [`Bus::publish`] waits while it is full.
    pub queue_events: u64,
    /// The capacity of a queue in bytes. An event can have 512 KiB, so the count alone does not bound the size.
    pub queue_bytes: u64,
    /// How long [`Bus::publish`] waits for capacity.
    pub full_wait: Duration,
    /// How long event ids are remembered for deduplication.
    pub duplicate_window: Duration,
    /// The most unacknowledged events of one role, over all its workers. Scanners may have their whole queue
    /// unacknowledged: requests that wait for a scan to end must not block that scan's shards.
    pub max_outstanding: u64,
}

impl BusOptions {
    /// How many events of a role may be outstanding.
    pub(crate) fn outstanding(&self, role: Role) -> u64 {
        match role {
            Role::Scanner => self.queue_events.max(self.max_outstanding).max(1),
            _ => self.max_outstanding.max(1),
        }
    }
}

impl Default for BusOptions {
    fn default() -> Self {
        BusOptions {
            ack_wait: Duration::from_secs(60),
            max_deliver: 10,
            queue_events: 10_000,
            queue_bytes: 256 * 1024 * 1024,
            full_wait: Duration::from_secs(600),
            duplicate_window: Duration::from_secs(120),
            max_outstanding: 1_000,
        }
    }
}
