//! A minimal Hedwig client. It attaches to an existing offline subscriber, learns the hub's position, and then either
//! consumes and closes in one write or disconnects.
//!
//! A hub does not check which connection sends CONSUME or CLOSESUBSCRIPTION, so either can move or disconnect a
//! subscriber that is online elsewhere. Both are therefore available only on [`Attached`], which requires a SUCCESS on
//! its own connection and is consumed by each method that ends it. UNSUBSCRIBE, CREATE, preferences and forced
//! attachment are not implemented.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures::FutureExt;
use rustls::pki_types::{InvalidDnsNameError, ServerName};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::TlsConnector;

use super::tls::{self, Trust};
use super::wire::{self, Event, FrameError, Incoming, MAX_FRAME, RequestContext, Status};
use super::znodes::{HubAddress, MessageId};
use crate::call_span::CallSpan;
#[allow(deprecated, reason = "released name")]
pub use crate::compat::hedwig::{Ending, First, Hubs};
use crate::outgoing::{self, Checked, HubConnection};
use trimtab_target_api::internal::response_timeout;
use trimtab_target_api::{Class, Result, TargetError};

/// One redirect is normal, and two occur while a topic moves.
pub(crate) const MAX_REDIRECTS: usize = 3;
/// How long pending frames are checked for a lost attachment before the irreversible write. The limit is needed because
/// a hub may deliver indefinitely. Later events are handled while waiting for the close response.
const DRAIN_LIMIT: Duration = Duration::from_millis(20);
/// After this long without data, all pending frames have been read.
const DRAIN_IDLE: Duration = Duration::from_millis(1);
/// The most connections that linger at once. At the default rate, each busy hub has 50.
const MAX_LINGERING: usize = 256;

const SUBSCRIBE: u64 = 1;
const CONSUME: u64 = 2;
const CLOSE: u64 = 3;

/// Connection settings for hubs.
#[derive(Debug, Clone)]
pub struct HubOptions {
    /// The timeout for connecting, including the TLS handshake.
    pub connect_timeout: Duration,
    /// The timeout for attaching, including redirects. A hub that must first acquire the topic recovers a ledger.
    pub attach_timeout: Duration,
    /// The longest time that an attachment may lock its subscriber out.
    pub hold: Duration,
    /// The largest accepted frame, in bytes.
    pub max_frame: usize,
    /// Replacement addresses, keyed by the announced `host:port` or `host`. Hubs announce IP addresses, which may be
    /// unreachable from this machine.
    pub addresses: BTreeMap<String, String>,
    /// If set, connections use TLS on the hubs' TLS ports.
    pub tls: Option<Trust>,
}

impl Default for HubOptions {
    fn default() -> Self {
        HubOptions {
            connect_timeout: response_timeout(Duration::from_secs(5)),
            attach_timeout: response_timeout(Duration::from_secs(30)),
            hold: response_timeout(Duration::from_secs(10)),
            max_frame: MAX_FRAME,
            addresses: BTreeMap::new(),
            tls: None,
        }
    }
}

