//! Reads the topics of a live cluster through the brokers' admin API, without loading them. This works with any
//! metadata store, but shows less than [`super::PulsarInventory`] does.

mod doctor;
mod identity;
mod last_ledger;
pub(super) mod namespace;
pub(super) mod stored;
pub(super) mod topic;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{self, BoxFuture, FutureExt};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use serde_json::Value;
use tokio::sync::Mutex;
use trimtab_events::{Candidate, Evidence, LedgerCandidate, NOT_READ, Scope, TopicClass, split_subscriber};

use self::namespace::ListedNamespace;
use self::topic::{OwnLevel, unread_topic, unreadable_topic};
use super::assemble::Settings;
use super::broker_settings::BrokerSettings;
use super::cache::TtlCache;
use super::inventory::{Brokers, topic_item, with_subscribers};
use super::ledger_ids::LedgerIdGuard;
use super::loading::LoadCaches;
use super::names::TopicName;
use super::scope::ScopeFilter;
use super::{Admin, subscribers};
use crate::{Changes, Inventory, Item, RateLimiter, Reads, ReadsOf};
use trimtab_target_api::filter::FilterMatches;
use trimtab_target_api::internal::loading::Loading;
use trimtab_target_api::{Class, Finding, Result, TargetError};

/// A broker that has left must stop getting the credentials. This is longer than the waits of one action.
const OWNER_KNOWN_FOR: Duration = Duration::from_secs(600);

/// Topics that are read concurrently. The client's limits apply to each broker.
const WINDOW: usize = 32;

/// Why changes cannot be followed through a broker.
pub const CANNOT_FOLLOW: &str = "a broker's admin API reports no changes; omit --follow and scan periodically with \
    --every, or give the metadata store with --from zk://HOST:PORT";

/// The inventory of a Pulsar cluster of which only a broker's or proxy's address is known.
pub struct BrokerInventory {
    pub(super) admin: Arc<Admin>,
    limiter: Arc<RateLimiter>,
    /// The defaults for settings that the role may not read.
    pub(super) configured: Settings,
    matches: FilterMatches,
    pub(super) namespaces: TtlCache<Arc<ListedNamespace>>,
    /// The namespaces whose `__change_events` was assigned a moment ago.
    pub(super) assigned: TtlCache<()>,
    settings: TtlCache<Option<Arc<BrokerSettings>>>,
    /// The binary protocol addresses of the owners that lookups have named, and when.
    owners: Mutex<BTreeMap<String, Instant>>,
    /// By namespace: the full names of its topics.
    listings: TtlCache<Arc<BTreeSet<String>>>,
    migration: TtlCache<()>,
    pub(super) loads: LoadCaches,
    pub(super) ledger_ids: LedgerIdGuard,
}

impl BrokerInventory {
    /// Reads through `admin`. Each request that makes a broker read a topic's metadata also counts towards `limiter`.
    pub fn new(admin: Arc<Admin>, configured: Settings, limiter: Arc<RateLimiter>) -> BrokerInventory {
        let (matches, owners, loads, ledger_ids, namespaces, assigned, settings) = Default::default();
        BrokerInventory {
            listings: TtlCache::valid_for(namespace::LISTING_VALID_FOR),
            migration: TtlCache::default(),
            admin,
            limiter,
            configured,
            matches,
            namespaces,
            assigned,
            settings,
            owners,
            loads,
            ledger_ids,
        }
    }

    /// The runtime settings of a broker. `None` if the role may not read them.
    pub(super) async fn broker_settings(&self) -> Result<Option<Arc<BrokerSettings>>> {
        let read = async {
            match self.admin.runtime_settings(None).await {
                Err(e) if e.class() == Class::Refused => Ok(None),
                settings => settings.map(|settings| Some(Arc::new(settings))),
            }
        };
        self.settings.get("", read).await
    }

    /// The brokers that an action on `topic` may have to reach over the binary protocol.
    pub(super) async fn brokers(&self, topic: Option<&TopicName>) -> Result<Brokers> {
        let owner = match topic {
            Some(topic) => self.admin.look_up(topic).await?,
            None => None,
        };
        let mut owners = self.owners.lock().await;
        let named = owner.into_iter().flat_map(|owner| [owner.broker_url, owner.broker_url_tls]).flatten();
        owners.extend(named.map(|address| (address, Instant::now())));
        owners.retain(|_, named| named.elapsed() < OWNER_KNOWN_FOR);
        Ok(Brokers { web: Vec::new(), binary: owners.keys().cloned().collect() })
    }

