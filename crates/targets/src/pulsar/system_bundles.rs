//! Finds the topics that a broker may preload when it opens a namespace's system topics.
//!
//! A broker reads system topics as a client. If a client's lookup assigns a bundle, the broker preloads every topic in
//! it; an admin request assigns it without preloading. The first bundle that a broker gets makes it look up all
//! partitions of `__change_events` at once, so an admin request can be ahead for only one of them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::broker_settings::BrokerSettings;
use super::names::{SYSTEM, TopicName};
use super::{Admin, policies};
use crate::stores::Stores;
use trimtab_target_api::{Class, Result, TargetError};

/// Exists once a broker has run a transaction coordinator.
const TRANSACTION_LOG: &str = "/managed-ledgers/pulsar/system/persistent/__transaction_log_0";

/// A bundle without an owner that may hold a partition of `__change_events`.
pub(super) struct ExposedBundle {
    /// The partition, if it is known.
    pub(super) partition: Option<TopicName>,
    /// The topics that preloading would load.
    pub(super) topics: Vec<TopicName>,
}

/// Whether and how a system topic exists.
pub(super) enum SystemTopic {
    Absent,
    Single,
    /// The partition count, if it is known.
    Partitioned(Option<u32>),
}

/// The facts about a namespace that determine what is preloaded. Reading them opens no topic.
pub(super) trait NamespaceLayout: Sync {
    fn system_topic(&self, topic: &TopicName) -> impl Future<Output = Result<SystemTopic>> + Send;
    /// Null if they are absent or malformed.
    fn policies(&self, namespace: &str) -> impl Future<Output = Result<Value>> + Send;
    /// Empty if they are unknown.
    fn boundaries(&self, namespace: &str) -> impl Future<Output = Result<Vec<u32>>> + Send;
    fn owned_bundles(&self, namespace: &str) -> impl Future<Output = Result<BTreeSet<String>>> + Send;
    fn is_owned(&self, namespace: &str, bundle: &str) -> impl Future<Output = Result<bool>> + Send;
    fn topics(&self, namespace: &str) -> impl Future<Output = Result<Vec<TopicName>>> + Send;
    fn uses_extensible_load_manager(&self) -> impl Future<Output = Result<bool>> + Send;
    fn has_scalable_topics(&self, namespace: &str) -> impl Future<Output = Result<bool>> + Send;
    fn has_run_transactions(&self) -> impl Future<Output = Result<bool>> + Send;
}

impl NamespaceLayout for Stores {
    async fn system_topic(&self, topic: &TopicName) -> Result<SystemTopic> {
        if let Some((value, _)) = self.get(&topic.partitioned_path()).await? {
            return Ok(SystemTopic::Partitioned(policies::partitions(&value).present().copied()));
        }
        Ok(if self.stat(&topic.path()).await?.is_some() { SystemTopic::Single } else { SystemTopic::Absent })
    }

    async fn policies(&self, namespace: &str) -> Result<Value> {
        let node = self.get(&format!("/admin/policies/{namespace}")).await?;
        Ok(node.and_then(|(value, _)| serde_json::from_slice(&value).ok()).unwrap_or_default())
    }

    async fn boundaries(&self, namespace: &str) -> Result<Vec<u32>> {
        for root in ["/admin/local-policies", "/admin/policies"] {
            if let Some((value, _)) = self.get(&format!("{root}/{namespace}")).await? {
                return Ok(policies::boundaries(&value).unwrap_or_default());
            }
        }
        Ok(Vec::new())
    }

    async fn owned_bundles(&self, namespace: &str) -> Result<BTreeSet<String>> {
        Ok(self.children(&format!("/namespace/{namespace}")).await?.into_iter().flatten().collect())
    }

    async fn is_owned(&self, namespace: &str, bundle: &str) -> Result<bool> {
        Ok(self.stat(&format!("/namespace/{namespace}/{bundle}")).await?.is_some())
    }