/// Why attaching failed. Only SUBSCRIBE was sent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AttachError {
    /// Another connection serves this subscriber.
    #[error("the subscriber is online: hub {hub} reports {said:?}")]
    Online {
        /// The hub that responded.
        hub: String,
        /// The hub's status message.
        said: String,
    },
    /// The subscriber does not exist, and was not created.
    #[error("the subscriber no longer exists: hub {hub} reports {said:?}")]
    Gone {
        /// The hub that responded.
        hub: String,
        /// The hub's status message.
        said: String,
    },
    /// The hub owns the topic, but its persistence layer has dropped it. No client can publish or subscribe until the
    /// topic is released or the hub is restarted.
    #[error(
        "hub {hub} owns the topic but does not serve it; no client can publish or subscribe until that hub is \
         restarted"
    )]
    Wedged {
        /// The hub that owns the topic.
        hub: String,
    },
    /// The expected owner redirected to another hub, so the topic has just moved.
    #[error("the topic moved from hub {hub} to hub {to}")]
    Moved {
        /// The expected owner.
        hub: String,
        /// The new owner, according to the redirect.
        to: String,
    },
    /// The redirects form a loop or exceed the limit.
    #[error("redirect loop or too many redirects between hubs: {}", .tried.join(" to "))]
    Redirected {
        /// The hubs in order. The last one was not contacted.
        tried: Vec<String>,
    },
    /// The connection failed, closed or timed out before a response.
    #[error("hub {hub} cannot be reached: {why}")]
    Unreachable {
        /// The hub's address.
        hub: String,
        /// The cause.
        why: String,
    },
    /// The hub responded with any other error status.
    #[error("hub {hub} responded with {status}: {said:?}")]
    Answered {
        /// The hub that responded.
        hub: String,
        /// The status code.
        status: Status,
        /// The hub's status message.
        said: String,
    },
    /// The response violates the Hedwig protocol.
    #[error("hub {hub}: {why}")]
    Garbled {
        /// The hub's address.
        hub: String,
        /// The violation.
        why: String,
    },
}

impl AttachError {
    /// The error class, which tells a caller whether to retry.
    pub fn class(&self) -> Class {
        match self {
            AttachError::Online { .. } | AttachError::Wedged { .. } => Class::Refused,
            AttachError::Gone { .. } => Class::Gone,
            AttachError::Answered { status, .. } => match *status {
                Status::MALFORMED_REQUEST | Status::CLIENT_ALREADY_SUBSCRIBED => Class::Bug,
                Status::NO_SUCH_TOPIC | Status::INVALID_MESSAGE_FILTER => Class::Refused,
                _ => Class::Transient,
            },
            AttachError::Garbled { .. } => Class::Invalid,
            AttachError::Moved { .. } | AttachError::Redirected { .. } | AttachError::Unreachable { .. } => {
                Class::Transient
            }
        }
    }
}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// Why no more frames can be read from a connection.
#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error("the hub closed the connection")]
    Closed,
    #[error("the connection failed: {0}")]
    Io(#[source] io::Error),
    #[error(transparent)]
    Garbled(FrameError),
}

/// Why a connection to a hub could not be opened.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectError {
    #[error("no answer within {} s", .0.as_secs())]
    Timeout(Duration),
    #[error("{0} has no TLS port")]
    NoTlsPort(HubAddress),
    #[error("{source} at {address}")]
    Tcp { address: String, source: io::Error },
    #[error("{address} is not a valid TLS server name: {source}")]
    ServerName { address: String, source: InvalidDnsNameError },
    #[error("TLS handshake with {address} failed: {source}; check the TLS port and the trusted certificates")]
    Handshake { address: String, source: io::Error },
}

struct Connection {
    stream: Box<dyn Stream>,
    received: BytesMut,
    limit: usize,
    is_attached: bool,
}

impl Connection {
    /// Reads the next frame. Cancellation loses no data.
    async fn next(&mut self) -> std::result::Result<Incoming, ReadError> {
        loop {
            if let Some(frame) = wire::take_frame(&mut self.received, self.limit).map_err(ReadError::Garbled)? {
                return wire::incoming(&frame).map_err(ReadError::Garbled);
            }
            self.received.reserve(16 * 1024);
            if self.stream.read_buf(&mut self.received).await.map_err(ReadError::Io)? == 0 {
                return Err(ReadError::Closed);
            }
        }
    }

    /// Closes the connection, which ends its attachment. Does not wait for the hub.
    async fn close(mut self) {
        // Dropping would close it too. A clean shutdown is for TLS, and for hubs that treat a reset as an error.
        let _ = timeout(Duration::from_millis(100), self.stream.shutdown()).await;
    }

