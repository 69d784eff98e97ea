//! The inventory of streams and their consumers. Each stream is a shard, so a scan resumes after the last finished one.

use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use trimtab_events::internal::byte_causes::StoredPart;
use trimtab_events::names::Alias;
use trimtab_events::{Candidate, JetStreamStream, Log, Scope, SubscriberCandidate, split_subscriber};

use super::account::{Account, Reader};
use super::causes::Diagnosis;
use super::copies::Freshness;
use super::fingerprint;
use super::names::StreamName;
use super::responses::StreamLayout;
use super::scope::ScopeFilter;
use crate::text::counted;
use crate::{Inventory, Item, ReadsOf, Shard};
use trimtab_target_api::filter::FilterMatches;
use trimtab_target_api::{Class, Finding, RateLimiter, Result, TargetError};

/// Maps a stream's canonical name to the age in seconds at which its messages may be removed, if a rule sets one.
pub type MaxAgeLookup = Arc<dyn Fn(&str) -> Option<i64> + Send + Sync>;

/// The streams of one or more accounts.
pub struct JetStreamInventory {
    matches: FilterMatches,
    accounts: Vec<Account>,
    pub(super) limiter: Arc<RateLimiter>,
    max_age: MaxAgeLookup,
    /// Saves a plan a second request for the stream that it has just read.
    last_read: Mutex<Option<(StreamName, StreamLayout)>>,
}

impl JetStreamInventory {
    /// Creates an inventory. Each request counts as one operation against the rate limiter.
    ///
    /// # Errors
    /// If there is no account, or two accounts have the same name.
    pub fn new(mut accounts: Vec<Account>, limiter: Arc<RateLimiter>) -> Result<JetStreamInventory> {
        accounts.sort_by(|one, other| one.name().cmp(other.name()));
        let invalid = |why: String| Err(TargetError::new(Class::Invalid, "reading the list of accounts", why));
        if accounts.is_empty() {
            return invalid("no account is configured".to_owned());
        }
        match accounts.windows(2).find(|two| two[0].name() == two[1].name()) {
            Some(two) => invalid(format!(
                "two accounts are named {:?}; give them distinct names in jetstream.accounts",
                two[0].name()
            )),
            None => Ok(JetStreamInventory {
                accounts,
                limiter,
                max_age: Arc::new(|_| None),
                last_read: Mutex::default(),
                matches: FilterMatches::default(),
            }),
        }
    }

    /// Makes scans find the age limit's position in each stream, which reads up to one message per stream.
    pub fn with_ages(self, max_age: MaxAgeLookup) -> JetStreamInventory {
        JetStreamInventory { max_age, ..self }
    }

    pub(super) fn account(&self, name: &str) -> Result<&Account> {
        self.accounts.iter().find(|account| account.name() == name).ok_or_else(|| {
            let why = "the account is not in the configuration";
            TargetError::new(Class::Invalid, format!("looking up account {name:?}"), why)
        })
    }

    async fn read(&self, name: &StreamName, freshness: Freshness) -> Result<Option<SubscriberCandidate>> {
        let age_s = (self.max_age)(&name.subject());
        let read = self.account(&name.account)?.stream(&self.limiter, &name.stream, age_s, freshness).await?;
        let Some((details, consumers)) = read else { return Ok(None) };
        *self.last_read.lock() = Some((name.clone(), details.layout));
        Ok(Some(candidate(name, details.stream, consumers)))
    }
}

/// Builds a candidate from a `STREAM.INFO` response and a `CONSUMER.LIST` response that has all consumers on one page.
/// It needs no server, and is meant for tests and fuzzing.
///
/// # Errors
/// If either response is invalid.
pub fn parse_stream_responses(name: &StreamName, stream: &[u8], consumers: &[u8]) -> Result<SubscriberCandidate> {
    let (stream, consumers) = super::account::parse_responses(stream, consumers)?;
    Ok(candidate(name, stream, consumers))
}

/// Builds the candidate that the rules evaluate.
pub(super) fn candidate(name: &StreamName, mut stream: JetStreamStream, consumers: Vec<Reader>) -> SubscriberCandidate {
    let (subscribers, states) = consumers.into_iter().unzip();
    stream.consumers = states;
    SubscriberCandidate { subject: name.subject(), log: Log::JetStream(stream), subscribers }
}

impl Inventory for JetStreamInventory {
    fn has_bookies(&self) -> bool {
        false
    }

    fn matched_filters(&self, scope: &Scope) -> Vec<String> {
        self.matches.of(scope)
    }

