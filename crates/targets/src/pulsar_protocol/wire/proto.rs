//! The commands of `PulsarApi.proto` in Pulsar 4.2. Fields that trimtab does not use are left out.

use prost::{Enumeration, Message};

/// A message id. The numbers are Java `long` values, so -1 is sent as `u64::MAX`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MessageIdData {
    /// The ledger id.
    #[prost(uint64, required, tag = "1")]
    pub ledger_id: u64,
    /// The entry id within the ledger.
    #[prost(uint64, required, tag = "2")]
    pub entry_id: u64,
    /// The partition index, or -1 for none.
    #[prost(int32, optional, tag = "3", default = "-1")]
    pub partition: Option<i32>,
    /// The index within a batch, or -1 for the whole batch.
    #[prost(int32, optional, tag = "4", default = "-1")]
    pub batch_index: Option<i32>,
}

/// A name and a value.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct KeyValue {
    /// Name.
    #[prost(string, required, tag = "1")]
    pub key: String,
    /// Value.
    #[prost(string, required, tag = "2")]
    pub value: String,
}

/// Opens a connection.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CommandConnect {
    /// The client's name and version.
    #[prost(string, required, tag = "1")]
    pub client_version: String,
    /// The credentials.
    #[prost(bytes = "vec", optional, tag = "3")]
    pub auth_data: Option<Vec<u8>>,
    /// The client's protocol version.
    #[prost(int32, optional, tag = "4")]
    pub protocol_version: Option<i32>,
    /// The authentication method: `token` or `tls`.
    #[prost(string, optional, tag = "5")]
    pub auth_method_name: Option<String>,
    /// For a proxy: the `host:port` of the broker to connect to.
    #[prost(string, optional, tag = "6")]
    pub proxy_to_broker_url: Option<String>,
}

/// Confirms a connection.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CommandConnected {
    /// The broker's name and version.
    #[prost(string, required, tag = "1")]
    pub server_version: String,
    /// The negotiated protocol version.
    #[prost(int32, optional, tag = "2")]
    pub protocol_version: Option<i32>,
    /// The maximum message size in bytes.
    #[prost(int32, optional, tag = "3")]
    pub max_message_size: Option<i32>,
    /// The broker's optional features, not decoded.
    #[prost(bytes = "vec", optional, tag = "4")]
    pub feature_flags: Option<Vec<u8>>,
}

/// The subscription type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Enumeration)]
#[repr(i32)]
pub enum SubType {
    /// Only one consumer may connect.
    Exclusive = 0,
    /// Each message goes to one of the consumers.
    Shared = 1,
    /// One consumer is active at a time.
    Failover = 2,
    /// All messages with the same key go to the same consumer.
    KeyShared = 3,
}

/// Connects a consumer to a subscription.
#[derive(Clone, PartialEq, Message)]
pub struct CommandSubscribe {
    /// Full name of the topic.
    #[prost(string, required, tag = "1")]
    pub topic: String,
    /// Decoded name of the subscription.
    #[prost(string, required, tag = "2")]
    pub subscription: String,
    /// See [`SubType`].
    #[prost(enumeration = "SubType", required, tag = "3")]
    pub sub_type: i32,
    /// The consumer id, unique within this connection.
    #[prost(uint64, required, tag = "4")]
    pub consumer_id: u64,
    /// The request id.
    #[prost(uint64, required, tag = "5")]
    pub request_id: u64,
    /// The consumer's name, as statistics show it.
    #[prost(string, optional, tag = "6")]
    pub consumer_name: Option<String>,
    /// Whether the subscription has a durable cursor. Defaults to true.
    #[prost(bool, optional, tag = "8")]
    pub durable: Option<bool>,
    /// Consumer metadata, shown in the statistics.
    #[prost(message, repeated, tag = "10")]
    pub metadata: Vec<KeyValue>,
    /// Where a newly created subscription starts: 0 (the default) is the latest position, 1 the earliest.
    #[prost(int32, optional, tag = "13")]
    pub initial_position: Option<i32>,
    /// Whether to create a missing topic, if the broker allows that. Defaults to true.
    #[prost(bool, optional, tag = "15")]
    pub force_topic_creation: Option<bool>,
    /// The properties of a newly created subscription. They do not affect an existing one.
    #[prost(message, repeated, tag = "18")]
    pub subscription_properties: Vec<KeyValue>,
}