    /// Discards input in the background until `deadline`, and then closes. Closes at once if no slot is free.
    ///
    /// A hub can write one more message after it confirms CLOSESUBSCRIPTION. If that write fails, the hub silently
    /// stops delivering to whichever connection has the subscriber by then. Source: `permanentErrorOnSend` in Hedwig's
    /// `FIFODeliveryManager`.
    async fn linger(mut self, deadline: Instant, slots: Arc<Semaphore>) {
        let Ok(slot) = slots.try_acquire_owned() else { return self.close().await };
        self.received = BytesMut::new();
        tokio::spawn(async move {
            let _ = timeout_at(deadline, tokio::io::copy(&mut self.stream, &mut tokio::io::sink())).await;
            self.close().await;
            drop(slot);
        });
    }
}

impl HubConnection for Connection {
    type Ended = Unexpected;

    fn check_input(&mut self) -> std::result::Result<(), Unexpected> {
        // Tokio's task budget ends this loop while a hub keeps delivering.
        while self.is_attached
            && let Some(input) = self.next().now_or_never()
        {
            if !matches!(input, Ok(Incoming::Delivery(_))) {
                return Err(input.into());
            }
        }
        Ok(())
    }

    fn writer(&mut self) -> &mut (impl AsyncWrite + Unpin + Send) {
        &mut self.stream
    }
}

/// A client for the hubs of one region.
pub struct HubClient {
    options: HubOptions,
    tls: Option<TlsConnector>,
    linger_slots: Arc<Semaphore>,
}

impl HubClient {
    /// Creates a client without connecting.
    ///
    /// # Errors
    /// If the trusted certificates are invalid.
    pub fn new(options: HubOptions) -> Result<HubClient> {
        let tls = options.tls.as_ref().map(tls::config).transpose()?;
        let tls = tls.map(|config| TlsConnector::from(Arc::new(config)));
        Ok(HubClient { options, tls, linger_slots: Arc::new(Semaphore::new(MAX_LINGERING)) })
    }

    /// The connection settings.
    pub fn options(&self) -> &HubOptions {
        &self.options
    }

    /// Attaches to an existing subscriber, following at most `redirects` redirects from `first`.
    pub(crate) async fn attach_with_redirects(
        &self,
        first: &HubAddress,
        topic: &str,
        subscriber: &str,
        redirects: usize,
        checked: Checked<'_>,
    ) -> std::result::Result<Attached, AttachError> {
        let deadline = Instant::now() + self.options.attach_timeout;
        let mut tried: Vec<HubAddress> = Vec::new();
        let mut hub = first.clone();
        loop {
            let context = RequestContext { txn: SUBSCRIBE, topic, subscriber };
            let span = CallSpan::rpc("hedwig", "SUBSCRIBE", Some(topic));
            let reply = span.run(self.subscribe(&hub, context, &tried, checked, deadline));
            let reply = span.run(timeout_at(deadline, reply)).await.unwrap_or_else(|_| {
                let why = format!("no answer within {} s", self.options.attach_timeout.as_secs_f32());
                Err(AttachError::Unreachable { hub: hub.to_string(), why })
            });
            match reply? {
                SubscribeReply::Attached(connection, preferences) => {
                    let now = Instant::now();
                    return Ok(Attached {
                        connection,
                        hub,
                        topic: topic.to_owned(),
                        subscriber: subscriber.to_owned(),
                        filter: preferences.and_then(|preferences| preferences.message_filter),
                        since: now,
                        deadline: now + self.options.hold,
                        linger_slots: self.linger_slots.clone(),
                    });
                }
                SubscribeReply::Redirect(next) if redirects == 0 => {
                    return Err(AttachError::Moved { hub: hub.to_string(), to: next.to_string() });
                }
                SubscribeReply::Redirect(next) => {
                    tried.push(hub);
                    let looped = tried.iter().any(|hub| hub.plain() == next.plain());
                    if looped || tried.len() > redirects {
                        let tried = tried.iter().chain([&next]).map(HubAddress::plain).collect();
                        return Err(AttachError::Redirected { tried });
                    }
                    hub = next;
                }
            }
        }
    }

