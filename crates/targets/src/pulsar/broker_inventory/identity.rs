//! Identifies a cluster that is read through its admin API.
//!
//! The API has no cluster id, and names and settings repeat. The fingerprint therefore has the web addresses, and the
//! times at which a few `__change_events` topics were created. With the stock topic policies service, that is the only
//! topic whose `internal-info` needs no topic policies, so reading it assigns no bundle and loads nothing.
//!
//! Source: `SystemTopicBasedTopicPoliciesService.getTopicPoliciesAsync` of Pulsar 4.2.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use trimtab_target_api::internal::{identity_of_urls, is_same_cluster};
use trimtab_target_api::{Class, Result};

use super::BrokerInventory;
use super::stored::StoredTopic;
use crate::pulsar::change_events::COMPACTION_CURSOR;
use crate::pulsar::names::TopicName;

const STOCK_POLICIES_SERVICE: &str = "org.apache.pulsar.broker.service.SystemTopicBasedTopicPoliciesService";

/// With two, one namespace can be deleted.
const LANDMARKS: usize = 2;

/// The most tenants, and the most namespaces, that are searched for landmarks.
const MAX_SEARCHED: usize = 16;

/// When a namespace's `__change_events` and its compaction cursor were created. Two clusters that start together could
/// share one such millisecond.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct Landmark {
    namespace: String,
    topic_created_ms: i64,
    cursor_created_ms: i64,
}

impl BrokerInventory {
    pub(super) async fn read_identity(&self) -> Result<String> {
        self.admin.check_is_broker().await?;
        Ok(identity_of_urls(self.admin.configured()))
    }

    /// The addresses, and one token with all landmarks if any can be read.
    pub(super) async fn read_fingerprint(&self) -> Result<Vec<String>> {
        let mut tokens = vec![self.read_identity().await?];
        let landmarks = self.find_landmarks().await.unwrap_or_default();
        tokens.extend((!landmarks.is_empty()).then(|| json!(landmarks).to_string()));
        Ok(tokens)
    }

    /// The addresses count only where the landmarks give no answer.
    pub(super) async fn matches_fingerprint(&self, tokens: &[String]) -> Result<bool> {
        let own = identity_of_urls(self.admin.configured());
        let shares_address = tokens.iter().any(|token| is_same_cluster(token, &own));
        let mut is_refuted = false;
        for landmarks in tokens.iter().filter_map(|token| serde_json::from_str::<Vec<Landmark>>(token).ok()) {
            match self.compare_landmarks(&landmarks).await {
                Ok(Some(true)) => return Ok(true),
                Ok(Some(false)) => is_refuted = true,
                Err(e) if e.class() == Class::Transient && !shares_address => return Err(e),
                Ok(None) | Err(_) => {}
            }
        }
        Ok(shares_address && !is_refuted)
    }

    /// Whether the landmarks are this cluster's. `None` if they are gone or disagree.
    async fn compare_landmarks(&self, recorded: &[Landmark]) -> Result<Option<bool>> {
        let Some(cluster) = self.name_if_safe_to_read().await? else { return Ok(None) };
        let mut matches = Vec::new();
        for landmark in recorded {
            matches.extend(self.read_landmark(&cluster, &landmark.namespace).await?.map(|found| found == *landmark));
        }
        Ok(matches.first().copied().filter(|first| !matches.contains(&!first)))
    }

    /// The cluster's name, if reading a landmark is known to wake nothing.
    async fn name_if_safe_to_read(&self) -> Result<Option<String>> {
        let settings = self.broker_settings().await?;
        let stock = settings.filter(|all| all.get("topicPoliciesServiceClassName") == Some(STOCK_POLICIES_SERVICE));
        Ok(stock.and_then(|all| all.get("clusterName").map(str::to_owned)))
    }

    async fn find_landmarks(&self) -> Result<Vec<Landmark>> {
        let (mut found, mut searched) = (Vec::new(), 0);
        let Some(cluster) = self.name_if_safe_to_read().await? else { return Ok(found) };
        let mut tenants = self.list_tenants().await?;
        // Most clusters have `public`, so its landmarks can also show that a cluster is another one.
        tenants.sort_by_key(|tenant| (tenant != "public", tenant.clone()));
        for tenant in tenants.into_iter().take(MAX_SEARCHED) {
            let mut namespaces = self.admin.list_namespaces(&tenant).await?;
            namespaces.sort();
            for namespace in namespaces {
                found.extend(self.read_landmark(&cluster, &namespace).await.ok().flatten());
                searched += 1;
                if found.len() == LANDMARKS || searched == MAX_SEARCHED {
                    return Ok(found);
                }
            }
        }
        Ok(found)
    }

    async fn read_landmark(&self, cluster: &str, namespace: &str) -> Result<Option<Landmark>> {
        let name = TopicName::of_subject(&format!("persistent://{namespace}/__change_events"));
        let Some(name) = name.filter(|_| namespace.matches('/').count() == 1) else { return Ok(None) };
        let what = format!("reading the policies of {namespace}");
        let policies: Value = self.admin.find(&format!("namespaces/{namespace}"), &what).await?.unwrap_or_default();
        // A peer cluster could answer for any other namespace. A missing topic gives status 500, which slows the client.
        if policies["replication_clusters"] != json!([cluster])
            || !self.admin.list_topics(namespace).await?.contains(&name.subject())
        {
            return Ok(None);
        }
        let topic: StoredTopic = self.admin.internal_info(&name).await??;
        Ok(topic.cursors.get(COMPACTION_CURSOR).map(|cursor| Landmark {
            namespace: namespace.to_owned(),
            topic_created_ms: topic.seen.created_zxid,
            cursor_created_ms: cursor.seen.created_zxid,
        }))
    }
}