/// Looks up the owner of a topic.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CommandLookupTopic {
    /// Full name of the topic.
    #[prost(string, required, tag = "1")]
    pub topic: String,
    /// The request id.
    #[prost(uint64, required, tag = "2")]
    pub request_id: u64,
    /// Whether the broker should acquire the topic itself, as specified by a redirect.
    #[prost(bool, optional, tag = "3")]
    pub authoritative: Option<bool>,
}

/// The owner of a topic, or a redirect to another broker.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CommandLookupTopicResponse {
    /// The broker's plaintext address.
    #[prost(string, optional, tag = "1")]
    pub broker_service_url: Option<String>,
    /// The broker's TLS address.
    #[prost(string, optional, tag = "2")]
    pub broker_service_url_tls: Option<String>,
    /// 0 is a redirect, 1 names the owner, and 2 is a failure.
    #[prost(int32, optional, tag = "3")]
    pub response: Option<i32>,
    /// The request id.
    #[prost(uint64, required, tag = "4")]
    pub request_id: u64,
    /// The value of [`CommandLookupTopic::authoritative`] for the next lookup.
    #[prost(bool, optional, tag = "5")]
    pub authoritative: Option<bool>,
    /// See [`ServerError`].
    #[prost(int32, optional, tag = "6")]
    pub error: Option<i32>,
    /// The error message.
    #[prost(string, optional, tag = "7")]
    pub message: Option<String>,
    /// Whether the broker must be reached through the proxy that answered.
    #[prost(bool, optional, tag = "8")]
    pub proxy_through_service_url: Option<bool>,
}

/// The acknowledgement type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Enumeration)]
#[repr(i32)]
pub enum AckType {
    /// Only the listed messages.
    Individual = 0,
    /// Everything up to and including this one.
    Cumulative = 1,
}

/// Acknowledges messages.
#[derive(Clone, PartialEq, Message)]
pub struct CommandAck {
    /// The consumer id.
    #[prost(uint64, required, tag = "1")]
    pub consumer_id: u64,
    /// See [`AckType`].
    #[prost(enumeration = "AckType", required, tag = "2")]
    pub ack_type: i32,
    /// The messages; exactly one for [`AckType::Cumulative`].
    #[prost(message, repeated, tag = "3")]
    pub message_id: Vec<MessageIdData>,
    /// The request id. Without one the broker sends no response.
    #[prost(uint64, optional, tag = "8")]
    pub request_id: Option<u64>,
}

/// Confirms receipt of an acknowledgement, which may be neither applied nor stored.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CommandAckResponse {
    /// The consumer id.
    #[prost(uint64, required, tag = "1")]
    pub consumer_id: u64,
    /// See [`ServerError`].
    #[prost(int32, optional, tag = "4")]
    pub error: Option<i32>,
    /// The error message.
    #[prost(string, optional, tag = "5")]
    pub message: Option<String>,
    /// The request id.
    #[prost(uint64, optional, tag = "6")]
    pub request_id: Option<u64>,
}

/// Deletes the subscription of a consumer.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CommandUnsubscribe {
    /// The consumer id.
    #[prost(uint64, required, tag = "1")]
    pub consumer_id: u64,
    /// The request id.
    #[prost(uint64, required, tag = "2")]
    pub request_id: u64,
}

/// Reports that a request succeeded.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CommandSuccess {
    /// The request id.
    #[prost(uint64, required, tag = "1")]
    pub request_id: u64,
}

/// Reports that a request failed.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CommandError {
    /// The request id, or -1 for an error of the connection.
    #[prost(uint64, required, tag = "1")]
    pub request_id: u64,
    /// See [`ServerError`].
    #[prost(int32, required, tag = "2")]
    pub error: i32,
    /// The error message.
    #[prost(string, required, tag = "3")]
    pub message: String,
}

/// Disconnects a consumer. From a broker, it reports that the consumer was disconnected.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CommandCloseConsumer {
    /// The consumer id.
    #[prost(uint64, required, tag = "1")]
    pub consumer_id: u64,
    /// The request id.
    #[prost(uint64, required, tag = "2")]
    pub request_id: u64,
}

