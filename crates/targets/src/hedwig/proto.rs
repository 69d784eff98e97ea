//! Hedwig's protobuf messages.
//!
//! Source: `PubSubProtocol.proto` of Hedwig 4.3.2 (proto2). Required fields are optional here and are checked where
//! they are used, so that a missing field can be distinguished from zero.

use bytes::Bytes;
use prost::Message;

/// Position of a message within a topic.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MessageSeqId {
    /// The sequence number in this region. It starts at 1 and has no gaps.
    #[prost(uint64, optional, tag = "1")]
    pub local: Option<u64>,
    /// The positions reached in other regions.
    #[prost(message, repeated, tag = "2")]
    pub remote: Vec<RegionSpecificSeqId>,
}

/// A position in another region.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RegionSpecificSeqId {
    /// The region's name.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub region: Option<Bytes>,
    /// The sequence number in that region.
    #[prost(uint64, optional, tag = "2")]
    pub seq_id: Option<u64>,
}

/// A list of key-value pairs.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Map {
    /// The entries in written order.
    #[prost(message, repeated, tag = "1")]
    pub entries: Vec<MapEntry>,
}

/// An entry of a [`Map`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MapEntry {
    /// The key.
    #[prost(string, optional, tag = "1")]
    pub key: Option<String>,
    /// The value.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub value: Option<Bytes>,
}

/// The value of a topic's `ledgers` node.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LedgerRanges {
    /// The ranges in message order. Only the last one may be open.
    #[prost(message, repeated, tag = "1")]
    pub ranges: Vec<LedgerRange>,
}

/// The messages that one ledger holds.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LedgerRange {
    /// The ledger ID.
    #[prost(uint64, optional, tag = "1")]
    pub ledger_id: Option<u64>,
    /// `endSeqIdIncluded`, an encoded [`MessageSeqId`]. It is kept as bytes because CONSUME sends it back unchanged.
    /// Absent while the ledger is open.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub end_seq_id_included: Option<Bytes>,
    /// The first message. Releases before 4.2 do not write it.
    #[prost(uint64, optional, tag = "3")]
    pub start_seq_id_included: Option<u64>,
}

/// The value of a subscriber's node.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SubscriptionData {
    /// The subscriber's position.
    #[prost(message, optional, tag = "1")]
    pub state: Option<SubscriptionState>,
    /// The subscriber's delivery preferences.
    #[prost(message, optional, tag = "2")]
    pub preferences: Option<SubscriptionPreferences>,
}

/// A subscriber's position. Before 4.2, this was the whole value of its node.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SubscriptionState {
    /// The last consumed message.
    #[prost(message, optional, tag = "1")]
    pub msg_id: Option<MessageSeqId>,
    /// The message bound, in its location from before preferences existed.
    #[prost(uint32, optional, tag = "2")]
    pub message_bound: Option<u32>,
}

/// A subscriber's delivery preferences.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SubscriptionPreferences {
    /// Options for the message filter.
    #[prost(message, optional, tag = "1")]
    pub options: Option<Map>,
    /// The most messages that the hub keeps for the subscriber. 0 means unlimited.
    #[prost(uint32, optional, tag = "2")]
    pub message_bound: Option<u32>,
    /// The Java class of the message filter.
    #[prost(string, optional, tag = "3")]
    pub message_filter: Option<String>,
    /// The most delivered but unconsumed messages.
    #[prost(uint32, optional, tag = "4")]
    pub message_window_size: Option<u32>,
}

/// A message.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PubSubMessage {
    /// The payload.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub body: Option<Bytes>,
    /// The region in which the message was published.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub src_region: Option<Bytes>,
    /// The message's position.
    #[prost(message, optional, tag = "3")]
    pub msg_id: Option<MessageSeqId>,
    /// The header, which filters evaluate.
    #[prost(message, optional, tag = "4")]
    pub header: Option<MessageHeader>,
}

/// A message's header.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MessageHeader {
    /// Application-defined properties.
    #[prost(message, optional, tag = "1")]
    pub properties: Option<Map>,
    /// An application-defined type.
    #[prost(string, optional, tag = "2")]
    pub message_type: Option<String>,
}

