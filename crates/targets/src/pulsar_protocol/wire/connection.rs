//! A connection to a broker, with at most one consumer.
//!
//! A [`Connection`] can look up topics and attach. Only the [`Attachment`] that [`Connection::attach`] returns can
//! acknowledge. Dropping either closes the connection and so detaches, which makes every operation safe to cancel.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use trimtab_events::Position;

use super::address::BrokerAddress;
use super::error::{Disturbance, Refusal, WireError};
use super::login::Login;
use super::proto::*;
use super::task::{Link, Request, Signals, Stream, disturbance, serve};
use crate::call_span::CallSpan;
use crate::pulsar_protocol::auth::{Credentials, redact};

/// The consumer id; a connection has only one consumer.
const CONSUMER_ID: u64 = 1;

/// Options of one connection.
#[derive(Clone)]
pub struct ConnectionOptions {
    /// Authentication token.
    pub token: Option<String>,
    /// The TLS configuration, required for `pulsar+ssl`.
    pub tls: Option<Arc<ClientConfig>>,
    /// Timeout for connecting, including the TLS and protocol handshakes.
    pub connect_timeout: Duration,
    /// Timeout of one request.
    pub request_timeout: Duration,
}

impl ConnectionOptions {
    /// Authenticates with the fixed token, or else with the client certificate if the connection uses TLS.
    pub(crate) fn login(&self, tls: bool) -> Login {
        Login {
            token: self.token.clone(),
            certificate: tls && self.tls.as_ref().is_some_and(|config| config.client_auth_cert_resolver.has_certs()),
            credentials: Arc::new(Credentials::fixed(self.token.clone())),
        }
    }
}

impl std::fmt::Debug for ConnectionOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConnectionOptions").field("token", &self.token.is_some()).finish_non_exhaustive()
    }
}

/// A connection without a consumer.
pub struct Connection {
    requests: mpsc::Sender<Request>,
    signals: Arc<Signals>,
    timeout: Duration,
    next_request_id: u64,
    /// The broker's version string.
    server: String,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection").field("server", &self.server).finish_non_exhaustive()
    }
}

/// The response to a topic lookup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owner {
    /// The broker's plaintext address, if it has one.
    pub plain: Option<String>,
    /// The broker's TLS address, if it has one.
    pub tls: Option<String>,
    /// True if this broker is the owner, false if the lookup must be repeated there.
    pub connect: bool,
    /// The flag to pass to the next lookup.
    pub authoritative: bool,
    /// The lookup went to a proxy, and the owner must be reached through it.
    pub through_proxy: bool,
}

/// The end of a topic, and the position of the attached subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastMessage {
    /// The last deliverable message, which precedes the first open transaction. `None` if there is none.
    pub last: Option<Position>,
    /// The mark-delete position in the broker's memory. `None` if the broker does not report it.
    pub mark_delete: Option<Position>,
}

impl Connection {
    /// Connects to a broker. If `address` is a proxy, `proxied` names the broker behind it.
    ///
    /// # Errors
    /// If the connection fails or times out, or the broker rejects the credentials.
    pub async fn open(
        address: &BrokerAddress,
        proxied: Option<&str>,
        options: &ConnectionOptions,
    ) -> Result<Connection, WireError> {
        Connection::open_as(address, proxied, options, options.login(address.tls)).await
    }

    pub(crate) async fn open_as(
        address: &BrokerAddress,
        proxied: Option<&str>,
        options: &ConnectionOptions,
        login: Login,
    ) -> Result<Connection, WireError> {
        let span = CallSpan::rpc("pulsar", "Connect", Some(&address.host));
        let connecting = span.run(Connection::connect(address, proxied, options, login));
        match span.run(tokio::time::timeout(options.connect_timeout, connecting)).await {
            Ok(connected) => connected,
            Err(_) => {
                let why = format!("no answer within {} s", options.connect_timeout.as_secs());
                Err(WireError::Connect(address.to_string(), why))
            }
        }
    }

