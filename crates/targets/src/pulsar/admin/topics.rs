//! Admin API calls on a topic. Each of them loads the topic.

use std::collections::HashMap;

use reqwest::{Method, StatusCode};
use serde::Deserialize;
use trimtab_events::{Position, Told};

use super::Admin;
use crate::pulsar::metadata::Hole;
use crate::pulsar::names::{TopicName, decode, encode, percent};
use trimtab_target_api::{Class, Result, TargetError};

/// What a topic's statistics say of who is connected.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Connected {
    pub(crate) producers: usize,
    pub(crate) consumers: usize,
    pub(crate) subscriptions: HashMap<String, SubscriptionStats>,
    /// Transactions that are open on the topic. Not from old brokers.
    pub(crate) open_transactions: Option<i64>,
    /// Messages sent to consumers since the topic was loaded, including consumers that have left.
    pub(crate) delivered: u64,
}

/// A subscription, as its broker has it in memory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SubscriptionStats {
    /// Who is connected.
    #[serde(default)]
    pub consumers: Vec<ConnectedConsumer>,
    /// It is kept in step with other clusters, as some versions call it.
    #[serde(default)]
    replicated: bool,
    /// The same, as others call it. Some say both.
    #[serde(default)]
    is_replicated: bool,
    /// Messages that wait for their delivery time.
    #[serde(default)]
    pub(crate) msg_delayed: u64,
    /// When something was last delivered, milliseconds since 1970. 0 after the topic was loaded: not known, which is not never.
    #[serde(default)]
    pub last_consumed_timestamp: i64,
    /// When something was last acknowledged, likewise.
    #[serde(default)]
    pub last_acked_timestamp: i64,
    /// When a consumer last asked for messages, likewise.
    #[serde(default)]
    pub last_consumed_flow_timestamp: i64,
}

impl SubscriptionStats {
    /// It is kept in step with other clusters.
    pub fn replicated(&self) -> bool {
        self.replicated || self.is_replicated
    }
}

/// Where a subscription stands, as its broker has it in memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ToldCursor {
    /// Everything up to and including this is acknowledged.
    pub mark_delete: Position,
    /// What is acknowledged beyond it.
    pub holes: Vec<Hole>,
    /// Who uses it, and when somebody last did.
    pub told: Told,
}

/// `12:3`.
fn position(text: &str) -> Option<Position> {
    let (ledger, entry) = text.trim().split_once(':')?;
    Some(Position { ledger: ledger.parse().ok()?, entry: entry.parse().ok()? })
}

/// `[(12:3..12:5],(13:-1..13:0]]`, without the first and with the last of each run. Some versions write other dots.
fn runs(text: &str) -> Option<Vec<Hole>> {
    let mut rest = text.trim().strip_prefix('[')?.strip_suffix(']')?.trim();
    let mut holes = Vec::new();
    while !rest.is_empty() {
        let (run, more) = rest.strip_prefix('(')?.split_once(']')?;
        let (after, last) = run.split_once("..").or_else(|| run.split_once('\u{2025}'))?;
        holes.push(Hole { after: position(after)?, last: position(last)? });
        rest = more.trim_start_matches([',', ' ']);
    }
    Some(holes)
}

/// A consumer, as statistics show it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConnectedConsumer {
    /// Its name.
    #[serde(default)]
    pub consumer_name: String,
    /// Where it connects from.
    #[serde(default)]
    pub address: String,
    /// Since when.
    #[serde(default)]
    pub connected_since: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawStats {
    ongoing_txn_count: Option<i64>,
    #[serde(default)]
    msg_out_counter: u64,
    #[serde(default)]
    publishers: Vec<serde_json::Value>,
    #[serde(default)]
    subscriptions: HashMap<String, SubscriptionStats>,
}

/// What part of a message an entry is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Chunk {
    /// Of which message.
    pub(crate) uuid: String,
    /// The how manieth, from 0.
    pub(crate) id: u32,
    /// Of how many.
    pub(crate) of: u32,
}

impl Admin {
    /// Has the owner trim a topic. Loads it.
    pub(crate) async fn trim(&self, name: &TopicName) -> Result<()> {
        let path = format!("{}/trim", name.admin_path());
        self.checked(Method::POST, &path, format!("trimming {}", name.subject())).await.map(|_| ())
    }

    /// Has the owner expire messages of a subscription. False when there is nothing to expire, or an expiry is running.
    pub(crate) async fn expire(&self, name: &TopicName, subscription: &str, ttl_s: i64) -> Result<bool> {
        let path = format!("{}/subscription/{}/expireMessages/{ttl_s}", name.admin_path(), percent(subscription));
        let what = format!("expiring messages of {subscription:?} on {} older than {ttl_s} s", name.subject());
        let answer = self.call(Method::POST, &path, &what).await?;
        if answer.status == StatusCode::CONFLICT {
            return Ok(false);
        }
        self.judge(&answer, &what).map(|()| true)
    }

    /// Closes a topic. Loads it first when it is not loaded, so it is called only right after a visit.
    pub(crate) async fn unload(&self, name: &TopicName) -> Result<()> {
        let path = format!("{}/unload", name.admin_path());
        self.checked(Method::PUT, &path, format!("closing {}", name.subject())).await.map(|_| ())
    }