/// A request from a client to a hub.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PubSubRequest {
    /// Always 1.
    #[prost(int32, optional, tag = "1")]
    pub protocol_version: Option<i32>,
    /// One of `wire::op`.
    #[prost(int32, optional, tag = "2")]
    pub r#type: Option<i32>,
    /// The hubs that have redirected this request, as `ip:port`. Hubs ignore it.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub tried_servers: Vec<Bytes>,
    /// Echoed in the response. Never 0, which marks deliveries and events.
    #[prost(uint64, optional, tag = "4")]
    pub txn_id: Option<u64>,
    /// Asks the hub to acquire the topic if it has no owner.
    #[prost(bool, optional, tag = "5")]
    pub should_claim: Option<bool>,
    /// The topic.
    #[prost(bytes = "bytes", optional, tag = "6")]
    pub topic: Option<Bytes>,
    /// The body of PUBLISH.
    #[prost(message, optional, tag = "52")]
    pub publish: Option<PublishRequest>,
    /// The body of SUBSCRIBE.
    #[prost(message, optional, tag = "53")]
    pub subscribe: Option<SubscribeRequest>,
    /// The body of CONSUME.
    #[prost(message, optional, tag = "54")]
    pub consume: Option<ConsumeRequest>,
    /// The body of UNSUBSCRIBE.
    #[prost(message, optional, tag = "55")]
    pub unsubscribe: Option<SubscriberRequest>,
    /// The body of STOP_DELIVERY.
    #[prost(message, optional, tag = "56")]
    pub stop_delivery: Option<SubscriberRequest>,
    /// The body of START_DELIVERY.
    #[prost(message, optional, tag = "57")]
    pub start_delivery: Option<SubscriberRequest>,
    /// The body of CLOSESUBSCRIPTION.
    #[prost(message, optional, tag = "58")]
    pub close_subscription: Option<SubscriberRequest>,
}

/// The body of PUBLISH.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PublishRequest {
    /// The message to publish.
    #[prost(message, optional, tag = "2")]
    pub msg: Option<PubSubMessage>,
}

/// The body of SUBSCRIBE.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SubscribeRequest {
    /// The subscriber.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub subscriber_id: Option<Bytes>,
    /// 0 CREATE, 1 ATTACH, 2 CREATE_OR_ATTACH. **Absent means CREATE_OR_ATTACH.**
    #[prost(int32, optional, tag = "3")]
    pub create_or_attach: Option<i32>,
    /// Ignored by hubs.
    #[prost(bool, optional, tag = "4")]
    pub synchronous: Option<bool>,
    /// The message bound, in its location from before preferences existed.
    #[prost(uint32, optional, tag = "5")]
    pub message_bound: Option<u32>,
    /// The hub stores these if they differ from the stored preferences.
    #[prost(message, optional, tag = "6")]
    pub preferences: Option<SubscriptionPreferences>,
    /// Disconnects any client that is attached.
    #[prost(bool, optional, tag = "7")]
    pub force_attach: Option<bool>,
}

/// The body of CONSUME.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ConsumeRequest {
    /// The subscriber.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub subscriber_id: Option<Bytes>,
    /// The last message to consume, as a [`MessageSeqId`] in its original encoding.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub msg_id: Option<Bytes>,
}

/// The body of requests that only name a subscriber.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SubscriberRequest {
    /// The subscriber.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub subscriber_id: Option<Bytes>,
}

/// A frame from a hub: a response, or a delivery or event with transaction ID 0.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PubSubResponse {
    /// Always 1.
    #[prost(int32, optional, tag = "1")]
    pub protocol_version: Option<i32>,
    /// See `wire::Status`.
    #[prost(int32, optional, tag = "2")]
    pub status_code: Option<i32>,
    /// The transaction ID of the request, or 0.
    #[prost(uint64, optional, tag = "3")]
    pub txn_id: Option<u64>,
    /// A human-readable message. With NOT_RESPONSIBLE_FOR_TOPIC, it is the owner's address.
    #[prost(string, optional, tag = "4")]
    pub status_msg: Option<String>,
    /// A delivered message.
    #[prost(message, optional, tag = "5")]
    pub message: Option<PubSubMessage>,
    /// The topic of the delivery or event.
    #[prost(bytes = "bytes", optional, tag = "6")]
    pub topic: Option<Bytes>,
    /// The subscriber of the delivery or event.
    #[prost(bytes = "bytes", optional, tag = "7")]
    pub subscriber_id: Option<Bytes>,
    /// The response body.
    #[prost(message, optional, tag = "8")]
    pub response_body: Option<ResponseBody>,
}

/// The body of a response or event.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ResponseBody {
    /// The response to PUBLISH.
    #[prost(message, optional, tag = "1")]
    pub publish: Option<PublishResponse>,
    /// The response to SUBSCRIBE.
    #[prost(message, optional, tag = "2")]
    pub subscribe: Option<SubscribeResponse>,
    /// An unsolicited subscription event.
    #[prost(message, optional, tag = "3")]
    pub event: Option<SubscriptionEvent>,
}

/// The response to PUBLISH.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PublishResponse {
    /// The position of the published message.
    #[prost(message, optional, tag = "1")]
    pub published_msg_id: Option<MessageSeqId>,
}

/// The response to SUBSCRIBE.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SubscribeResponse {
    /// The preferences in force.
    #[prost(message, optional, tag = "2")]
    pub preferences: Option<SubscriptionPreferences>,
}

/// A notification that the hub has ended an attachment.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SubscriptionEvent {
    /// 1 TOPIC_MOVED, 2 SUBSCRIPTION_FORCED_CLOSED.
    #[prost(int32, optional, tag = "1")]
    pub event: Option<i32>,
}
