//! Reads the topics of a live region from ZooKeeper. No hub is contacted, so a scan never makes a hub acquire a topic.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, BoxStream, FuturesUnordered, StreamExt, TryStreamExt};
use tokio::sync::Mutex;
use trimtab_events::{Candidate, Evidence, Scope, split_subscriber};

use super::scope::TopicFilter;
use super::topic::{self, PARTS, Settings, Topic, TopicSubscriber};
use super::walk::{Visited, Walk};
use super::znodes::{self, HubAddress};
use crate::text::counted;
use crate::zk::Zk;
use crate::{Inventory, Item, ReadsOf};
use trimtab_target_api::filter::FilterMatches;
use trimtab_target_api::{Class, Finding, Result, TargetError, ZK_RIGHTS};

/// The most concurrent subscriber reads per topic.
const SUBSCRIBER_WINDOW: usize = 16;
/// Shards per region. A topic's shard depends only on the first segment of its name, so it is stable.
const SHARDS: u64 = 64;
/// The most nodes that are examined to suggest another region.
const MAX_LISTED_REGIONS: usize = 100;

/// The Hedwig release that created the region's metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Release {
    /// 4.2 or later.
    Present,
    /// Before 4.2. These hubs cannot close a subscription, so no action is allowed.
    Old,
}

/// The topics of a live region.
pub struct HedwigInventory {
    matches: FilterMatches,
    zk: Zk,
    settings: Settings,
    /// The first segments of all topic names. They are children of one node, which is listed once per scan.
    first_segments: Mutex<Option<Arc<Vec<String>>>>,
}

/// A topic's owner, and an upper bound for the zxid of the last ownership change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Ownership {
    pub(super) owner: Evidence<topic::Owner>,
    pub(super) changed_zxid: i64,
}

/// A cache of each hub's registration zxid by address. `None` means that the hub is not registered.
#[derive(Default)]
struct Registrations(Mutex<HashMap<String, Option<i64>>>);

impl HedwigInventory {
    /// Creates an inventory of the region in `settings`.
    pub fn new(zk: Zk, settings: Settings) -> HedwigInventory {
        HedwigInventory { zk, settings, first_segments: Mutex::new(None), matches: FilterMatches::default() }
    }

    /// The region's settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Detects the release that created the metadata.
    ///
    /// # Errors
    /// If the region does not exist, or its metadata layout is not supported.
    pub async fn release(&self) -> Result<Release> {
        let root = self.settings.root();
        let path = format!("{root}/managers/METADATA/LAYOUT");
        let error = |class, why: String| TargetError::new(class, format!("reading {path} in ZooKeeper"), why);
        let Some((value, _)) = self.zk.get(&path).await? else {
            if self.zk.stat(&format!("{root}/topics")).await?.is_some() {
                return Ok(Release::Old);
            }
            return Err(error(Class::Invalid, self.describe_missing_region().await));
        };
        let layout = znodes::layout(&value).map_err(|e| error(Class::Invalid, e.to_string()))?;
        layout.check_supported().map_err(|e| error(Class::Refused, e.to_string()))?;
        Ok(Release::Present)
    }

    /// The cause and the next step if the configured region does not exist.
    async fn describe_missing_region(&self) -> String {
        let Settings { prefix, region, .. } = &self.settings;
        let advice = match self.list_regions().await {
            Ok(regions) if regions.is_empty() => {
                format!("there is none below {prefix}, so check the address and hedwig.prefix (the hubs' zk_prefix)")
            }
            Ok(regions) => format!("set hedwig.region (or TRIMTAB_HEDWIG__REGION) to one of: {}", regions.join(", ")),
            Err(e) => format!("check the address, hedwig.prefix and hedwig.region; the other regions are unknown: {e}"),
        };
        format!("no Hedwig region {region:?} found; {advice}")
    }

    /// The children of the prefix that have topics.
    async fn list_regions(&self) -> Result<Vec<String>> {
        let prefix = self.settings.prefix.trim_end_matches('/');
        let mut names = self.zk.children(if prefix.is_empty() { "/" } else { prefix }).await?.unwrap_or_default();
        names.sort();
        let mut regions = Vec::new();
        // A wrong prefix can have any number of children.
        for name in names.into_iter().take(MAX_LISTED_REGIONS) {
            if self.zk.stat(&format!("{prefix}/{name}/topics")).await?.is_some() {
                regions.push(name);
            }
        }
        Ok(regions)
    }