    async fn topics(&self, namespace: &str) -> Result<Vec<TopicName>> {
        let parent = format!("{namespace}/persistent");
        let nodes = self.children(&format!("/managed-ledgers/{parent}")).await?.unwrap_or_default();
        Ok(nodes.iter().filter_map(|node| TopicName::of_managed_ledger(&format!("{parent}/{node}"))).collect())
    }

    async fn uses_extensible_load_manager(&self) -> Result<bool> {
        Stores::uses_extensible_load_manager(self).await
    }

    async fn has_scalable_topics(&self, namespace: &str) -> Result<bool> {
        Ok(self.children(&format!("/topics/{namespace}")).await?.is_some_and(|all| !all.is_empty()))
    }

    async fn has_run_transactions(&self) -> Result<bool> {
        Ok(self.stat(TRANSACTION_LOG).await?.is_some())
    }
}

/// The system topics of one namespace.
pub(super) struct SystemBundles<'a, L> {
    layout: &'a L,
    namespace: &'a str,
    broker: Option<&'a BrokerSettings>,
}

impl<'a, L: NamespaceLayout> SystemBundles<'a, L> {
    pub(super) fn new(layout: &'a L, namespace: &'a str, broker: Option<&'a BrokerSettings>) -> Self {
        SystemBundles { layout, namespace, broker }
    }

    /// The partitions of `__change_events`, in an order in which assigning them preloads no topic. Fails if there is no
    /// such order.
    pub(super) async fn change_events_without_preloading(&self) -> Result<Vec<TopicName>> {
        let (mut partitions, exposed) = self.change_events().await?;
        if let Some(topic) = shield_one(&mut partitions, exposed, <[_]>::len).first() {
            let why = preload_refusal(self.namespace, &topic.subject());
            return Err(TargetError::new(Class::Refused, "no request was sent", why));
        }
        Ok(partitions)
    }

    /// Assigns the bundles of [`SystemBundles::change_events_without_preloading`], and returns those partitions.
    pub(super) async fn assign_change_events(&self, admin: &Admin) -> Result<Vec<TopicName>> {
        let partitions = self.change_events_without_preloading().await?;
        for partition in &partitions {
            admin.assign_bundle(partition).await?;
        }
        Ok(partitions)
    }

    /// Whether `__change_events` exists and is partitioned.
    pub(super) async fn is_partitioned(&self) -> Result<bool> {
        Ok(matches!(self.layout.system_topic(&self.system_topic(SYSTEM[0])?).await?, SystemTopic::Partitioned(_)))
    }

    /// The partitions of `__change_events`, and the exposed bundles if preloading cannot be ruled out.
    pub(super) async fn change_events(&self) -> Result<(Vec<TopicName>, Vec<ExposedBundle>)> {
        let topic = self.system_topic(SYSTEM[0])?;
        let count = self.partition_count(&topic).await?;
        let partitions = partitions_of(topic, count.unwrap_or(0));
        // The extensible load manager never preloads.
        if count.is_some_and(|count| count <= 1) || self.layout.uses_extensible_load_manager().await? {
            return Ok((partitions, Vec::new()));
        }
        let owned = self.layout.owned_bundles(self.namespace).await?;
        // An owner would have created the topic, so the brokers do not use it.
        if count.is_none() && !owned.is_empty() {
            return Ok((partitions, Vec::new()));
        }
        let boundaries = self.layout.boundaries(self.namespace).await?;
        let bundle_of = |topic: &TopicName| policies::bundle_of(&boundaries, topic.bundle_hash());
        let mut unowned: BTreeMap<_, _> = partitions.iter().map(|topic| (bundle_of(topic), topic.clone())).collect();
        unowned.retain(|bundle, _| bundle.as_ref().is_none_or(|bundle| !owned.contains(bundle)));
        if unowned.is_empty() {
            return Ok((partitions, Vec::new()));
        }
        let mut exposed = BTreeMap::new();
        for topic in
            self.layout.topics(self.namespace).await?.into_iter().filter(|topic| !SYSTEM.contains(&topic.base()))
        {
            let bundle = bundle_of(&topic);
            if count.is_none() || unowned.contains_key(&bundle) {
                // Without boundaries all topics form one group, which no request is known to assign.
                let partition = unowned.get(&bundle).filter(|_| bundle.is_some()).cloned();
                exposed.entry(bundle).or_insert(ExposedBundle { partition, topics: Vec::new() }).topics.push(topic);
            }
        }
        Ok((partitions, exposed.into_values().collect()))
    }

