//! The reads that an action needs, from either kind of inventory.

use std::sync::Arc;

use serde_json::Value;
use trimtab_events::{CursorKind, LastLedger, LedgerInfo, Seen};

use super::admin::Admin;
use super::assemble::{self, Settings};
use super::broker_inventory::BrokerInventory;
use super::broker_settings::{BrokerSettings, Difference};
use super::change_events::Contents;
use super::inventory::{Brokers, CursorNode, PulsarInventory};
use super::names::TopicName;
use super::subscriptions::CREATED_BY;
use super::system_bundles::{ExposedBundle, SystemBundles};
use crate::Inventory;
use crate::managed_ledger::managed_ledger_info;
use trimtab_target_api::{Class, Result, TargetError};

/// Where the metadata of topics comes from.
#[derive(Clone)]
pub(super) enum Source {
    Store(Arc<PulsarInventory>),
    Brokers(Arc<BrokerInventory>),
}

impl Source {
    pub(super) fn inventory(&self) -> &dyn Inventory {
        match self {
            Source::Store(store) => store.as_ref(),
            Source::Brokers(brokers) => brokers.as_ref(),
        }
    }

    /// The known brokers, which include the owner of `topic`.
    pub(super) async fn brokers(&self, topic: Option<&TopicName>) -> Result<Brokers> {
        match self {
            Source::Store(store) => store.brokers().await,
            Source::Brokers(brokers) => brokers.brokers(topic).await,
        }
    }

    pub(super) async fn check_migration(&self) -> Result<()> {
        match self {
            Source::Store(store) => store.stores().check_migration().await,
            Source::Brokers(brokers) => brokers.check_migration().await,
        }
    }

    /// The broker settings that the decisions for a namespace were based on.
    pub(super) async fn settings(&self, namespace: &str) -> Result<Settings> {
        match self {
            Source::Store(store) => Ok(store.settings().clone()),
            Source::Brokers(brokers) => {
                Ok(brokers.prepare(&*brokers.namespace(namespace).await?).await?.settings.clone())
            }
        }
    }

    /// How a broker differs from what the decisions for a namespace were based on.
    pub(super) async fn differences(&self, broker: &BrokerSettings, namespace: &str) -> Result<Vec<Difference>> {
        Ok(match self {
            Source::Store(store) => broker.differences(store),
            Source::Brokers(_) => broker.other_than_first(&self.settings(namespace).await?),
        })
    }

    pub(super) async fn cursor_kind(&self, topic: &TopicName, cursor: &str) -> Result<CursorKind> {
        Ok(assemble::cursor_kind(cursor, &self.settings(&topic.namespace).await?))
    }

    /// The version of a topic's node. `None` if the topic does not exist.
    pub(super) async fn seen(&self, name: &TopicName) -> Result<Option<Seen>> {
        Ok(match self {
            Source::Store(store) => store.stores().stat(&name.path()).await?.map(|stat| stat.seen()),
            Source::Brokers(brokers) => brokers.stored(name).await?.map(|topic| topic.seen),
        })
    }

    /// The version of a topic's ledger list, and the ledgers. `None` if the topic does not exist.
    pub(super) async fn ledgers(&self, name: &TopicName) -> Result<Option<(Seen, Vec<LedgerInfo>)>> {
        match self {
            Source::Store(store) => {
                let Some((value, stat)) = store.stores().get(&name.path()).await? else { return Ok(None) };
                let invalid = |e| TargetError::new(Class::Invalid, format!("reading {} again", name.subject()), e);
                Ok(Some((stat.seen(), managed_ledger_info(&value).map_err(invalid)?.ledgers)))
            }
            Source::Brokers(brokers) => Ok(brokers.stored(name).await?.map(|topic| (topic.seen, topic.list.ledgers))),
        }
    }

    /// The latest ledgers of a loaded topic, and the state of the last one. `None` if the topic does not exist.
    pub(super) async fn loaded_ledgers(&self, name: &TopicName) -> Result<Option<(Vec<LedgerInfo>, LastLedger)>> {
        Ok(match self {
            Source::Store(store) => store.list(name).await?.map(|(list, last)| (list.ledgers, last)),
            Source::Brokers(brokers) => brokers.stored(name).await?.map(|topic| (topic.list.ledgers, LastLedger::Open)),
        })
    }

    /// The latest value of a cursor. `None` if it does not exist.
    pub(super) async fn cursor(&self, name: &TopicName, cursor: &str) -> Result<Option<CursorNode>> {
        match self {
            Source::Store(store) => store.cursor(name, cursor).await,
            Source::Brokers(brokers) => Ok(brokers.stored(name).await?.and_then(|mut all| all.cursors.remove(cursor))),
        }
    }

    /// The id of the attach that created a subscription of a loaded topic, if one did.
    pub(super) async fn creator(
        &self,
        admin: &Admin,
        name: &TopicName,
        subscription: &str,
        node: &CursorNode,
    ) -> Result<Option<String>> {
        Ok(match self {
            Source::Store(_) => {
                node.info.cursor_properties.iter().find(|(key, _)| key == CREATED_BY).map(|(_, id)| id.clone())
            }
            Source::Brokers(_) => admin.subscription_properties(name, subscription).await?.remove(CREATED_BY),
        })
    }

    /// The policies of a namespace. Null if the store has none that can be decoded.
    pub(super) async fn namespace_policies(&self, admin: &Admin, namespace: &str) -> Result<Value> {
        let Source::Store(store) = self else { return admin.namespace_policies(namespace).await };
        let node = store.stores().get_synced(&format!("/admin/policies/{namespace}")).await?;
        Ok(node.and_then(|(value, _)| serde_json::from_slice(&value).ok()).unwrap_or_default())
    }

    /// Whether any of these topics can have policies of its own.
    pub(super) async fn policy_evidence(&self, namespace: &str, topics: &[TopicName]) -> Result<Contents> {
        match self {
            Source::Store(store) => store.policy_evidence(namespace, topics).await,
            Source::Brokers(brokers) => {
                let may_have = brokers.prepare(&*brokers.namespace(namespace).await?).await?.may_have_topic_policies;
                Ok(if may_have { Contents::Policies } else { Contents::Open })
            }
        }
    }

    /// See [`SystemBundles::change_events`].
    pub(super) async fn change_events(
        &self,
        namespace: &str,
        broker: Option<&BrokerSettings>,
    ) -> Result<(Vec<TopicName>, Vec<ExposedBundle>)> {
        match self {
            Source::Store(store) => SystemBundles::new(store.stores(), namespace, broker).change_events().await,
            Source::Brokers(brokers) => {
                SystemBundles::new(&*brokers.namespace(namespace).await?, namespace, broker).change_events().await
            }
        }
    }

    /// See [`SystemBundles::transaction_topics`].
    pub(super) async fn transaction_topics(
        &self,
        namespace: &str,
        broker: Option<&BrokerSettings>,
    ) -> Result<Vec<TopicName>> {
        match self {
            Source::Store(store) => SystemBundles::new(store.stores(), namespace, broker).transaction_topics().await,
            Source::Brokers(brokers) => {
                SystemBundles::new(&*brokers.namespace(namespace).await?, namespace, broker).transaction_topics().await
            }
        }
    }
}