    /// The hubs that are registered now.
    pub(super) async fn hubs(&self) -> Result<Vec<HubAddress>> {
        let hosts = format!("{}/hosts", self.settings.root());
        let names = self.zk.children(&hosts).await?.unwrap_or_default();
        // Nodes that are not named as a hub address are ignored.
        Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
    }

    fn path(&self, topic: &str) -> String {
        format!("{}/topics/{topic}", self.settings.root())
    }

    async fn owner(&self, topic: &str, registered: &Registrations) -> Result<Evidence<topic::Owner>> {
        let Some((value, stat)) = self.zk.get(&format!("{}/hub", self.path(topic))).await? else {
            return Ok(Evidence::Absent);
        };
        let info = match znodes::hub_info(&value) {
            Ok(info) => info,
            Err(e) => return Ok(Evidence::Unknown(format!("cannot decode the topic's hub node: {e}"))),
        };
        let address = info.address.to_string();
        let known = registered.0.lock().await.get(&address).copied();
        let zxid = match known {
            // A restarted hub has a new registration, so the cache is used only if it matches.
            Some(zxid) if info.registered_zxid.is_none() || zxid == info.registered_zxid => zxid,
            _ => {
                let stat = self.zk.stat(&format!("{}/hosts/{address}", self.settings.root())).await?;
                let zxid = stat.map(|stat| stat.created_zxid);
                registered.0.lock().await.insert(address, zxid);
                zxid
            }
        };
        Ok(Evidence::Present(topic::owner(info, stat, zxid)))
    }

    pub(super) async fn ledgers(&self, topic: &str) -> Result<Evidence<topic::Ledgers>> {
        let got = self.zk.get(&format!("{}/ledgers", self.path(topic))).await?;
        Ok(got.map_or(Evidence::Absent, |(value, stat)| topic::ledgers(&value, stat)))
    }

    async fn subscribers(&self, topic: &str) -> Result<Vec<TopicSubscriber>> {
        let path = format!("{}/subscribers", self.path(topic));
        let ids = self.zk.children(&path).await?.unwrap_or_default();
        let read = |id: String| {
            let path = format!("{path}/{id}");
            async move {
                // A subscriber that unsubscribed after the listing holds no messages.
                let got = self.zk.get(&path).await?;
                Ok::<_, TargetError>(got.map(|(value, stat)| topic::subscriber(&id, &value, stat)))
            }
        };
        let all = stream::iter(ids).map(read).buffered(SUBSCRIBER_WINDOW);
        all.try_filter_map(|one| futures::future::ready(Ok(one))).try_collect().await
    }

    /// Reads the given parts of a topic. Ledgers are read before subscribers, so a concurrent change can make a
    /// subscriber appear further ahead, but never the ledgers.
    async fn read_parts(&self, name: &str, parts: &[&str], registered: &Registrations) -> Result<Topic> {
        let has = |part: &str| parts.contains(&part);
        let ledgers = if has("ledgers") { self.ledgers(name).await? } else { Evidence::Absent };
        let owner = if has("hub") { self.owner(name, registered).await? } else { Evidence::Absent };
        let subscribers = if has("subscribers") { self.subscribers(name).await? } else { Vec::new() };
        Ok(Topic { name: name.to_owned(), owner, ledgers, subscribers })
    }

    /// Reads one topic. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// If one of its nodes cannot be read.
    pub async fn read_topic(&self, name: &str) -> Result<Option<Topic>> {
        let Some(children) = self.zk.children(&self.path(name)).await? else { return Ok(None) };
        let parts = parts_of(&children);
        if parts.is_empty() {
            return Ok(None);
        }
        self.read_parts(name, &parts, &Registrations::default()).await.map(Some)
    }