    /// The snapshot topics that a broker with transactions opens when it loads a user's topic.
    pub(super) async fn transaction_topics(&self) -> Result<Vec<TopicName>> {
        let enabled = match self.broker {
            Some(broker) => broker.get("transactionCoordinatorEnabled") == Some("true"),
            None => self.layout.has_run_transactions().await?,
        };
        let mut topics = Vec::new();
        for name in if enabled { &SYSTEM[1..] } else { &[] } {
            let topic = self.system_topic(name)?;
            let count = self.partition_count(&topic).await?;
            topics.extend(partitions_of(topic, count.unwrap_or(0)));
        }
        Ok(topics)
    }

    fn system_topic(&self, name: &str) -> Result<TopicName> {
        TopicName::of_subject(&format!("{}/{name}", self.namespace)).ok_or_else(|| {
            TargetError::new(Class::Invalid, format!("reading {}", self.namespace), "expected tenant/namespace")
        })
    }

    /// The partitions that a system topic has or will be created with. 0 is not partitioned, `None` is unknown.
    async fn partition_count(&self, topic: &TopicName) -> Result<Option<u32>> {
        match self.layout.system_topic(topic).await? {
            SystemTopic::Partitioned(count) => return Ok(count),
            SystemTopic::Single => return Ok(Some(0)),
            SystemTopic::Absent => {}
        }
        let setting = |name| self.broker.and_then(|broker| broker.get(name));
        let disabled = |name| setting(name) == Some("false");
        if disabled("systemTopicEnabled") || (topic.local == SYSTEM[0] && disabled("topicLevelPoliciesEnabled")) {
            return Ok(Some(0));
        }
        let policies = self.layout.policies(self.namespace).await?;
        // A broker copies the count from a remote cluster that has the topic.
        if policies["replication_clusters"].as_array().is_some_and(|clusters| clusters.len() > 1) {
            return Ok(None);
        }
        let own = &policies["autoTopicCreationOverride"];
        let (kind, count) = match (own.is_object(), self.broker) {
            (true, _) => (own["topicType"].as_str(), own["defaultNumPartitions"].as_u64()),
            (false, Some(_)) => {
                (setting("allowAutoTopicCreationType"), setting("defaultNumPartitions").and_then(|n| n.parse().ok()))
            }
            (false, None) => return Ok(None),
        };
        let partitioned = kind.is_some_and(|kind| kind.eq_ignore_ascii_case("partitioned"));
        Ok(if partitioned { count.and_then(|count| count.try_into().ok()) } else { Some(0) })
    }
}

fn partitions_of(topic: TopicName, count: u32) -> Vec<TopicName> {
    if count == 0 { vec![topic] } else { (0..count).map(|index| topic.sibling(index)).collect() }
}

/// Puts the partition of the most important exposed bundle first, which prevents that bundle's preloading. Returns the
/// topics of the other exposed bundles.
pub(super) fn shield_one<K: Ord>(
    partitions: &mut [TopicName],
    mut exposed: Vec<ExposedBundle>,
    importance: impl Fn(&[TopicName]) -> K,
) -> Vec<TopicName> {
    exposed.sort_by_cached_key(|bundle| (bundle.partition.is_some(), importance(&bundle.topics)));
    if let Some(shielded) = exposed.pop_if(|bundle| bundle.partition.is_some()) {
        partitions.sort_by_key(|partition| Some(partition) != shielded.partition.as_ref());
    }
    exposed.into_iter().flat_map(|bundle| bundle.topics).collect()
}

/// Why a namespace is skipped. `topic` describes the topic that must not be loaded.
pub(super) fn preload_refusal(namespace: &str, topic: &str) -> String {
    format!(
        "opening {namespace}/__change_events could make a broker preload {topic}; retry while clients use the \
             namespace, or see docs/pulsar.md#preloading"
    )
}
