//! Finds the mirrors and sources of a stream in its account, and how far each has copied.
//!
//! The origin does not list them, so every stream of the account is read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use trimtab_events::{ImpliedReader, JetStreamStream};

use super::account::Account;
use super::api::{check_name, describe_request, parse_response};
use super::responses::{MessageResponse, ServerVersion};
use trimtab_target_api::{Class, RateLimiter, Result, TargetError};

/// How long a scan reuses the list of an account's streams. An action always reads it again.
const SCAN_CACHE: Duration = Duration::from_secs(30);
/// The origin sends a heartbeat every second. After this long without one, the reported lag is outdated.
const SILENT_NS: i64 = 5_000_000_000;
const LIST_ATTEMPTS: u32 = 10;

/// Whether the list of streams may come from the scan's cache.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Freshness {
    Scan,
    Now,
}

#[derive(Clone, Copy)]
enum Kind {
    Mirror,
    Source,
    Unread,
}

/// A stream that copies from the origin.
pub(super) struct StreamCopy {
    name: String,
    kind: Kind,
    /// The subjects that it copies; all if empty.
    pub(super) filters: Vec<String>,
    /// It needs no message up to this sequence of the origin.
    pub(super) copied: u64,
}

impl StreamCopy {
    fn unread(name: &str) -> StreamCopy {
        StreamCopy { name: name.to_owned(), kind: Kind::Unread, filters: Vec::new(), copied: 0 }
    }

    pub(super) fn reader(&self) -> ImpliedReader<'_> {
        match self.kind {
            Kind::Mirror => ImpliedReader::Mirror(&self.name),
            Kind::Source => ImpliedReader::Source(&self.name),
            Kind::Unread => ImpliedReader::UnreadStream(&self.name),
        }
    }

    /// Merges another source entry of the same stream.
    fn merged(mut self, other: StreamCopy) -> StreamCopy {
        self.copied = self.copied.min(other.copied);
        match self.filters.is_empty() || other.filters.is_empty() {
            true => self.filters.clear(),
            false => self.filters.extend(other.filters),
        }
        self
    }
}

