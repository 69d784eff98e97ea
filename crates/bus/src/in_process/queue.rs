//! The logic of one queue. It never blocks or reads the clock: callers pass the current time.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use trimtab_events::Event;

use crate::{BusOptions, Published, Role};

/// The deduplication set holds at most this many times the queue's capacity. Beyond that, ids are forgotten early.
const DEDUPLICATION_FACTOR: usize = 8;

/// The content of a queue entry.
#[derive(Clone)]
pub(super) enum Payload {
    Event(Box<Event>),
    Bytes(Arc<[u8]>),
}

/// A request to add an entry.
pub(super) struct Offer {
    pub(super) payload: Payload,
    /// Rejected while the queue holds another entry with this key.
    pub(super) key: Option<String>,
    /// Rejected if this id was seen within the deduplication window.
    pub(super) id: Option<String>,
    pub(super) bytes: u64,
}

/// The result of [`Queue::offer`]. A full queue returns the offer.
pub(super) enum Offered {
    Is(Published),
    Full(Offer),
}

/// An entry that was handed to a receiver.
pub(super) struct Taken {
    pub(super) payload: Payload,
    pub(super) number: u64,
    pub(super) tries: u64,
}

/// An entry that was removed from the queue.
pub(super) struct RemovedEntry {
    pub(super) payload: Payload,
    pub(super) tries: u64,
}

struct Entry {
    payload: Payload,
    key: Option<String>,
    bytes: u64,
    tries: u64,
    /// When the entry is redelivered. `None` while it waits for a receiver.
    held_until: Option<Instant>,
}

/// A bounded queue with deduplication and redelivery.
#[derive(Default)]
pub(super) struct Queue {
    ack_wait: Duration,
    duplicate_window: Duration,
    max_deliver: u64,
    max_events: u64,
    max_bytes: u64,
    max_outstanding: u64,

    entries: HashMap<u64, Entry>,
    /// Entries to redeliver, which go before those in `ready`. Both lists can name removed entries, because a late
    /// acknowledgement only updates `entries`.
    redeliveries: VecDeque<u64>,
    ready: VecDeque<u64>,
    /// The redelivery time of each outstanding entry.
    due: BTreeSet<(Instant, u64)>,
    keys: HashSet<String>,
    ids: HashSet<Arc<str>>,
    id_ages: VecDeque<(Instant, Arc<str>)>,
    next: u64,
    bytes: u64,
}

impl Queue {
    pub(super) fn new(role: Role, options: &BusOptions) -> Queue {
        Queue {
            ack_wait: options.ack_wait,
            duplicate_window: options.duplicate_window,
            max_deliver: options.max_deliver.max(1),
            max_events: options.queue_events.max(1),
            max_bytes: options.queue_bytes,
            max_outstanding: options.outstanding(role),
            ..Queue::default()
        }
    }

    /// Requeues the expired deliveries. Removes and returns those that have reached `max_deliver`.
    pub(super) fn sweep(&mut self, now: Instant) -> Vec<RemovedEntry> {
        let mut exhausted = Vec::new();
        while let Some(&(due, number)) = self.due.first() {
            if due > now {
                break;
            }
            self.due.pop_first();
            let Some(entry) = self.entries.get_mut(&number) else { continue };
            entry.held_until = None;
            if entry.tries >= self.max_deliver {
                exhausted.extend(self.remove(number));
            } else {
                self.redeliveries.push_back(number);
            }
        }
        self.forget_ids(now);
        exhausted
    }

    fn forget_ids(&mut self, now: Instant) {
        let most = (self.max_events as usize).saturating_mul(DEDUPLICATION_FACTOR);
        while let Some((seen, _)) = self.id_ages.front() {
            if now.duration_since(*seen) < self.duplicate_window && self.id_ages.len() <= most {
                break;
            }
            if let Some((_, id)) = self.id_ages.pop_front() {
                self.ids.remove(&id);
            }
        }
    }

    /// Queues `offer` unless it is a duplicate or the queue is full. As in JetStream, duplicates are checked first, so
    /// they never wait for capacity.
    pub(super) fn offer(&mut self, offer: Offer, now: Instant) -> Offered {
        if offer.id.as_ref().is_some_and(|id| self.ids.contains(id.as_str())) {
            return Offered::Is(Published::Duplicate);
        }
        if offer.key.as_ref().is_some_and(|key| self.keys.contains(key)) {
            return Offered::Is(Published::Outstanding);
        }
        // An empty queue accepts any size. Otherwise an event larger than the queue would wait forever.
        let fits = self.entries.is_empty() || self.bytes.saturating_add(offer.bytes) <= self.max_bytes;
        if !fits || self.depth() >= self.max_events {
            return Offered::Full(offer);
        }
        if let Some(id) = offer.id {
            let id: Arc<str> = id.into();
            self.ids.insert(Arc::clone(&id));
            self.id_ages.push_back((now, id));
        }
        if let Some(key) = &offer.key {
            self.keys.insert(key.clone());
        }
        let number = self.next;
        self.next += 1;
        self.bytes += offer.bytes;
        let entry = Entry { payload: offer.payload, key: offer.key, bytes: offer.bytes, tries: 0, held_until: None };
        self.entries.insert(number, entry);
        self.ready.push_back(number);
        Offered::Is(Published::Stored)
    }

    /// Delivers the next entry, unless `max_outstanding` is reached.
    pub(super) fn take(&mut self, now: Instant) -> Option<Taken> {
        if self.due.len() as u64 >= self.max_outstanding {
            return None;
        }
        while let Some(number) = self.redeliveries.pop_front().or_else(|| self.ready.pop_front()) {
            let Some(entry) = self.entries.get_mut(&number) else { continue };
            let until = now + self.ack_wait;
            entry.tries += 1;
            entry.held_until = Some(until);
            self.due.insert((until, number));
            return Some(Taken { payload: entry.payload.clone(), number, tries: entry.tries });
        }
        None
    }

    /// Sets the redelivery time of an entry. Does nothing if the entry has been redelivered since delivery `tries`.
    pub(super) fn hold_until(&mut self, number: u64, tries: u64, until: Instant) {
        let Some(entry) = self.entries.get_mut(&number).filter(|entry| entry.tries == tries) else { return };
        let Some(held_until) = entry.held_until.replace(until) else {
            // The delivery has already expired, and the entry stays queued.
            entry.held_until = None;
            return;
        };
        self.due.remove(&(held_until, number));
        self.due.insert((until, number));
    }

    /// Removes an entry in any state, because a late acknowledgement is still valid.
    pub(super) fn remove(&mut self, number: u64) -> Option<RemovedEntry> {
        let entry = self.entries.remove(&number)?;
        if let Some(held_until) = entry.held_until {
            self.due.remove(&(held_until, number));
        }
        if let Some(key) = &entry.key {
            self.keys.remove(key);
        }
        self.bytes -= entry.bytes;
        Some(RemovedEntry { payload: entry.payload, tries: entry.tries })
    }

    pub(super) fn depth(&self) -> u64 {
        self.entries.len() as u64
    }

    pub(super) fn has_capacity(&self) -> bool {
        self.depth() < self.max_events && self.bytes < self.max_bytes
    }

    /// Whether [`Queue::take`] may return an entry.
    pub(super) fn is_ready(&self) -> bool {
        !(self.ready.is_empty() && self.redeliveries.is_empty()) && (self.due.len() as u64) < self.max_outstanding
    }

    /// The time of the next redelivery.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.due.first().map(|(due, _)| *due)
    }
}