    /// Who is connected to a topic. Loads it when it is not loaded, so it is called only right after a visit.
    pub(crate) async fn connected(&self, name: &TopicName) -> Result<Connected> {
        let what = format!("reading the statistics of {}", name.subject());
        let answer = self.checked(Method::GET, &format!("{}/stats", name.admin_path()), what.clone()).await?;
        let raw: RawStats =
            serde_json::from_slice(&answer.body).map_err(|e| TargetError::new(Class::Transient, what, e))?;
        let consumers = raw.subscriptions.values().map(|subscription| subscription.consumers.len()).sum();
        Ok(Connected {
            producers: raw.publishers.len(),
            consumers,
            subscriptions: raw.subscriptions,
            open_transactions: raw.ongoing_txn_count,
            delivered: raw.msg_out_counter,
        })
    }

    /// Where the subscriptions of a topic stand in its broker's memory, by their plain names. Loads the topic when it is not loaded.
    ///
    /// # Errors
    /// When the broker does not answer or the answer is not understood.
    pub async fn standing(&self, name: &TopicName) -> Result<HashMap<String, ToldCursor>> {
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
        let what = format!("asking where the subscriptions of {} stand", name.subject());
        // First who is there: whoever connects after that shows in the position, or at the attach.
        let connected = self.connected(name).await?;
        let answer = self.checked(Method::GET, &format!("{}/internalStats", name.admin_path()), what.clone()).await?;
        let raw: Raw =
            serde_json::from_slice(&answer.body).map_err(|e| TargetError::new(Class::Transient, what.clone(), e))?;
        let odd = |text: &str| TargetError::new(Class::Transient, what.clone(), format!("{text:?} is not understood"));
        let mut told = HashMap::new();
        for (encoded, cursor) in raw.cursors {
            let plain = decode(&encoded).unwrap_or(encoded);
            let Some(stats) = connected.subscriptions.get(&plain) else { continue };
            let at = &cursor.mark_delete_position;
            let mark_delete = position(at).ok_or_else(|| odd(at))?;
            let holes = runs(&cursor.individually_deleted_messages);
            let holes = holes.ok_or_else(|| odd(&cursor.individually_deleted_messages))?;
            let times = [stats.last_consumed_timestamp, stats.last_acked_timestamp, stats.last_consumed_flow_timestamp];
            let told_of = Told {
                consumers: u32::try_from(stats.consumers.len()).unwrap_or(u32::MAX),
                active_ms: times.into_iter().max().unwrap_or(0).max(0),
            };
            told.insert(plain, ToldCursor { mark_delete, holes, told: told_of });
        }
        Ok(told)
    }

    /// Whether a cursor has acknowledgements that wait for a new cursor ledger: those are lost when the topic is closed before it is
    /// made. False when the topic has no such cursor. Loads the topic when it is not loaded.
    pub(crate) async fn cursor_switches(&self, name: &TopicName, subscription: &str) -> Result<bool> {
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
        let answer = self.checked(Method::GET, &format!("{}/internalStats", name.admin_path()), what.clone()).await?;
        let raw: Raw = serde_json::from_slice(&answer.body).map_err(|e| TargetError::new(Class::Transient, what, e))?;
        let switching =
            raw.cursors.into_iter().filter(|(_, cursor)| cursor.state.as_deref() == Some("SwitchingLedger"));
        Ok(switching.map(|(cursor, _)| cursor).collect())
    }

    /// What part of a message in chunks an entry is; none when it is a message, or several, by itself. Only its headers are asked
    /// for, not what is in it.
    pub(crate) async fn chunk(&self, name: &TopicName, entry: Position) -> Result<Option<Chunk>> {
        let path = format!("{}/ledger/{}/entry/{}", name.admin_path(), entry.ledger, entry.entry);
        let what = format!("looking at the entry {entry} of {}", name.subject());
        let answer = self.checked(Method::HEAD, &path, what.clone()).await?;
        let header = |name: &str| answer.headers.get(name).and_then(|value| value.to_str().ok());
        let number = |name: &str| header(name).map(str::parse::<u32>).transpose();
        let odd =
            |e| TargetError::new(Class::Transient, what.clone(), format!("its part of a message is not a number: {e}"));
        let (id, of) =
            (number("x-pulsar-chunk-id").map_err(odd)?, number("x-pulsar-num-chunks-from-msg").map_err(odd)?);
        Ok(match (header("x-pulsar-uuid"), id, of) {
            (Some(uuid), Some(id), Some(of)) if of > 1 => Some(Chunk { uuid: uuid.to_owned(), id, of }),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_brokers_write_of_a_cursor_is_understood() {
        let at = |ledger, entry| Position { ledger, entry };
        assert_eq!(position("12:-1"), Some(at(12, -1)));
        assert_eq!(position("12"), None);
        let two = [Hole { after: at(12, 3), last: at(12, 5) }, Hole { after: at(13, -1), last: at(13, 0) }];
        for text in ["[(12:3..12:5],(13:-1..13:0]]", "[(12:3\u{2025}12:5], (13:-1\u{2025}13:0]]"] {
            assert_eq!(runs(text).as_deref(), Some(&two[..]), "{text}");
        }
        assert_eq!(runs("[]"), Some(Vec::new()));
        for odd in ["", "[", "[(12:3..12:5]", "[[12:3..12:5]]", "[(12:3]]", "[(a:3..12:5]]", "[x]"] {
            assert_eq!(runs(odd), None, "{odd}");
        }
    }
}
