//! The parts of JetStream API responses that trimtab needs.
//!
//! Unknown fields are ignored, and a value in an unexpected format becomes unknown. One invalid consumer does not
//! affect the others on its page.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use trimtab_events::{
    DeliverPolicy, Evidence, JetStreamConsumer, JetStreamStream, Seen, StreamOwner, StreamRetention, Subscriber,
    SubscriberClass,
};

use super::options;
use super::readers::Consumer;
use crate::Undecodable;

/// The metadata label that protects a stream or consumer.
const KEEP_LABEL: &str = "trimtab.keep";
/// The most bytes that a stored message takes besides its payload: the record header and a subject, which the server's
/// 4 KiB control line limits.
const MESSAGE_OVERHEAD: u64 = 30 + 4_096;
/// The prefix of the labels that the server sets.
const SERVER_LABEL_PREFIX: &str = "_nats.";

/// The error in an API response.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct ApiError {
    pub(super) code: i64,
    #[serde(default)]
    pub(super) err_code: i64,
    #[serde(default)]
    pub(super) description: String,
}

/// The error field that any response may have.
#[derive(Debug, Deserialize)]
pub(super) struct ErrorEnvelope {
    pub(super) error: Option<ApiError>,
}

/// `STREAM.NAMES`
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct NamesPage {
    pub(super) total: usize,
    pub(super) streams: Option<Vec<String>>,
}

/// `CONSUMER.LIST`: one page of consumer details, sorted by name.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ListPage<'a> {
    pub(super) total: usize,
    pub(super) limit: usize,
    #[serde(borrow)]
    pub(super) consumers: Option<Vec<&'a RawValue>>,
    /// Consumers whose servers did not respond.
    pub(super) missing: Option<Vec<String>>,
}

/// `STREAM.INFO`
#[derive(Debug, Deserialize)]
pub(super) struct StreamInfo {
    config: Box<RawValue>,
    created: String,
    state: StreamState,
    mirror: Option<IgnoredAny>,
    ts: Option<String>,
}

#[derive(Debug, Deserialize)]
struct StreamConfig {
    name: String,
    subjects: Option<Vec<String>>,
    #[serde(default)]
    retention: String,
    mirror: Option<IgnoredAny>,
    sources: Option<Vec<IgnoredAny>>,
    #[serde(default)]
    sealed: bool,
    #[serde(default)]
    deny_purge: bool,
    #[serde(default)]
    max_msg_size: i64,
    #[serde(default)]
    max_age: i64,
    #[serde(default)]
    max_bytes: i64,
    #[serde(default)]
    max_msgs: i64,
    #[serde(default)]
    max_msgs_per_subject: i64,
    #[serde(default)]
    storage: String,
    metadata: Option<BTreeMap<String, Box<RawValue>>>,
}

#[derive(Debug, Deserialize)]
struct StreamState {
    messages: u64,
    bytes: u64,
    first_seq: u64,
    last_seq: u64,
    first_ts: Option<String>,
    last_ts: Option<String>,
    #[serde(default)]
    num_subjects: u64,
    subjects: Option<BTreeMap<String, u64>>,
}

/// `STREAM.MSG.GET`
#[derive(Debug, Deserialize)]
pub(super) struct MessageResponse {
    pub(super) message: StoredMessage,
}

/// A stored message without its content.
#[derive(Debug, Deserialize)]
pub(super) struct StoredMessage {
    pub(super) seq: u64,
}

/// The timestamps needed to find an age limit in a stream, in nanoseconds since the Unix epoch.
pub(super) struct Ages {
    /// The server's time at the read.
    pub(super) read_ns: i64,
    /// The times of the first and last message.
    pub(super) first_ns: i64,
    pub(super) last_ns: i64,
}

/// The major and minor version of the server that leads a stream. It can differ from that of the connected server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ServerVersion(u32, u32);

impl ServerVersion {
    /// The label in which servers report their version, from 2.11 on.
    pub(super) const LABEL: &str = "_nats.ver";
    const RESET: ServerVersion = ServerVersion(2, 14);
    pub(super) const SOURCE_SEQUENCES: ServerVersion = ServerVersion(2, 15);

    pub(super) fn parse(text: &str) -> Option<ServerVersion> {
        let mut numbers = text.split('.').map(|number| number.parse().ok());
        Some(ServerVersion(numbers.next()??, numbers.next()??))
    }
}

