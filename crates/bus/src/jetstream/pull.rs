//! Receives messages. One task per role pulls as many as there are waiting receivers, plus a prefetch for fast roles,
//! and buffers them until they are taken.
//!
//! The message streams of `async-nats` prefetch, so messages age in this process while other workers are idle, and a
//! cancelled fetch holds its message until `ack_wait` expires. Here, a message pulled for a cancelled receiver goes to
//! the next one.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream::AckKind;
use async_nats::{Client, Message, StatusCode, Subscriber};
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::connect::jitter;
use super::dead_letters::{DeadLetters, dead_letter};
use super::ensure::ensure_lane;
use super::link::Link;
use super::streams::{lane_consumer, stream_of};
use crate::dead_letter::max_deliver_reason;
use crate::{BusError, BusOptions, Result, Role};

/// The expiry of a pull request. A request that was lost with a stream leader is repeated after this time.
const PULL_EXPIRES: Duration = Duration::from_secs(10);
/// A pull request counts as lost this long after its expiry.
const PULL_GRACE: Duration = Duration::from_secs(1);
/// Prefetching continues for this long after the last `take`.
const PREFETCH_WINDOW: Duration = Duration::from_secs(1);
/// The delay after a failed pull request.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The time allowed for returning buffered messages on close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of messages to prefetch. `ack_wait` runs while a message is buffered, so slow roles prefetch none.
fn prefetch_count(role: Role) -> usize {
    match role {
        Role::Scanner | Role::Executor | Role::Recovery => 0,
        Role::Decider | Role::Finisher => 32,
        Role::Audit => 256,
    }
}

/// A message delivered by a consumer.
pub(super) struct PulledMessage {
    pub(super) message: Message,
    /// The number of deliveries, including this one.
    pub(super) delivered: u64,
    /// The stream sequence.
    pub(super) sequence: u64,
}

impl PulledMessage {
    /// Returns `None` if the message did not come from a consumer. The metadata is in the reply subject (NATS ADR-15):
    /// `$JS.ACK.[<domain>.<account>.]<stream>.<consumer>.<delivered>.<sequence>.<consumer sequence>.<time>.<pending>`
    fn new(message: Message) -> Option<PulledMessage> {
        let of_delivery = message.reply.as_deref()?.strip_prefix("$JS.ACK.")?;
        let skip = if of_delivery.split('.').count() > 7 { 4 } else { 2 };
        let mut numbers = of_delivery.split('.').skip(skip).map(|number| number.parse().ok());
        let (delivered, sequence) = (numbers.next()??, numbers.next()??);
        Some(PulledMessage { message, delivered, sequence })
    }
}

/// Sends an acknowledgement without waiting for the server to confirm it.
pub(super) async fn settle(
    client: &Client,
    message: &Message,
    kind: AckKind,
) -> std::result::Result<(), async_nats::PublishError> {
    match &message.reply {
        Some(to) => client.publish(to.clone(), kind.into()).await,
        None => Ok(()),
    }
}

struct Buffered {
    pulled: PulledMessage,
    arrived: Instant,
}

#[derive(Default)]
struct State {
    buffer: VecDeque<Buffered>,
    receivers: usize,
    last_take: Option<Instant>,
    closed: bool,
}

struct Shared {
    client: Client,
    state: Mutex<State>,
    /// Wakes receivers when a message is buffered.
    arrived: Notify,
    /// Wakes the pull task when a receiver starts to wait.
    wanted: Notify,
    /// Wakes [`Puller::close`] when the pull task has ended.
    ended: Notify,
    /// Counts the pull requests that were rejected or lost. The consumer may have been deleted.
    failures: watch::Sender<u64>,
}

/// The source of messages for one role, lane or target.
pub(super) struct Puller {
    shared: Arc<Shared>,
    ack_wait: Duration,
    task: JoinHandle<()>,
}

impl Drop for Puller {
    fn drop(&mut self) {
        self.task.abort();
        // Make the buffered messages available to other workers immediately.
        let buffer = std::mem::take(&mut self.shared.state.lock().buffer);
        if !buffer.is_empty()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(nak_all(Arc::clone(&self.shared), buffer));
        }
    }
}