/// A liveness probe.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct CommandPing {}

/// The response to a liveness probe.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct CommandPong {}

/// Sets the next message that a subscription delivers, and disconnects the consumer.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CommandSeek {
    /// The consumer id.
    #[prost(uint64, required, tag = "1")]
    pub consumer_id: u64,
    /// The request id.
    #[prost(uint64, required, tag = "2")]
    pub request_id: u64,
    /// The message to deliver next.
    #[prost(message, optional, tag = "3")]
    pub message_id: Option<MessageIdData>,
}

/// Asks for the last message of a consumer's topic.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CommandGetLastMessageId {
    /// The consumer id.
    #[prost(uint64, required, tag = "1")]
    pub consumer_id: u64,
    /// The request id.
    #[prost(uint64, required, tag = "2")]
    pub request_id: u64,
}

/// The last message of a topic, and the subscription's position.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CommandGetLastMessageIdResponse {
    /// The last deliverable message, which precedes the first open transaction. -1:-1 if there is none.
    #[prost(message, required, tag = "1")]
    pub last_message_id: MessageIdData,
    /// The request id.
    #[prost(uint64, required, tag = "2")]
    pub request_id: u64,
    /// The mark-delete position. Old brokers do not send it.
    #[prost(message, optional, tag = "3")]
    pub consumer_mark_delete_position: Option<MessageIdData>,
}

/// Reports that the topic has migrated to another cluster and the consumer was disconnected.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CommandTopicMigrated {
    /// The consumer id.
    #[prost(uint64, required, tag = "1")]
    pub resource_id: u64,
}

/// The type of a [`BaseCommand`]. Other types are ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Enumeration)]
#[repr(i32)]
pub enum CommandType {
    /// [`CommandConnect`].
    Connect = 2,
    /// [`CommandConnected`].
    Connected = 3,
    /// [`CommandSubscribe`].
    Subscribe = 4,
    /// A delivered message. trimtab never requests one.
    Message = 9,
    /// [`CommandAck`].
    Ack = 10,
    /// [`CommandUnsubscribe`].
    Unsubscribe = 12,
    /// [`CommandSuccess`].
    Success = 13,
    /// [`CommandError`].
    Error = 14,
    /// [`CommandCloseConsumer`].
    CloseConsumer = 16,
    /// [`CommandPing`].
    Ping = 18,
    /// [`CommandPong`].
    Pong = 19,
    /// [`CommandLookupTopic`].
    Lookup = 23,
    /// [`CommandLookupTopicResponse`].
    LookupResponse = 24,
    /// [`CommandSeek`].
    Seek = 28,
    /// [`CommandGetLastMessageId`].
    GetLastMessageId = 29,
    /// [`CommandGetLastMessageIdResponse`].
    GetLastMessageIdResponse = 30,
    /// The broker asks for credentials again.
    AuthChallenge = 36,
    /// [`CommandAckResponse`].
    AckResponse = 38,
    /// [`CommandTopicMigrated`].
    TopicMigrated = 68,
}