    async fn connect(
        address: &BrokerAddress,
        proxied: Option<&str>,
        options: &ConnectionOptions,
        login: Login,
    ) -> Result<Connection, WireError> {
        let failed = |why: String| WireError::Connect(address.to_string(), why);
        let tcp = TcpStream::connect((address.host.as_str(), address.port)).await;
        let tcp = tcp.map_err(|e| failed(e.to_string()))?;
        tcp.set_nodelay(true).map_err(|e| failed(e.to_string()))?;
        let stream: Box<dyn Stream> = if address.tls {
            let config = options.tls.clone().ok_or_else(|| failed("TLS is not configured".to_owned()))?;
            let name = ServerName::try_from(address.host.clone()).map_err(|e| failed(e.to_string()))?;
            let tls = tokio_rustls::TlsConnector::from(config).connect(name, tcp).await;
            Box::new(tls.map_err(|e| failed(format!("TLS: {e}")))?)
        } else {
            Box::new(tcp)
        };
        Connection::handshake(stream, proxied, options, login).await
    }

    /// Performs the protocol handshake on an open stream.
    pub(super) async fn handshake(
        stream: Box<dyn Stream>,
        proxied: Option<&str>,
        options: &ConnectionOptions,
        login: Login,
    ) -> Result<Connection, WireError> {
        let mut link = Link::new(stream);
        link.send(&login.connect_command(proxied)).await?;
        let mut command = link.receive().await?.command;
        if command.command_type() == Some(CommandType::AuthChallenge) {
            link.send(&login.challenge_response()?).await?;
            command = link.receive().await?.command;
        }
        let server = match (command.command_type(), command.connected, command.error) {
            (Some(CommandType::Connected), Some(connected), _) => connected.server_version,
            (Some(CommandType::Error), _, Some(error)) => {
                let says = redact(&error.message, login.token.as_deref().unwrap_or_default());
                return Err(WireError::Refused(Refusal { code: error.error, says }));
            }
            (kind, ..) => return Err(unexpected(kind, command.kind, "Connected")),
        };
        let (requests, incoming) = mpsc::channel(8);
        let signals = Arc::new(Signals::default());
        tokio::spawn(serve(link, incoming, signals.clone(), login));
        Ok(Connection { requests, signals, timeout: options.request_timeout, next_request_id: 1, server })
    }

    /// Sets the timeout of later requests.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// The broker's version string.
    pub fn server(&self) -> &str {
        &self.server
    }

    async fn send_request(
        &mut self,
        guard: Option<u64>,
        command: impl FnOnce(u64) -> BaseCommand,
    ) -> Result<BaseCommand, WireError> {
        let id = self.next_request_id;
        self.next_request_id += 1;
        let (answer, answered) = oneshot::channel();
        let request = Request { id, command: command(id), guard, answer };
        let operation = request.command.command_type().map(|kind| format!("{kind:?}")).unwrap_or_default();
        let span = CallSpan::rpc("pulsar", operation, None);
        let gone = |_| WireError::Disturbed(Disturbance::Disconnected);
        span.run(self.requests.send(request)).await.map_err(gone)?;
        let answer = tokio::time::timeout(self.timeout, answered).await;
        span.fail_if(!matches!(answer, Ok(Ok(Ok(_)))));
        match answer {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(WireError::Ended("the connection task has stopped".to_owned())),
            Err(_) => Err(WireError::NoAnswer(self.timeout)),
        }
    }

    /// As [`Connection::send_request`], for requests whose response is a plain `Success`.
    async fn expect_success(
        &mut self,
        guard: Option<u64>,
        command: impl FnOnce(u64) -> BaseCommand,
    ) -> Result<(), WireError> {
        let answer = self.send_request(guard, command).await?;
        match answer.command_type() {
            Some(CommandType::Success) => Ok(()),
            kind => Err(unexpected(kind, answer.kind, "Success")),
        }
    }