async fn nak_all(shared: Arc<Shared>, all: VecDeque<Buffered>) {
    for Buffered { pulled, .. } in all {
        if let Err(error) = settle(&shared.client, &pulled.message, AckKind::Nak(None)).await {
            tracing::debug!(%error, "cannot return a buffered message; NATS will redeliver it after ack_wait");
        }
    }
}

/// Counts a waiting receiver until it is dropped, which covers cancellation.
struct ReceiverGuard<'a>(&'a Shared);

impl<'a> ReceiverGuard<'a> {
    fn new(shared: &'a Shared) -> ReceiverGuard<'a> {
        shared.state.lock().receivers += 1;
        shared.wanted.notify_one();
        ReceiverGuard(shared)
    }
}

impl Drop for ReceiverGuard<'_> {
    fn drop(&mut self) {
        self.0.state.lock().receivers -= 1;
    }
}

impl Puller {
    pub(super) fn new(
        link: &Link,
        role: Role,
        lane: Option<&str>,
        options: &BusOptions,
        dead_letters: &Arc<DeadLetters>,
    ) -> Puller {
        let (state, arrived, wanted, ended, failures) = Default::default();
        let shared = Arc::new(Shared { client: link.client.clone(), state, arrived, wanted, ended, failures });
        let pull_task = PullTask {
            link: link.clone(),
            role,
            lane: lane.filter(|_| Role::LANED.contains(&role)).map(str::to_owned),
            consumer: lane.map_or_else(|| role.name().to_owned(), |lane| lane_consumer(role, lane)),
            options: options.clone(),
            dead_letters: Arc::clone(dead_letters),
            shared: Arc::clone(&shared),
            requested: 0,
            requests_expire: Instant::now(),
            not_before: Instant::now(),
            refusals: 0,
            refused: false,
        };
        let task = tokio::spawn(pull_task.run());
        Puller { shared, ack_wait: options.ack_wait, task }
    }

    /// Returns the next message. Cancel-safe: there is no await point after the message leaves the buffer.
    pub(super) async fn next(&self) -> Result<PulledMessage> {
        let mut guard = None;
        loop {
            let mut arrived = std::pin::pin!(self.shared.arrived.notified());
            arrived.as_mut().enable();
            let found = {
                let mut state = self.shared.state.lock();
                if state.closed {
                    return Err(BusError::Closed);
                }
                let found = state.buffer.pop_front();
                if found.is_some() {
                    state.last_take = Some(Instant::now());
                }
                found
            };
            match found {
                // The delivery has expired, so the server redelivers the message.
                Some(waiting) if waiting.arrived.elapsed() >= self.ack_wait => {}
                Some(waiting) => {
                    if waiting.arrived.elapsed() > self.ack_wait / 4 {
                        // Restart `ack_wait`, so that the receiver has most of it. If this is lost, the message may be
                        // delivered twice, which is allowed.
                        let (shared, message) = (Arc::clone(&self.shared), waiting.pulled.message.clone());
                        tokio::spawn(async move { settle(&shared.client, &message, AckKind::Progress).await.is_ok() });
                    }
                    return Ok(waiting.pulled);
                }
                None => {
                    guard.get_or_insert_with(|| ReceiverGuard::new(&self.shared));
                    arrived.await;
                }
            }
        }
    }

    /// The number of pull requests that were rejected or lost.
    pub(super) fn failures(&self) -> u64 {
        *self.shared.failures.borrow()
    }

    /// Waits until there are more than `known` failures.
    pub(super) async fn failed_after(&self, known: u64) {
        // The sender lives as long as `self`, so this cannot fail.
        let _ = self.shared.failures.subscribe().wait_for(|failures| *failures > known).await;
    }

    /// Stops pulling and returns the buffered messages. The task unsubscribes first. Otherwise the server would
    /// redeliver them to this process, and each redelivery counts towards `max_deliver`.
    pub(super) async fn close(&self) {
        self.shared.state.lock().closed = true;
        self.shared.arrived.notify_waiters();
        self.shared.wanted.notify_one();
        // After a timeout, the server redelivers them when `ack_wait` expires.
        let _ = timeout(CLOSE_TIMEOUT, self.shared.ended.notified()).await;
    }
}