/// How a stream stores its messages. A limit of 0 or less is unset.
#[derive(Clone, Copy)]
pub(super) struct StreamLayout {
    pub(super) max_age_ns: i64,
    pub(super) max_bytes: i64,
    pub(super) max_msgs: i64,
    pub(super) max_msgs_per_subject: i64,
    pub(super) is_in_memory: bool,
    /// The number of subjects that have messages.
    pub(super) subjects: u64,
}

/// A stream without its readers.
pub(super) struct StreamDetails {
    pub(super) stream: JetStreamStream,
    pub(super) ages: Option<Ages>,
    pub(super) layout: StreamLayout,
    /// The number of messages by subject, if it was requested.
    pub(super) subjects: Option<BTreeMap<String, u64>>,
    /// Its options that make it report-only.
    pub(super) restricting: Vec<String>,
    version: Option<ServerVersion>,
}

impl StreamDetails {
    /// Whether the server is older than 2.11.
    pub(super) fn is_old_server(&self) -> bool {
        self.version.is_none()
    }

    /// Assumes a server that can reset consumers, if the answer does not name a version.
    pub(super) fn or_current_server(mut self) -> StreamDetails {
        self.stream.can_reset |= self.version.is_none();
        StreamDetails { version: self.version.or(Some(ServerVersion::RESET)), ..self }
    }
}

impl StreamInfo {
    /// Returns `None` if the stream is empty or the response lacks a timestamp.
    fn ages(&self) -> Option<Ages> {
        let parse_time = |text: &Option<String>| text.as_deref().and_then(nanoseconds);
        (self.state.messages > 0).then_some(())?;
        Some(Ages {
            read_ns: parse_time(&self.ts)?,
            first_ns: parse_time(&self.state.first_ts)?,
            last_ns: parse_time(&self.state.last_ts)?,
        })
    }

    /// Converts the response to a stream without its readers, or says why it is invalid.
    pub(super) fn read(self, max_payload: u64) -> Result<StreamDetails, Undecodable> {
        let ages = self.ages();
        let StreamInfo { config, created, state, mirror, ts } = self;
        let unreadable = |e: serde_json::Error| Undecodable(format!("cannot parse the stream's configuration: {e}"));
        let fields: Config<'_> = serde_json::from_str(config.get()).map_err(unreadable)?;
        let restricting = options::restricting(options::STREAM, &fields.0);
        let config: StreamConfig = serde_json::from_str(config.get()).map_err(unreadable)?;
        let label = |key: &str| label(config.metadata.as_ref()?.get(key).map(AsRef::as_ref));
        let version = label(ServerVersion::LABEL).and_then(|text| ServerVersion::parse(&text));
        let begins = |with: &str| config.subjects.iter().flatten().any(|subject| subject.starts_with(with));
        // A bucket that only has sources or a mirror has no subjects.
        let owner = if ["$", "KV_", "OBJ_"].iter().any(|prefix| config.name.starts_with(prefix)) || begins("$") {
            StreamOwner::System
        } else if begins("trimtab.") {
            StreamOwner::Trimtab
        } else {
            StreamOwner::User
        };
        let stream = JetStreamStream {
            created_ns: creation_time(&created, "stream")?,
            read_ms: ts.as_deref().and_then(nanoseconds).map_or(0, |ns| ns / 1_000_000),
            retention: match config.retention.as_str() {
                "limits" => StreamRetention::Limits,
                "interest" => StreamRetention::Interest,
                "workqueue" => StreamRetention::WorkQueue,
                _ => StreamRetention::Unknown,
            },
            owner,
            keep: label(KEEP_LABEL),
            first: state.first_seq,
            last: state.last_seq,
            messages: state.messages,
            bytes: state.bytes,
            sealed: config.sealed,
            deny_purge: config.deny_purge,
            mirror: mirror.is_some() || config.mirror.is_some(),
            sources: u32::try_from(config.sources.as_ref().map_or(0, Vec::len)).unwrap_or(u32::MAX),
            can_reset: version >= Some(ServerVersion::RESET),
            consumers: Vec::new(),
            rest: Vec::new(),
            // Includes the subject, headers and storage overhead, as the server counts them.
            largest: u64::try_from(config.max_msg_size).ok().filter(|size| *size > 0).unwrap_or(max_payload)
                + MESSAGE_OVERHEAD,
            aged: None,
            until: None,
        };
        let layout = StreamLayout {
            max_age_ns: config.max_age,
            max_bytes: config.max_bytes,
            max_msgs: config.max_msgs,
            max_msgs_per_subject: config.max_msgs_per_subject,
            is_in_memory: config.storage == "memory",
            subjects: state.num_subjects,
        };
        Ok(StreamDetails { stream, ages, layout, subjects: state.subjects, restricting, version })
    }
}

