//! Hedwig's wire protocol: framing, requests and responses.
//!
//! A frame is a 4-byte big-endian length followed by one message. There is no handshake or authentication. A hub closes
//! the connection without a response if it cannot decode a frame. Source: Hedwig 4.3.2's `PubSubProtocol.proto` and its
//! Netty pipeline.

use std::fmt;

use bytes::{Buf, Bytes, BytesMut};
use prost::Message;

use super::proto::{self, PubSubRequest, PubSubResponse, SubscriptionPreferences};
use super::znodes::{HubAddress, MessageId, local};
#[allow(deprecated, reason = "released name")]
pub use crate::compat::hedwig::{About, Garbled};

/// The only protocol version.
pub const VERSION: i32 = 1;

/// The largest accepted frame. Hubs accept 1,258,291 bytes by default, and a delivery is slightly larger than the
/// published message. The Java client accepts 2 MiB.
pub const MAX_FRAME: usize = 2 * 1024 * 1024;

/// Request types.
pub mod op {
    /// Publish a message.
    pub const PUBLISH: i32 = 0;
    /// Attach, or create and attach.
    pub const SUBSCRIBE: i32 = 1;
    /// Advance the pointer. There is no response.
    pub const CONSUME: i32 = 2;
    /// Delete the subscriber.
    pub const UNSUBSCRIBE: i32 = 3;
    /// End the attachment.
    pub const CLOSE_SUBSCRIPTION: i32 = 6;
}

/// Values of `createOrAttach`.
pub mod attach {
    /// The subscriber must not exist yet.
    pub const CREATE: i32 = 0;
    /// The subscriber must exist.
    pub const ATTACH: i32 = 1;
    /// The subscriber is created if it does not exist.
    pub const CREATE_OR_ATTACH: i32 = 2;
}

/// A frame that violates the protocol.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The frame's length exceeds the limit.
    #[error("the frame announces {length} bytes, more than the limit of {limit}{}", tls_hint(*.length))]
    Oversized {
        /// The announced length in bytes.
        length: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The frame does not contain a valid response.
    #[error("invalid response frame of {length} bytes: {why}")]
    NoResponse {
        /// The frame's length in bytes.
        length: usize,
        /// The cause.
        why: String,
    },
    /// The peer uses another protocol version.
    #[error("unsupported protocol version {0}; only version 1 is supported")]
    Version(i32),
}

/// Recognises the first bytes of a TLS alert, a TLS handshake or an HTTP response that were read as a length.
fn tls_hint(length: usize) -> &'static str {
    match length >> 8 {
        0x0015_0300..=0x0015_0304 | 0x0016_0300..=0x0016_0304 => {
            "; the peer speaks TLS, so this may be the hub's TLS port"
        }
        0x0048_5454 => "; the peer speaks HTTP, so this is probably not a hub",
        _ => "",
    }
}

/// Removes the next frame from `received`. Returns `None` while the frame is incomplete. The limit is checked first, so
/// it also bounds the buffer.
///
/// # Errors
/// If the frame's length exceeds `limit`.
pub fn take_frame(received: &mut BytesMut, limit: usize) -> Result<Option<Bytes>, FrameError> {
    let Some(length) = received.first_chunk::<4>() else { return Ok(None) };
    let length = u32::from_be_bytes(*length) as usize;
    if length > limit {
        return Err(FrameError::Oversized { length, limit });
    }
    if received.len() - 4 < length {
        received.reserve(length + 4 - received.len());
        return Ok(None);
    }
    received.advance(4);
    Ok(Some(received.split_to(length).freeze()))
}

/// Appends a request as a frame.
pub fn put_frame(request: &PubSubRequest, out: &mut Vec<u8>) {
    let length = request.encoded_len();
    // No request comes near 4 GiB, and the hub would reject one that did.
    out.extend_from_slice(&u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
    out.reserve(length);
    // Encoding into a Vec cannot fail.
    let _ = request.encode(out);
}

/// The transaction ID, topic and subscriber of a request.
#[derive(Debug, Clone, Copy)]
pub struct RequestContext<'a> {
    /// Echoed in the response. Never 0.
    pub txn: u64,
    /// The topic.
    pub topic: &'a str,
    /// The subscriber.
    pub subscriber: &'a str,
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

impl RequestContext<'_> {
    fn request(self, kind: i32) -> PubSubRequest {
        PubSubRequest {
            protocol_version: Some(VERSION),
            r#type: Some(kind),
            txn_id: Some(self.txn),
            topic: Some(bytes(self.topic)),
            ..PubSubRequest::default()
        }
    }

    fn subscriber(self) -> Option<proto::SubscriberRequest> {
        Some(proto::SubscriberRequest { subscriber_id: Some(bytes(self.subscriber)) })
    }

    /// Builds a SUBSCRIBE that only attaches. The mode is explicit, because the default would also create the
    /// subscriber. Preferences are omitted because the hub would store them, and `force_attach` because it would
    /// disconnect an online client. After a redirect, the request lists the hubs tried and asks the hub to claim the
    /// topic; otherwise two hubs could redirect to each other.
    pub fn attach(self, tried: &[HubAddress]) -> PubSubRequest {
        PubSubRequest {
            tried_servers: tried.iter().map(|hub| bytes(&hub.plain())).collect(),
            should_claim: (!tried.is_empty()).then_some(true),
            subscribe: Some(proto::SubscribeRequest {
                subscriber_id: Some(bytes(self.subscriber)),
                create_or_attach: Some(attach::ATTACH),
                ..proto::SubscribeRequest::default()
            }),
            ..self.request(op::SUBSCRIBE)
        }
    }

    /// Builds a CONSUME up to and including a message.
    pub fn consume(self, to: &MessageId) -> PubSubRequest {
        PubSubRequest {
            consume: Some(proto::ConsumeRequest {
                subscriber_id: Some(bytes(self.subscriber)),
                msg_id: Some(to.raw().clone()),
            }),
            ..self.request(op::CONSUME)
        }
    }

    /// Builds a CLOSESUBSCRIPTION.
    pub fn close_subscription(self) -> PubSubRequest {
        PubSubRequest { close_subscription: self.subscriber(), ..self.request(op::CLOSE_SUBSCRIPTION) }
    }
}