/// The background task that sends pull requests.
struct PullTask {
    link: Link,
    role: Role,
    /// Set if this task may recreate the consumer.
    lane: Option<String>,
    consumer: String,
    options: BusOptions,
    dead_letters: Arc<DeadLetters>,
    shared: Arc<Shared>,
    /// The number of requested messages that have not arrived, and when those requests expire.
    requested: usize,
    requests_expire: Instant,
    /// The earliest retry after a failure, and the number of failures since the last message.
    not_before: Instant,
    refusals: u32,
    /// The server rejected the last pull request.
    refused: bool,
}

impl PullTask {
    async fn run(mut self) {
        let mut connections = self.link.health.connections.subscribe();
        while !self.shared.state.lock().closed {
            let inbox = self.link.client.new_inbox();
            match self.link.client.subscribe(inbox.clone()).await {
                Ok(mut subscription) => {
                    self.requested = 0;
                    self.pull_until_closed(&inbox, &mut subscription, &mut connections).await;
                    // Unsubscribing cancels the open pull requests, so the server keeps the messages for other workers.
                    let _ = subscription.unsubscribe().await;
                    while let Some(message) = subscription.next().await {
                        self.handle_message(message);
                    }
                }
                Err(error) => {
                    tracing::warn!(role = self.role.name(), %error, "cannot subscribe to the pull inbox; retrying");
                    sleep(RETRY_DELAY).await;
                }
            }
        }
        let buffer = std::mem::take(&mut self.shared.state.lock().buffer);
        nak_all(Arc::clone(&self.shared), buffer).await;
        self.shared.ended.notify_one();
    }

    /// Pulls until the subscription ends or the puller is closed. No status message ends the loop.
    async fn pull_until_closed(
        &mut self,
        inbox: &str,
        subscription: &mut Subscriber,
        connections: &mut tokio::sync::watch::Receiver<u64>,
    ) {
        loop {
            if self.shared.state.lock().closed {
                return;
            }
            let next_check = self.request_messages(inbox).await;
            tokio::select! {
                message = subscription.next() => match message {
                    Some(message) => {
                        self.handle_message(message);
                        // Drain the messages that have already arrived, so that demand is recomputed once for all of
                        // them.
                        while let Some(Some(message)) = subscription.next().now_or_never() {
                            self.handle_message(message);
                        }
                    }
                    None => return,
                },
                () = self.shared.wanted.notified() => {}
                Ok(()) = connections.changed() => {
                    // A reconnect loses the open pull requests.
                    self.requested = 0;
                }
                () = sleep_until(next_check) => {}
            }
            self.nak_aged().await;
        }
    }