/// The parts of `STREAM.INFO` that describe copying.
#[derive(Deserialize)]
struct Info {
    config: Config,
    state: State,
    mirror: Option<Link>,
    sources: Option<Vec<Link>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Config {
    name: String,
    mirror: Option<Link>,
    sources: Option<Vec<Link>>,
    discard: String,
    max_msgs: i64,
    max_bytes: i64,
    max_msgs_per_subject: i64,
    metadata: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
struct State {
    last_seq: u64,
}

/// A mirror or source, in a stream's configuration or state.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Link {
    name: String,
    external: Option<Value>,
    filter_subject: String,
    subject_transforms: Option<Vec<Transform>>,
    lag: u64,
    /// The last stored sequence of the origin. Sources report it from 2.15 on.
    seq: u64,
    /// Nanoseconds since the last contact with the origin, or -1.
    active: Option<i64>,
    error: Option<Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Transform {
    src: String,
}

/// `STREAM.LIST`
#[derive(Default, Deserialize)]
#[serde(default)]
struct Page {
    total: usize,
    limit: usize,
    streams: Option<Vec<Info>>,
    missing: Option<Vec<String>>,
}

impl Link {
    fn filters(&self) -> Vec<String> {
        let transforms = self.subject_transforms.iter().flatten().map(|transform| transform.src.clone());
        let own = Some(self.filter_subject.clone()).filter(|filter| !filter.is_empty());
        let all: Vec<String> = transforms.chain(own).collect();
        if all.iter().any(String::is_empty) { Vec::new() } else { all }
    }

    fn reports_no_lag(&self) -> bool {
        self.lag == 0 && self.error.is_none() && self.active.is_some_and(|ns| (0..SILENT_NS).contains(&ns))
    }
}

impl Config {
    fn links(&self) -> impl Iterator<Item = &Link> {
        self.mirror.iter().chain(self.sources.iter().flatten())
    }

    /// Whether the stream refuses messages when it is full. It then reports no lag with two messages still to copy.
    fn may_refuse_messages(&self) -> bool {
        self.discard == "new"
            && [self.max_msgs, self.max_bytes, self.max_msgs_per_subject].iter().any(|limit| *limit > 0)
    }

    fn reports_source_sequences(&self) -> bool {
        let version = self.metadata.as_ref().and_then(|labels| labels.get(ServerVersion::LABEL));
        version.and_then(|text| ServerVersion::parse(text)) >= Some(ServerVersion::SOURCE_SEQUENCES)
    }
}

/// Which streams of an account name which origin.
#[derive(Default)]
struct Topology {
    copies: BTreeMap<String, BTreeSet<String>>,
    unread: BTreeSet<String>,
}

impl Topology {
    fn add(&mut self, config: &Config) {
        // An external origin may be this account under another API prefix, so it counts too.
        for link in config.links().filter(|link| link.name != config.name) {
            self.copies.entry(link.name.clone()).or_default().insert(config.name.clone());
        }
    }
}

/// What an account remembers between lookups.
#[derive(Default)]
pub(super) struct CopyIndex {
    cached: Mutex<Option<(Instant, Arc<Topology>)>>,
    list_refused: AtomicBool,
}

impl CopyIndex {
    /// Makes the next scan read the account's streams again.
    pub(super) async fn invalidate(&self) {
        *self.cached.lock().await = None;
    }
}

/// The search for the copies of the stream `name`.
pub(super) struct CopySearch<'a> {
    pub(super) account: &'a Account,
    pub(super) limiter: &'a RateLimiter,
    pub(super) name: &'a str,
    /// It must have been read before the search, so that a copy without lag has all of it.
    pub(super) origin: &'a JetStreamStream,
}

impl CopySearch<'_> {
    pub(super) async fn copies(&self, freshness: Freshness) -> Result<Vec<StreamCopy>> {
        let topology = self.topology(freshness).await?;
        let unread = topology.unread.iter().filter(|other| *other != self.name);
        let mut copies: Vec<StreamCopy> = unread.map(|other| StreamCopy::unread(other)).collect();
        for other in topology.copies.get(self.name).into_iter().flatten() {
            match self.copy_info(other).await {
                Ok(info) => copies.extend(self.position(&info).await),
                Err(e) if e.class == Class::Gone => {}
                Err(_) => copies.push(StreamCopy::unread(other)),
            }
        }
        Ok(copies)
    }

    async fn copy_info(&self, stream: &str) -> Result<Info> {
        let tail = format!("STREAM.INFO.{}", check_name(stream)?);
        parse_response(&tail, &self.account.read(self.limiter, &tail, &Value::Null).await?)
    }

    /// How far one stream has copied the origin, over all its links to it.
    async fn position(&self, info: &Info) -> Option<StreamCopy> {
        let config = &info.config;
        let kind = if config.mirror.is_some() { Kind::Mirror } else { Kind::Source };
        let copy = |filters, copied| StreamCopy { name: config.name.clone(), kind, filters, copied };
        let links: Vec<&Link> =
            info.mirror.iter().chain(info.sources.iter().flatten()).filter(|link| link.name == self.name).collect();
        if links.len() < config.links().filter(|link| link.name == self.name).count() {
            // The server has not started all of its links yet.
            return Some(copy(Vec::new(), 0));
        }
        let mut copies = Vec::new();
        for link in links {
            let stored = match kind {
                Kind::Mirror => Some(info.state.last_seq),
                _ => config.reports_source_sequences().then_some(link.seq),
            };
            let filters = link.filters();
            let copied = match stored {
                Some(stored) if stored >= self.origin.last => self.position_past_origin(link, stored).await,
                Some(stored) if !filters.is_empty() => self.before_next_match(&filters, stored).await,
                Some(stored) => stored,
                None if link.reports_no_lag() && !config.may_refuse_messages() => self.origin.last,
                None => 0,
            };
            copies.push(copy(filters, copied));
        }
        let (lagging, current): (Vec<_>, Vec<_>) = copies.into_iter().partition(|copy| copy.copied < self.origin.last);
        if lagging.is_empty() { current } else { lagging }.into_iter().reduce(StreamCopy::merged)
    }