    fn identity(&self) -> BoxFuture<'_, Result<String>> {
        let names: Vec<&str> = self.accounts.iter().map(Account::name).collect();
        let cluster = self.accounts.first().map(Account::cluster).unwrap_or_default();
        let identity = format!("jetstream {cluster}, {}", names.join(", "));
        futures::future::ready(Ok(identity)).boxed()
    }

    fn aliases(&self) -> Vec<Alias> {
        self.accounts.iter().filter_map(Account::alias).collect()
    }

    fn fingerprint(&self) -> BoxFuture<'_, Result<Vec<String>>> {
        fingerprint::take(&self.accounts, &self.limiter).boxed()
    }

    fn has_fingerprint<'a>(&'a self, fingerprint: &'a [String]) -> BoxFuture<'a, Result<bool>> {
        fingerprint::matches(&self.accounts, &self.limiter, fingerprint).boxed()
    }

    fn shards<'a>(&'a self, scope: &'a Scope) -> BoxFuture<'a, Result<Vec<Shard>>> {
        async move {
            let filter = ScopeFilter::new(scope)?.recording(&self.matches);
            let mut shards = Vec::new();
            for account in self.accounts.iter().filter(|account| filter.account(account.name())) {
                account.copy_index.invalidate().await;
                for stream in account.streams(&self.limiter).await? {
                    let name = StreamName::new(account.name(), stream);
                    if filter.stream(&name) {
                        shards.push(name.plain());
                    }
                }
            }
            // Account by account, which is the order in which a scan resumes.
            shards.sort_by(|one: &Shard, other| one.split('/').cmp(other.split('/')));
            filter.require_unique(shards)
        }
        .boxed()
    }

    fn scan<'a>(&'a self, shard: &'a str, _scope: &'a Scope, _reads: ReadsOf<'a>) -> BoxStream<'a, Result<Item>> {
        let read = async move {
            let invalid = || {
                let why = "invalid shard name; expected account/stream";
                TargetError::new(Class::Invalid, format!("reading {shard:?}"), why)
            };
            let name = StreamName::of_plain(shard).ok_or_else(invalid)?;
            self.read(&name, Freshness::Scan).await
        };
        let item = |read: Result<Option<SubscriberCandidate>>| {
            let log = read.transpose()?;
            Some(log.map(|log| Item::Candidate(Candidate::Subscriber(Box::new(log)))))
        };
        stream::once(read).filter_map(move |read| futures::future::ready(item(read))).boxed()
    }

    fn observe<'a>(&'a self, subject: &'a str) -> BoxFuture<'a, Result<Option<Candidate>>> {
        async move {
            let log = split_subscriber(subject).map_or(subject, |(log, _)| log);
            let invalid = || {
                let why = "invalid stream name; expected jetstream://account/stream";
                TargetError::new(Class::Invalid, format!("observing {subject:?}"), why)
            };
            let name = StreamName::of_subject(log).ok_or_else(invalid)?;
            Ok(self.read(&name, Freshness::Now).await?.map(|log| Candidate::Subscriber(Box::new(log))))
        }
        .boxed()
    }

    fn stored_parts<'a>(
        &'a self,
        log: &'a SubscriberCandidate,
        released: &'a [&'a str],
    ) -> BoxFuture<'a, Vec<StoredPart>> {
        async move {
            let (Log::JetStream(stream), Some(name)) = (&log.log, StreamName::of_subject(&log.subject)) else {
                return Vec::new();
            };
            let Ok(account) = self.account(&name.account) else { return Vec::new() };
            let layout = self.last_read.lock().as_ref().filter(|(last, _)| *last == name).map(|(_, layout)| *layout);
            Diagnosis { account, limiter: &self.limiter, name: &name.stream, log, stream, released }.run(layout).await
        }
        .boxed()
    }

    fn operations(&self) -> u64 {
        self.limiter.started()
    }

    fn examine(&self) -> BoxFuture<'_, Vec<Finding>> {
        async move {
            let mut found = Vec::new();
            for account in &self.accounts {
                let name = format!("account {}", account.name());
                let advice = "allow trimtab's user to publish to $JS.API.> in this account and to subscribe to its inboxes; \
                     docs/jetstream.md lists the minimum permissions";
                found.push(match account.streams(&self.limiter).await {
Ok(all) => Finding::good(name, format!("{}, in {}", counted(all.len(), "stream"), account.cluster())),
                    Err(e) => Finding::failed(name, &e, advice),
                });
            }
            found
        }
        .boxed()
    }

    fn reachable(&self) -> BoxFuture<'_, Result<()>> {
        let lost = self.accounts.iter().find(|account| !account.connected());
        let found = match lost {
            None => Ok(()),
            Some(account) => {
                let what = format!("connecting to NATS account {}", account.name());
                Err(TargetError::new(Class::Transient, what, "the connection was lost; reconnecting"))
            }
        };
        futures::future::ready(found).boxed()
    }
}
