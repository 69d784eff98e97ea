//! Reads what all topics of a namespace share, and prepares the namespace for requests about them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tokio::sync::OnceCell;
use trimtab_events::internal::v1::Gap;
use trimtab_events::{Evidence, Retention, TopicClass};

use super::BrokerInventory;
use super::topic::OwnLevel;
use crate::pulsar::Admin;
use crate::pulsar::assemble::Settings;
use crate::pulsar::broker_settings::BrokerSettings;
use crate::pulsar::cache::TtlCache;
use crate::pulsar::names::{SYSTEM, TopicName, percent};
use crate::pulsar::policies::{self, NamespacePolicies, TopicLevel, TopicPolicies};
use crate::pulsar::system_bundles::{NamespaceLayout, SystemBundles, SystemTopic};
use trimtab_target_api::{Class, Result, TargetError};

/// How long actions use one list of a namespace's topics, which can have megabytes.
pub(super) const LISTING_VALID_FOR: Duration = Duration::from_secs(60);

/// A namespace as a broker has listed it.
pub(in crate::pulsar) struct ListedNamespace {
    admin: Arc<Admin>,
    pub(super) name: String,
    /// The partitions of a topic are together and in index order.
    pub(in crate::pulsar) topics: Vec<TopicName>,
    /// The listed names that are not topic names of this namespace.
    pub(super) invalid: Vec<String>,
    /// The full names of the partitioned topics.
    partitioned: BTreeSet<String>,
    /// The local names of the scalable topics.
    pub(super) scalable: BTreeSet<String>,
    raw_policies: Value,
    pub(super) policies: Evidence<NamespacePolicies>,
    /// `None` unless the role is a superuser.
    pub(super) broker: Option<Arc<BrokerSettings>>,
    prepared: OnceCell<Result<Prepared>>,
    /// By base name. The partitions of a topic share these.
    partition_counts: TtlCache<(Evidence<u32>, bool)>,
    topic_policies: TtlCache<TopicPolicies>,
    /// The first request for topic policies that a broker did not answer.
    pub(super) failed_question: OnceCell<TargetError>,
}

/// What is known once `__change_events` may be opened.
pub(in crate::pulsar) struct Prepared {
    pub(in crate::pulsar) may_have_topic_policies: bool,
    pub(in crate::pulsar) settings: Settings,
}

impl BrokerInventory {
    /// Lists a namespace. None of these requests assigns a bundle or opens a topic.
    pub(in crate::pulsar) async fn list_namespace(&self, name: &str) -> Result<ListedNamespace> {
        self.describe_namespace(name, &*self.listing(name, Duration::ZERO).await?).await
    }

    /// The names of a namespace's topics, as of at most `age` ago.
    pub(super) async fn listing(&self, name: &str, age: Duration) -> Result<Arc<BTreeSet<String>>> {
        let read = async {
            self.limiter.acquire().await;
            Ok(Arc::new(self.admin.list_topics(name).await?.into_iter().collect()))
        };
        self.listings.get_within(name, age, read).await
    }

    async fn describe_namespace(&self, name: &str, listing: &BTreeSet<String>) -> Result<ListedNamespace> {
        let (mut topics, mut invalid) = (Vec::new(), Vec::new());
        for subject in listing {
            match TopicName::of_subject(subject).filter(|topic| topic.namespace == name) {
                Some(topic) => topics.push(topic),
                None => invalid.push(subject.clone()),
            }
        }
        topics.sort_unstable_by(|a, b| (a.base(), a.partition).cmp(&(b.base(), b.partition)));
        let what = format!("reading the policies of {name}");
        let raw_policies: Option<Value> = self.admin.find(&format!("namespaces/{name}"), &what).await?;
        let has_partitions = topics.iter().any(|topic| topic.partition.is_some());
        let partitioned = if has_partitions { self.admin.list_partitioned(name).await? } else { Vec::new() };
        let scalable = if raw_policies.is_some() { self.admin.list_scalable(name).await? } else { Vec::new() };
        Ok(ListedNamespace {
            admin: self.admin.clone(),
            name: name.to_owned(),
            topics,
            invalid,
            partitioned: partitioned.into_iter().collect(),
            scalable: scalable.into_iter().collect(),
            policies: raw_policies.as_ref().map_or(Evidence::Absent, NamespacePolicies::of_json),
            raw_policies: raw_policies.unwrap_or_default(),
            broker: self.broker_settings().await?,
            prepared: OnceCell::new(),
            partition_counts: TtlCache::default(),
            topic_policies: TtlCache::default(),
            failed_question: OnceCell::new(),
        })
    }