/// `CONSUMER.INFO`, and each entry of `CONSUMER.LIST`.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct ConsumerInfo {
    /// Empty if all of the consumer's servers are down. The page then lists the name in `missing`.
    #[serde(default)]
    pub(super) name: String,
    /// The creation time, exactly as the server wrote it.
    pub(super) created: String,
    /// Kept as raw JSON, because there may be thousands of consumers and only a few fields are read.
    config: Box<RawValue>,
    #[serde(default)]
    delivered: Sequence,
    #[serde(default)]
    ack_floor: Sequence,
    #[serde(default)]
    num_ack_pending: i64,
    #[serde(default)]
    num_redelivered: i64,
    #[serde(default)]
    num_waiting: i64,
    #[serde(default)]
    num_pending: u64,
    #[serde(default)]
    push_bound: bool,
    #[serde(default)]
    pub(super) paused: bool,
    ts: Option<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct Sequence {
    consumer_seq: u64,
    stream_seq: u64,
    last_active: Option<String>,
}

/// A stream's or consumer's configuration as raw JSON values, sorted by key.
struct Config<'a>(Vec<(&'a str, &'a RawValue)>);

impl<'de> Deserialize<'de> for Config<'de> {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Fields;
        impl<'de> Visitor<'de> for Fields {
            type Value = Config<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a configuration object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Config<'de>, A::Error> {
                let mut fields = Vec::with_capacity(24);
                while let Some(field) = map.next_entry()? {
                    fields.push(field);
                }
                // A duplicate key is ambiguous, and the order of keys must not affect the digest.
                fields.sort_unstable_by_key(|(key, _): &(&str, _)| *key);
                match fields.windows(2).find(|two| two[0].0 == two[1].0) {
                    Some(two) => Err(serde::de::Error::custom(format!("duplicate key {:?}", two[0].0))),
                    None => Ok(Config(fields)),
                }
            }
        }
        from.deserialize_map(Fields)
    }
}

impl<'a> Config<'a> {
    fn raw(&self, key: &str) -> Option<&'a str> {
        let place = self.0.binary_search_by_key(&key, |(key, _)| *key).ok()?;
        Some(self.0[place].1.get()).filter(|text| *text != "null")
    }

    /// Parses a field, if it is present and not null.
    fn get<T: Deserialize<'a>>(&self, key: &str) -> Result<Option<T>, Undecodable> {
        let read = |text| {
            serde_json::from_str(text).map_err(|e| Undecodable(format!("cannot parse the consumer's {key}: {e}")))
        };
        self.raw(key).map(read).transpose()
    }

    fn text(&self, key: &str) -> Result<Cow<'a, str>, Undecodable> {
        let plain = self.raw(key).unwrap_or("\"\"").strip_prefix('"').and_then(|text| text.strip_suffix('"'));
        match plain.filter(|text| !text.contains(['\\', '"'])) {
            Some(text) => Ok(Cow::Borrowed(text)),
            None => Ok(Cow::Owned(self.get(key)?.unwrap_or_default())),
        }
    }

    fn flag(&self, key: &str) -> Result<bool, Undecodable> {
        Ok(self.get(key)?.unwrap_or(false))
    }

    fn labels(&self) -> Result<BTreeMap<String, &'a RawValue>, Undecodable> {
        Ok(self.get("metadata")?.unwrap_or_default())
    }

    /// Whether the consumer belongs to a mirror or source, in any account, rather than to a user.
    fn is_mirror_or_source(&self, name: &str, labels: &BTreeMap<String, &RawValue>) -> Result<bool, Undecodable> {
        let named = ["JS_MIRROR_", "JS_SRC_"].iter().any(|prefix| name.starts_with(prefix));
        let noted = labels.keys().any(|key| key.starts_with("_nats.mirror.") || key.starts_with("_nats.src."));
        let used = self.flag("direct")? || self.flag("sourcing")? || self.text("ack_policy")? == "flow_control";
        Ok(named || noted || used || self.text("deliver_subject")?.starts_with("$JS."))
    }
}

