//! Reads the streams and consumers of one NATS account.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::stream::{self, StreamExt};
use serde_json::{Value, json};
use trimtab_events::names::Alias;
use trimtab_events::{Aged, Evidence, JetStreamConsumer, JetStreamStream, Subscriber};

use super::api::{
    Api, Connector, DEFAULT_TIMEOUT, NatsConnection, RequestTimeout, check_name, describe_request, parse_response,
};
use super::copies::{CopyIndex, CopySearch, Freshness};
use super::readers::{self, Consumer};
use super::responses::{self, Ages, ConsumerInfo, ListPage, MessageResponse, NamesPage, StreamDetails, StreamInfo};
use trimtab_target_api::{Class, RateLimiter, Result, TargetError};

/// How long a failed read is retried. A leader election takes a few seconds.
const RETRY_TIMEOUT: Duration = Duration::from_secs(12);
/// The most restarts of a paged list that changes while it is read.
const MAX_LIST_RESTARTS: u32 = 100;
/// The most pages requested concurrently.
const PAGE_WINDOW: usize = 4;

/// A NATS account and its streams.
#[derive(Clone)]
pub struct Account {
    name: String,
    /// The name in the account JWT, if the server identifies the account by its public key.
    display_name: Option<String>,
    prefix: Arc<str>,
    connection: NatsConnection,
    connector: Connector,
    pub(super) copy_index: Arc<CopyIndex>,
    timeout: RequestTimeout,
}

/// A reader of a stream: its generic subscriber record and its JetStream state.
pub(super) type Reader = (Subscriber, Evidence<JetStreamConsumer>);

impl Account {
    /// Opens an account. Reads use `connection`, and each action gets its own connection from `connector`. Without
    /// `name`, the server is asked for it. `domain` selects a JetStream domain other than the server's own.
    ///
    /// # Errors
    /// If no name is given and the server does not report one.
    pub async fn open(
        connection: NatsConnection,
        connector: Connector,
        name: Option<String>,
        domain: Option<&str>,
    ) -> Result<Account> {
        Account::open_with(connection, connector, name, domain, DEFAULT_TIMEOUT).await
    }

    pub(super) async fn open_with(
        connection: NatsConnection,
        connector: Connector,
        name: Option<String>,
        domain: Option<&str>,
        timeout: RequestTimeout,
    ) -> Result<Account> {
        let prefix = domain.map_or("$JS.API".to_owned(), |domain| format!("$JS.{domain}.API")).into();
        let (display_name, copy_index) = (None, Arc::default());
        let (is_named, name) = (name.is_some(), name.unwrap_or_default());
        let account = Account { name, display_name, prefix, connection, connector, copy_index, timeout };
        if is_named {
            return Ok(account);
        }
        let what = "requesting the account name from NATS";
        let info = account.api().send("$SYS.REQ.USER.INFO", &Value::Null).await.map_err(|e| {
            let why = format!("{}; set the account's name in jetstream.accounts", e.why);
            TargetError::new(e.class, what, why)
        })?;
        let info: Value = serde_json::from_slice(&info).map_err(|e| TargetError::new(Class::Invalid, what, e))?;
        let name = info["data"]["account"].as_str().filter(|name| !name.is_empty());
        let name = name.ok_or_else(|| TargetError::new(Class::Invalid, what, "the response has no account name"))?;
        let display_name = info["data"]["account_name"].as_str().filter(|other| *other != name).map(str::to_owned);
        Ok(Account { name: name.to_owned(), display_name, ..account })
    }

