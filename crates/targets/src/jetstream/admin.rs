//! The JetStream requests of one action. They are never retried and use a dedicated connection that is abandoned when
//! it is lost, so no request can reach the server at a later time.

use async_nats::Subscriber;
use bytes::Bytes;
use futures::future::FutureExt;
use futures::stream::StreamExt;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tokio::time::Instant;
use trimtab_events::JetStreamStream;

use super::account::{Account, Reader};
use super::api::{Api, Checks, NatsConnection, check_name, parse_response};
use super::copies::Freshness;
use super::names::StreamName;
use super::responses::{self, ConsumerInfo, StreamDetails};
use crate::outgoing::{Checked, Condition};
use trimtab_target_api::internal::ServerTime;
use trimtab_target_api::{Class, Permit, RateLimiter, Result, TargetError};

/// Administers one stream and its consumers over a dedicated connection.
pub(super) struct ConsumerAdmin<'a> {
    pub(super) account: &'a Account,
    pub(super) limiter: &'a RateLimiter,
    pub(super) stream: &'a str,
    connection: NatsConnection,
    pub(super) permit: &'a Permit,
    /// From the latest state of the stream or a consumer.
    server_time: Mutex<Option<ServerTime>>,
}

/// Subscriptions to a consumer's pull requests and acknowledgements. They detect pulls that are too short to appear in
/// the consumer's state. A lack of traffic proves nothing: none arrives without the subscribe permission, or from other
/// accounts.
pub(super) struct ClientTraffic {
    pulls: Vec<Subscriber>,
    acks: Vec<Subscriber>,
}

impl ClientTraffic {
    /// Describes the client traffic since the last call, if there was any.
    pub(super) fn take_activity(&mut self) -> Option<&'static str> {
        let drain = |from: &mut Vec<Subscriber>| {
            from.iter_mut().map(|one| std::iter::from_fn(|| one.next().now_or_never().flatten()).count()).sum::<usize>()
                > 0
        };
        let (pulled, acknowledged) = (drain(&mut self.pulls), drain(&mut self.acks));
        if pulled { Some("requested messages") } else { acknowledged.then_some("acknowledged messages") }
    }
}

/// `CONSUMER.PAUSE`
#[derive(Deserialize)]
struct PauseResponse {
    #[serde(default)]
    paused: bool,
}

