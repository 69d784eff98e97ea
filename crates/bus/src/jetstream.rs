//! The bus over NATS JetStream: one stream per kind of event, one durable consumer per role.
//!
//! | stream | subjects | consumer |
//! | --- | --- | --- |
//! | `TT_REQ` | `trimtab.req.<target>` | `scanner` |
//! | `TT_CAND` | `trimtab.cand.<target>.<kind>.<shard>` | `decider` |
//! | `TT_DEC` | `trimtab.dec.<target>.<action>.<shard>.<key>` | `executor` |
//! | `TT_RES` | `trimtab.res.<target>.<outcome>` | `audit` |
//! | `TT_JOB` | `trimtab.job.<lane>.<shard>.<key>` | `recovery-<lane>`, created on first use |
//! | `TT_REP` | `trimtab.rep.<lane>.<state>` | `finisher-<lane>`, created on first use |
//! | `TT_DLQ` | `trimtab.dlq.<role>.<target>` | none |
//! | `TT_ADV` | the server's advisories about those consumers | `janitor` |
//!
//! A bus with several targets is split: `scanner`, `decider` and `executor` are replaced by a filtered consumer
//! `<role>-<target>` for each target. `split` does this, and `target_queues` receives from them.
//!
//! `streams` defines the streams and consumers. An event goes out through `publish` and comes in through `pull`.
//! `kv` is the store on the same connection.

mod capacity;
mod compression;
mod connect;
mod dead_letters;
mod join;
mod kv;
mod link;
mod options;
mod provision;
mod publish;
mod pull;
mod queues;
mod registry;
mod results;
mod servers;
mod split;
mod stored_message;
mod streams;
mod target_bus;
mod target_queues;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use async_nats::header::HeaderName;
use async_nats::jetstream::{AckKind, stream};
use async_nats::{HeaderMap, HeaderValue};
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use trimtab_events::Event;

use crate::bus::read_event;
use crate::dead_letter::event_of;
use crate::{Bus, BusError, DeadLetter, Delivery, Malformed, Published, Result, Role, Settle, validate};
use connect::format_error_chain;
use dead_letters::DeadLetters;
use link::{Empty, Link};
use options::max_bytes;
use publish::{PublishWindow, headers_of, publish_with_retry, subject_of};
use pull::{PulledMessage, Puller};
use streams::stream_of;
use target_queues::PullerPool;

pub use capacity::Requirements;
pub use connect::Connection;
pub use kv::KvStore;
pub use options::{BusSizes, Credentials, NatsOptions, NatsSettings, Tls};
pub use queues::QueueStatus;
pub use results::{Results, ResultsCursor};
pub use streams::Definition;

/// A [`Bus`] on NATS JetStream.
pub struct JetStream {
    link: Link,
    settings: NatsSettings,
    windows: [PublishWindow; 6],
    pullers: [OnceLock<Puller>; 4],
    /// The pullers of lanes, created on first use.
    laned: Mutex<HashMap<(Role, String), Arc<Puller>>>,
    pool: PullerPool,
    dead_letters: Arc<DeadLetters>,
    closed: std::sync::atomic::AtomicBool,
}

/// The number of dead letters, and the server's time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeadLetterStats {
    /// The number of dead letters.
    pub dead: u64,
    /// The clock of the server that replied. Servers before 2.10 do not report it.
    pub clock: Option<std::time::SystemTime>,
}