    /// Looks up the owner of a topic. Call it only if the topic has an owner: with the default load manager, a broker
    /// that acquires the bundle because of a lookup loads all its topics.
    ///
    /// # Errors
    /// If the broker does not answer or refuses.
    pub async fn look_up(&mut self, topic: &str, authoritative: bool) -> Result<Owner, WireError> {
        let topic = topic.to_owned();
        let lookup = |request_id| CommandLookupTopic { topic, request_id, authoritative: Some(authoritative) }.into();
        let answer = self.send_request(None, lookup).await?;
        let Some(found) = answer.lookup_response else {
            return Err(unexpected(answer.command_type(), answer.kind, "LookupResponse"));
        };
        match found.response {
            Some(response @ (0 | 1)) => Ok(Owner {
                plain: found.broker_service_url.filter(|url| !url.is_empty()),
                tls: found.broker_service_url_tls.filter(|url| !url.is_empty()),
                connect: response == 1,
                authoritative: found.authoritative.unwrap_or(false),
                through_proxy: found.proxy_through_service_url.unwrap_or(false),
            }),
            _ => {
                let (code, says) = (found.error.unwrap_or(0), found.message.unwrap_or_default());
                Err(WireError::Refused(Refusal { code, says }))
            }
        }
    }

    /// Attaches to a subscription exclusively, without requesting messages. Never creates a topic. Most brokers create
    /// a missing subscription at the end of the topic with `properties`, by which the caller can detect it.
    ///
    /// # Errors
    /// If the broker does not answer or refuses. The code is [`ServerError::ConsumerBusy`] if a consumer is connected.
    pub async fn attach(mut self, attach: Attach<'_>) -> Result<Attachment, WireError> {
        let pair = |(key, value): &(&str, &str)| KeyValue { key: (*key).to_owned(), value: (*value).to_owned() };
        let subscribe = |request_id| {
            BaseCommand::from(CommandSubscribe {
                topic: attach.topic.to_owned(),
                subscription: attach.subscription.to_owned(),
                sub_type: SubType::Exclusive as i32,
                consumer_id: CONSUMER_ID,
                request_id,
                consumer_name: Some(attach.consumer.to_owned()),
                durable: Some(true),
                metadata: Vec::new(),
                initial_position: Some(0),
                force_topic_creation: Some(false),
                subscription_properties: attach.properties.iter().map(pair).collect(),
            })
        };
        // Read the count first, so that a probe right after the response is not missed.
        let probes = self.signals.probes.load(Ordering::Acquire);
        self.expect_success(None, subscribe).await?;
        Ok(Attachment { connection: self, probes })
    }
}

/// The parameters of [`Connection::attach`].
#[derive(Debug, Clone, Copy)]
pub struct Attach<'a> {
    /// Full name of the topic.
    pub topic: &'a str,
    /// Decoded name of the subscription.
    pub subscription: &'a str,
    /// The consumer name shown in the topic's statistics.
    pub consumer: &'a str,
    /// The properties that the subscription gets if the attach creates it.
    pub properties: &'a [(&'a str, &'a str)],
}

/// The exclusive consumer of a subscription.
#[derive(Debug)]
pub struct Attachment {
    connection: Connection,
    probes: u64,
}

impl Attachment {
    /// Whether the broker has disconnected or probed this consumer since the attach.
    pub fn disturbed(&self) -> Option<Disturbance> {
        disturbance(&self.connection.signals, self.probes)
    }

    /// Reads the end of the topic and the subscription's position.
    ///
    /// # Errors
    /// If the broker does not answer or refuses.
    pub async fn last_message(&mut self) -> Result<LastMessage, WireError> {
        let get = |request_id| CommandGetLastMessageId { consumer_id: CONSUMER_ID, request_id }.into();
        let answer = self.connection.send_request(None, get).await?;
        let Some(found) = answer.last_message_id else {
            return Err(unexpected(answer.command_type(), answer.kind, "GetLastMessageIdResponse"));
        };
        let last = position(&found.last_message_id);
        Ok(LastMessage {
            last: (last.ledger >= 0 && last.entry >= 0).then_some(last),
            mark_delete: found.consumer_mark_delete_position.as_ref().map(position),
        })
    }