    /// Fails while the brokers copy their metadata to another store, and so accept no writes.
    pub(super) async fn check_migration(&self) -> Result<()> {
        self.migration.get("", self.read_migration()).await
    }

    async fn read_migration(&self) -> Result<()> {
        let what = "reading the state of a metadata migration";
        match self.admin.find::<Value>("metadata/migration/status", what).await {
            Ok(Some(status)) if ["PREPARATION", "COPYING"].iter().any(|phase| status["phase"] == *phase) => {
                let why = format!("the migration is in phase {}; retry when it has ended", status["phase"]);
                Err(TargetError::new(Class::Refused, what, why))
            }
            Ok(Some(status)) if status["phase"] == "COMPLETED" => {
                self.ledger_ids.note_migration();
                Ok(())
            }
            Err(e) if e.class() == Class::Transient => Err(e),
            // Older brokers cannot migrate. A tenant admin may not ask, and its actions fail during a migration.
            _ => Ok(()),
        }
    }

    async fn list_tenants(&self) -> Result<Vec<String>> {
        let what = "listing the tenants";
        self.admin.find("tenants", what).await?.ok_or_else(|| Admin::not_found(what))
    }

    async fn list_shards(&self, scope: &Scope) -> Result<Vec<String>> {
        let filter = ScopeFilter::new(scope)?;
        self.read_migration().await?;
        if let Some(shards) = filter.named_shards() {
            return Ok(shards);
        }
        let tenants = match filter.only_tenant() {
            Some(tenant) => vec![tenant.to_owned()],
            None => self.list_tenants().await.map_err(|mut e| {
                if e.class() == Class::Refused {
                    e.why += "; only a superuser may list tenants, so a tenant admin must add --tenant NAME";
                }
                e
            })?,
        };
        let list = |tenant: String| async move { self.admin.list_namespaces(&tenant).await };
        let shards: Vec<Vec<String>> = stream::iter(tenants).map(list).buffered(WINDOW).try_collect().await?;
        let mut shards: Vec<String> = shards.into_iter().flatten().filter(|shard| filter.shard(shard)).collect();
        shards.sort_by(|a, b| a.split('/').cmp(b.split('/')));
        Ok(shards)
    }

    async fn open_scan<'a>(
        &'a self,
        shard: &'a str,
        scope: &'a Scope,
        reads: ReadsOf<'a>,
    ) -> Result<BoxStream<'a, Result<Item>>> {
        let filter = ScopeFilter::new(scope)?.recording(&self.matches);
        if shard.matches('/').count() > 1 {
            let class = TopicClass::LegacyName;
            let all = TopicName { namespace: shard.to_owned(), local: "*".to_owned(), partition: None, class };
            let topic = filter.topic(&all).then(|| unread_topic(&all, "the admin API does not list these topics"));
            return Ok(stream::iter(topic.map(topic_item).map(Ok)).boxed());
        }
        let namespace = Arc::new(self.list_namespace(shard).await?);
        let unlisted = unlisted_items(&namespace, &filter);
        let wanted: Vec<usize> =
            (0..namespace.topics.len()).filter(|at| filter.topic(&namespace.topics[*at])).collect();
        let shared = namespace.clone();
        let read = move |at: usize| {
            let namespace = shared.clone();
            async move { self.scan_topic(&namespace, &namespace.topics[at], reads).await }
        };
        let topics = stream::iter(wanted).map(read).buffered(WINDOW);
        let topics = topics.try_filter_map(|topic| future::ok(topic.map(topic_item)));
        let problem = stream::once(async move {
            let failed = || namespace.failed_question.get().map(|e| format!("cannot ask the brokers: {e}"));
            stream::iter(self.ledger_ids.stop_reason().or_else(failed).map(Item::Problem).map(Ok))
        });
        Ok(stream::iter(unlisted.into_iter().map(Ok)).chain(topics).chain(problem.flatten()).boxed())
    }

    /// The topics of a namespace with only their names and the namespace's policies.
    pub(super) fn scan_names<'a>(&'a self, shard: &'a str, scope: &'a Scope) -> BoxStream<'a, Result<Item>> {
        let list = async move {
            let (filter, namespace) =
                (ScopeFilter::new(scope)?.recording(&self.matches), self.list_namespace(shard).await?);
            let mut items = unlisted_items(&namespace, &filter);
            let wanted = namespace.topics.iter().filter(|name| filter.topic(name));
            items.extend(wanted.map(|name| topic_item(unreadable_topic(&namespace, name, NOT_READ))));
            Ok::<_, TargetError>(stream::iter(items).map(Ok))
        };
        stream::once(list).try_flatten().boxed()
    }

    pub(super) async fn observe_subject(&self, subject: &str, own: OwnLevel) -> Result<Option<Candidate>> {
        let (name, is_subscriber) = (subscribers::topic_of_subject(subject)?, split_subscriber(subject).is_some());
        let namespace = &*self.namespace_with(&name).await?;
        if namespace.policies == Evidence::Absent {
            return Ok(None);
        }
        let reads = &|_: &LedgerCandidate| Reads { subscribers: is_subscriber, ..Reads::ALL };
        let read = |name: TopicName| async move { self.read_topic(namespace, &name, reads, own).await?.required() };
        let Some(topic) = read(name.clone()).await? else { return Ok(None) };
        if !is_subscriber {
            return Ok(Some(Candidate::Ledger(Box::new(subscribers::without_details(topic)))));
        }
        let others = stream::iter(subscribers::other_partitions(&name, &topic)).map(read).buffered(WINDOW);
        let others: Vec<_> = others.try_collect().await?;
        Ok(Some(subscribers::of_partition(topic, others.into_iter().flatten())))
    }
}