    /// Sends a pull request if there is demand. Returns the latest time to call this again.
    async fn request_messages(&mut self, inbox: &str) -> Instant {
        let now = Instant::now();
        if now >= self.requests_expire && self.requested > 0 {
            self.requested = 0;
            self.shared.failures.send_modify(|failures| *failures += 1);
        }
        let (wanted, buffered) = {
            let state = self.shared.state.lock();
            let is_active =
                state.receivers > 0 || state.last_take.is_some_and(|last| now.duration_since(last) < PREFETCH_WINDOW);
            (if is_active { state.receivers.max(prefetch_count(self.role)) } else { 0 }, state.buffer.len())
        };
        let missing = wanted.saturating_sub(self.requested + buffered);
        // Wait until half of the demand is unmet. A request per message would cost the server more than the messages.
        if missing == 0 || missing * 2 < wanted || now < self.not_before {
            let idle = if buffered > 0 { now + self.options.ack_wait / 8 } else { now + PULL_EXPIRES };
            return if now < self.not_before {
                self.not_before
            } else {
                idle.min(self.requests_expire.max(now + PULL_GRACE))
            };
        }
        // A lane's consumer is deleted after a long inactivity, and when its stream is recreated.
        if let Some(lane) = self.lane.as_deref().filter(|_| self.refused) {
            match ensure_lane(&self.link, &self.options, self.role, lane).await {
                Ok(()) => self.refused = false,
                Err(error) => {
                    let role = self.role.name();
                    tracing::warn!(role, lane, %error, "cannot create the lane's consumer; retrying");
                    self.not_before = Instant::now() + RETRY_DELAY;
                    return self.not_before;
                }
            }
        }
        let request = format!(r#"{{"batch":{missing},"expires":{}}}"#, PULL_EXPIRES.as_nanos());
        let subject = self.link.api_subject(&format!("CONSUMER.MSG.NEXT.{}.{}", stream_of(self.role), self.consumer));
        match self.link.client.publish_with_reply(subject, inbox.to_owned(), request.into()).await {
            Ok(()) => {
                self.requested += missing;
                self.requests_expire = now + PULL_EXPIRES + PULL_GRACE;
                self.requests_expire
            }
            Err(error) => {
                tracing::warn!(role = self.role.name(), %error, "cannot send a pull request; retrying");
                self.not_before = now + RETRY_DELAY;
                self.not_before
            }
        }
    }

    fn handle_message(&mut self, message: async_nats::Message) {
        if let Some(status) = message.status
            && (status != StatusCode::OK || message.reply.is_none())
        {
            self.status(status, &message);
            return;
        }
        self.requested = self.requested.saturating_sub(1);
        self.refusals = 0;
        let Some(pulled) = PulledMessage::new(message) else {
            // Another client published to the inbox. There is nothing to acknowledge.
            tracing::error!(role = self.role.name(), "ignoring a message that did not come from a consumer");
            return;
        };
        if pulled.delivered > self.options.max_deliver.max(1) {
            let (dead_letters, role, tries) = (Arc::clone(&self.dead_letters), self.role, pulled.delivered - 1);
            tokio::spawn(async move {
                let why = max_deliver_reason(tries);
                if let Err(error) = dead_letter(&dead_letters, role, pulled.message, pulled.sequence, tries, why).await
                {
                    tracing::error!(role = role.name(), %error, "cannot dead-letter an event; NATS will redeliver it");
                }
            });
            return;
        }
        self.shared.state.lock().buffer.push_back(Buffered { pulled, arrived: Instant::now() });
        self.shared.arrived.notify_one();
    }

    /// Handles a status message, which usually ends a pull request early.
    fn status(&mut self, status: StatusCode, message: &async_nats::Message) {
        let pending = message
            .headers
            .as_ref()
            .and_then(|headers| headers.get("Nats-Pending-Messages"))
            .and_then(|value| value.as_str().parse::<usize>().ok());
        match status.as_u16() {
            100 => return,
            // No messages, or the request expired. Both are normal.
            404 | 408 => {}
            other => {
                let (role, text) = (self.role.name(), message.description.as_deref().unwrap_or_default());
                self.refusals = self.refusals.saturating_add(1);
                self.refused = true;
                self.shared.failures.send_modify(|failures| *failures += 1);
                // A missing consumer fails every request, so log with exponential backoff.
                if self.refusals.is_power_of_two() {
                    let refusals = self.refusals;
                    tracing::warn!(role, status = other, text, refusals, "NATS rejected a pull request; retrying");
                }
                self.not_before = Instant::now() + RETRY_DELAY / 2 + jitter(RETRY_DELAY);
                self.requested = 0;
                return;
            }
        }
        self.requested = pending.map_or(0, |pending| self.requested.saturating_sub(pending));
    }

    /// Returns messages that were buffered for half of `ack_wait`, so that other workers can take them. This counts as
    /// a delivery, so it is not done earlier.
    async fn nak_aged(&self) {
        let mut aged = VecDeque::new();
        {
            let mut state = self.shared.state.lock();
            if state.receivers == 0 {
                while state.buffer.front().is_some_and(|waiting| waiting.arrived.elapsed() > self.options.ack_wait / 2)
                {
                    aged.extend(state.buffer.pop_front());
                }
            }
        }
        if !aged.is_empty() {
            nak_all(Arc::clone(&self.shared), aged).await;
        }
    }
}
