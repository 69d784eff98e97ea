//! Implements the bus on one connection.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_nats::HeaderMap;
use async_nats::jetstream::{AckKind, stream};
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use trimtab_events::Event;

use super::compression::{self, encoding_of};
use super::connect::format_error_chain;
use super::dead_letters::{self, DeadLetterStats, DeadLetters};
use super::ensure::ensure_lane;
use super::kv::KvStore;
use super::link::Link;
use super::options::{NatsOptions, NatsSettings};
use super::pool::PullerPool;
use super::publish::{PublishWindow, headers_of, publish_with_retry, subject_of};
use super::pull::{self, PulledMessage, Puller};
use super::queues::{self, Consumer, QueueStatus};
use super::results::{self, Results, ResultsCursor};
use super::streams::stream_of;
use crate::bus::read_event;
use crate::dead_letter::event_of;
use crate::error::{refused, unavailable};
use crate::{Bus, BusError, DeadLetter, Delivery, Malformed, Published, Result, Role, Settle, validate};

/// A [`Bus`] on NATS JetStream.
pub struct JetStream {
    pub(super) link: Link,
    pub(super) settings: NatsSettings,
    windows: [PublishWindow; 6],
    pullers: [OnceLock<Puller>; 4],
    /// The pullers of lanes, created on first use.
    laned: Mutex<HashMap<(Role, String), Arc<Puller>>>,
    pub(super) pool: PullerPool,
    dead_letters: Arc<DeadLetters>,
    closed: std::sync::atomic::AtomicBool,
}

impl JetStream {
    /// Connects, and calls [`JetStream::setup`] if `options.create` is set.
    ///
    /// # Errors
    /// [`BusError::Unavailable`] if no server responds; [`BusError::Refused`] if the login or the setup is refused.
    pub async fn connect(options: NatsOptions) -> Result<JetStream> {
        JetStream::connect_with(options.into()).await
    }

    /// [`JetStream::connect`] with a domain, sizes or TLS-first.
    ///
    /// # Errors
    /// As [`JetStream::connect`].
    pub async fn connect_with(settings: NatsSettings) -> Result<JetStream> {
        let link = Link::connect(&settings).await?;
        let bus = JetStream {
            windows: std::array::from_fn(|_| PublishWindow::new(settings.options.window)),
            pullers: std::array::from_fn(|_| OnceLock::new()),
            laned: Mutex::default(),
            pool: PullerPool::default(),
            dead_letters: Arc::new(DeadLetters::new(&link)),
            closed: false.into(),
            link,
            settings,
        };
        if bus.settings.options.create {
            bus.link.creating(bus.setup()).await?;
        }
        Ok(bus)
    }

    /// Dead-letters the events that the server has stopped delivering because no worker acknowledged them, and returns
    /// their number. Call it periodically from a process that may read and delete messages. Concurrent calls are safe.
    ///
    /// # Errors
    /// If the streams cannot be read. A later call moves the remaining events.
    pub async fn janitor_pass(&self) -> Result<u64> {
        dead_letters::janitor_pass(&self.dead_letters).await
    }

    /// Reads the number of dead letters and the server's time.
    ///
    /// # Errors
    /// If the server does not respond or refuses the request.
    pub async fn dead_letter_stats(&self) -> Result<DeadLetterStats> {
        self.dead_letters.dead_letter_stats().await
    }

    /// Reads at most `most` results from `cursor` on, without consuming them. The default cursor starts at the oldest
    /// retained result.
    ///
    /// # Errors
    /// If the stream cannot be read. The same cursor can be used again.
    pub async fn results(&self, cursor: &ResultsCursor, most: u64) -> Result<Results> {
        results::read_page(&self.link, cursor, most).await
    }