/// What a namespace has besides its persistent topics.
fn unlisted_items(namespace: &ListedNamespace, filter: &ScopeFilter) -> Vec<Item> {
    let invalid =
        namespace.invalid.iter().map(|name| Item::Problem(format!("skipped {name:?}: not a valid topic name")));
    let scalable = namespace.scalable.iter().filter_map(|local| {
        let name = TopicName::of_subject(&format!("{}/{local}", namespace.name)).filter(|name| filter.topic(name))?;
        Some(topic_item(LedgerCandidate {
            subject: format!("segment://{}/*", name.plain()),
            class: TopicClass::UnknownName,
            ..unreadable_topic(namespace, &name, "the admin API does not show them without loading the segments")
        }))
    });
    invalid.chain(scalable).collect()
}

impl Inventory for BrokerInventory {
    fn loading(&self) -> Option<&dyn Loading> {
        Some(self)
    }

    fn matched_filters(&self, scope: &Scope) -> Vec<String> {
        self.matches.of(scope)
    }

    fn identity(&self) -> BoxFuture<'_, Result<String>> {
        self.read_identity().boxed()
    }

    fn fingerprint(&self) -> BoxFuture<'_, Result<Vec<String>>> {
        self.read_fingerprint().boxed()
    }

    fn has_fingerprint<'a>(&'a self, fingerprint: &'a [String]) -> BoxFuture<'a, Result<bool>> {
        self.matches_fingerprint(fingerprint).boxed()
    }

    fn shards<'a>(&'a self, scope: &'a Scope) -> BoxFuture<'a, Result<Vec<String>>> {
        self.list_shards(scope).boxed()
    }

    fn scan<'a>(&'a self, shard: &'a str, scope: &'a Scope, reads: ReadsOf<'a>) -> BoxStream<'a, Result<Item>> {
        let whole = ScopeFilter::new(scope).is_ok_and(|filter| filter.whole_topics());
        with_subscribers(stream::once(self.open_scan(shard, scope, reads)).try_flatten().boxed(), whole, reads)
    }

    fn observe<'a>(&'a self, subject: &'a str) -> BoxFuture<'a, Result<Option<Candidate>>> {
        self.observe_subject(subject, OwnLevel::Read).boxed()
    }

    fn follow(&self) -> BoxFuture<'_, Result<Box<dyn Changes>>> {
        future::err(TargetError::new(Class::Invalid, "following changes", CANNOT_FOLLOW)).boxed()
    }

    fn operations(&self) -> u64 {
        self.limiter.started()
    }

    fn reachable(&self) -> BoxFuture<'_, Result<()>> {
        future::ready(self.ledger_ids.check_not_stopped().and_then(|()| self.admin.last_failure())).boxed()
    }

    fn examine(&self) -> BoxFuture<'_, Vec<Finding>> {
        self.check_access().boxed()
    }
}
