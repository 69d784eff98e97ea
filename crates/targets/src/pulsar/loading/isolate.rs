//! Gives the system topics of a namespace that trimtab has woken bundles of their own.
//!
//! If their owner fails before the release, the brokers' readers reconnect and preload these bundles.

use tokio_util::sync::CancellationToken;

use super::release::Namespace;
use super::{Metadata, Reader};
use crate::pulsar::names::{SYSTEM, TopicName};
use crate::pulsar::system_bundles::NamespaceLayout;
use trimtab_target_api::Result;

impl Reader<'_> {
    /// Call it after assigning the bundles of these system topics. The release repeats a failed split of
    /// `__change_events`.
    pub(in crate::pulsar) async fn isolate_if_woken(self, system_topics: &[TopicName]) {
        for topic in system_topics {
            if !self.caches.woken.lock().await.contains(&topic.namespace) {
                return;
            }
            let isolate = async {
                if let Err(error) = self.isolate(topic).await {
                    let topic = topic.subject();
                    tracing::warn!(topic, %error, "a failover before the release can load this topic's neighbours");
                }
                Ok(())
            };
            let _ = self.caches.isolated.get(&topic.subject(), isolate).await;
        }
    }

    async fn isolate(self, topic: &TopicName) -> Result<()> {
        let broker = self.broker().await?;
        let has_segments =
            broker.is_some_and(|all| all.get("transactionBufferSegmentedSnapshotEnabled") == Some("true"));
        match self.metadata {
            _ if !has_segments && SYSTEM[2..].contains(&topic.base()) => Ok(()),
            Metadata::Store(store) => {
                // A follower may not show the new owner yet.
                store.stores().sync_all().await?;
                self.isolate_in(store.stores(), topic).await.map(drop)
            }
            Metadata::Brokers(brokers) => {
                let split = self.isolate_in(&*brokers.namespace(&topic.namespace).await?, topic).await;
                if !matches!(split, Ok(false)) {
                    brokers.namespaces.remove(&topic.namespace).await;
                }
                split.map(drop)
            }
        }
    }

    /// Returns whether a bundle was split.
    async fn isolate_in(self, layout: &impl NamespaceLayout, topic: &TopicName) -> Result<bool> {
        let (name, wanted) = (&topic.namespace, &CancellationToken::new());
        let Some(admin) = self.admin else { return Ok(false) };
        let boundaries = layout.boundaries(name).await?;
        let namespace = Namespace { metadata: self.metadata, admin, name, boundaries, wanted };
        match namespace.bundle_of(topic) {
            // Only an owner can split a bundle.
            Some(bundle) if layout.is_owned(name, &bundle).await? => {
                namespace.isolate(topic, &layout.topics(name).await?).await
            }
            _ => Ok(false),
        }
    }
}

impl Namespace<'_> {
    /// Splits the bundle of a system topic if a reader could preload another topic in it. Returns whether it did.
    pub(super) async fn isolate(&self, topic: &TopicName, topics: &[TopicName]) -> Result<bool> {
        let Some(bundle) = self.bundle_of(topic) else { return Ok(false) };
        let is_neighbour = |other: &TopicName| other != topic && self.bundle_of(other).as_ref() == Some(&bundle);
        // A snapshot topic gets its reader only when an action loads a topic.
        if !topics.iter().any(is_neighbour)
            || (topic.base() == SYSTEM[0] && self.connected_clients(topic).await?.1 == 0)
        {
            return Ok(false);
        }
        let started = tokio::time::Instant::now();
        self.admin.isolate_topic(topic, &bundle).await?;
        tracing::info!(topic = topic.subject(), bundle, "split a bundle to give a system topic its own");
        // The other brokers take about as long to learn the new boundaries.
        tokio::time::sleep(started.elapsed().min(super::release::READER_TIMEOUT)).await;
        Ok(true)
    }
}
