//! Leaves a namespace without owners again.
//!
//! A client of a system topic reconnects when its bundle is unloaded, and that lookup preloads the bundle. So the bundle
//! of `__change_events` goes last, and only when its owner has the last reader. Even that reader reconnects if the
//! unload is slow, so the topic first gets a bundle to itself.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::{self, TryFutureExt};
use futures::stream::{self, StreamExt, TryStreamExt};
use serde_json::Value;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use trimtab_events::TopicClass;

use super::{Metadata, Reader};
use crate::outgoing::Checked;
use crate::pulsar::Admin;
use crate::pulsar::admin::inventory::LoadState;
use crate::pulsar::names::{SYSTEM, TopicName};
use crate::pulsar::policies::bundle_of;
use crate::pulsar::system_bundles::{NamespaceLayout, SystemBundles};
use trimtab_target_api::internal::loading::Release;
use trimtab_target_api::internal::response_timeout;
use trimtab_target_api::{Class, Result};

/// Topics that are checked concurrently.
const WINDOW: usize = 16;
/// How long a broker normally takes to close its reader.
const READER_CLOSES_IN: Duration = Duration::from_secs(1);
/// How long the last bundle waits for a slow broker's reader.
pub(super) const READER_TIMEOUT: Duration = Duration::from_secs(5);

/// A reader first reconnects after 100 ms, less up to 10 %. An unload closes it only at its end.
const READER_RECONNECTS_IN: Duration = Duration::from_millis(90);
/// One pass splits, one unloads, and the others wait for changing owners.
const MAX_PASSES: usize = 20;

/// The result of one pass over a namespace's bundles.
enum Pass {
    Ended(Release),
    /// The owners are changing. They must be read again after this time.
    RepeatAfter(Duration),
}

pub(super) struct Namespace<'a> {
    pub(super) metadata: Metadata<'a>,
    pub(super) admin: &'a Admin,
    pub(super) name: &'a str,
    pub(super) boundaries: Vec<u32>,
    pub(super) wanted: &'a CancellationToken,
}

impl Reader<'_> {
    pub(super) async fn release(self, name: &str, wanted: &CancellationToken) -> Result<Release> {
        for _ in 0..MAX_PASSES {
            let pass = match self.metadata {
                Metadata::Store(store) => self.release_in(store.stores(), name, wanted).await,
                Metadata::Brokers(brokers) => self.release_in(&brokers.list_namespace(name).await?, name, wanted).await,
            };
            match pass? {
                Pass::Ended(release) => return Ok(release),
                Pass::RepeatAfter(pause) => tokio::time::sleep(pause).await,
            }
        }
        Ok(Release::Blocked(
            "the bundle of __change_events could not be split, or bundles keep getting owners".to_owned(),
        ))
    }

    async fn release_in(self, layout: &impl NamespaceLayout, name: &str, wanted: &CancellationToken) -> Result<Pass> {
        let mut owned = layout.owned_bundles(name).await?;
        let Some(admin) = self.admin.filter(|_| !owned.is_empty()) else { return Ok(Pass::Ended(Release::Done)) };
        let (broker, boundaries) = (self.broker().await?, layout.boundaries(name).await?);
        let (partitions, _) = SystemBundles::new(layout, name, broker.as_deref()).change_events().await?;
        let clusters = layout.policies(name).await?["replication_clusters"].as_array().map_or(0, Vec::len);
        let ([change_events], 0..=1) = (&partitions[..], clusters) else {
            return Ok(Pass::Ended(Release::Blocked("__change_events is partitioned or replicated".to_owned())));
        };
        let namespace = Namespace { metadata: self.metadata, admin, name, boundaries, wanted };
        let Some(last) = namespace.bundle_of(change_events) else {
            return Ok(Pass::Ended(Release::Blocked("the bundle boundaries are unknown".to_owned())));
        };
        let current =
            namespace.boundaries.iter().filter_map(|start| bundle_of(&namespace.boundaries, *start)).collect();
        // A broker gives up a split bundle in the background.
        if !owned.is_subset(&current) {
            return Ok(Pass::RepeatAfter(READER_CLOSES_IN));
        }
        owned.remove(&last);
        admin.assign_bundle(change_events).await?;
        let topics = layout.topics(name).await?;
        for bundle in &owned {
            match namespace.obstacle(bundle, &topics).await? {
                Some(obstacle) => return Ok(Pass::Ended(obstacle)),
                None => admin.unload_bundle(name, bundle, None).await?,
            }
        }
        if !admin.finish_compaction(change_events).await? {
            return Ok(Pass::Ended(Release::Blocked("the compaction of __change_events has not finished".to_owned())));
        }
        if !namespace.has_one_reader(change_events, READER_CLOSES_IN).await? {
            namespace.close_other_readers(layout, &last).await?;
        }
        if let Some(obstacle) = namespace.obstacle(&last, &topics).await? {
            return Ok(Pass::Ended(obstacle));
        }
        // The owner keeps its reader if it has got another bundle meanwhile. The next pass sees if a client uses it.
        let is_shared = || layout.owned_bundles(name).map_ok(|all| all.iter().any(|bundle| *bundle != last));
        if is_shared().await? {
            return Ok(Pass::RepeatAfter(READER_CLOSES_IN));
        }
        // The process that woke the namespace may have failed to split it.
        if namespace.isolate(change_events, &topics).await? {
            return Ok(Pass::RepeatAfter(Duration::ZERO));
        }
        if !namespace.has_one_reader(change_events, Duration::ZERO).await? {
            if !namespace.has_one_reader(change_events, response_timeout(READER_TIMEOUT)).await? {
                return Ok(Pass::Ended(Release::Blocked(
                    "another broker or client has __change_events open".to_owned(),
                )));
            }
            if namespace.obstacle(&last, &topics).await?.is_some() || is_shared().await? {
                return Ok(Pass::RepeatAfter(READER_CLOSES_IN));
            }
        }
        namespace.unload_last(&last).await
    }
}