/// The envelope of every command.
#[derive(Clone, PartialEq, Message)]
pub struct BaseCommand {
    /// The [`CommandType`], which determines the field that is set.
    #[prost(int32, required, tag = "1")]
    pub kind: i32,
    /// [`CommandType::Connect`].
    #[prost(message, optional, tag = "2")]
    pub connect: Option<CommandConnect>,
    /// [`CommandType::Connected`].
    #[prost(message, optional, tag = "3")]
    pub connected: Option<CommandConnected>,
    /// [`CommandType::Subscribe`].
    #[prost(message, optional, tag = "4")]
    pub subscribe: Option<CommandSubscribe>,
    /// [`CommandType::Ack`].
    #[prost(message, optional, tag = "10")]
    pub ack: Option<CommandAck>,
    /// [`CommandType::Unsubscribe`].
    #[prost(message, optional, tag = "12")]
    pub unsubscribe: Option<CommandUnsubscribe>,
    /// [`CommandType::Success`].
    #[prost(message, optional, tag = "13")]
    pub success: Option<CommandSuccess>,
    /// [`CommandType::Error`].
    #[prost(message, optional, tag = "14")]
    pub error: Option<CommandError>,
    /// [`CommandType::CloseConsumer`].
    #[prost(message, optional, tag = "16")]
    pub close_consumer: Option<CommandCloseConsumer>,
    /// [`CommandType::Ping`].
    #[prost(message, optional, tag = "18")]
    pub ping: Option<CommandPing>,
    /// [`CommandType::Pong`].
    #[prost(message, optional, tag = "19")]
    pub pong: Option<CommandPong>,
    /// [`CommandType::Lookup`].
    #[prost(message, optional, tag = "23")]
    pub lookup: Option<CommandLookupTopic>,
    /// [`CommandType::LookupResponse`].
    #[prost(message, optional, tag = "24")]
    pub lookup_response: Option<CommandLookupTopicResponse>,
    /// [`CommandType::Seek`].
    #[prost(message, optional, tag = "28")]
    pub seek: Option<CommandSeek>,
    /// [`CommandType::GetLastMessageId`].
    #[prost(message, optional, tag = "29")]
    pub get_last_message_id: Option<CommandGetLastMessageId>,
    /// [`CommandType::GetLastMessageIdResponse`].
    #[prost(message, optional, tag = "30")]
    pub last_message_id: Option<CommandGetLastMessageIdResponse>,
    /// [`CommandType::AckResponse`].
    #[prost(message, optional, tag = "38")]
    pub ack_response: Option<CommandAckResponse>,
    /// [`CommandType::TopicMigrated`].
    #[prost(message, optional, tag = "68")]
    pub topic_migrated: Option<CommandTopicMigrated>,
}

impl BaseCommand {
    /// The command's type. `None` if it is unknown.
    pub fn command_type(&self) -> Option<CommandType> {
        CommandType::try_from(self.kind).ok()
    }
}

/// Implements the conversion from each command to a [`BaseCommand`].
macro_rules! impl_from_command {
    ($($field:ident: $kind:ident, $body:ty;)*) => {
        $(impl From<$body> for BaseCommand {
            fn from(body: $body) -> BaseCommand {
                BaseCommand { kind: CommandType::$kind as i32, $field: Some(body), ..BaseCommand::default() }
            }
        })*
    };
}

impl_from_command! {
    connect: Connect, CommandConnect;
    connected: Connected, CommandConnected;
    subscribe: Subscribe, CommandSubscribe;
    ack: Ack, CommandAck;
    unsubscribe: Unsubscribe, CommandUnsubscribe;
    success: Success, CommandSuccess;
    error: Error, CommandError;
    close_consumer: CloseConsumer, CommandCloseConsumer;
    ping: Ping, CommandPing;
    pong: Pong, CommandPong;
    lookup: Lookup, CommandLookupTopic;
    lookup_response: LookupResponse, CommandLookupTopicResponse;
    seek: Seek, CommandSeek;
    get_last_message_id: GetLastMessageId, CommandGetLastMessageId;
    last_message_id: GetLastMessageIdResponse, CommandGetLastMessageIdResponse;
    ack_response: AckResponse, CommandAckResponse;
    topic_migrated: TopicMigrated, CommandTopicMigrated;
}

/// The broker error codes that trimtab distinguishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Enumeration)]
#[repr(i32)]
pub enum ServerError {
    /// An unspecified error.
    Unknown = 0,
    /// A metadata store error, or a request for a consumer that is not connected.
    Metadata = 1,
    /// A storage error.
    Persistence = 2,
    /// The credentials were rejected.
    Authentication = 3,
    /// The role lacks a permission.
    Authorization = 4,
    /// Another consumer is connected.
    ConsumerBusy = 5,
    /// The broker does not serve the topic at present; look it up again.
    ServiceNotReady = 6,
    /// The client is too old.
    UnsupportedVersion = 10,
    /// No such topic.
    TopicNotFound = 11,
    /// No such subscription.
    SubscriptionNotFound = 12,
    /// No such consumer.
    ConsumerNotFound = 13,
    /// Too many concurrent requests.
    TooManyRequests = 14,
    /// Also used for a reserved subscription name.
    ProducerBusy = 16,
    /// The topic name is invalid.
    InvalidTopicName = 17,
    /// The settings of the broker, namespace or topic forbid the request.
    NotAllowed = 22,
}