    /// Acknowledges everything up to and including this entry. Success shows only that the broker received the command;
    /// verify the result with [`Attachment::last_message`].
    ///
    /// # Errors
    /// [`WireError::Disturbed`] if nothing was sent. Other errors if the broker does not answer or refuses.
    pub async fn acknowledge(&mut self, up_to: Position) -> Result<(), WireError> {
        self.send_ack(AckType::Cumulative, &[up_to]).await
    }

    /// Acknowledges these entries individually.
    ///
    /// # Errors
    /// As [`Attachment::acknowledge`].
    pub async fn acknowledge_each(&mut self, entries: &[Position]) -> Result<(), WireError> {
        self.send_ack(AckType::Individual, entries).await
    }

    async fn send_ack(&mut self, how: AckType, entries: &[Position]) -> Result<(), WireError> {
        let message_id = entries.iter().map(message_id).collect();
        let ack = |request_id| {
            let request_id = Some(request_id);
            CommandAck { consumer_id: CONSUMER_ID, ack_type: how as i32, message_id, request_id }.into()
        };
        let answer = self.connection.send_request(Some(self.probes), ack).await?;
        let Some(response) = answer.ack_response else {
            return Err(unexpected(answer.command_type(), answer.kind, "AckResponse"));
        };
        match response.error {
            None => Ok(()),
            Some(code) => Err(WireError::Refused(Refusal { code, says: response.message.unwrap_or_default() })),
        }
    }

    /// Makes this entry the next to deliver, and discards later acknowledgements. If the entry does not exist, the
    /// broker seeks to the next one or to the end of the topic. The broker then disconnects the consumer.
    ///
    /// # Errors
    /// As [`Attachment::acknowledge`].
    pub async fn seek(&mut self, next: Position) -> Result<(), WireError> {
        let seek = |request_id| {
            let message_id = Some(message_id(&next));
            CommandSeek { consumer_id: CONSUMER_ID, request_id, message_id }.into()
        };
        let probes = self.probes;
        self.connection.expect_success(Some(probes), seek).await
    }

    /// Deletes the subscription, which disconnects the consumer.
    ///
    /// # Errors
    /// As [`Attachment::acknowledge`].
    pub async fn unsubscribe(&mut self) -> Result<(), WireError> {
        let unsubscribe = |request_id| CommandUnsubscribe { consumer_id: CONSUMER_ID, request_id }.into();
        let probes = self.probes;
        self.connection.expect_success(Some(probes), unsubscribe).await
    }

    /// Detaches and waits for the broker's confirmation. Dropping the attachment also detaches, slightly later.
    ///
    /// # Errors
    /// If the broker does not answer or refuses.
    pub async fn detach(mut self) -> Result<(), WireError> {
        let close = |request_id| CommandCloseConsumer { consumer_id: CONSUMER_ID, request_id }.into();
        self.connection.expect_success(None, close).await
    }
}

fn position(id: &MessageIdData) -> Position {
    Position { ledger: id.ledger_id.cast_signed(), entry: id.entry_id.cast_signed() }
}

fn message_id(position: &Position) -> MessageIdData {
    let (ledger_id, entry_id) = (position.ledger.cast_unsigned(), position.entry.cast_unsigned());
    MessageIdData { ledger_id, entry_id, partition: None, batch_index: None }
}

fn unexpected(kind: Option<CommandType>, number: i32, wanted: &str) -> WireError {
    match kind {
        Some(kind) => WireError::Garbage(format!("expected {wanted} from the broker, but received {kind:?}")),
        None => WireError::Garbage(format!("expected {wanted} from the broker, but received command type {number}")),
    }
}
