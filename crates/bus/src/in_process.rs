//! The in-process bus: bounded queues without durability. Events lost in a crash are found again by the next scan.
//!
//! [`queue`] has the non-blocking logic of one queue; this module adds waiting, wake-ups and the clock. There is no
//! background task: every operation first processes the expired deliveries, and a waiting caller sets a timer for the
//! next expiry.

mod queue;

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::Notify;
use tokio::time::Instant;
use trimtab_events::{Event, MAX_EVENT_BYTES};

use crate::bus::read_event;
use crate::dead_letter::{event_of, format_payload, max_deliver_reason, new_dead_letter};
use crate::{Bus, BusError, BusOptions, DeadLetter, Delivery, Published, Result, Role, Settle, validate};
use queue::{Offer, Offered, Payload, Queue, RemovedEntry};

/// The most dead letters to keep. The oldest are dropped first.
const MAX_DEAD_LETTERS: usize = 10_000;
/// The lane for raw bytes, which have no target.
const RAW_LANE: &str = "t";
/// The most bytes of dead letters to keep.
const MAX_DEAD_LETTER_BYTES: usize = 64 * 1024 * 1024;

/// A [`Bus`] for workers that run in one process.
pub struct InProcess {
    shared: Arc<Shared>,
}

struct Shared {
    options: BusOptions,
    lanes: [Arc<Lane>; 4],
    /// The queues of roles with lanes, created on first use.
    laned: Mutex<HashMap<(Role, String), Arc<Lane>>>,
    dead_letters: Mutex<DeadLetters>,
    closed: AtomicBool,
}

/// A queue and its waiting receivers and publishers.
struct Lane {
    role: Role,
    queue: Mutex<Queue>,
    /// Wakes receivers when an event is queued or the number of outstanding events drops.
    deliverable: Notify,
    /// Wakes publishers when an event leaves the queue.
    capacity: Notify,
}

#[derive(Default)]
struct DeadLetters {
    kept: VecDeque<DeadLetter>,
    bytes: usize,
    last_id: u64,
}

impl DeadLetters {
    fn push(&mut self, letter: DeadLetter) {
        self.bytes += letter.event.len();
        self.last_id += 1;
        self.kept.push_back(DeadLetter { id: self.last_id.to_string(), ..letter });
        while self.kept.len() > MAX_DEAD_LETTERS || (self.bytes > MAX_DEAD_LETTER_BYTES && self.kept.len() > 1) {
            if let Some(oldest) = self.kept.pop_front() {
                self.bytes -= oldest.event.len();
            }
        }
    }

    fn find(&self, id: &str) -> Option<&DeadLetter> {
        self.kept.iter().find(|letter| letter.id == id)
    }

    fn remove(&mut self, id: &str) -> Option<DeadLetter> {
        let at = self.kept.iter().position(|letter| letter.id == id)?;
        let letter = self.kept.remove(at)?;
        self.bytes -= letter.event.len();
        Some(letter)
    }
}

// No holder of these locks can panic in the middle of a change, so poisoned data is still consistent.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl InProcess {
    /// Creates an empty bus.
    pub fn new(options: BusOptions) -> InProcess {
        let lanes = Role::ALL.map(|role| Arc::new(Lane::new(role, &options)));
        let (laned, dead_letters, closed) = (Mutex::default(), Mutex::default(), AtomicBool::new(false));
        InProcess { shared: Arc::new(Shared { options, lanes, laned, dead_letters, closed }) }
    }

    /// Queues arbitrary bytes for `role`, as any client of a NATS server could, to test the handling of malformed
    /// messages. Waits for capacity like [`Bus::publish`].
    ///
    /// # Errors
    /// [`BusError::Full`], as [`Bus::publish`].
    pub async fn publish_bytes(&self, role: Role, bytes: Vec<u8>) -> Result<()> {
        let size = bytes.len() as u64;
        let offer = Offer { payload: Payload::Bytes(bytes.into()), key: None, id: None, bytes: size };
        self.shared.publish(&self.shared.lane(role, RAW_LANE), offer).await.map(drop)
    }
}

impl Shared {
    /// The queue of a role. `lane` is ignored for roles without lanes.
    fn lane(&self, role: Role, lane: &str) -> Arc<Lane> {
        match role {
            Role::Scanner | Role::Decider | Role::Executor | Role::Audit => Arc::clone(&self.lanes[role as usize]),
            Role::Recovery | Role::Finisher => Arc::clone(
                lock(&self.laned)
                    .entry((role, lane.to_owned()))
                    .or_insert_with(|| Arc::new(Lane::new(role, &self.options))),
            ),
        }
    }

    fn all_lanes(&self) -> Vec<Arc<Lane>> {
        self.lanes.iter().chain(lock(&self.laned).values()).cloned().collect()
    }