impl ConsumerInfo {
    fn config(&self) -> Result<Config<'_>, Undecodable> {
        serde_json::from_str(self.config.get())
            .map_err(|e| Undecodable(format!("cannot parse the consumer's configuration: {e}")))
    }

    /// The server's time at the read.
    pub(super) fn read_ns(&self) -> Option<i64> {
        self.ts.as_deref().and_then(nanoseconds)
    }

    /// The configured end of the pause.
    pub(super) fn pause_until(&self) -> Option<i64> {
        nanoseconds(&self.config().ok()?.text("pause_until").ok()?)
    }

    /// The acknowledgement floor, as a stream sequence.
    pub(super) fn floor(&self) -> u64 {
        self.ack_floor.stream_seq
    }

    /// The position and filters, unless the response is invalid.
    pub(super) fn state(&self) -> Option<JetStreamConsumer> {
        self.read().ok()?.listed.1.present().cloned()
    }

    /// The state that an undo needs, for the audit log.
    pub(super) fn evidence(&self) -> Value {
        json!({
            "name": self.name, "created": self.created, "config": self.config,
            "delivered": self.delivered.stream_seq, "floor": self.ack_floor.stream_seq,
        })
    }

    /// Whether a pull request is waiting or a push subscriber is bound.
    pub(super) fn has_client(&self) -> bool {
        self.num_waiting > 0 || self.push_bound
    }

    /// A digest that changes with any delivery, acknowledgement (in order or not) or configuration change. Pauses and
    /// the server's own labels are excluded. Returns `None` if the configuration cannot be parsed.
    pub(super) fn progress(&self) -> Option<String> {
        let config = self.config().ok()?;
        Some(self.digest(&config, &config.labels().ok()?))
    }

    fn digest(&self, config: &Config<'_>, labels: &BTreeMap<String, &RawValue>) -> String {
        let mut hash = Sha256::new();
        let mut add = |parts: [&str; 2]| {
            for part in parts {
                hash.update(part.len().to_be_bytes());
                hash.update(part);
            }
        };
        add([&self.created, ""]);
        for (key, value) in config.0.iter().filter(|(key, _)| !["pause_until", "metadata"].contains(key)) {
            add([key, value.get()]);
        }
        add(["metadata", ""]);
        for (key, value) in labels.iter().filter(|(key, _)| !key.starts_with(SERVER_LABEL_PREFIX)) {
            add([key, value.get()]);
        }
        let (delivered, floor) = (&self.delivered, &self.ack_floor);
        for number in [delivered.consumer_seq, delivered.stream_seq, floor.consumer_seq, floor.stream_seq] {
            hash.update(number.to_be_bytes());
        }
        hash.update(self.num_ack_pending.to_be_bytes());
        let hash = hash.finalize();
        let first = hash.first_chunk().map_or(0, |first| u64::from_be_bytes(*first));
        format!("{first:016x}")
    }

    /// Converts the response to a consumer, or says why it is invalid.
    pub(super) fn read(&self) -> Result<Consumer, Undecodable> {
        let config = self.config()?;
        let labels = config.labels()?;
        let created_ns = creation_time(&self.created, "consumer")?;
        let read_ms = self.read_ns().unwrap_or(0) / 1_000_000;
        let milliseconds = |text: &Option<String>| text.as_deref().and_then(nanoseconds).map(|ns| ns / 1_000_000);
        let last_active_ms = milliseconds(&self.delivered.last_active).max(milliseconds(&self.ack_floor.last_active));
        let mut filters: Vec<String> = config.get("filter_subjects")?.unwrap_or_default();
        filters.extend(Some(config.text("filter_subject")?).filter(|one| !one.is_empty()).map(Cow::into_owned));
        let threshold = config.get("inactive_threshold")?.filter(|ns: &i64| *ns > 0);
        let paused_until_ms = || nanoseconds(&config.text("pause_until").ok()?).map(|ns| ns / 1_000_000);
        let consumer = JetStreamConsumer {
            created_ns,
            floor: self.ack_floor.stream_seq,
            delivered: self.delivered.stream_seq,
            pending: self.num_pending,
            ack_pending: self.num_ack_pending.unsigned_abs(),
            waiting: self.num_waiting.unsigned_abs(),
            push_bound: self.push_bound,
            paused_until_ms: self.paused.then(|| paused_until_ms().unwrap_or(i64::MAX)),
            inactive_threshold_ms: threshold.map(|ns| ns / 1_000_000),
            deliver: match config.text("deliver_policy")?.as_ref() {
                "all" => DeliverPolicy::All,
                "by_start_sequence" => DeliverPolicy::ByStartSequence,
                "by_start_time" => DeliverPolicy::ByStartTime,
                "new" => DeliverPolicy::New,
                "last" => DeliverPolicy::Last,
                "last_per_subject" => DeliverPolicy::LastPerSubject,
                _ => DeliverPolicy::Unknown,
            },
            filters,
            last_active_ms,
            keep: label(labels.get(KEEP_LABEL).copied()),
        };
        let internal = config.is_mirror_or_source(&self.name, &labels)?;
        let used = u32::try_from(consumer.waiting).unwrap_or(u32::MAX).saturating_add(u32::from(self.push_bound));
        let subscriber = Subscriber {
            name: self.name.clone(),
            class: if internal { SubscriberClass::System } else { SubscriberClass::User },
            // JetStream has no transaction IDs. The creation time and acknowledgement floor identify a version.
            seen: Seen {
                version: 0,
                created_zxid: created_ns,
                modified_zxid: i64::try_from(consumer.floor).unwrap_or(i64::MAX),
                modified_ms: read_ms,
            },
            progress: Evidence::Present(self.digest(&config, &labels)),
            stored_ms: last_active_ms.unwrap_or(0),
            alive_ms: last_active_ms.unwrap_or(0),
            connected: match used {
                0 => Evidence::Unknown("no pull request is waiting, but a client may be between requests".to_owned()),
                some => Evidence::Present(some),
            },
            history: None,
            mark: None,
            protected: None,
            expiration_s: None,
            stood: None,
        };
        Ok(Consumer {
            listed: (subscriber, Evidence::Present(consumer)),
            // Ordered consumers set `max_deliver`, but without acknowledgements no delivery can fail.
            max_deliver: if config.text("ack_policy")? == "none" { 0 } else { config.get("max_deliver")?.unwrap_or(0) },
            redelivered: self.num_redelivered.unsigned_abs(),
            restricting: options::restricting(options::CONSUMER, &config.0),
        })
    }
}

