//! The generated policies, and how the admin API sets them.

use serde_json::Value::{self, Null};
use serde_json::json;

const DAY_S: i64 = 86_400;

/// A policy of a namespace or topic. `false` sets it to a value that keeps the data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Policy {
    /// A retention of 7 days.
    Retention(bool),
    /// A TTL of 1 day.
    Ttl(bool),
    /// A subscription expiration of 7 days.
    Expiration(bool),
    /// A backlog quota that evicts above 100 bytes.
    SizeQuota(bool),
    /// A backlog quota that evicts after 1 day.
    AgeQuota(bool),
    /// Deletion of a topic that has had no backlog and no client for 1 s.
    Inactivity(bool),
    /// A compaction threshold of 1 byte.
    Compaction,
    /// Deduplication.
    Deduplication,
    /// Tiered storage with this deletion lag.
    OffloadLagDays(i64),
    /// A policy without an effect on stored data.
    MaxProducers,
    /// Namespace only: deduplication was disabled while the topics were unloaded.
    FormerDeduplication,
    /// Namespace only: a field that no Pulsar release has.
    UnknownField,
    /// Namespace only: it is marked as migrated to another cluster.
    Migrated,
}

impl Policy {
    /// The end of the path and the body of the POST that sets it for a namespace before anything is published.
    pub(super) fn namespace_request(self) -> Option<(String, Value)> {
        let (path, body) = match self {
            Self::Ttl(on) => ("messageTTL", json!(i64::from(on) * DAY_S)),
            Self::Expiration(on) => ("subscriptionExpirationTime", json!(i64::from(on) * 7 * 1440)),
            Self::Deduplication | Self::FormerDeduplication => ("deduplication", json!(true)),
            Self::MaxProducers => ("maxProducersPerTopic", json!(50)),
            Self::Compaction => return None,
            _ => return self.topic_request(),
        };
        Some((path.into(), body))
    }

    /// The field to write into a namespace's policies while no broker runs, because a loaded topic would react to it.
    pub(super) fn late_field(self) -> Option<(&'static str, Value)> {
        match self {
            Self::Compaction => Some(("compaction_threshold", json!(1))),
            Self::FormerDeduplication => Some(("deduplicationEnabled", Null)),
            Self::UnknownField => Some(("purge_on_load", json!(true))),
            _ => None,
        }
    }

    /// The end of the path and the body of the POST that sets it for a topic.
    pub(super) fn topic_request(self) -> Option<(String, Value)> {
        let quota = |kind: &str, on: bool, (bytes, seconds): (i64, i64)| {
            let policy = if on { "consumer_backlog_eviction" } else { "producer_request_hold" };
            let body = json!({ "limitSize": bytes, "limitTime": seconds, "policy": policy });
            (format!("backlogQuota?backlogQuotaType={kind}"), body)
        };
        Some(match self {
            Self::Retention(on) => {
                let minutes = if on { 7 * 1440 } else { -1 };
                ("retention".into(), json!({ "retentionTimeInMinutes": minutes, "retentionSizeInMB": -1 }))
            }
            Self::Ttl(on) => (format!("messageTTL?messageTTL={}", i64::from(on) * DAY_S), Null),
            Self::Expiration(on) => {
                (format!("subscriptionExpirationTime?subscriptionExpirationTime={}", i64::from(on) * 7 * 1440), Null)
            }
            Self::SizeQuota(on) => quota("destination_storage", on, (if on { 100 } else { 1 << 30 }, -1)),
            Self::AgeQuota(on) => quota("message_age", on, (-1, DAY_S)),
            Self::Inactivity(on) => {
                let body = json!({
                    "inactiveTopicDeleteMode": "delete_when_subscriptions_caught_up",
                    "maxInactiveDurationSeconds": 1,
                    "deleteWhileInactive": on,
                });
                ("inactiveTopicPolicies".into(), body)
            }
            Self::Compaction => ("compactionThreshold".into(), json!(1)),
            Self::Deduplication => ("deduplicationEnabled".into(), json!(true)),
            Self::OffloadLagDays(days) => {
                let body = json!({
                    "managedLedgerOffloadDriver": "filesystem",
                    "fileSystemURI": "file:///unused",
                    "managedLedgerOffloadDeletionLagInMillis": days * DAY_S * 1000,
                });
                ("offloadPolicies".into(), body)
            }
            Self::MaxProducers => ("maxProducers".into(), json!(50)),
            Self::FormerDeduplication | Self::UnknownField | Self::Migrated => return None,
        })
    }
}