    /// The account name.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn alias(&self) -> Option<Alias> {
        Some(Alias { canonical: self.name.clone(), name: self.display_name.clone()? })
    }

    /// Whether the shared connection is up.
    pub(super) fn connected(&self) -> bool {
        self.connection.client.connection_state() == async_nats::connection::State::Connected
    }

    /// The cluster or domain name, for display and identity.
    pub(super) fn cluster(&self) -> String {
        let info = self.connection.client.server_info();
        info.cluster.or(info.domain).filter(|name| !name.is_empty()).unwrap_or_else(|| "single server".to_owned())
    }

    /// The JetStream API over the shared connection.
    pub(super) fn api(&self) -> Api<'_> {
        Api { connection: &self.connection, prefix: &self.prefix, timeout: self.timeout }
    }

    /// Opens a connection for one action.
    pub(super) async fn connect(&self) -> Result<NatsConnection> {
        (self.connector)().await.map_err(|e| TargetError::new(Class::Transient, "connecting to NATS for an action", e))
    }

    /// Sends a read request, and retries transient errors.
    pub(super) async fn read(&self, limiter: &RateLimiter, tail: &str, body: &Value) -> Result<Bytes> {
        let started = Instant::now();
        let mut wait = Duration::from_millis(50);
        loop {
            limiter.acquire().await;
            match self.api().request(tail, body).await {
                Err(e) if e.class == Class::Transient && started.elapsed() < RETRY_TIMEOUT => {
                    tokio::time::sleep(wait).await;
                    wait = (wait * 2).min(Duration::from_secs(1));
                }
                other => return other,
            }
        }
    }

    /// The names of all streams, sorted.
    pub(super) async fn streams(&self, limiter: &RateLimiter) -> Result<Vec<String>> {
        let mut names = std::collections::BTreeSet::new();
        let mut offset = 0;
        loop {
            let response = self.read(limiter, "STREAM.NAMES", &json!({ "offset": offset })).await?;
            let page: NamesPage = parse_response("STREAM.NAMES", &response)?;
            let streams = page.streams.unwrap_or_default();
            let count = streams.len();
            names.extend(streams);
            offset += count;
            if count == 0 || offset >= page.total {
                return Ok(names.into_iter().collect());
            }
        }
    }

    /// Reads a stream and all its readers. Returns `None` if the stream does not exist. The stream is read first, so a
    /// reader that has passed its end has passed all of it.
    ///
    /// With `age_s`, also finds the first message that is younger than that age.
    pub(super) async fn stream(
        &self,
        limiter: &RateLimiter,
        stream: &str,
        age_s: Option<i64>,
        freshness: Freshness,
    ) -> Result<Option<(StreamDetails, Vec<Reader>)>> {
        let Some(mut details) = self.stream_info(limiter, stream).await? else { return Ok(None) };
        if let (Some(age_s), Some(ages)) = (age_s, &details.ages) {
            details.stream.aged = self.aged(limiter, stream, &details, age_s, ages).await?;
        }
        match self.readers(limiter, stream, &details, age_s.is_some(), freshness).await {
            Ok(readers) => Ok(Some((details, readers))),
            Err(e) if e.class == Class::Gone => Ok(None),
            Err(e) => Err(e),
        }
    }

    /// Lists everything that needs a message of a stream. Mirrors and sources are included for a `purge`, and where
    /// another action could overtake them.
    pub(super) async fn readers(
        &self,
        limiter: &RateLimiter,
        name: &str,
        details: &StreamDetails,
        purge: bool,
        freshness: Freshness,
    ) -> Result<Vec<Reader>> {
        let (stream, consumers) = (&details.stream, self.consumers(limiter, name).await?);
        let at_risk = readers::is_reclaimable(stream) && stream.messages > 0;
        let copies = match at_risk && (purge || readers::may_overtake_copies(stream, &consumers)) {
            true => CopySearch { account: self, limiter, name, origin: stream }.copies(freshness).await?,
            false => Vec::new(),
        };
        Ok(readers::list(details, consumers, copies))
    }

    /// Reads a stream without its readers.
    pub(super) async fn stream_info(&self, limiter: &RateLimiter, stream: &str) -> Result<Option<StreamDetails>> {
        let tail = format!("STREAM.INFO.{}", check_name(stream)?);
        match self.read(limiter, &tail, &Value::Null).await {
            Ok(response) => self.parse_stream_info(&tail, &response).map(Some),
            Err(e) if e.class == Class::Gone => Ok(None),
            Err(e) => Err(e),
        }
    }

    pub(super) fn parse_stream_info(&self, tail: &str, response: &[u8]) -> Result<StreamDetails> {
        let max_payload = u64::try_from(self.connection.client.server_info().max_payload).unwrap_or(u64::MAX / 2);
        parse_stream_info(tail, response, max_payload)
    }

    /// Finds the first message younger than `age_s` by the server's clock. Returns `None` if that cannot be determined.
    async fn aged(
        &self,
        limiter: &RateLimiter,
        stream: &str,
        details: &StreamDetails,
        age_s: i64,
        ages: &Ages,
    ) -> Result<Option<Aged>> {
        let info = &details.stream;
        let at = |first_younger: u64| Some(Aged { age_s, first_younger });
        let Some(since_ns) = age_s.checked_mul(1_000_000_000).and_then(|age| ages.read_ns.checked_sub(age)) else {
            return Ok(at(info.first));
        };
        if ages.first_ns >= since_ns {
            return Ok(at(info.first));
        }
        if ages.last_ns < since_ns {
            return Ok(at(info.last + 1));
        }
        if details.is_old_server() {
            // Servers before 2.11 cannot look up a message by time.
            return Ok(None);
        }
        let tail = format!("STREAM.MSG.GET.{}", check_name(stream)?);
        let Some(since) = responses::timestamp(since_ns) else { return Ok(None) };
        match self.read(limiter, &tail, &json!({ "start_time": since })).await {
            Ok(response) => Ok(at(parse_response::<MessageResponse>(&tail, &response)?.message.seq)),
            // The message was removed during the lookup.
            Err(e) if e.class == Class::Gone => Ok(None),
            Err(e) => Err(e),
        }
    }

    /// Lists all consumers of a stream, sorted by name.
    ///
    /// Pages are addressed by offset, which shifts when consumers are created or deleted. Each page must therefore
    /// overlap the previous one, or the listing resumes at an earlier offset. Results are merged by name, so no
    /// consumer is missed or counted twice.
    pub(super) async fn consumers(&self, limiter: &RateLimiter, stream: &str) -> Result<Vec<Consumer>> {
        let tail = format!("CONSUMER.LIST.{}", check_name(stream)?);
        let read = async |offset: usize| {
            let response = self.read(limiter, &tail, &json!({ "offset": offset })).await?;
            let page: ListPage<'_> = parse_response(&tail, &response)?;
            Ok::<_, TargetError>((offset, page.total, page.limit.max(2), parse_consumer_page(&tail, page)?))
        };
        let mut all: BTreeMap<String, Consumer> = BTreeMap::new();
        let mut last: Option<String> = None;
        let (mut next, mut restarts) = (0_usize, 0);
        let (mut end, mut stride) = (1, 1);
        while next < end {
            // The server builds the next pages while this one is parsed.
            let mut pages = stream::iter((next..end).step_by(stride)).map(&read).buffered(PAGE_WINDOW);
            while let Some(page) = pages.next().await {
                let (offset, total, limit, listed) = page?;
                let first = listed.first().map(Consumer::name);
                if offset > 0 && total > 0 && first.is_none_or(|first| last.as_deref().is_some_and(|last| first > last))
                {
                    restarts += 1;
                    if restarts > MAX_LIST_RESTARTS {
                        let why = "the list of consumers kept changing; the next scan tries again";
                        return Err(TargetError::new(Class::Transient, describe_request(&tail), why));
                    }
                    next = offset.saturating_sub(limit / 4 + 1);
                    break;
                }
                last = listed.last().map(|consumer| consumer.name().to_owned()).max(last);
                all.extend(listed.into_iter().map(|listed| (listed.name().to_owned(), listed)));
                // The last entry of a page is the first one of the next.
                (stride, end) = (limit - 1, total.saturating_sub(1));
                next = if offset + limit >= total { end } else { offset + stride };
                if offset == 0 {
                    break;
                }
            }
        }
        Ok(all.into_values().collect())
    }
}