impl Namespace<'_> {
    pub(super) fn bundle_of(&self, topic: &TopicName) -> Option<String> {
        bundle_of(&self.boundaries, topic.bundle_hash())
    }

    async fn unload_last(&self, last: &str) -> Result<Pass> {
        let started = Instant::now();
        self.admin.unload_bundle(self.name, last, None).await?;
        Ok(Pass::Ended(if started.elapsed() < READER_RECONNECTS_IN { Release::Done } else { Release::Unconfirmed }))
    }

    /// Why an owned bundle must not be unloaded now.
    async fn obstacle(&self, bundle: &str, topics: &[TopicName]) -> Result<Option<Release>> {
        let is_member = |topic: &&TopicName| self.bundle_of(topic).as_deref() == Some(bundle);
        let members: Vec<_> = topics.iter().filter(is_member).filter(|one| one.local != SYSTEM[0]).cloned().collect();
        let check = async {
            let checks = stream::iter(members).map(|topic| self.topic_obstacle(bundle, topic)).buffer_unordered(WINDOW);
            if let Some(obstacle) = checks.try_filter_map(future::ok).try_next().await? {
                return Ok(Some(obstacle));
            }
            let known: BTreeSet<String> = topics.iter().map(TopicName::subject).collect();
            let change_events = format!("persistent://{}/{}", self.name, SYSTEM[0]);
            let has_new = self.list().await?.iter().any(|one| !known.contains(one) && *one != change_events);
            let is_used = has_new || self.admin.non_persistent_topics(self.name, bundle).await? > Some(0);
            Ok(is_used.then_some(Release::InUse))
        };
        self.wanted.run_until_cancelled(check).await.unwrap_or(Ok(Some(Release::InUse)))
    }

    /// The persistent topics. Segments of scalable topics count as new ones, because their bundles are unknown.
    async fn list(&self) -> Result<Vec<String>> {
        Ok(match self.metadata {
            Metadata::Store(store) => {
                let paths = store.managed_ledgers(self.name).await?.into_iter();
                paths.map(|path| TopicName::of_managed_ledger(&path).map_or(path, |name| name.subject())).collect()
            }
            Metadata::Brokers(_) => {
                [self.admin.list_topics(self.name).await?, self.admin.list_scalable(self.name).await?].concat()
            }
        })
    }

    async fn topic_obstacle(&self, bundle: &str, topic: TopicName) -> Result<Option<Release>> {
        let stored = match self.metadata {
            Metadata::Store(store) => store.is_loaded(&topic, bundle).await?,
            Metadata::Brokers(_) => None,
        };
        let is_loaded = match stored {
            Some(is_loaded) => is_loaded,
            None => match self.admin.load_state(&topic).await? {
                LoadState::Loaded => true,
                LoadState::Unloaded { .. } => false,
                LoadState::Unknown(why) => return Ok(Some(Release::Blocked(why))),
            },
        };
        if is_loaded && topic.class == TopicClass::System {
            let is_open = self.clients(&topic).await? != Some((0, 0)) || !self.admin.finish_compaction(&topic).await?;
            return Ok(is_open.then(|| Release::Blocked(format!("a broker still has {} open", topic.subject()))));
        }
        Ok(is_loaded.then_some(Release::InUse))
    }

    /// The producers and consumers of a system topic. `None` if it does not exist.
    pub(super) async fn clients(&self, topic: &TopicName) -> Result<Option<(usize, usize)>> {
        match self.admin.topic_stats(topic, Checked::No).await {
            Err(e) if e.class() == Class::Gone => Ok(None),
            stats => stats.map(|stats| Some((stats.producers, stats.consumers))),
        }
    }

    /// The producers and consumers of `__change_events`, with a reader that is still connecting.
    pub(super) async fn connected_clients(&self, change_events: &TopicName) -> Result<(usize, usize)> {
        if let Some(clients) = self.clients(change_events).await?.filter(|clients| *clients != (0, 0)) {
            return Ok(clients);
        }
        // Any request about a topic waits for the reader.
        let path = format!("persistent/{}/trimtab-probe/partitions", self.name);
        let probed = self.admin.find::<Value>(&path, "waiting for the topic policies").await;
        probed.err().filter(|e| e.class() == Class::Transient).map_or(Ok(()), Err)?;
        Ok(self.clients(change_events).await?.unwrap_or_default())
    }

    /// Waits until only the owner has `__change_events` open.
    async fn has_one_reader(&self, change_events: &TopicName, timeout: Duration) -> Result<bool> {
        let started = Instant::now();
        loop {
            match self.connected_clients(change_events).await? {
                (0, 0 | 1) => return Ok(true),
                // A broker keeps its writer for minutes.
                (1.., _) => return Ok(false),
                _ if started.elapsed() >= timeout || self.wanted.is_cancelled() => return Ok(false),
                _ => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
    }

    /// A broker without bundles keeps its reader until it has owned and lost one, so each broker in turn gets one.
    async fn close_other_readers(&self, layout: &impl NamespaceLayout, last: &str) -> Result<()> {
        // A lookup of a non-persistent topic assigns its bundle, and neither needs nor creates the topic.
        let elsewhere = (0..1000).find_map(|number| {
            let topic = format!("{}/trimtab-{number}", self.name);
            let bundle = bundle_of(&self.boundaries, crc32fast::hash(format!("non-persistent://{topic}").as_bytes()))?;
            (bundle != last).then_some((format!("/lookup/v2/topic/non-persistent/{topic}"), bundle))
        });
        let Some((lookup, bundle)) = elsewhere else { return Ok(()) };
        let topics = layout.topics(self.name).await?;
        for broker in self.admin.list_brokers().await? {
            if layout.is_owned(self.name, &bundle).await? {
                return Ok(());
            }
            self.admin.unload_bundle(self.name, &bundle, Some(&broker)).await?;
            self.admin.find::<Value>(&lookup, &format!("assigning {}/{bundle}", self.name)).await?;
            if self.obstacle(&bundle, &topics).await?.is_some() {
                return Ok(());
            }
            self.admin.unload_bundle(self.name, &bundle, None).await?;
        }
        // A broker that had no reader has begun to open one, which it closes once it is connected.
        tokio::time::sleep(READER_CLOSES_IN).await;
        Ok(())
    }
}
