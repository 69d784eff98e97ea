//! Reads what all topics of a namespace share: policies and partition counts.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, OnceCell};
use trimtab_events::{Evidence, LedgerCandidate, Partition};

use super::PulsarInventory;
use crate::decode::or_unknown;
use crate::managed_ledger::managed_ledger_info;
use crate::pulsar::assemble::Namespace;
use crate::pulsar::change_events::{COMPACTION_CURSOR, Contents, is_change_events};
use crate::pulsar::loading::{StoredPolicies, add_stored};
use crate::pulsar::names::{self, TopicName};
use crate::pulsar::policies::{self, NamespacePolicies, TopicLevel, TopicPolicies};
use trimtab_target_api::{Class, Result, TargetError, Undecodable};

type DecodedPolicies = std::result::Result<StoredPolicies, Undecodable>;

/// A namespace while it is scanned.
pub(super) struct NamespaceScan {
    pub(super) name: String,
    pub(super) facts: Namespace,
    pub(super) may_ask: bool,
    /// The managed ledgers to scan, as paths below `/managed-ledgers/`.
    pub(super) paths: Vec<String>,
    partitioned: Evidence<Vec<String>>,
    /// The partition count of each partitioned topic, and whether it is a shadow.
    counts: Mutex<HashMap<String, (Evidence<u32>, bool)>>,
    pub(super) locks: Mutex<HashMap<String, i64>>,
    pub(super) oldest_broker: OnceCell<i64>,
    /// The result of preparing the namespace for questions to brokers.
    pub(super) prepared: OnceCell<Result<bool>>,
    /// The first question that a broker did not answer.
    pub(super) failed_question: OnceCell<TargetError>,
}

/// What a burst of trims in one namespace shares.
pub(super) struct RecentFacts {
    /// Without the topic level.
    facts: Namespace,
    contents: Contents,
    may_store_policies: bool,
}

impl NamespaceScan {
    fn new(name: &str, facts: Namespace) -> NamespaceScan {
        let (counts, locks, oldest_broker, prepared, failed_question) = Default::default();
        NamespaceScan {
            name: name.to_owned(),
            facts,
            may_ask: true,
            paths: Vec::new(),
            partitioned: Evidence::not_read(),
            counts,
            locks,
            oldest_broker,
            prepared,
            failed_question,
        }
    }
}

impl PulsarInventory {
    async fn namespace_policies(&self, name: &str) -> Result<Evidence<NamespacePolicies>> {
        Ok(match self.stores.get(&format!("/admin/policies/{name}")).await? {
            Some((value, _)) => or_unknown(NamespacePolicies::parse(&value)),
            None if self.stores.stat("/admin/policies").await?.is_some() => Evidence::Absent,
            None => Evidence::Unknown(
                "/admin/policies does not exist; give the brokers' configurationMetadataStoreUrl with \
                 --configuration-metadata"
                    .into(),
            ),
        })
    }

    /// Reads the metadata that a namespace's topics share. `only` limits the topic policies to those topics.
    async fn read_facts(&self, name: &str, change_events: &[String], only: Option<&[TopicName]>) -> Result<Namespace> {
        let facts = self.read_namespace_level(name).await?;
        let contents = self.namespace_contents(name, change_events).await?;
        Ok(Namespace {
            topic_level: self.topic_level(&contents, self.stored_topic_policies(name, only).await?),
            ..facts
        })
    }

    async fn read_namespace_level(&self, name: &str) -> Result<Namespace> {
        let policies = self.namespace_policies(name).await?;
        let boundaries = match self.stores.get(&format!("/admin/local-policies/{name}")).await? {
            Some((value, _)) => or_unknown(policies::boundaries(&value)),
            None => Evidence::Absent,
        };

        let scalable = self.stores.children(&format!("/topics/{name}")).await?.into_iter().flatten().collect();
        Ok(Namespace { policies, boundaries, scalable, ..Namespace::unread() })
    }

    async fn recent_facts(&self, name: &str, age: Duration) -> Result<Arc<RecentFacts>> {
        let read = async {
            Ok(Arc::new(RecentFacts {
                facts: self.read_namespace_level(name).await?,
                contents: self.namespace_contents(name, &self.change_events(name).await?).await?,
                may_store_policies: self.may_store_policies().await?,
            }))
        };
        self.recent.get_within(name, age, read).await
    }

