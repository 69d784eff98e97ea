//! A minimal Pulsar client: a producer that returns the entry of each message, and consumers of every subscription
//! type, which can also stop answering pings.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex};

use prost::Message;
use trimtab_events::Position;
use trimtab_targets::pulsar::wire::{
    AckType, CommandAck, CommandCloseConsumer, CommandConnect, CommandError, CommandSubscribe, CommandSuccess,
    CommandType, MessageIdData, SubType,
};
use trimtab_tests::eventually::LIMIT;

#[derive(Clone, PartialEq, Message)]
struct Producer {
    #[prost(string, required, tag = "1")]
    topic: String,
    #[prost(uint64, required, tag = "2")]
    producer_id: u64,
    #[prost(uint64, required, tag = "3")]
    request_id: u64,
}

#[derive(Clone, PartialEq, Message)]
struct Send {
    #[prost(uint64, required, tag = "1")]
    producer_id: u64,
    #[prost(uint64, required, tag = "2")]
    sequence_id: u64,
    #[prost(int32, optional, tag = "3")]
    num_messages: Option<i32>,
    #[prost(bool, optional, tag = "7")]
    is_chunk: Option<bool>,
}

#[derive(Clone, PartialEq, Message)]
struct Receipt {
    #[prost(message, optional, tag = "3")]
    message_id: Option<MessageIdData>,
}

#[derive(Clone, PartialEq, Message)]
struct Delivered {
    #[prost(message, optional, tag = "2")]
    message_id: Option<MessageIdData>,
}

#[derive(Clone, PartialEq, Message)]
struct Flow {
    #[prost(uint64, required, tag = "1")]
    consumer_id: u64,
    #[prost(uint32, required, tag = "2")]
    permits: u32,
}

/// A protocol command, including the fields that trimtab's own definition omits.
#[derive(Clone, PartialEq, Message)]
struct Command {
    #[prost(int32, required, tag = "1")]
    kind: i32,
    #[prost(message, optional, tag = "2")]
    connect: Option<CommandConnect>,
    #[prost(message, optional, tag = "4")]
    subscribe: Option<CommandSubscribe>,
    #[prost(message, optional, tag = "5")]
    producer: Option<Producer>,
    #[prost(message, optional, tag = "6")]
    send: Option<Send>,
    #[prost(message, optional, tag = "7")]
    receipt: Option<Receipt>,
    #[prost(message, optional, tag = "9")]
    message: Option<Delivered>,
    #[prost(message, optional, tag = "10")]
    ack: Option<CommandAck>,
    #[prost(message, optional, tag = "11")]
    flow: Option<Flow>,
    #[prost(message, optional, tag = "13")]
    success: Option<CommandSuccess>,
    #[prost(message, optional, tag = "14")]
    error: Option<CommandError>,
    #[prost(message, optional, tag = "16")]
    close_consumer: Option<CommandCloseConsumer>,
}

const PRODUCER: i32 = 5;
const SEND: i32 = 6;
const FLOW: i32 = 11;

/// The metadata that precedes a message payload.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Metadata {
    #[prost(string, required, tag = "1")]
    producer_name: String,
    #[prost(uint64, required, tag = "2")]
    sequence_id: u64,
    #[prost(uint64, required, tag = "3")]
    publish_time: u64,
    #[prost(string, optional, tag = "26")]
    pub(crate) uuid: Option<String>,
    #[prost(int32, optional, tag = "27")]
    pub(crate) chunks: Option<i32>,
    #[prost(int32, optional, tag = "28")]
    total_size: Option<i32>,
    #[prost(int32, optional, tag = "29")]
    pub(crate) chunk_id: Option<i32>,
}

/// A connection with one producer or one consumer.
pub(crate) struct Client {
    stream: Arc<Mutex<TcpStream>>,
    incoming: Receiver<Command>,
    requests: AtomicU64,
    /// If false, the client ignores pings, like a paused process.
    answers_pings: Arc<AtomicBool>,
    sent: u64,
    /// The full topic name and the subscription of a consumer.
    pub(crate) subscribed: Option<(String, String)>,
}

