//! Gives a system topic a bundle of its own if trimtab makes the brokers open it.
//!
//! When that bundle moves or its owner fails, the brokers' clients reconnect and preload it.

use tokio_util::sync::CancellationToken;

use super::release::Namespace;
use super::{Metadata, Reader};
use crate::pulsar::names::{SYSTEM, TopicName};
use crate::pulsar::system_bundles::NamespaceLayout;
use trimtab_target_api::{Class, Result, TargetError};

impl Reader<'_> {
    /// Call it after assigning the bundles of `change_events`. Fails if further requests would add to the risk of a
    /// bundle that cannot be split.
    pub(in crate::pulsar) async fn isolate_change_events(self, change_events: &[TopicName]) -> Result<()> {
        for topic in change_events {
            let (subject, is_woken) = (topic.subject(), self.caches.is_woken(&topic.namespace).await);
            if !is_woken && !self.may_add_reader(topic).await {
                continue;
            }
            let Err(error) = self.caches.isolated.get(&subject, self.isolate(topic)).await else { continue };
            if self.may_add_reader(topic).await {
                let what =
                    format!("isolating {subject}, which requests through a proxy need; retry, or use a broker's URL");
                let class = if error.class() == Class::Transient { Class::Transient } else { Class::Refused };
                return Err(TargetError::new(class, what, error));
            }
            // The namespace is awake either way, and the release repeats the split.
            tracing::warn!(topic = subject, %error, "cannot split a bundle, so its next move can load this topic's neighbours");
        }
        Ok(())
    }

    /// Whether requests could open the first reader that outlives the owner. A role that cannot list brokers cannot split.
    async fn may_add_reader(self, change_events: &TopicName) -> bool {
        let Some(admin) = self.admin.filter(|admin| admin.has_unreachable_sole_reader(&change_events.namespace)) else {
            return false;
        };
        let ask = async {
            match admin.list_brokers().await {
                Err(error) if error.class() != Class::Transient => Ok(false),
                brokers => Ok(brokers?.len() > 1),
            }
        };
        self.caches.has_several_brokers.get("", ask).await.unwrap_or(true)
    }

    /// Call it after assigning the bundles of the transaction snapshot topics, which loading any topic opens. Returns why
    /// no topic may be loaded.
    pub(in crate::pulsar) async fn isolate_snapshots(self, snapshots: &[TopicName]) -> Result<Option<String>> {
        for topic in snapshots {
            match self.caches.isolated.get(&topic.subject(), self.isolate(topic)).await {
                Err(error) if error.class() != Class::Transient => {
                    return Ok(Some(format!(
                        "a failover could load the topics that share a bundle with {}, and the bundle cannot be split \
                         ({error}); apply once as a superuser, or retry while clients use the namespace",
                        topic.subject()
                    )));
                }
                result => result?,
            }
        }
        Ok(None)
    }

    async fn isolate(self, topic: &TopicName) -> Result<()> {
        match Box::pin(self.isolate_once(topic)).await {
            // Another process may have split the bundle at the same time.
            Err(error) if error.class() != Class::Refused => Box::pin(self.isolate_once(topic)).await,
            result => result,
        }
    }

    async fn isolate_once(self, topic: &TopicName) -> Result<()> {
        match self.metadata {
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
        if !self.is_used(layout, topic).await? || layout.uses_extensible_load_manager().await? {
            return Ok(false);
        }
        let boundaries = layout.boundaries(name).await?;
        let namespace = Namespace { metadata: self.metadata, admin, name, boundaries, wanted };
        // Without an owner, `__change_events` has no reader.
        if let Some(bundle) = namespace.bundle_of(topic).filter(|_| topic.base() == SYSTEM[0])
            && !layout.is_owned(name, &bundle).await?
        {
            return Ok(false);
        }
        namespace.isolate(topic, &layout.topics(name).await?).await
    }

    /// False for the topics of segmented snapshots if those are off.
    async fn is_used(self, layout: &impl NamespaceLayout, topic: &TopicName) -> Result<bool> {
        if !SYSTEM[2..].contains(&topic.base()) {
            return Ok(true);
        }
        Ok(match self.broker().await? {
            Some(broker) => broker.get("transactionBufferSegmentedSnapshotEnabled") == Some("true"),
            None => layout.topics(&topic.namespace).await?.contains(topic),
        })
    }
}

impl Namespace<'_> {
    /// Splits the bundle of a system topic if a reader could preload another topic in it. Returns whether it did.
    pub(super) async fn isolate(&self, topic: &TopicName, topics: &[TopicName]) -> Result<bool> {
        let Some(bundle) = self.bundle_of(topic) else {
            let what = format!("finding the bundle of {}", topic.subject());
            return Err(TargetError::new(Class::Invalid, what, "the namespace's bundle boundaries cannot be read"));
        };
        let is_neighbour = |other: &TopicName| other != topic && self.bundle_of(other).as_ref() == Some(&bundle);
        if !topics.iter().any(is_neighbour) {
            return Ok(false);
        }
        let is_needed = match topic.base() == SYSTEM[0] {
            // The statistics can miss a reader that is still connecting.
            true => self.connected_clients(topic).await?.1 > 0 || topics.contains(topic),
            // A loaded topic keeps a writer connected, so an action adds no risk.
            false => self.clients(topic).await?.is_none_or(|(writers, _)| writers == 0),
        };
        if !is_needed {
            return Ok(false);
        }
        let started = tokio::time::Instant::now();
        self.admin.isolate_topic(topic, &bundle).await?;
        tracing::info!(topic = topic.subject(), bundle, "split a bundle, so that this system topic is alone in one");
        // The other brokers take about as long to learn the new boundaries.
        tokio::time::sleep(started.elapsed().min(super::release::READER_TIMEOUT)).await;
        Ok(true)
    }
}