fn index(role: Role) -> usize {
    match role {
        Role::Scanner => 0,
        Role::Decider => 1,
        Role::Executor => 2,
        Role::Audit => 3,
        Role::Recovery => 4,
        Role::Finisher => 5,
    }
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
            bus.setup().await?;
        }
        Ok(bus)
    }

    /// Creates the missing streams and consumers. Existing ones are changed only for several targets: their queues are
    /// split, and a capacity that is too low is raised.
    ///
    /// # Errors
    /// [`BusError::Refused`], with a list of differences, if an existing one does not match the options.
    pub async fn setup(&self) -> Result<()> {
        streams::setup(&self.link, &self.settings).await
    }

    /// The definitions of everything that [`JetStream::setup`] and [`crate::KvStore::setup`] create, for creating it
    /// with other tools. Streams come first.
    ///
    /// # Errors
    /// [`BusError::Refused`] if the options are invalid.
    pub fn definitions(options: &NatsOptions, buckets: &[&str]) -> Result<Vec<Definition>> {
        JetStream::definitions_with(&options.clone().into(), buckets)
    }

    /// [`JetStream::definitions`] with the sizes of these settings.
    ///
    /// # Errors
    /// As [`JetStream::definitions`].
    pub fn definitions_with(settings: &NatsSettings, buckets: &[&str]) -> Result<Vec<Definition>> {
        streams::definitions(settings, buckets)
    }

    /// Checks that all streams and consumers exist and provide the delivery guarantees of the bus. Differences in
    /// limits (size, age, replicas) are the operator's choice and are only logged.
    ///
    /// # Errors
    /// [`BusError::Refused`], naming each difference.
    pub async fn verify(&self) -> Result<()> {
        streams::verify(&self.link, &self.settings).await
    }

    /// [`JetStream::verify`] for the consumer of one role. Needs only the permissions of that role.
    ///
    /// # Errors
    /// [`BusError::Refused`], naming each difference.
    pub async fn verify_role(&self, role: Role) -> Result<()> {
        streams::verify_role(&self.link, &self.settings, role).await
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
        Err(BusError::Unavailable { what: "flush acknowledgements to NATS".to_owned(), why })
    }

    /// The NATS client, for requests that are not events.
    pub fn client(&self) -> async_nats::Client {
        self.link.client.clone()
    }

    /// The store over the same connection.
    pub fn store(&self) -> crate::KvStore {
        crate::KvStore::over(self.link.clone(), &self.settings)
    }

    fn puller(&self, role: Role) -> &Puller {
        self.pullers[index(role)]
            .get_or_init(|| Puller::new(&self.link, role, None, &self.settings.options.bus, &self.dead_letters))
    }

    async fn puller_of_lane(&self, role: Role, lane: &str) -> Result<Arc<Puller>> {
        let laned = || self.laned.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (role, lane.to_owned());
        if let Some(puller) = laned().get(&key) {
            return Ok(Arc::clone(puller));
        }
        streams::ensure_lane(&self.link, &self.settings.options.bus, role, lane).await?;
        let make =
            || Arc::new(Puller::new(&self.link, role, Some(lane), &self.settings.options.bus, &self.dead_letters));
        Ok(Arc::clone(laned().entry(key).or_insert_with(make)))
    }

    /// Publishes an event. `id` replaces the event's own id for deduplication.
    async fn publish(&self, event: &Event, id: Option<&str>) -> Result<Published> {
        let (role, subject, payload, headers) = build_message(event, id)?;
        let (window, timeout) = (&self.windows[index(role)], self.settings.options.bus.full_wait);
        publish_with_retry(&self.link, window, stream_of(role), &subject, headers, payload, timeout).await
    }

    fn check_open(&self) -> Result<()> {
        if self.closed.load(std::sync::atomic::Ordering::Acquire) { Err(BusError::Closed) } else { Ok(()) }
    }

    async fn take(&self, role: Role) -> Result<Delivery> {
        validate::single_queue_role(role)?;
        self.check_open()?;
        Ok(self.delivery(role, self.puller(role).next().await?))
    }

    async fn take_lane(&self, role: Role, lane: &str) -> Result<Delivery> {
        validate::lane(role, lane)?;
        self.check_open()?;
        let puller = self.puller_of_lane(role, lane).await?;
        Ok(self.delivery(role, puller.next().await?))
    }

    fn delivery(&self, role: Role, pulled: PulledMessage) -> Delivery {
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
                .unwrap_or_else(|why| Err(Malformed { bytes: message.payload.to_vec(), why })),
        };
        let settle = AckHandle { pulled, role, dead_letters: Arc::clone(&self.dead_letters) };
        Delivery { event, tries, settle: Box::new(settle) }
    }

    async fn depth(&self, role: Role) -> Result<u64> {
        let what = format!("read the depth of {}", stream_of(role));
        if Role::LANED.contains(&role) {
            let subject = format!("STREAM.INFO.{}", stream_of(role));
            let info = self.link.api::<stream::Info>(&what, &subject, &Empty {}).await?;
            return info.map(|info| info.state.messages).map_err(|e| BusError::Refused { what, why: e.to_string() });
        }
        match queues::all(&self.link, role).await?.as_slice() {
            [] => Err(BusError::Refused { what, why: "consumer not found; run `trimtab nats setup`".to_owned() }),
            consumers => Ok(consumers.iter().map(queues::Consumer::depth).sum()),
        }
    }
}

impl Bus for JetStream {
    fn publish<'a>(&'a self, event: &'a Event) -> BoxFuture<'a, Result<Published>> {
        Box::pin(self.publish(event, None))
    }

    fn take(&self, role: Role) -> BoxFuture<'_, Result<Delivery>> {
        Box::pin(self.take(role))
    }

    fn take_lane<'a>(&'a self, role: Role, lane: &'a str) -> BoxFuture<'a, Result<Delivery>> {
        Box::pin(self.take_lane(role, lane))
    }

    fn depth(&self, role: Role) -> BoxFuture<'_, Result<u64>> {
        Box::pin(self.depth(role))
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
            others.extend(self.laned.lock().unwrap_or_else(PoisonError::into_inner).values().cloned());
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

fn encoding_of(message: &async_nats::Message) -> Option<&str> {
    const NAME: HeaderName = HeaderName::from_static(compression::ENCODING);
    message.headers.as_ref()?.get(NAME).map(HeaderValue::as_str)
}

/// The acknowledgement handle of a delivery. If it is dropped, the server redelivers the event after `ack_wait`.
struct AckHandle {
    pulled: PulledMessage,
    role: Role,
    dead_letters: Arc<DeadLetters>,
}

impl AckHandle {
    async fn send_ack(&self, kind: AckKind) -> Result<()> {
        pull::settle(self.dead_letters.client(), &self.pulled.message, kind).await.map_err(|e| BusError::Unavailable {
            what: format!("acknowledge an event of {}", stream_of(self.role)),
            why: e.to_string(),
        })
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
            dead_letters::dead_letter(&self.dead_letters, self.role, &self.pulled, self.pulled.delivered, why).await
        })
    }

    fn working(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(self.send_ack(AckKind::Progress))
    }
}