impl Client {
    /// Connects to `pulsar://host:port`.
    pub(crate) fn connect(service: &str, token: Option<&str>) -> Client {
        let stream = TcpStream::connect(service.strip_prefix("pulsar://").unwrap()).unwrap();
        stream.set_nodelay(true).unwrap();
        let mut reader = stream.try_clone().unwrap();
        let stream = Arc::new(Mutex::new(stream));
        let answers_pings = Arc::new(AtomicBool::new(true));
        let (sender, incoming) = channel();
        let (writer, answering) = (stream.clone(), answers_pings.clone());
        std::thread::spawn(move || {
            while let Some(command) = read(&mut reader) {
                match CommandType::try_from(command.kind) {
                    Ok(CommandType::Ping) if answering.load(Ordering::SeqCst) => {
                        let pong = Command { kind: CommandType::Pong as i32, ..Command::default() };
                        // The `pong` field is empty but must be present.
                        write(&writer, &pong, &[0x9a, 0x01, 0x00], &[]);
                    }
                    Ok(CommandType::Ping) => {}
                    _ => {
                        if sender.send(command).is_err() {
                            break;
                        }
                    }
                }
            }
        });
        let mut client =
            Client { stream, incoming, requests: AtomicU64::new(0), answers_pings, sent: 0, subscribed: None };
        let connect = CommandConnect {
            client_version: "test".to_owned(),
            auth_data: token.map(|token| token.as_bytes().to_vec()),
            protocol_version: Some(19),
            auth_method_name: token.map(|_| "token".to_owned()),
            proxy_to_broker_url: None,
        };
        client.send_command(
            Command { kind: CommandType::Connect as i32, connect: Some(connect), ..Command::default() },
            &[],
        );
        let greeting = client.next_command().expect("a CONNECTED response");
        assert_eq!(greeting.kind, CommandType::Connected as i32, "{greeting:?}");
        client
    }

    /// Stops answering pings.
    pub(crate) fn freeze(&self) {
        self.answers_pings.store(false, Ordering::SeqCst);
    }

    /// Whether the broker has closed the connection.
    pub(crate) fn is_closed(&self) -> bool {
        loop {
            match self.incoming.try_recv() {
                Ok(_) => {}
                Err(std::sync::mpsc::TryRecvError::Empty) => return false,
                Err(std::sync::mpsc::TryRecvError::Disconnected) => return true,
            }
        }
    }

    fn send_command(&mut self, command: Command, payload: &[u8]) {
        write(&self.stream, &command, &[], payload);
    }

    fn next_request_id(&self) -> u64 {
        self.requests.fetch_add(1, Ordering::SeqCst) + 1
    }

    fn next_command(&mut self) -> Option<Command> {
        self.incoming.recv_timeout(LIMIT).ok()
    }

    /// Waits for the answer to a request.
    fn await_response(&mut self, request: u64) -> Result<(), String> {
        loop {
            let command = self.next_command().ok_or("no answer")?;
            if command.success.as_ref().is_some_and(|success| success.request_id == request) {
                return Ok(());
            }
            if let Some(error) = command.error.filter(|error| error.request_id == request) {
                return Err(error.message);
            }
        }
    }

    /// Connects and creates a producer for `topic`.
    pub(crate) fn producer(service: &str, token: Option<&str>, topic: &str) -> Client {
        let mut client = Client::connect(service, token);
        let producer = Producer { topic: topic.to_owned(), producer_id: 1, request_id: client.next_request_id() };
        client.send_command(Command { kind: PRODUCER, producer: Some(producer), ..Command::default() }, &[]);
        let response = client.next_command().expect("a response to PRODUCER");
        assert!(response.error.is_none(), "{response:?}");
        client
    }

    /// Sends one message with its sequence number as the body, and returns its entry.
    pub(crate) fn send(&mut self) -> Position {
        self.send_as(Metadata::default())
    }

    /// Sends one chunked message and returns its entries. Calls `between` after each chunk except the last.
    pub(crate) fn send_chunks(
        &mut self,
        uuid: &str,
        chunks: i32,
        mut between: impl FnMut(&mut Client),
    ) -> Vec<Position> {
        let chunk = |id| Metadata {
            uuid: Some(uuid.to_owned()),
            chunks: Some(chunks),
            total_size: Some(chunks * 10),
            chunk_id: Some(id),
            ..Metadata::default()
        };
        let mut entries = Vec::new();
        for id in 0..chunks {
            entries.push(self.send_as(chunk(id)));
            if id + 1 < chunks {
                between(self);
            }
        }
        entries
    }

    fn send_as(&mut self, metadata: Metadata) -> Position {
        let sequence_id = self.sent;
        self.sent += 1;
        let publish_time = trimtab_tests::now_ms().cast_unsigned();
        let is_chunk = metadata.chunk_id.is_some().then_some(true);
        let metadata = Metadata { producer_name: "test".to_owned(), sequence_id, publish_time, ..metadata };
        let mut payload = u32::try_from(metadata.encoded_len()).unwrap().to_be_bytes().to_vec();
        metadata.encode(&mut payload).unwrap();
        payload.extend_from_slice(format!("{sequence_id:<10}").as_bytes());
        let send = Send { producer_id: 1, sequence_id, num_messages: None, is_chunk };
        self.send_command(Command { kind: SEND, send: Some(send), ..Command::default() }, &payload);
        loop {
            let incoming = self.next_command().expect("a receipt");
            assert!(incoming.error.is_none(), "{incoming:?}");
            if let Some(id) = incoming.receipt.and_then(|receipt| receipt.message_id) {
                return position_of(&id);
            }
        }
    }