    /// Locks the queue and processes the deliveries that have expired by `now`.
    fn lock_and_sweep<'a>(&self, lane: &'a Lane, now: Instant) -> MutexGuard<'a, Queue> {
        let mut queue = lock(&lane.queue);
        let exhausted = queue.sweep(now);
        for removed in exhausted {
            let why = max_deliver_reason(removed.tries);
            self.add_dead_letter(lane, removed, why);
            lane.capacity.notify_one();
        }
        queue
    }

    fn add_dead_letter(&self, lane: &Lane, removed: RemovedEntry, why: String) {
        let role = lane.role.name();
        tracing::error!(role, tries = removed.tries, why, "event moved to the dead letters");
        let event = match &removed.payload {
            Payload::Event(event) => {
                event.to_bytes().map(|bytes| format_payload(&bytes)).unwrap_or_else(|e| e.to_string())
            }
            Payload::Bytes(bytes) => format_payload(bytes),
        };
        lock(&self.dead_letters).push(new_dead_letter(role, why, removed.tries, event));
    }

    async fn publish(&self, lane: &Lane, mut offer: Offer) -> Result<Published> {
        let deadline = Instant::now() + self.options.full_wait;
        loop {
            // Register before checking the queue, so that capacity freed in between is not missed.
            let mut capacity = std::pin::pin!(lane.capacity.notified());
            capacity.as_mut().enable();
            let now = Instant::now();
            let due = {
                let mut queue = self.lock_and_sweep(lane, now);
                match queue.offer(offer, now) {
                    Offered::Is(published) => {
                        lane.deliverable.notify_one();
                        if queue.has_capacity() {
                            lane.capacity.notify_one();
                        }
                        return Ok(published);
                    }
                    Offered::Full(back) => offer = back,
                }
                queue.next_due()
            };
            if now >= deadline {
                // Pass on a wake-up that this call may have consumed.
                lane.capacity.notify_one();
                return Err(BusError::Full { queue: lane.role.name().to_owned() });
            }
            let until = due.map_or(deadline, |due| due.min(deadline));
            tokio::select! {
                biased;
                () = capacity => {}
                () = tokio::time::sleep_until(until) => {}
            }
        }
    }

    async fn take(self: &Arc<Self>, lane: Arc<Lane>) -> Result<Delivery> {
        loop {
            let mut deliverable = std::pin::pin!(lane.deliverable.notified());
            deliverable.as_mut().enable();
            if self.closed.load(Ordering::Acquire) {
                return Err(BusError::Closed);
            }
            let due = {
                let now = Instant::now();
                let mut queue = self.lock_and_sweep(&lane, now);
                let due_before = queue.next_due();
                if let Some(taken) = queue.take(now) {
                    if queue.is_ready() {
                        lane.deliverable.notify_one();
                    }
                    if queue.next_due() != due_before {
                        lane.notify_deadline_changed();
                    }
                    drop(queue);
                    let event = match taken.payload {
                        Payload::Event(event) => Ok(*event),
                        Payload::Bytes(bytes) => read_event(&bytes),
                    };
                    let (number, tries) = (taken.number, taken.tries);
                    let held = AckHandle { shared: Arc::clone(self), lane: Arc::clone(&lane), number, tries };
                    return Ok(Delivery { event, tries: taken.tries, settle: Box::new(held) });
                }
                queue.next_due()
            };
            match due {
                Some(due) => tokio::select! {
                    biased;
                    () = deliverable => {}
                    () = tokio::time::sleep_until(due) => {}
                },
                None => deliverable.await,
            }
        }
    }
}

impl Lane {
    fn new(role: Role, options: &BusOptions) -> Lane {
        Lane { role, queue: Mutex::new(Queue::new(role, options)), deliverable: Notify::new(), capacity: Notify::new() }
    }

    /// Makes all waiters recompute their timers.
    fn notify_deadline_changed(&self) {
        self.deliverable.notify_waiters();
        self.capacity.notify_waiters();
    }
}

impl Bus for InProcess {
    fn publish<'a>(&'a self, event: &'a Event) -> BoxFuture<'a, Result<Published>> {
        Box::pin(async move {
            let (role, offer) = build_offer(event)?;
            self.shared.publish(&self.shared.lane(role, &event.target), offer).await
        })
    }