    /// The position of a copy at or past the origin's end. It is ahead if messages arrived since the origin was read.
    /// If it is still ahead of a local origin, the origin was recreated and the position says nothing.
    async fn position_past_origin(&self, link: &Link, stored: u64) -> u64 {
        let plausible = stored == self.origin.last
            || link.external.is_some()
            || self.copy_info(self.name).await.is_ok_and(|now| stored <= now.state.last_seq);
        if plausible { self.origin.last } else { 0 }
    }

    /// The sequence before the first message after `stored` that matches a filter.
    async fn before_next_match(&self, filters: &[String], stored: u64) -> u64 {
        let tail = format!("STREAM.MSG.GET.{}", self.name);
        let mut copied = self.origin.last;
        for filter in filters {
            let next =
                self.account.read(self.limiter, &tail, &json!({ "seq": stored + 1, "next_by_subj": filter })).await;
            match next.and_then(|response| parse_response::<MessageResponse>(&tail, &response)) {
                Ok(found) => copied = copied.min(found.message.seq.saturating_sub(1)),
                Err(e) if e.class == Class::Gone => {}
                // Without the permission to read messages, the copy needs everything after its position.
                Err(_) => return stored,
            }
        }
        copied
    }

    async fn topology(&self, freshness: Freshness) -> Result<Arc<Topology>> {
        if freshness == Freshness::Now {
            return self.read_topology().await.map(Arc::new);
        }
        let mut cached = self.account.copy_index.cached.lock().await;
        if let Some((_, topology)) = cached.as_ref().filter(|(at, _)| at.elapsed() < SCAN_CACHE) {
            return Ok(topology.clone());
        }
        let topology = Arc::new(self.read_topology().await?);
        *cached = Some((Instant::now(), topology.clone()));
        Ok(topology)
    }

    async fn read_topology(&self) -> Result<Topology> {
        let refused = &self.account.copy_index.list_refused;
        if !refused.load(Ordering::Relaxed) {
            match self.list_topology().await {
                Err(e) if e.class == Class::Refused => refused.store(true, Ordering::Relaxed),
                other => return other,
            }
        }
        // STREAM.LIST is an optional permission. Without it, each stream is read separately.
        let mut topology = Topology::default();
        for name in self.account.streams(self.limiter).await? {
            match self.copy_info(&name).await {
                Ok(info) => topology.add(&info.config),
                Err(e) if e.class == Class::Gone => {}
                Err(_) => drop(topology.unread.insert(name)),
            }
        }
        Ok(topology)
    }

    /// Reads `STREAM.LIST`. Pages overlap by one stream, so a deletion that shifts them is noticed and hides no stream.
    async fn list_topology(&self) -> Result<Topology> {
        const TAIL: &str = "STREAM.LIST";
        'attempt: for _ in 0..LIST_ATTEMPTS {
            let (mut topology, mut offset, mut last) = (Topology::default(), 0, None::<String>);
            loop {
                let page: Page =
                    parse_response(TAIL, &self.account.read(self.limiter, TAIL, &json!({ "offset": offset })).await?)?;
                let (streams, missing) = (page.streams.unwrap_or_default(), page.missing.unwrap_or_default());
                let names = || streams.iter().map(|info| &info.config.name).chain(&missing);
                if last.is_some() && names().min().is_none_or(|first| Some(first) > last.as_ref()) {
                    continue 'attempt;
                }
                last = names().max().cloned();
                streams.iter().for_each(|info| topology.add(&info.config));
                topology.unread.extend(missing);
                let limit = page.limit.max(2);
                if offset + limit >= page.total {
                    return Ok(topology);
                }
                offset += limit - 1;
            }
        }
        let why = "the list of streams kept changing; the next scan tries again";
        Err(TargetError::new(Class::Transient, describe_request(TAIL), why))
    }
}
