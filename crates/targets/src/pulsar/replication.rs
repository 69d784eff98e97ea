//! A broker deletes a topic on loading if the topic's replication clusters leave out the broker's own cluster.
//!
//! Source: `PersistentTopic.checkReplication` of Pulsar 3.0 and 4.2.

use serde::Deserialize;
use serde_json::Value;

use super::broker_settings::BrokerSettings;
use super::names::TopicName;

/// The clusters of a namespace, and the name of the local one if a superuser has read it.
pub(super) struct Replication {
    local: Option<String>,
    namespace: NamespaceClusters,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NamespaceClusters {
    replication_clusters: Vec<String>,
    allowed_clusters: Vec<String>,
}

impl Replication {
    pub(super) fn new(namespace_policies: &Value, broker: Option<&BrokerSettings>) -> Replication {
        Replication {
            local: broker.and_then(|broker| broker.get("clusterName")).map(str::to_owned),
            namespace: NamespaceClusters::deserialize(namespace_policies).unwrap_or_default(),
        }
    }

    /// Checks the namespace's clusters. Without the local name this passes, and the broker itself rejects the request
    /// that assigns the namespace's first bundle.
    pub(super) fn check_namespace(&self, topic: &TopicName) -> Result<(), String> {
        self.check_topic(topic, &self.namespace.replication_clusters)
    }

    /// Checks the clusters that a topic sets for itself.
    pub(super) fn check_topic(&self, topic: &TopicName, clusters: &[String]) -> Result<(), String> {
        let NamespaceClusters { replication_clusters, allowed_clusters } = &self.namespace;
        let is_kept = |cluster: &String| clusters.contains(cluster) || allowed_clusters.contains(cluster);
        let (is_safe, next_step) = match &self.local {
            Some(local) => (is_kept(local), format!("add {local} to them, or exclude the topic")),
            // The local cluster serves the namespace, so it is one of the namespace's.
            None => (
                !(replication_clusters.is_empty() && allowed_clusters.is_empty())
                    && replication_clusters.iter().all(is_kept),
                "use a superuser, who can read this cluster's name".to_owned(),
            ),
        };
        if clusters.is_empty() || is_safe {
            return Ok(());
        }
        Err(format!(
            "{} has the replication clusters {clusters:?}, and a broker of any other cluster deletes it on loading; \
             {next_step}",
            topic.subject()
        ))
    }
}