    fn take(&self, role: Role) -> BoxFuture<'_, Result<Delivery>> {
        Box::pin(async move {
            validate::single_queue_role(role)?;
            self.shared.take(self.shared.lane(role, RAW_LANE)).await
        })
    }

    fn take_lane<'a>(&'a self, role: Role, lane: &'a str) -> BoxFuture<'a, Result<Delivery>> {
        Box::pin(async move {
            validate::lane(role, lane)?;
            self.shared.take(self.shared.lane(role, lane)).await
        })
    }

    fn depth(&self, role: Role) -> BoxFuture<'_, Result<u64>> {
        Box::pin(async move {
            let of_role = |lane: &Arc<Lane>| lane.role == role;
            let lanes = self.shared.all_lanes().into_iter().filter(of_role);
            Ok(lanes.map(|lane| self.shared.lock_and_sweep(&lane, Instant::now()).depth()).sum())
        })
    }

    fn dead(&self, limit: usize) -> BoxFuture<'_, Result<Vec<DeadLetter>>> {
        Box::pin(async move {
            for lane in self.shared.all_lanes() {
                drop(self.shared.lock_and_sweep(&lane, Instant::now()));
            }
            let dead_letters = lock(&self.shared.dead_letters);
            let skip = dead_letters.kept.len().saturating_sub(limit);
            Ok(dead_letters.kept.iter().skip(skip).cloned().collect())
        })
    }

    fn letter<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<DeadLetter>>> {
        Box::pin(async move { Ok(lock(&self.shared.dead_letters).find(id).cloned()) })
    }

    fn retry<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<Published>>> {
        Box::pin(async move {
            let Some(letter) = lock(&self.shared.dead_letters).find(id).cloned() else { return Ok(None) };
            let event = event_of(&letter)?;
            let (role, offer) = build_offer(&event)?;
            let offer = Offer { id: offer.id.map(|_| format!("retry-{id}")), ..offer };
            let published = self.shared.publish(&self.shared.lane(role, &event.target), offer).await?;
            if published != Published::Outstanding {
                lock(&self.shared.dead_letters).remove(id);
            }
            Ok(Some(published))
        })
    }

    fn forget<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move { Ok(lock(&self.shared.dead_letters).remove(id).is_some()) })
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.shared.closed.store(true, Ordering::Release);
            for lane in self.shared.all_lanes() {
                lane.deliverable.notify_waiters();
            }
        })
    }
}

/// The role that receives an event, and the offer to its queue.
fn build_offer(event: &Event) -> Result<(Role, Offer)> {
    let role = validate::event(event)?;
    let bytes = estimate_size(event)?;
    // As on NATS, decisions and segment jobs are deduplicated by key while one is outstanding, and not afterwards.
    let (key, id) = match role {
        Role::Executor | Role::Recovery => (Some(event.key.clone()), None),
        _ => (None, Some(event.id.clone())),
    };
    Ok((role, Offer { payload: Payload::Event(Box::new(event.clone())), key, id, bytes }))
}

/// The event's size as JSON, or an estimate if it is far below the limit. Serialising every event only to measure it
/// would cost more than the rest of the bus.
fn estimate_size(event: &Event) -> Result<u64> {
    const ATTRIBUTES: usize = 1024;
    let text = [
        &*event.id,
        &event.source,
        &event.kind,
        &event.subject,
        &event.target,
        &event.action,
        &event.key,
        &event.dataschema,
        &event.datacontenttype,
    ];
    let optional = [&event.traceparent, &event.tracestate, &event.signer, &event.signature, &event.proof];
    let optional = optional.iter().filter_map(|t| t.as_ref()).map(String::len).sum::<usize>();
    let bound = event.data.get().len() + text.iter().map(|t| t.len()).sum::<usize>() + optional + ATTRIBUTES;
    if bound < MAX_EVENT_BYTES / 2 {
        return Ok(bound as u64);
    }
    let bytes = event.to_bytes().map_err(|e| BusError::Unfit { id: event.id.clone(), why: e.to_string() })?;
    Ok(bytes.len() as u64)
}

/// The acknowledgement handle of a delivery. If it is dropped, the event is redelivered after `ack_wait`.
struct AckHandle {
    shared: Arc<Shared>,
    lane: Arc<Lane>,
    number: u64,
    tries: u64,
}

impl AckHandle {
    /// Removes the event from its queue. With a reason, it becomes a dead letter.
    async fn remove(self: Box<Self>, why: Option<String>) -> Result<()> {
        let removed = self.shared.lock_and_sweep(&self.lane, Instant::now()).remove(self.number);
        let Some(removed) = removed else { return Ok(()) };
        if let Some(why) = why {
            self.shared.add_dead_letter(&self.lane, removed, why);
        }
        self.lane.capacity.notify_one();
        self.lane.deliverable.notify_one();
        Ok(())
    }
}

impl Settle for AckHandle {
    fn done(self: Box<Self>) -> BoxFuture<'static, Result<()>> {
        Box::pin(self.remove(None))
    }

    fn again(self: Box<Self>, after: Duration) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let lane = &self.lane;
            let now = Instant::now();
            let mut queue = self.shared.lock_and_sweep(lane, now);
            let due_before = queue.next_due();
            queue.hold_until(self.number, self.tries, now + after);
            if queue.next_due() != due_before {
                lane.notify_deadline_changed();
            }
            Ok(())
        })
    }

    fn dead(self: Box<Self>, why: String) -> BoxFuture<'static, Result<()>> {
        Box::pin(self.remove(Some(why)))
    }

    fn working(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let lane = &self.lane;
            let now = Instant::now();
            let mut queue = self.shared.lock_and_sweep(lane, now);
            queue.hold_until(self.number, self.tries, now + self.shared.options.ack_wait);
            Ok(())
        })
    }
}