    /// A recent listing, which the reads of a burst of actions share.
    pub(in crate::pulsar) async fn namespace(&self, name: &str) -> Result<Arc<ListedNamespace>> {
        let read = async {
            let started = tokio::time::Instant::now();
            let mut listing = self.listing(name, LISTING_VALID_FOR).await?;
            // Which topics get preloaded depends on the list, unless `__change_events` exists without partitions.
            if !listing.contains(&format!("persistent://{name}/{}", SYSTEM[0])) {
                listing = self.listing(name, started.elapsed()).await?;
            }
            self.describe_namespace(name, &listing).await.map(Arc::new)
        };
        self.namespaces.get(name, read).await
    }

    /// As [`BrokerInventory::namespace`], but listed again if a partition is newer than the list of partitioned topics.
    pub(super) async fn namespace_with(&self, topic: &TopicName) -> Result<Arc<ListedNamespace>> {
        let namespace = self.namespace(&topic.namespace).await?;
        if topic.partition.is_none() || namespace.partitioned.contains(&topic.base_subject()) {
            return Ok(namespace);
        }
        self.forget_listing(&topic.namespace).await;
        self.namespace(&topic.namespace).await
    }

    pub(in crate::pulsar) async fn forget_listing(&self, name: &str) {
        self.listings.remove(name).await;
        self.namespaces.remove(name).await;
    }

    /// Assigns the bundles of `__change_events`, which any request about a topic makes the broker open. Call it before
    /// each of those. Fails if the broker could preload a topic.
    pub(in crate::pulsar) async fn prepare<'a>(&self, namespace: &'a ListedNamespace) -> Result<&'a Prepared> {
        let first = async || match Box::pin(self.prepare_first(namespace)).await {
            Err(e) if e.class() == Class::Transient => Err(e),
            lasting => Ok(lasting),
        };
        let prepared = namespace.prepared.get_or_try_init(first).await?.as_ref().map_err(TargetError::clone)?;
        // A bundle can lose its owner during a long scan.
        self.assigned.get(&namespace.name, async { self.assign(namespace).await.map(drop) }).await?;
        Ok(prepared)
    }

    /// Returns the partitions of `__change_events`.
    async fn assign(&self, namespace: &ListedNamespace) -> Result<Vec<TopicName>> {
        let system = SystemBundles::new(namespace, &namespace.name, namespace.broker.as_deref());
        let partitions = system.assign_change_events(&self.admin).await?;
        self.reader().isolate_change_events(&partitions).await?;
        Ok(partitions)
    }

    async fn prepare_first(&self, namespace: &ListedNamespace) -> Result<Prepared> {
        if namespace.policies.present().is_none() {
            let why = "the namespace's policies are missing or cannot be decoded; check the namespace";
            return Err(TargetError::new(Class::Refused, format!("reading the topics of {}", namespace.name), why));
        }
        let change_events = self.assign(namespace).await?;
        self.assigned.get(&namespace.name, async { Ok(()) }).await?;
        // Where the topic is absent, the brokers may keep topic policies in their metadata store.
        let exists = namespace.topics.iter().any(|topic| topic.base() == SYSTEM[0]);
        let service = namespace.broker.as_ref().and_then(|broker| broker.get("topicPoliciesServiceClassName"));
        let mut is_empty = exists && service.is_none_or(|class| class.contains("SystemTopicBased"));
        for partition in &change_events {
            is_empty = is_empty && self.admin.is_empty(partition).await;
        }
        let settings = match &namespace.broker {
            Some(broker) => broker.applied_to(&self.configured),
            None => self.read_defaults(namespace).await?,
        };
        Ok(Prepared { may_have_topic_policies: !is_empty, settings })
    }

    /// The defaults that a tenant admin can read: those that apply to a topic without policies of its own.
    async fn read_defaults(&self, namespace: &ListedNamespace) -> Result<Settings> {
        let topic = TopicName::of_subject(&format!("{}/{}", namespace.name, SYSTEM[0]));
        let applied = match topic {
            Some(topic) => self.admin.applied_policies(&topic).await?,
            None => TopicPolicies::default(),
        };
        let is_unset = |key: &str| namespace.raw_policies[key].is_null();
        if (applied.retention.is_none() && is_unset("retention_policies"))
            || (applied.ttl_s.is_none() && is_unset("message_ttl_in_seconds"))
        {
            let what = format!("reading the brokers' default retention and TTL for {}", namespace.name);
            let why = "the broker does not show them to this role; use a superuser, or set both on the namespace";
            return Err(TargetError::new(Class::Refused, what, why));
        }
        let configured = self.configured.clone();
        let default_retention: Retention = applied.retention.unwrap_or(configured.default_retention);
        Ok(Settings {
            default_retention,
            default_ttl_s: applied.ttl_s.unwrap_or(configured.default_ttl_s),
            default_subscription_expiration_minutes: applied
                .subscription_expiration_minutes
                .unwrap_or(configured.default_subscription_expiration_minutes),
            ..configured
        })
    }
}