    /// Connects and subscribes to an existing subscription.
    pub(crate) fn subscribe(
        service: &str,
        token: Option<&str>,
        topic: &str,
        subscription: &str,
        kind: SubType,
    ) -> Result<Client, String> {
        let mut client = Client::connect(service, token);
        client.try_subscribe(topic, subscription, kind)?;
        client.subscribed = Some((topic.to_owned(), subscription.to_owned()));
        Ok(client)
    }

    /// Subscribes on this connection.
    pub(crate) fn try_subscribe(&mut self, topic: &str, subscription: &str, kind: SubType) -> Result<(), String> {
        let request_id = self.next_request_id();
        let subscribe = CommandSubscribe {
            topic: topic.to_owned(),
            subscription: subscription.to_owned(),
            sub_type: kind as i32,
            // A consumer id cannot be reused after a failed attempt.
            consumer_id: request_id,
            request_id,
            consumer_name: Some("a test's".to_owned()),
            initial_position: Some(1),
            ..CommandSubscribe::default()
        };
        self.send_command(
            Command { kind: CommandType::Subscribe as i32, subscribe: Some(subscribe), ..Command::default() },
            &[],
        );
        self.await_response(request_id)
    }

    /// Receives `count` entries on the subscription of this connection's first request.
    pub(crate) fn receive(&mut self, count: usize) -> Vec<Position> {
        let flow = Flow { consumer_id: 1, permits: 1000 };
        self.send_command(Command { kind: FLOW, flow: Some(flow), ..Command::default() }, &[]);
        let mut entries = Vec::new();
        while entries.len() < count {
            let command =
                self.next_command().unwrap_or_else(|| panic!("expected {count} entries, received {entries:?}"));
            entries.extend(command.message.and_then(|message| message.message_id).as_ref().map(position_of));
        }
        entries
    }

    /// Acknowledges and waits for the response. The broker may store the position later.
    pub(crate) fn acknowledge(&mut self, how: AckType, entries: &[Position]) {
        let message_id = entries.iter().map(|p| MessageIdData {
            ledger_id: p.ledger.cast_unsigned(),
            entry_id: p.entry.cast_unsigned(),
            ..MessageIdData::default()
        });
        let ack = CommandAck {
            consumer_id: 1,
            ack_type: how as i32,
            message_id: message_id.collect(),
            request_id: Some(self.next_request_id()),
        };
        self.send_command(Command { kind: CommandType::Ack as i32, ack: Some(ack), ..Command::default() }, &[]);
        while self.next_command().expect("an ACK_RESPONSE").kind != CommandType::AckResponse as i32 {}
    }

    /// Closes the consumer gracefully.
    pub(crate) fn close(mut self) {
        let request_id = self.next_request_id();
        let close = CommandCloseConsumer { consumer_id: 1, request_id };
        self.send_command(
            Command { kind: CommandType::CloseConsumer as i32, close_consumer: Some(close), ..Command::default() },
            &[],
        );
        self.await_response(request_id).unwrap();
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        // The reading thread holds the socket, too.
        let _ = self.stream.lock().unwrap().shutdown(std::net::Shutdown::Both);
    }
}

fn position_of(id: &MessageIdData) -> Position {
    Position { ledger: id.ledger_id.cast_signed(), entry: id.entry_id.cast_signed() }
}

fn write(stream: &Mutex<TcpStream>, command: &Command, more: &[u8], payload: &[u8]) {
    let mut encoded = command.encode_to_vec();
    encoded.extend_from_slice(more);
    let length = |n: usize| u32::try_from(n).unwrap().to_be_bytes();
    let mut frame = length(4 + encoded.len() + payload.len()).to_vec();
    frame.extend_from_slice(&length(encoded.len()));
    frame.extend_from_slice(&encoded);
    frame.extend_from_slice(payload);
    // If the broker has closed the connection, the caller notices when it waits for the response.
    let _ = stream.lock().unwrap().write_all(&frame);
}

fn read(stream: &mut TcpStream) -> Option<Command> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).ok()?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame).ok()?;
    let (command, rest) = frame.split_first_chunk::<4>()?;
    let command = rest.get(..u32::from_be_bytes(*command) as usize)?;
    Command::decode(command).ok()
}