    /// Sends SUBSCRIBE to one hub on a new connection.
    async fn subscribe(
        &self,
        hub: &HubAddress,
        context: RequestContext<'_>,
        tried: &[HubAddress],
        checked: Checked<'_>,
        deadline: Instant,
    ) -> std::result::Result<SubscribeReply, AttachError> {
        let name = || hub.to_string();
        let unreachable = |why: String| AttachError::Unreachable { hub: name(), why };
        let stream = match timeout(self.options.connect_timeout, self.connect(hub)).await {
            Ok(stream) => stream.map_err(|e| unreachable(e.to_string()))?,
            Err(_) => {
                let seconds = self.options.connect_timeout.as_secs_f32();
                return Err(unreachable(format!("no connection within {seconds} s")));
            }
        };
        let mut connection =
            Connection { stream, received: BytesMut::new(), limit: self.options.max_frame, is_attached: false };
        let mut frame = Vec::new();
        wire::put_frame(&context.attach(tried), &mut frame);
        let sent = outgoing::hedwig(checked, &mut connection, &frame, deadline).await;
        let sent = sent.map_err(|unsent| unreachable(unsent.to_string()))?;
        sent.map_err(|e| unreachable(format!("the connection failed: {e}")))?;
        let (status, said, preferences) = match connection.next().await {
            Ok(Incoming::Answer { txn, status, said, preferences, .. }) if txn == context.txn => {
                (status, said, preferences)
            }
            Ok(other) => {
                let why = format!("expected the response to SUBSCRIBE, but received {other:?}");
                return Err(AttachError::Garbled { hub: name(), why });
            }
            Err(ReadError::Garbled(why)) => return Err(AttachError::Garbled { hub: name(), why: why.to_string() }),
            Err(error) => return Err(unreachable(format!("{error} before the response arrived"))),
        };
        match status {
            Status::SUCCESS => {
                Ok(SubscribeReply::Attached(Connection { is_attached: true, ..connection }, preferences))
            }
            Status::TOPIC_BUSY => Err(AttachError::Online { hub: name(), said }),
            Status::CLIENT_NOT_SUBSCRIBED => Err(AttachError::Gone { hub: name(), said }),
            Status::NOT_RESPONSIBLE_FOR_TOPIC if said.trim().is_empty() => Err(AttachError::Wedged { hub: name() }),
            Status::NOT_RESPONSIBLE_FOR_TOPIC => match said.trim().parse() {
                Ok(next) => Ok(SubscribeReply::Redirect(next)),
                Err(e) => Err(AttachError::Garbled { hub: name(), why: format!("invalid redirect: {e}") }),
            },
            status => Err(AttachError::Answered { hub: name(), status, said }),
        }
    }

    /// Checks that a hub accepts connections, without sending a request.
    pub(super) async fn check_reachable(&self, hub: &HubAddress) -> std::result::Result<(), ConnectError> {
        let limit = self.options.connect_timeout;
        timeout(limit, self.connect(hub)).await.map_err(|_| ConnectError::Timeout(limit))?.map(drop)
    }

    async fn connect(&self, hub: &HubAddress) -> std::result::Result<Box<dyn Stream>, ConnectError> {
        let port = match &self.tls {
            None => hub.port,
            Some(_) => hub.tls_port.ok_or_else(|| ConnectError::NoTlsPort(hub.clone()))?,
        };
        let announced = format!("{}:{port}", hub.host);
        let addresses = &self.options.addresses;
        let address = match (addresses.get(&hub.plain()), addresses.get(&hub.host)) {
            (Some(address), _) => address.clone(),
            (None, Some(host)) => format!("{host}:{port}"),
            (None, None) => announced,
        };
        let failed = |source| ConnectError::Tcp { address: address.clone(), source };
        let tcp = TcpStream::connect(&address).await.map_err(failed)?;
        // CONSUME and CLOSESUBSCRIPTION are one small write, which must not be delayed.
        tcp.set_nodelay(true).map_err(failed)?;
        let Some(connector) = &self.tls else { return Ok(Box::new(tcp)) };
        let host = address.rsplit_once(':').map_or(&*address, |(host, _)| host).trim_matches(['[', ']']).to_owned();
        let name = ServerName::try_from(host)
            .map_err(|source| ConnectError::ServerName { address: address.clone(), source })?;
        let secured = connector.connect(name, tcp).await;
        Ok(Box::new(secured.map_err(|source| ConnectError::Handshake { address, source })?))
    }
}