    /// Reads a topic's owner and the last transaction that can have changed the ownership.
    pub(super) async fn ownership(&self, topic: &str) -> Result<Ownership> {
        let owner = self.owner(topic, &Registrations::default()).await?;
        // Creating or deleting a child updates the parent's stat, so this zxid is no earlier than the last acquisition
        // or release. It is read after the owner, so it is never older than the owner's node.
        let node = self.zk.stat(&self.path(topic)).await?;
        let mut changed_zxid = node.map_or(i64::MAX, |stat| stat.children_zxid);
        if let Evidence::Present(owner) = &owner {
            changed_zxid = changed_zxid.max(owner.acquired_zxid);
            if !owner.alive {
                // With some metadata managers the node outlives its hub. Only the hub's registration then disappears.
                let hosts = self.zk.stat(&format!("{}/hosts", self.settings.root())).await?;
                changed_zxid = changed_zxid.max(hosts.map_or(i64::MAX, |stat| stat.children_zxid));
            }
        }
        Ok(Ownership { owner, changed_zxid })
    }

    /// Whether this process saw `zxid` committed at least `age` ago. Only local durations are used, never a remote
    /// clock.
    pub(super) fn committed_before(&self, zxid: i64, age: Duration) -> bool {
        self.zk.committed_before(zxid, age)
    }

    /// Reads a subscriber after a sync with the ZooKeeper leader.
    pub(super) async fn subscriber(&self, topic: &str, id: &str) -> Result<Option<TopicSubscriber>> {
        let got = self.zk.get_synced(&format!("{}/subscribers/{id}", self.path(topic))).await?;
        Ok(got.map(|(value, stat)| topic::subscriber(id, &value, stat)))
    }

    /// Reads the topic at `name`, if there is one, and the names below it.
    async fn visit(&self, name: String, filter: &TopicFilter, registered: &Registrations) -> Visited {
        let read = async {
            let Some(children) = self.zk.children(&self.path(&name)).await? else { return Ok((None, Vec::new())) };
            let parts = parts_of(&children);
            let topic = match !parts.is_empty() && filter.topic(&name) {
                true => Some(self.read_parts(&name, &parts, registered).await?),
                false => None,
            };
            let below = children.iter().filter(|child| !PARTS.contains(&child.as_str())).cloned().collect();
            Ok((topic, below))
        };
        let (found, below) = match read.await {
            Ok((topic, below)) => (topic.map(Ok), below),
            Err(e) => (Some(Err(e)), Vec::new()),
        };
        Visited { name, found, below }
    }

    /// Streams all topics at or below these names, sorted by full name.
    fn walk<'a>(&'a self, names: Vec<String>, filter: TopicFilter) -> BoxStream<'a, Result<Item>> {
        let walk = Walk::new(names);
        let context = Arc::new((filter, Registrations::default()));
        let in_flight = FuturesUnordered::new();
        stream::unfold((walk, in_flight, context), move |(mut walk, mut in_flight, context)| async move {
            loop {
                while let Some(name) = walk.next(self.zk.window()) {
                    let context = context.clone();
                    in_flight.push(async move { self.visit(name, &context.0, &context.1).await });
                }
                if let Some(found) = walk.take() {
                    return Some((self.item(found), (walk, in_flight, context)));
                }
                walk.complete(in_flight.next().await?);
            }
        })
        .filter_map(futures::future::ready)
        .boxed()
    }

    fn item(&self, found: Result<Topic>) -> Option<Result<Item>> {
        match found {
            Ok(topic) => topic::candidate(&topic, &self.settings).map(|candidate| Ok(Item::Candidate(candidate))),
            // A topic that we may not read must not hide the other topics.
            Err(e) if e.class() == Class::Refused => Some(Ok(Item::Problem(e.to_string()))),
            Err(e) => Some(Err(e)),
        }
    }

    async fn list_first_segments(&self) -> Result<Arc<Vec<String>>> {
        let path = format!("{}/topics", self.settings.root());
        let names = Arc::new(self.zk.children(&path).await?.unwrap_or_default());
        *self.first_segments.lock().await = Some(names.clone());
        Ok(names)
    }

    async fn shard(&self, shard: u64) -> Result<Vec<String>> {
        let known = self.first_segments.lock().await.clone();
        let names = match known {
            Some(names) => names,
            None => self.list_first_segments().await?,
        };
        Ok(names.iter().filter(|name| shard_of(name) == shard).cloned().collect())
    }
}

