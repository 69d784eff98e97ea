//! Admin API calls on a topic. Each of them loads the topic.

use std::collections::HashMap;

use reqwest::{Method, StatusCode};
use serde::Deserialize;
use trimtab_events::Position;

use super::Admin;
use crate::http_error::reason_of;
use crate::managed_ledger::Hole;
use crate::outgoing::Checked;
use crate::pulsar::names::{TopicName, decode, encode, percent};
use trimtab_target_api::{Class, Permit, Result, TargetError};

/// The connected clients and subscriptions of a topic, from its statistics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TopicStats {
    pub(crate) producers: usize,
    pub(crate) consumers: usize,
    pub(crate) subscriptions: HashMap<String, SubscriptionStats>,
    /// Open transactions on the topic. Old brokers do not report them.
    pub(crate) open_transactions: Option<i64>,
    /// Whether a consumer has read or asked for messages since the topic was loaded, even if it has left.
    pub(crate) was_read: bool,
    /// Messages received since the topic was loaded.
    pub(crate) received: u64,
    /// The size of all ledgers, including the open one.
    pub(crate) bytes: Option<u64>,
}

/// The statistics of a subscription, from the broker's memory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SubscriptionStats {
    /// The connected consumers.
    pub consumers: Vec<ConnectedConsumer>,
    /// The replication flag, under the name that some versions use.
    replicated: bool,
    /// The replication flag, under the name that other versions use. Some send both.
    is_replicated: bool,
    /// Messages that wait for their delivery time.
    pub(crate) msg_delayed: u64,
    /// Time of the last delivery, in milliseconds since the Unix epoch. Loading the topic resets it to 0, so 0 means
    /// unknown.
    pub last_consumed_timestamp: i64,
    /// Time of the last acknowledgement, in the same form.
    pub last_acked_timestamp: i64,
    /// Time of the last request for messages, in the same form.
    pub last_consumed_flow_timestamp: i64,
}

impl SubscriptionStats {
    /// Whether the subscription is replicated to other clusters.
    pub fn replicated(&self) -> bool {
        self.replicated || self.is_replicated
    }
}

/// A subscription's cursor, from the broker's memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerCursor {
    /// Everything up to and including this is acknowledged.
    pub mark_delete: Position,
    /// The individually acknowledged ranges after the mark-delete position.
    pub holes: Vec<Hole>,
    /// The number of connected consumers and the time of the last activity.
    pub told: trimtab_events::SubscriptionStats,
}

/// Parses `12:3`.
fn parse_position(text: &str) -> Option<Position> {
    let (ledger, entry) = text.trim().split_once(':')?;
    Some(Position { ledger: ledger.parse().ok()?, entry: entry.parse().ok()? })
}

/// Parses `[(12:3..12:5],(13:-1..13:0]]`. Each range excludes its start. Some versions write U+2025 for the dots.
fn parse_ranges(text: &str) -> Option<Vec<Hole>> {
    let mut rest = text.trim().strip_prefix('[')?.strip_suffix(']')?.trim();
    let mut holes = Vec::new();
    while !rest.is_empty() {
        let (range, more) = rest.strip_prefix('(')?.split_once(']')?;
        let (after, last) = range.split_once("..").or_else(|| range.split_once('\u{2025}'))?;
        holes.push(Hole { after: parse_position(after)?, last: parse_position(last)? });
        rest = more.trim_start_matches([',', ' ']);
    }
    Some(holes)
}

/// A consumer in a topic's statistics.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ConnectedConsumer {
    /// The consumer's name.
    pub consumer_name: String,
    /// The consumer's network address.
    pub address: String,
    /// When the consumer connected, as the broker formats it.
    pub connected_since: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RawStats {
    ongoing_txn_count: Option<i64>,
    msg_out_counter: u64,
    msg_in_counter: u64,
    storage_size: Option<i64>,
    publishers: Vec<serde_json::Value>,
    subscriptions: HashMap<String, SubscriptionStats>,
}

/// An entry that is one chunk of a chunked message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Chunk {
    /// Identifies the message.
    pub(crate) uuid: String,
    /// The index of the chunk, from 0.
    pub(crate) id: u32,
    /// The number of chunks in the message.
    pub(crate) total: u32,
}

/// How a broker that has loaded a topic answers its trim.
pub(crate) enum TrimAnswer {
    Done,
    /// The answer names no cause. A broker declines all trims while its metadata store is slow or disconnected.
    Declined(TargetError),
}