/// The status code of a response.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Status(pub i32);

impl Status {
    /// The request succeeded.
    pub const SUCCESS: Status = Status(0);
    /// The body is missing, or hubs do not handle the request type.
    pub const MALFORMED_REQUEST: Status = Status(401);
    /// Sent only by hubs that keep their metadata in a table store.
    pub const NO_SUCH_TOPIC: Status = Status(402);
    /// The subscriber to create already exists.
    pub const CLIENT_ALREADY_SUBSCRIBED: Status = Status(403);
    /// The subscriber does not exist.
    pub const CLIENT_NOT_SUBSCRIBED: Status = Status(404);
    /// Another connection serves this subscriber: it is online.
    pub const TOPIC_BUSY: Status = Status(406);
    /// Another hub owns the topic, and the message is its address. An empty message means that this hub owns the topic
    /// but no longer serves it.
    pub const NOT_RESPONSIBLE_FOR_TOPIC: Status = Status(501);
    /// The hub lost ZooKeeper or its bookies.
    pub const SERVICE_DOWN: Status = Status(502);
    /// The subscriber's filter cannot be loaded.
    pub const INVALID_MESSAGE_FILTER: Status = Status(504);

    /// The status name in the protocol definition.
    pub fn name(self) -> &'static str {
        match self.0 {
            0 => "SUCCESS",
            401 => "MALFORMED_REQUEST",
            402 => "NO_SUCH_TOPIC",
            403 => "CLIENT_ALREADY_SUBSCRIBED",
            404 => "CLIENT_NOT_SUBSCRIBED",
            405 => "COULD_NOT_CONNECT",
            406 => "TOPIC_BUSY",
            407 => "RESUBSCRIBE_EXCEPTION",
            501 => "NOT_RESPONSIBLE_FOR_TOPIC",
            502 => "SERVICE_DOWN",
            503 => "UNCERTAIN_STATE",
            504 => "INVALID_MESSAGE_FILTER",
            520 => "BAD_VERSION",
            521 => "NO_TOPIC_PERSISTENCE_INFO",
            522 => "TOPIC_PERSISTENCE_INFO_EXISTS",
            523 => "NO_SUBSCRIPTION_STATE",
            524 => "SUBSCRIPTION_STATE_EXISTS",
            525 => "NO_TOPIC_OWNER_INFO",
            526 => "TOPIC_OWNER_INFO_EXISTS",
            600 => "UNEXPECTED_CONDITION",
            700 => "COMPOSITE",
            _ => "unknown status",
        }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name(), self.0)
    }
}

impl fmt::Debug for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A subscription event from a hub.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// The hub released the topic. The attachment has ended, although the connection stays open.
    TopicMoved,
    /// Another client attached by force.
    ForcedClosed,
    /// An event with an unknown number.
    Unknown(i32),
}

/// A decoded frame from a hub.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Incoming {
    /// The response to a request.
    Answer {
        /// The request's transaction ID.
        txn: u64,
        /// The status code.
        status: Status,
        /// The status message.
        said: String,
        /// The subscription's preferences, in a response to SUBSCRIBE.
        preferences: Option<SubscriptionPreferences>,
        /// The new message's ID, in a response to PUBLISH.
        published: Option<u64>,
    },
    /// The ID of a delivered message.
    Delivery(u64),
    /// A subscription event.
    Event(Event),
}

/// Decodes a frame.
///
/// # Errors
/// If the frame is not a valid response, delivery or event.
pub fn incoming(frame: &Bytes) -> Result<Incoming, FrameError> {
    let invalid = |why: String| FrameError::NoResponse { length: frame.len(), why };
    let response = PubSubResponse::decode(frame.clone()).map_err(|e| invalid(e.to_string()))?;
    match response.protocol_version {
        Some(VERSION) => {}
        Some(other) => return Err(FrameError::Version(other)),
        None => return Err(invalid("no protocol version".to_owned())),
    }
    let status = Status(response.status_code.ok_or_else(|| invalid("no status code".to_owned()))?);
    let txn = response.txn_id.ok_or_else(|| invalid("no transaction ID".to_owned()))?;
    let body = response.response_body.unwrap_or_default();
    let number = |seq: &proto::MessageSeqId| local(seq).map_err(|e| invalid(e.to_string()));
    if let Some(message) = response.message {
        let seq = message.msg_id.ok_or_else(|| invalid("a delivered message has no ID".to_owned()))?;
        return match number(&seq)? {
            0 => Err(invalid("a delivered message has ID 0".to_owned())),
            id => Ok(Incoming::Delivery(id)),
        };
    }
    if let Some(event) = body.event {
        return Ok(Incoming::Event(match event.event {
            Some(1) => Event::TopicMoved,
            Some(2) => Event::ForcedClosed,
            other => Event::Unknown(other.unwrap_or(0)),
        }));
    }
    if txn == 0 {
        return Err(invalid("not a response, a delivery or an event".to_owned()));
    }
    let published = body.publish.and_then(|publish| publish.published_msg_id);
    Ok(Incoming::Answer {
        txn,
        status,
        said: response.status_msg.unwrap_or_default(),
        preferences: body.subscribe.and_then(|subscribe| subscribe.preferences),
        published: published.as_ref().map(number).transpose()?,
    })
}