    pub(super) async fn begin_trim(&self, topic: &TopicName, age: Duration) -> Result<NamespaceScan> {
        let recent = self.recent_facts(&topic.namespace, age).await?;
        let stored = match recent.may_store_policies {
            true => self.stored_topic_policies(&topic.namespace, Some(std::slice::from_ref(topic))).await?,
            false => Ok(StoredPolicies::new()),
        };
        let topic_level = self.topic_level(&recent.contents, stored);
        Ok(NamespaceScan::new(&topic.namespace, Namespace { topic_level, ..recent.facts.clone() }))
    }

    async fn may_store_policies(&self) -> Result<bool> {
        for root in ["/admin/topic-policies/local", "/admin/topic-policies/global"] {
            if self.stores.of(root).stat("/admin/topic-policies").await?.is_some() {
                return Ok(true);
            }
            if self.stores.separate_configuration().is_none() {
                break;
            }
        }
        Ok(false)
    }

    /// The possible names of `__change_events` and its partitions, normally without listing the namespace. Some of them
    /// may not exist.
    async fn change_events(&self, namespace: &str) -> Result<Vec<String>> {
        let mut all = vec!["__change_events".to_owned(), "__change_events-partition-0".to_owned()];
        let path = format!("/admin/partitioned-topics/{namespace}/persistent/__change_events");
        let Some((value, _)) = self.stores.get(&path).await? else { return Ok(all) };
        match policies::partitions(&value) {
            Evidence::Present(count) if count <= 1000 => {
                all.extend((1..count).map(|index| format!("__change_events-partition-{index}")));
            }
            _ => {
                let topics = self.stores.children(&format!("/managed-ledgers/{namespace}/persistent")).await?;
                all = topics.unwrap_or_default();
                all.retain(|topic| is_change_events(topic));
            }
        }
        Ok(all)
    }

    fn topic_level(&self, contents: &Contents, stored: DecodedPolicies) -> TopicLevel {
        let file = self.settings.topic_policies.as_ref().filter(|_| self.ask.is_none());
        let own = |(name, levels)| (name, TopicPolicies::of(&levels));
        match stored {
            Ok(stored) => contents.topic_level(stored.into_iter().map(own).collect(), file),
            Err(e) => TopicLevel::Unknown(e.to_string()),
        }
    }

    /// Whether any of these topics can have policies of its own. The `--topic-policies` file does not count, because it
    /// lacks policies such as the replication clusters.
    pub(in crate::pulsar) async fn policy_evidence(&self, namespace: &str, topics: &[TopicName]) -> Result<Contents> {
        match self.stored_topic_policies(namespace, Some(topics)).await? {
            Ok(stored) if stored.is_empty() => match &self.recent_facts(namespace, Duration::MAX).await?.contents {
                // These make the caller ask a broker or refuse, so they need not be current.
                recent @ (Contents::Open | Contents::Policies) => Ok(recent.clone()),
                _ => self.namespace_contents(namespace, &self.change_events(namespace).await?).await,
            },
            Ok(_) => Ok(Contents::Policies),
            Err(why) => Ok(Contents::Unreadable(why.to_string())),
        }
    }

    /// What `__change_events` contains, and the topic policies that are in the metadata instead.
    pub(in crate::pulsar) async fn load_policies(&self, namespace: &str) -> Result<(Contents, Arc<StoredPolicies>)> {
        Ok(match self.stored_topic_policies(namespace, None).await? {
            Ok(all) => (self.namespace_contents(namespace, &self.change_events(namespace).await?).await?, all.into()),
            Err(why) => (Contents::Unreadable(why.to_string()), Arc::default()),
        })
    }

    async fn namespace_contents(&self, namespace: &str, change_events: &[String]) -> Result<Contents> {
        let mut contents = Contents::Empty;
        for topic in change_events {
            contents = contents.max(self.contents(&format!("/managed-ledgers/{namespace}/persistent/{topic}")).await?);
        }
        Ok(contents)
    }

    async fn contents(&self, path: &str) -> Result<Contents> {
        let Some((value, _)) = self.stores.get(path).await? else { return Ok(Contents::Empty) };
        let list = match managed_ledger_info(&value) {
            Ok(list) => list.ledgers,
            Err(e) => return Ok(Contents::Unreadable(e.to_string())),
        };
        let listed = Contents::of_ledgers(&list, &self.last_ledger(&list).await?);
        let cursor = self.stores.get(&format!("{path}/{COMPACTION_CURSOR}")).await?;
        Ok(listed.max(cursor.map_or(Contents::Empty, |(value, _)| Contents::of_compaction_cursor(&list, &value))))
    }