enum SubscribeReply {
    Attached(Connection, Option<super::proto::SubscriptionPreferences>),
    Redirect(HubAddress),
}

/// An attachment that the hub confirmed on this connection. It locks the real subscriber out, so hold it as briefly as
/// possible. Dropping it closes the connection and ends the attachment.
pub struct Attached {
    connection: Connection,
    hub: HubAddress,
    topic: String,
    subscriber: String,
    filter: Option<String>,
    since: Instant,
    deadline: Instant,
    linger_slots: Arc<Semaphore>,
}

impl std::fmt::Debug for Attached {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Attached { hub, topic, subscriber, .. } = self;
        f.debug_struct("Attached").field("hub", hub).field("topic", topic).field("subscriber", subscriber).finish()
    }
}

/// The result of waiting for the first delivery after attaching.
#[derive(Debug)]
pub enum FirstDelivery {
    /// A message with this ID arrived. The hub's pointer is just before it.
    Delivered(Attached, u64),
    /// No message arrived in time.
    Silent(Attached),
    /// The attachment ended: the topic moved, the connection closed or a frame was invalid. No further request was
    /// sent.
    Lost(String),
}

/// The result of [`Attached::consume_and_close`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConsumeResult {
    /// The hub confirmed the close, so it had accepted the preceding CONSUME.
    Closed,
    /// The attachment had already ended, and nothing was sent.
    Lost(String),
    /// The hub refused the CONSUME.
    Refused(String),
    /// The CONSUME may have been applied, possibly after the topic moved.
    Uncertain(String),
}

impl Attached {
    /// The topic's owner.
    pub fn hub(&self) -> &HubAddress {
        &self.hub
    }

    /// The Java class of the subscriber's message filter. With a filter, the hub may deliver nothing despite a backlog.
    pub fn filter(&self) -> Option<&str> {
        self.filter.as_deref()
    }

    /// The time since attaching.
    pub fn held(&self) -> Duration {
        self.since.elapsed()
    }