impl Admin {
    /// Asks the owner to trim a topic.
    pub(crate) async fn trim(&self, name: &TopicName, permit: &Permit) -> Result<TrimAnswer> {
        let (path, what) = (format!("{}/trim", name.admin_path()), format!("trimming {}", name.subject()));
        let answer = Box::pin(self.call(Method::POST, &path, &what, Checked::change(permit))).await?;
        // The web server's text for an exception that the broker has not mapped to a response.
        if answer.status == StatusCode::INTERNAL_SERVER_ERROR && reason_of(&answer.body) == "Request failed." {
            let why = format!(
                "the broker answers {} without a cause; check its log and its connection to the metadata store, then \
                 plan again",
                answer.status
            );
            return Ok(TrimAnswer::Declined(TargetError::new(Class::Transient, what, why)));
        }
        self.check_status(&answer, &what).map(|()| TrimAnswer::Done)
    }

    /// Asks the owner to expire a subscription's messages. False if there is nothing to expire, or an expiry is
    /// running.
    pub(crate) async fn expire(
        &self,
        name: &TopicName,
        subscription: &str,
        ttl_s: i64,
        permit: &Permit,
    ) -> Result<bool> {
        let path = format!("{}/subscription/{}/expireMessages/{ttl_s}", name.admin_path(), percent(subscription));
        let what = format!("expiring messages of {subscription:?} on {} older than {ttl_s} s", name.subject());
        let answer = self.call(Method::POST, &path, &what, Checked::change(permit)).await?;
        if answer.status == StatusCode::CONFLICT {
            return Ok(false);
        }
        self.check_status(&answer, &what).map(|()| true)
    }

    /// Unloads a topic. The broker first loads an unloaded topic, so call this only right after an action loaded it.
    pub(crate) async fn unload(&self, name: &TopicName) -> Result<()> {
        let path = format!("{}/unload", name.admin_path());
        self.expect_success(Method::PUT, &path, &format!("unloading {}", name.subject()), Checked::No).await.map(|_| ())
    }

    /// Reads who is connected to a topic. This loads the topic, so call it only as part of an action.
    pub(crate) async fn topic_stats(&self, name: &TopicName, checked: Checked<'_>) -> Result<TopicStats> {
        let what = format!("reading the statistics of {}", name.subject());
        let answer = self.expect_success(Method::GET, &format!("{}/stats", name.admin_path()), &what, checked).await?;
        let raw: RawStats =
            serde_json::from_slice(&answer.body).map_err(|e| TargetError::new(Class::Transient, what, e))?;
        let consumers = raw.subscriptions.values().map(|subscription| subscription.consumers.len()).sum();
        // The broker counts a delivery after sending it, and loses that count if the consumer has closed by then.
        let has_asked = raw.subscriptions.values().any(|subscription| subscription.last_consumed_flow_timestamp > 0);
        Ok(TopicStats {
            producers: raw.publishers.len(),
            consumers,
            subscriptions: raw.subscriptions,
            open_transactions: raw.ongoing_txn_count,
            was_read: has_asked || raw.msg_out_counter > 0,
            received: raw.msg_in_counter,
            bytes: raw.storage_size.and_then(|bytes| bytes.try_into().ok()),
        })
    }