    /// The policies below `/admin/topic-policies`, or why they cannot be decoded.
    async fn stored_topic_policies(&self, namespace: &str, only: Option<&[TopicName]>) -> Result<DecodedPolicies> {
        if !self.may_store_policies().await? {
            return Ok(Ok(BTreeMap::new()));
        }
        let mut all = StoredPolicies::new();
        for kind in ["global", "local"] {
            let root = format!("/admin/topic-policies/{kind}/{namespace}/persistent");
            let nodes = match only {
                Some(names) => names.iter().map(|name| names::encode(name.base())).collect::<BTreeSet<_>>(),
                None => self.stores.children(&root).await?.unwrap_or_default().into_iter().collect(),
            };
            for encoded in nodes {
                let Some((value, _)) = self.stores.get(&format!("{root}/{encoded}")).await? else { continue };
                let Some(local) = names::decode(&encoded) else {
                    return Ok(Err(Undecodable(format!("{root}/{encoded} is not a valid topic name"))));
                };
                match policies::stored_topic_policies(&value) {
                    Ok(_) => add_stored(&mut all, format!("persistent://{namespace}/{local}"), kind == "local", &value),
                    Err(why) => return Ok(Err(Undecodable(format!("{root}/{encoded}: {why}")))),
                }
            }
        }
        Ok(Ok(all))
    }

    /// The managed ledgers of a namespace, as paths below `/managed-ledgers/`.
    pub(crate) async fn managed_ledgers(&self, namespace: &str) -> Result<Vec<String>> {
        let below = |path: String| async move {
            let names = self.stores.children(&format!("/managed-ledgers/{path}")).await?.unwrap_or_default();
            Ok::<Vec<_>, TargetError>(names.into_iter().map(|name| format!("{path}/{name}")).collect())
        };
        let mut paths = Vec::new();
        for domain in below(namespace.to_owned()).await? {
            let parents = match domain.rsplit('/').next() {
                Some("persistent") => vec![domain],
                Some("segment") => below(domain).await?,
                // Names from before Pulsar 2.0 have one more level.
                _ => vec![format!("{domain}/persistent")],
            };
            for parent in parents {
                paths.extend(below(parent).await?);
            }
        }
        Ok(paths)
    }

    pub(super) async fn begin_scan(&self, name: &str) -> Result<NamespaceScan> {
        let paths = self.managed_ledgers(name).await?;
        if paths.is_empty() {
            return Ok(NamespaceScan::new(name, Namespace::unread()));
        }
        let topics = paths.iter().filter_map(|path| path.rsplit('/').next());
        let change_events: Vec<String> = topics.filter(|topic| is_change_events(topic)).map(str::to_owned).collect();
        let facts = self.read_facts(name, &change_events, None).await?;
        let partitioned = match self.stores.children(&format!("/admin/partitioned-topics/{name}/persistent")).await {
            Ok(names) => Evidence::Present(names.unwrap_or_default()),
            Err(e) => Evidence::Unknown(e.to_string()),
        };
        Ok(NamespaceScan { paths, partitioned, ..NamespaceScan::new(name, facts) })
    }

    /// Begins a scan of some topics of a namespace, without listing the namespace.
    pub(super) async fn begin_topic_scan(&self, namespace: &str, names: &[TopicName]) -> Result<NamespaceScan> {
        let change_events = self.change_events(namespace).await?;
        Ok(NamespaceScan::new(namespace, self.read_facts(namespace, &change_events, Some(names)).await?))
    }

    /// Adds the metadata of the partitioned topic to one of its partitions.
    pub(super) async fn read_partitioned(
        &self,
        scan: &NamespaceScan,
        name: &TopicName,
        topic: &mut LedgerCandidate,
    ) -> Result<()> {
        let Partition::Of { count, .. } = &mut topic.partition else { return Ok(()) };
        let unlisted =
            scan.partitioned.present().is_some_and(|all| all.binary_search(&names::encode(name.base())).is_err());
        let mut known = scan.counts.lock().await.get(name.base()).cloned();
        if known.is_none() && !unlisted {
            known = match self.stores.get(&name.partitioned_path()).await {
                Err(e) if e.class() == Class::Refused => Some((Evidence::Unknown(e.to_string()), false)),
                node => node?.map(|(value, _)| (policies::partitions(&value), policies::is_shadow(&value))),
            };
            scan.counts.lock().await.extend(known.clone().map(|read| (name.base().to_owned(), read)));
        }
        let (partitions, shadow) = known.unwrap_or((Evidence::Absent, false));
        *count = partitions;
        topic.shadow |= shadow;
        Ok(())
    }
}