/// A consumer of which only the name is known.
pub(super) fn unknown(name: &str, why: impl Into<String>) -> (Subscriber, Evidence<JetStreamConsumer>) {
    let why = why.into();
    let subscriber = Subscriber {
        name: name.to_owned(),
        class: SubscriberClass::User,
        seen: Seen { version: 0, created_zxid: 0, modified_zxid: 0, modified_ms: 0 },
        progress: Evidence::Unknown(why.clone()),
        stored_ms: 0,
        alive_ms: 0,
        connected: Evidence::Unknown(why.clone()),
        history: None,
        mark: None,
        protected: None,
        expiration_s: None,
        stood: None,
    };
    (subscriber, Evidence::Unknown(why))
}

/// A label's value as text. Any JSON type counts, because a user set the label on purpose.
fn label(value: Option<&RawValue>) -> Option<String> {
    let text = value?.get();
    Some(serde_json::from_str(text).unwrap_or_else(|_| text.to_owned()))
}

/// Parses a Go timestamp to nanoseconds since the Unix epoch. Returns `None` for Go's zero time or invalid text.
pub(super) fn nanoseconds(text: &str) -> Option<i64> {
    let at: jiff::Timestamp = text.parse().ok()?;
    i64::try_from(at.as_nanosecond()).ok().filter(|ns| *ns > 0)
}

/// Formats nanoseconds since the Unix epoch as a timestamp that the server accepts.
pub(super) fn timestamp(nanoseconds: i64) -> Option<String> {
    jiff::Timestamp::from_nanosecond(i128::from(nanoseconds)).ok().map(|at| at.to_string())
}

fn creation_time(text: &str, owner: &str) -> Result<i64, Undecodable> {
    nanoseconds(text).ok_or_else(|| Undecodable(format!("the response has no valid creation time for the {owner}")))
}