impl<'a> ConsumerAdmin<'a> {
    pub(super) async fn open(
        account: &'a Account,
        limiter: &'a RateLimiter,
        name: &'a StreamName,
        permit: &'a Permit,
    ) -> Result<ConsumerAdmin<'a>> {
        let connection = account.connect().await?;
        let stream = check_name(&name.stream)?;
        Ok(ConsumerAdmin { account, limiter, stream, connection, permit, server_time: Mutex::default() })
    }

    fn api(&self) -> Api<'_> {
        Api { connection: &self.connection, ..self.account.api() }
    }

    /// `reported_ms` is 0 if the server did not report its time.
    fn note_time(&self, reported_ms: i64, requested: Instant) {
        let time = (reported_ms > 0).then(|| ServerTime::new(reported_ms, requested));
        *self.server_time.lock() = time;
    }

    async fn send(
        &self,
        checked: Checked<'_>,
        tail: &str,
        body: &Value,
        condition: Option<Condition<'_>>,
    ) -> Result<Bytes> {
        let server_time = *self.server_time.lock();
        let condition = condition.map(|condition| condition as Condition<'_>);
        Box::pin(self.api().request_checked(tail, body, Checks { checked, server_time, condition })).await
    }

    async fn change(&self, tail: &str, body: &Value, condition: Option<Condition<'_>>) -> Result<()> {
        self.send(Checked::change(self.permit), tail, body, condition).await.map(drop)
    }

    fn tail(&self, what: &str, consumer: &str) -> Result<String> {
        Ok(format!("{what}.{}.{}", self.stream, check_name(consumer)?))
    }

    /// Subscribes to every form of a consumer's pull and acknowledgement subjects.
    pub(super) async fn watch_clients(&self, consumer: &str) -> Result<ClientTraffic> {
        let one = format!("{}.{}", self.stream, check_name(consumer)?);
        let subscribe = async |subjects: [String; 2]| {
            let mut subscriptions = Vec::new();
            for subject in subjects {
                let what = format!("subscribing to {subject}");
                let subscriber = self.connection.client.subscribe(subject).await;
                subscriptions.push(subscriber.map_err(|e| TargetError::new(Class::Transient, what, e))?);
            }
            Ok::<_, TargetError>(subscriptions)
        };
        // With and without the JetStream domain.
        let pulls = ["$JS.API", "$JS.*.API"].map(|api| format!("{api}.CONSUMER.MSG.NEXT.{one}"));
        // The original format, and the one with domain and account before the stream.
        let acks = ["$JS.ACK", "$JS.ACK.*.*"].map(|ack| format!("{ack}.{one}.>"));
        Ok(ClientTraffic { pulls: subscribe(pulls).await?, acks: subscribe(acks).await? })
    }

    /// Reads a consumer's current state. Returns `None` if it does not exist.
    pub(super) async fn info(&self, consumer: &str) -> Result<Option<ConsumerInfo>> {
        let requested = Instant::now();
        match self.api().request_json::<ConsumerInfo>(&self.tail("CONSUMER.INFO", consumer)?, &Value::Null).await {
            Ok(info) => {
                self.note_time(info.read_ns().unwrap_or(0) / 1_000_000, requested);
                Ok(Some(info))
            }
            Err(e) if e.class == Class::Gone => Ok(None),
            Err(e) => Err(e),
        }
    }

    async fn read_stream(&self) -> Result<StreamDetails> {
        let tail = format!("STREAM.INFO.{}", self.stream);
        let requested = Instant::now();
        let details = self.account.parse_stream_info(&tail, &self.api().request(&tail, &Value::Null).await?)?;
        self.note_time(details.stream.read_ms, requested);
        Ok(details)
    }

    /// Reads the stream's current state.
    pub(super) async fn stream_info(&self) -> Result<JetStreamStream> {
        Ok(self.read_stream().await?.stream)
    }

    /// Reads the stream and all readers whose messages a purge must keep.
    pub(super) async fn readers(&self) -> Result<(JetStreamStream, Vec<Reader>)> {
        self.limiter.acquire().await;
        let details = self.read_stream().await?;
        let readers = self.account.readers(self.limiter, self.stream, &details, true, Freshness::Now).await?;
        Ok((details.stream, readers))
    }

    /// Pauses a consumer until a time on the server's clock, in nanoseconds since the Unix epoch.
    pub(super) async fn pause(&self, consumer: &str, until_ns: i64) -> Result<()> {
        let tail = self.tail("CONSUMER.PAUSE", consumer)?;
        let error = |class, why| TargetError::new(class, format!("pausing {consumer}"), why);
        let until =
            responses::timestamp(until_ns).ok_or_else(|| error(Class::Bug, "the end of the pause is out of range"))?;
        let response = self.send(Checked::prepare(self.permit), &tail, &json!({ "pause_until": until }), None).await?;
        let response: PauseResponse = parse_response(&tail, &response)?;
        let late = "the server did not pause the consumer, because the end of the pause has already passed";
        if response.paused { Ok(()) } else { Err(error(Class::Transient, late)) }
    }

    /// Lifts the pause that ends at `until_ns`. Any other pause is an operator's and is kept.
    pub(super) async fn resume(&self, consumer: &str, until_ns: i64) -> Result<()> {
        let Some(info) = self.info(consumer).await? else { return Ok(()) };
        if info.pause_until() != Some(until_ns) {
            return Ok(());
        }
        self.api().request(&self.tail("CONSUMER.PAUSE", consumer)?, &json!({})).await.map(drop)
    }

    /// Resets a consumer so that delivery continues at sequence `next` or later. The server does not check for clients.
    pub(super) async fn reset(&self, consumer: &str, next: u64, condition: Option<Condition<'_>>) -> Result<()> {
        self.change(&self.tail("CONSUMER.RESET", consumer)?, &json!({ "seq": next }), condition).await
    }

    /// Deletes a consumer. The server does not check for clients.
    pub(super) async fn delete(&self, consumer: &str, condition: Option<Condition<'_>>) -> Result<()> {
        self.change(&self.tail("CONSUMER.DELETE", consumer)?, &Value::Null, condition).await
    }

    /// Removes the messages before this sequence for all readers: those that match the filter, or all of them.
    pub(super) async fn purge(
        &self,
        before: u64,
        filter: Option<&str>,
        condition: Option<Condition<'_>>,
    ) -> Result<()> {
        if before < 2 {
            // The server takes sequence 0 or 1 as no limit.
            return Ok(());
        }
        let body = filter.map_or_else(|| json!({ "seq": before }), |filter| json!({ "seq": before, "filter": filter }));
        self.change(&format!("STREAM.PURGE.{}", self.stream), &body, condition).await
    }

    /// Creates a consumer that does not exist yet.
    pub(super) async fn create(&self, consumer: &str, config: &Map<String, Value>) -> Result<()> {
        let body = json!({ "stream_name": self.stream, "config": config, "action": "create" });
        self.change(&self.tail("CONSUMER.CREATE", consumer)?, &body, None).await
    }
}