impl ListedNamespace {
    /// The partition count of a partition's topic, and whether that topic is a shadow.
    pub(super) async fn partitioned_metadata(&self, name: &TopicName) -> Result<(Evidence<u32>, bool)> {
        if !self.partitioned.contains(&name.base_subject()) {
            return Ok((Evidence::Absent, false));
        }
        let read = async {
            let path = format!("persistent/{}/{}/partitions", self.name, percent(name.base()));
            let what = format!("reading the partition count of {}", name.base_subject());
            Ok(match self.admin.find::<Value>(&path, &what).await {
                Ok(Some(raw)) => {
                    let raw = raw.to_string();
                    (policies::partitions(raw.as_bytes()), policies::is_shadow(raw.as_bytes()))
                }
                Ok(None) => (Evidence::Absent, false),
                Err(e) if e.class() == Class::Transient => return Err(e),
                Err(e) => (Evidence::Unknown(e.to_string()), false),
            })
        };
        self.partition_counts.get(name.base(), Box::pin(read)).await
    }

    /// The policies that a topic sets for itself.
    pub(super) async fn topic_level(&self, name: &TopicName, prepared: &Prepared, own: OwnLevel) -> TopicLevel {
        if name.class != TopicClass::User || !prepared.may_have_topic_policies {
            return TopicLevel::Known(Arc::default());
        }
        if own == OwnLevel::LeftToConfirmation {
            return TopicLevel::Unknown(Gap::ChangeEventsOpen.to_string());
        }
        match self.topic_policies.get(name.base(), self.admin.topic_policies(name)).await {
            Ok(own) => TopicLevel::Known(Arc::new([(name.base_subject(), own)].into())),
            Err(e) => {
                let level = TopicLevel::Unknown(format!("asking a broker failed: {e}"));
                self.record_failure(e);
                level
            }
        }
    }

    /// Remembers a failed request. A 404 concerns one topic, such as a deleted topic or a stray partition.
    pub(super) fn record_failure(&self, error: TargetError) {
        if error.class() != Class::Gone {
            let _ = self.failed_question.set(error);
        }
    }
}

impl NamespaceLayout for ListedNamespace {
    async fn system_topic(&self, topic: &TopicName) -> Result<SystemTopic> {
        // A request for the partition count would already open `__change_events`. Its reader creates all partitions.
        let listed = || self.topics.iter().filter(|listed| listed.base() == topic.local);
        Ok(match listed().filter_map(|listed| listed.partition).max() {
            Some(highest) if self.partitioned.contains(&topic.subject()) => SystemTopic::Partitioned(Some(highest + 1)),
            _ if listed().any(|listed| listed.partition.is_none()) => SystemTopic::Single,
            _ if self.admin.list_partitioned(&self.name).await?.contains(&topic.subject()) => {
                SystemTopic::Partitioned(None)
            }
            _ => SystemTopic::Absent,
        })
    }

    async fn policies(&self, _: &str) -> Result<Value> {
        Ok(self.raw_policies.clone())
    }

    async fn boundaries(&self, _: &str) -> Result<Vec<u32>> {
        Ok(policies::boundaries(self.raw_policies.to_string().as_bytes()).unwrap_or_default())
    }

    async fn owned_bundles(&self, namespace: &str) -> Result<BTreeSet<String>> {
        let (boundaries, mut owned) = (self.boundaries(namespace).await?, BTreeSet::new());
        let starts = boundaries.iter().take(boundaries.len().saturating_sub(1));
        for bundle in starts.filter_map(|start| policies::bundle_of(&boundaries, *start)).collect::<Vec<_>>() {
            if self.is_owned(namespace, &bundle).await? {
                owned.insert(bundle);
            }
        }
        Ok(owned)
    }

    async fn is_owned(&self, namespace: &str, bundle: &str) -> Result<bool> {
        Ok(self.admin.non_persistent_topics(namespace, bundle).await?.is_some())
    }

    async fn topics(&self, _: &str) -> Result<Vec<TopicName>> {
        Ok(self.topics.clone())
    }

    async fn uses_extensible_load_manager(&self) -> Result<bool> {
        let class = self.broker.as_ref().and_then(|broker| broker.get("loadManagerClassName"));
        Ok(class.is_some_and(|class| class.contains("ExtensibleLoadManager")))
    }

    async fn has_scalable_topics(&self, _: &str) -> Result<bool> {
        Ok(!self.scalable.is_empty())
    }

    async fn has_run_transactions(&self) -> Result<bool> {
        Ok(self.topics.iter().any(|topic| SYSTEM[1..].contains(&topic.base())))
    }
}