    fn context(&self, txn: u64) -> RequestContext<'_> {
        RequestContext { txn, topic: &self.topic, subscriber: &self.subscriber }
    }

    /// Waits up to `within` for the first message.
    pub async fn first(mut self, within: Duration) -> FirstDelivery {
        let deadline = self.deadline.min(Instant::now() + within);
        match timeout_at(deadline, self.connection.next()).await {
            Err(_) => FirstDelivery::Silent(self),
            Ok(Ok(Incoming::Delivery(id))) => FirstDelivery::Delivered(self, id),
            Ok(other) => FirstDelivery::Lost(Unexpected::from(other).to_string()),
        }
    }

    /// Discards pending deliveries. Fails with the reason if the attachment has ended.
    async fn drain(&mut self) -> std::result::Result<(), Unexpected> {
        let until = Instant::now() + DRAIN_LIMIT;
        while Instant::now() < until {
            match timeout(DRAIN_IDLE, self.connection.next()).await {
                Err(_) => return Ok(()),
                Ok(Ok(Incoming::Delivery(_))) => {}
                Ok(other) => return Err(other.into()),
            }
        }
        Ok(())
    }

    /// Consumes up to and including `to` and closes the subscription in one write, then waits for the close response.
    pub(crate) async fn consume_checked(self, to: &MessageId, checked: Checked<'_>) -> ConsumeResult {
        let span = CallSpan::rpc("hedwig", "CONSUME", Some(&self.topic));
        let result = self.send_consume(to, checked).await;
        span.fail_if(result != ConsumeResult::Closed);
        result
    }

    async fn send_consume(mut self, to: &MessageId, checked: Checked<'_>) -> ConsumeResult {
        if let Err(why) = self.drain().await {
            return ConsumeResult::Lost(why.to_string());
        }
        let mut frames = Vec::new();
        wire::put_frame(&self.context(CONSUME).consume(to), &mut frames);
        wire::put_frame(&self.context(CLOSE).close_subscription(), &mut frames);
        match outgoing::hedwig(checked, &mut self.connection, &frames, self.deadline).await {
            Ok(Ok(())) => {}
            Ok(Err(e)) => {
                return ConsumeResult::Uncertain(format!("the connection failed while sending the request: {e}"));
            }
            Err(why) => {
                self.detach().await;
                return ConsumeResult::Lost(why.to_string());
            }
        }
        let result = timeout_at(self.deadline, self.wait_for_close()).await;
        match result {
            Ok(ConsumeResult::Closed) => self.connection.linger(self.deadline, self.linger_slots).await,
            // The hub may still count this connection as the subscriber.
            _ => self.connection.close().await,
        }
        result
            .unwrap_or_else(|_| ConsumeResult::Uncertain("the hub did not answer the close request in time".to_owned()))
    }

    /// Discards deliveries until the close response arrives. A client that stops reading can block the whole topic.
    async fn wait_for_close(&mut self) -> ConsumeResult {
        let mut moved = None;
        loop {
            match self.connection.next().await {
                Ok(Incoming::Delivery(_)) => {}
                Ok(Incoming::Event(event)) => moved = Some(event),
                Ok(Incoming::Answer { txn: CONSUME, status, said, .. }) => {
                    return ConsumeResult::Refused(format!("the hub rejected CONSUME with {status} {said:?}"));
                }
                Ok(Incoming::Answer { txn: CLOSE, status, said, .. }) => {
                    return match (status, moved) {
                        (Status::SUCCESS, None) => ConsumeResult::Closed,
                        // The hub may have reacquired the topic after releasing it, and then responds as if still
                        // attached.
                        (Status::SUCCESS, Some(event)) => {
                            ConsumeResult::Uncertain(format!("{} before the response arrived", describe_event(event)))
                        }
                        (status, _) => ConsumeResult::Uncertain(format!(
                            "the hub rejected CLOSESUBSCRIPTION with {status} {said:?}"
                        )),
                    };
                }
                other => return ConsumeResult::Uncertain(Unexpected::from(other).to_string()),
            }
        }
    }

    /// Ends the attachment by closing the connection. Unlike CLOSESUBSCRIPTION, this cannot disconnect another client
    /// if the topic has moved.
    pub async fn detach(self) {
        self.connection.close().await;
    }
}

fn describe_event(event: Event) -> String {
    match event {
        Event::TopicMoved => "the hub released the topic".to_owned(),
        Event::ForcedClosed => "another client attached by force".to_owned(),
        Event::Unknown(number) => format!("the hub sent unknown event {number}"),
    }
}

/// Input that ends an attachment.
#[derive(Debug, thiserror::Error)]
enum Unexpected {
    #[error("{}", describe_event(*.0))]
    Event(Event),
    #[error("the hub sent an unexpected {0:?}")]
    Frame(Box<Incoming>),
    #[error(transparent)]
    Read(ReadError),
}

impl From<std::result::Result<Incoming, ReadError>> for Unexpected {
    fn from(input: std::result::Result<Incoming, ReadError>) -> Unexpected {
        match input {
            Ok(Incoming::Event(event)) => Unexpected::Event(event),
            Ok(other) => Unexpected::Frame(Box::new(other)),
            Err(error) => Unexpected::Read(error),
        }
    }
}

impl From<AttachError> for TargetError {
    fn from(error: AttachError) -> TargetError {
        TargetError::new(error.class(), "attaching to a subscriber", error)
    }
}

#[cfg(test)]
#[path = "client_tests.rs"]
mod tests;