fn parts_of(children: &[String]) -> Vec<&'static str> {
    PARTS.into_iter().filter(|part| children.iter().any(|child| child == part)).collect()
}

/// The FNV-1a hash of a topic's first name segment. It must never change, because histories are stored by shard.
fn shard_of(name: &str) -> u64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    name.bytes().fold(0xcbf2_9ce4_8422_2325, step) % SHARDS
}

impl Inventory for HedwigInventory {
    fn matched_filters(&self, scope: &Scope) -> Vec<String> {
        self.matches.of(scope)
    }

    fn identity(&self) -> BoxFuture<'_, Result<String>> {
        async move {
            // The creation zxid and time of the region's node identify the region under any address.
            let root = self.settings.root();
            let Some(node) = self.zk.stat(&root).await? else {
                let why = self.describe_missing_region().await;
                return Err(TargetError::new(Class::Invalid, format!("reading {root} in ZooKeeper"), why));
            };
            Ok(format!("hedwig {:x}@{}", node.created_zxid, node.created_ms))
        }
        .boxed()
    }

    fn shards<'a>(&'a self, scope: &'a Scope) -> BoxFuture<'a, Result<Vec<String>>> {
        async move {
            let filter = TopicFilter::new(scope, &self.settings)?;
            self.release().await?;
            self.list_first_segments().await?;
            let name = |shard: u64| format!("{shard:02x}");
            if let Some(topic) = filter.only() {
                return Ok(vec![name(shard_of(topic.split('/').next().unwrap_or(topic)))]);
            }
            Ok((0..SHARDS).map(name).collect())
        }
        .boxed()
    }

    fn scan<'a>(&'a self, shard: &'a str, scope: &'a Scope, _reads: ReadsOf<'a>) -> BoxStream<'a, Result<Item>> {
        let opened = async move {
            let filter = TopicFilter::new(scope, &self.settings)?.recording(&self.matches);
            let number = u64::from_str_radix(shard, 16).ok().filter(|number| *number < SHARDS).ok_or_else(|| {
                let why = format!("shards are 00 to {:02x}", SHARDS - 1);
                TargetError::new(Class::Invalid, format!("reading shard {shard:?}"), why)
            })?;
            let names = match filter.only() {
                Some(topic) => vec![topic.to_owned()],
                None => self.shard(number).await?,
            };
            Ok::<_, TargetError>(self.walk(names, filter))
        };
        stream::once(opened).try_flatten().boxed()
    }

    fn observe<'a>(&'a self, subject: &'a str) -> BoxFuture<'a, Result<Option<Candidate>>> {
        async move {
            let subscriber = split_subscriber(subject);
            let log = subscriber.as_ref().map_or(subject, |(log, _)| *log);
            let name = self.settings.topic_of(log).ok_or_else(|| {
                let why = format!("not a topic of this region; expected hedwig://{}/topic", self.settings.region);
                TargetError::new(Class::Invalid, format!("reading {subject:?}"), why)
            })?;
            let topic = self.read_topic(name).await?;
            Ok(topic.and_then(|topic| topic::candidate(&topic, &self.settings)))
        }
        .boxed()
    }

    fn operations(&self) -> u64 {
        self.zk.pace().started()
    }

    fn reachable(&self) -> BoxFuture<'_, Result<()>> {
        self.zk.reachable().boxed()
    }

    fn examine(&self) -> BoxFuture<'_, Vec<Finding>> {
        async move {
            let root = self.settings.root();
            let name = format!("metadata, {root}");
            let release = match self.release().await {
                Ok(Release::Old) => "Hedwig before 4.2 (no LAYOUT node)",
                Ok(Release::Present) => "Hedwig 4.2 or later",
                Err(e) => return vec![Finding::failed(name, &e, ZK_RIGHTS)],
            };
            vec![match self.zk.children(&format!("{root}/topics")).await {
                Ok(topics) => {
                    Finding::good(name, format!("{release}, {}", counted(topics.unwrap_or_default().len(), "topic")))
                }
                Err(e) => Finding::failed(name, &e, ZK_RIGHTS),
            }]
        }
        .boxed()
    }
}