    /// Reads a topic's subscription cursors from the broker's memory, by decoded name. Loads the topic.
    ///
    /// # Errors
    /// If the broker does not answer or the answer is not understood.
    pub async fn read_cursors(&self, name: &TopicName) -> Result<HashMap<String, BrokerCursor>> {
        #[derive(Deserialize)]
        struct Raw {
            cursors: HashMap<String, RawCursor>,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct RawCursor {
            mark_delete_position: String,
            individually_deleted_messages: String,
        }
        let what = format!("reading the subscription positions of {}", name.subject());
        // Read the consumers first. One that connects later shows in the position, or makes the attach fail.
        let topic_stats = self.topic_stats(name, Checked::No).await?;
        let answer = self.get(&format!("{}/internalStats", name.admin_path()), &what).await?;
        let raw: Raw =
            serde_json::from_slice(&answer.body).map_err(|e| TargetError::new(Class::Transient, what.clone(), e))?;
        let malformed = |text: &str| TargetError::new(Class::Transient, what.clone(), format!("cannot parse {text:?}"));
        let mut cursors = HashMap::new();
        for (encoded, cursor) in raw.cursors {
            let plain = decode(&encoded).unwrap_or(encoded);
            let Some(stats) = topic_stats.subscriptions.get(&plain) else { continue };
            let at = &cursor.mark_delete_position;
            let mark_delete = parse_position(at).ok_or_else(|| malformed(at))?;
            let holes = parse_ranges(&cursor.individually_deleted_messages);
            let holes = holes.ok_or_else(|| malformed(&cursor.individually_deleted_messages))?;
            let times = [stats.last_consumed_timestamp, stats.last_acked_timestamp, stats.last_consumed_flow_timestamp];
            let activity = trimtab_events::SubscriptionStats {
                consumers: u32::try_from(stats.consumers.len()).unwrap_or(u32::MAX),
                active_ms: times.into_iter().max().unwrap_or(0).max(0),
            };
            cursors.insert(plain, BrokerCursor { mark_delete, holes, told: activity });
        }
        Ok(cursors)
    }

    /// Whether a cursor has acknowledgements that wait for a new cursor ledger. An unload would lose them. False if the
    /// topic has no such cursor.
    pub(crate) async fn is_switching_ledger(&self, name: &TopicName, subscription: &str) -> Result<bool> {
        let switching = self.switching_cursors(name).await?;
        Ok(switching.iter().any(|cursor| *cursor == encode(subscription) || cursor == subscription))
    }

    /// The cursors that wait for a new cursor ledger.
    pub(crate) async fn switching_cursors(&self, name: &TopicName) -> Result<Vec<String>> {
        #[derive(Deserialize)]
        struct Raw {
            #[serde(default)]
            cursors: HashMap<String, RawCursor>,
        }
        #[derive(Deserialize)]
        struct RawCursor {
            state: Option<String>,
        }
        let what = format!("reading the cursor states of {}", name.subject());
        let answer = self.get(&format!("{}/internalStats", name.admin_path()), &what).await?;
        let raw: Raw = serde_json::from_slice(&answer.body).map_err(|e| TargetError::new(Class::Transient, what, e))?;
        let switching =
            raw.cursors.into_iter().filter(|(_, cursor)| cursor.state.as_deref() == Some("SwitchingLedger"));
        Ok(switching.map(|(cursor, _)| cursor).collect())
    }

    /// Reads an entry's chunk headers, without its payload. `None` if the entry is a whole message or a batch.
    pub(crate) async fn read_chunk(&self, name: &TopicName, entry: Position) -> Result<Option<Chunk>> {
        let path = format!("{}/ledger/{}/entry/{}", name.admin_path(), entry.ledger, entry.entry);
        let what = format!("reading the headers of entry {entry} of {}", name.subject());
        let answer = self.expect_success(Method::HEAD, &path, &what, Checked::No).await?;
        let header = |name: &str| answer.headers.get(name).and_then(|value| value.to_str().ok());
        let number = |name: &str| header(name).map(str::parse::<u32>).transpose();
        let malformed =
            |e| TargetError::new(Class::Transient, what.clone(), format!("a chunk header is not a number: {e}"));
        let (id, total) = (
            number("x-pulsar-chunk-id").map_err(malformed)?,
            number("x-pulsar-num-chunks-from-msg").map_err(malformed)?,
        );
        Ok(match (header("x-pulsar-uuid"), id, total) {
            (Some(uuid), Some(id), Some(total)) if total > 1 => Some(Chunk { uuid: uuid.to_owned(), id, total }),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_positions_and_ranges_of_internal_stats() {
        let at = |ledger, entry| Position { ledger, entry };
        assert_eq!(parse_position("12:-1"), Some(at(12, -1)));
        assert_eq!(parse_position("12"), None);
        let two = [Hole { after: at(12, 3), last: at(12, 5) }, Hole { after: at(13, -1), last: at(13, 0) }];
        for text in ["[(12:3..12:5],(13:-1..13:0]]", "[(12:3\u{2025}12:5], (13:-1\u{2025}13:0]]"] {
            assert_eq!(parse_ranges(text).as_deref(), Some(&two[..]), "{text}");
        }
        assert_eq!(parse_ranges("[]"), Some(Vec::new()));
        for malformed in ["", "[", "[(12:3..12:5]", "[[12:3..12:5]]", "[(12:3]]", "[(a:3..12:5]]", "[x]"] {
            assert_eq!(parse_ranges(malformed), None, "{malformed}");
        }
    }
}