    /// Waits until all acknowledgements have been sent. Call it before the process exits.
    ///
    /// # Errors
    /// If the connection is lost. Acknowledged events may then be redelivered.
    pub async fn flush(&self) -> Result<()> {
        let flushed = tokio::time::timeout(Duration::from_secs(5), self.link.client.flush()).await;
        let why = match flushed {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(e)) => format_error_chain(&e),
            Err(_) => "timed out after 5 s".to_owned(),
        };
        Err(unavailable("flush acknowledgements to NATS", why))
    }

    /// The consumers of a role of [`Role::ALL`]: the shared one, or one for each target. Empty if the bus is not set
    /// up.
    ///
    /// # Errors
    /// If the consumers cannot be read.
    pub async fn queues(&self, role: Role) -> Result<Vec<QueueStatus>> {
        let status = |consumer: Consumer| QueueStatus {
            stream: stream_of(role),
            target: consumer.target(role).map(str::to_owned),
            depth: consumer.depth(),
            paused_until: consumer.paused_until(),
            retired: consumer.is_retired(role),
            consumer: consumer.name,
        };
        Ok(queues::all(&self.link, role).await?.into_iter().map(status).collect())
    }

    /// Checks that a scan request for `target` can reach a scanner. Does not register the target.
    ///
    /// # Errors
    /// [`BusError::Refused`] if the server reports that no consumer would receive the request.
    pub async fn require_queue(&self, target: &str) -> Result<()> {
        match queues::of_target(&self.link, Role::Scanner, target).await {
            Ok(found) => found.map(drop).ok_or_else(|| queues::missing(Role::Scanner, target)),
            // A user may be permitted to request scans, but not to inspect consumers.
            Err(error) => {
                tracing::warn!(%error, target, "cannot check that the target has a queue");
                Ok(())
            }
        }
    }

    /// The NATS client, for requests that are not events.
    pub fn client(&self) -> async_nats::Client {
        self.link.client.clone()
    }

    /// The store over the same connection.
    pub fn store(&self) -> KvStore {
        KvStore::over(self.link.clone(), &self.settings)
    }

    pub(super) fn new_puller(&self, role: Role, lane: Option<&str>) -> Puller {
        Puller::new(&self.link, role, lane, &self.settings.options.bus, &self.dead_letters)
    }

    async fn puller_of_lane(&self, role: Role, lane: &str) -> Result<Arc<Puller>> {
        let key = (role, lane.to_owned());
        if let Some(puller) = self.laned.lock().get(&key) {
            return Ok(Arc::clone(puller));
        }
        ensure_lane(&self.link, &self.settings.options.bus, role, lane).await?;
        Ok(Arc::clone(self.laned.lock().entry(key).or_insert_with(|| Arc::new(self.new_puller(role, Some(lane))))))
    }

    /// Publishes an event. `id` replaces the event's own id for deduplication.
    async fn publish(&self, event: &Event, id: Option<&str>) -> Result<Published> {
        let (role, subject, payload, headers) = build_message(event, id)?;
        let (window, timeout) = (&self.windows[role as usize], self.settings.options.bus.full_wait);
        publish_with_retry(&self.link, window, stream_of(role), &subject, headers, payload, timeout).await
    }

    pub(super) fn check_open(&self) -> Result<()> {
        if self.closed.load(std::sync::atomic::Ordering::Acquire) { Err(BusError::Closed) } else { Ok(()) }
    }

    pub(super) fn delivery(&self, role: Role, pulled: PulledMessage) -> Delivery {
        // There is no await point from here on, so cancellation cannot lose the message.
        let (tries, message) = (pulled.delivered, &pulled.message);
        let event = match message.headers.as_ref().and_then(|headers| headers.get(async_nats::header::NATS_STREAM)) {
            // The server replies to a direct get on any subject that the client names, so read permission can be used
            // to inject a message without publish permission. Such replies carry this header.
            Some(stream) => Err(Malformed {
                bytes: message.payload.to_vec(),
                why: format!("the message was not published as an event: it is a copy read from stream {stream}"),
            }),
            None => compression::decode(encoding_of(message), &message.payload, read_event)
                .unwrap_or_else(|e| Err(Malformed { bytes: message.payload.to_vec(), why: e.to_string() })),
        };
        let settle = AckHandle { pulled, role, dead_letters: Arc::clone(&self.dead_letters) };
        Delivery { event, tries, settle: Box::new(settle) }
    }
}

impl Bus for JetStream {
    fn publish<'a>(&'a self, event: &'a Event) -> BoxFuture<'a, Result<Published>> {
        Box::pin(self.publish(event, None))
    }