/// Parses a `STREAM.INFO` response and a `CONSUMER.LIST` response that has all consumers on one page.
///
/// # Errors
/// If either response is invalid.
pub(super) fn parse_responses(stream: &[u8], consumers: &[u8]) -> Result<(JetStreamStream, Vec<Reader>)> {
    let details = parse_stream_info("STREAM.INFO", stream, 1 << 20)?.or_current_server();
    let consumers = parse_consumer_page("CONSUMER.LIST", parse_response("CONSUMER.LIST", consumers)?)?;
    let readers = readers::list(&details, consumers, Vec::new());
    Ok((details.stream, readers))
}

fn parse_stream_info(tail: &str, response: &[u8], max_payload: u64) -> Result<StreamDetails> {
    parse_response::<StreamInfo>(tail, response)?
        .read(max_payload)
        .map_err(|why| TargetError::new(Class::Invalid, describe_request(tail), why))
}

/// The consumers of one page, sorted by name. Those whose details are missing or invalid have an unknown state.
fn parse_consumer_page(tail: &str, page: ListPage<'_>) -> Result<Vec<Consumer>> {
    let mut listed: Vec<Consumer> = Vec::new();
    for one in page.consumers.unwrap_or_default() {
        listed.push(match serde_json::from_str::<ConsumerInfo>(one.get()) {
            Ok(info) if info.name.is_empty() => continue,
            Ok(info) => info.read().unwrap_or_else(|e| Consumer::unknown(&info.name, e.to_string())),
            Err(e) => Consumer::unknown(&consumer_name(tail, one.get())?, e.to_string()),
        });
    }
    let missing = page.missing.unwrap_or_default();
    listed.extend(missing.iter().map(|name| Consumer::unknown(name, "none of the consumer's servers responded")));
    listed.sort_by(|one, other| one.name().cmp(other.name()));
    Ok(listed)
}

/// Extracts the name from a consumer entry that cannot be parsed otherwise.
fn consumer_name(tail: &str, text: &str) -> Result<String> {
    let value: Value =
        serde_json::from_str(text).map_err(|e| TargetError::new(Class::Invalid, describe_request(tail), e))?;
    let name = value["name"].as_str().filter(|name| !name.is_empty());
    let unnamed = || TargetError::new(Class::Invalid, describe_request(tail), "a consumer in the list has no name");
    name.map(str::to_owned).ok_or_else(unnamed)
}