    fn take(&self, role: Role) -> BoxFuture<'_, Result<Delivery>> {
        Box::pin(async move {
            validate::single_queue_role(role)?;
            self.check_open()?;
            let puller = self.pullers[role as usize].get_or_init(|| self.new_puller(role, None));
            Ok(self.delivery(role, puller.next().await?))
        })
    }

    fn take_lane<'a>(&'a self, role: Role, lane: &'a str) -> BoxFuture<'a, Result<Delivery>> {
        Box::pin(async move {
            validate::lane(role, lane)?;
            self.check_open()?;
            let puller = self.puller_of_lane(role, lane).await?;
            Ok(self.delivery(role, puller.next().await?))
        })
    }

    fn depth(&self, role: Role) -> BoxFuture<'_, Result<u64>> {
        Box::pin(async move {
            let what = format!("read the depth of {}", stream_of(role));
            if Role::LANED.contains(&role) {
                return Ok(self.link.read_stream::<stream::Info>(&what, stream_of(role)).await?.state.messages);
            }
            match queues::all(&self.link, role).await?.as_slice() {
                [] => Err(refused(what, "consumer not found; run `trimtab nats setup`")),
                consumers => Ok(consumers.iter().map(Consumer::depth).sum()),
            }
        })
    }

    fn dead(&self, limit: usize) -> BoxFuture<'_, Result<Vec<DeadLetter>>> {
        Box::pin(self.dead_letters.read(limit))
    }

    fn letter<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<DeadLetter>>> {
        Box::pin(self.dead_letters.get(id))
    }

    fn retry<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<Published>>> {
        Box::pin(async move {
            let Some(letter) = self.dead_letters.get(id).await? else { return Ok(None) };
            let event = event_of(&letter)?;
            // Publish before deleting: a crash in between can duplicate the event, but cannot lose it.
            let published = self.publish(&event, Some(&format!("retry-{id}"))).await?;
            if published != Published::Outstanding {
                self.dead_letters.forget(id).await?;
            }
            Ok(Some(published))
        })
    }

    fn forget<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<bool>> {
        Box::pin(self.dead_letters.forget(id))
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.closed.store(true, std::sync::atomic::Ordering::Release);
            let mut others = self.pool.pullers();
            others.extend(self.laned.lock().values().cloned());
            let pullers = self.pullers.iter().filter_map(OnceLock::get).chain(others.iter().map(AsRef::as_ref));
            join_all(pullers.map(Puller::close)).await;
        })
    }
}

/// The role, subject, payload and header builder of an event's message.
fn build_message(event: &Event, id: Option<&str>) -> Result<(Role, String, Bytes, impl Fn() -> HeaderMap)> {
    let role = validate::event(event)?;
    let unfit = |e: trimtab_events::Invalid| BusError::Unfit { id: event.id.clone(), why: e.to_string() };
    let (payload, encoding) = compression::encode(role, event).map_err(unfit)?;
    let shard = event.shard();
    let subject = subject_of(role, event, shard);
    Ok((role, subject, payload, move || headers_of(role, event, id, shard, encoding)))
}

/// The acknowledgement handle of a delivery. If it is dropped, the server redelivers the event after `ack_wait`.
struct AckHandle {
    pulled: PulledMessage,
    role: Role,
    dead_letters: Arc<DeadLetters>,
}

impl AckHandle {
    async fn send_ack(&self, kind: AckKind) -> Result<()> {
        pull::settle(self.dead_letters.client(), &self.pulled.message, kind)
            .await
            .map_err(|e| unavailable(format!("acknowledge an event of {}", stream_of(self.role)), e))
    }
}

impl Settle for AckHandle {
    fn done(self: Box<Self>) -> BoxFuture<'static, Result<()>> {
        // The server does not confirm this. If it is lost, the event is redelivered and recognised as already handled.
        Box::pin(async move { self.send_ack(AckKind::Ack).await })
    }

    fn again(self: Box<Self>, after: Duration) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move { self.send_ack(AckKind::Nak(Some(after).filter(|after| !after.is_zero()))).await })
    }

    fn dead(self: Box<Self>, why: String) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let PulledMessage { message, delivered, sequence } = self.pulled;
            dead_letters::dead_letter(&self.dead_letters, self.role, message, sequence, delivered, why).await
        })
    }

    fn working(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.send_ack(AckKind::Progress))
    }
}
