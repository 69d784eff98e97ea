//! How Pulsar's policies and broker settings are decoded for a load.

use serde_json::json;
use trimtab_events::internal::load::{Inactivity, LoadPolicies, Quota};
use trimtab_targets::pulsar::internal::{of_broker, of_namespace, of_topic};

fn broker(settings: &str) -> LoadPolicies {
    let pairs = settings.split_whitespace().map(|pair| pair.split_once('=').unwrap());
    of_broker(&pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
}

#[test]
fn production_settings_are_as_harmless_as_stock_ones() {
    let production = broker(
        "authenticationEnabled=true tlsKeyFilePath=/k managedLedgerOffloadDriver=aws-s3 transactionCoordinatorEnabled=true
         backlogQuotaDefaultLimitGB=10.0 backlogQuotaDefaultRetentionPolicy=producer_exception topicFactoryClassName=
         loadManagerClassName=org.apache.pulsar.broker.loadbalance.extensions.ExtensibleLoadManagerImpl
         ttlDurationDefaultInSeconds=-1 futureList=[]",
    );
    assert_eq!(production, LoadPolicies { offload_lag_ms: Some(14_400_000), ..LoadPolicies::stock_broker() });
}

#[test]
fn unknown_malformed_and_dangerous_values_are_named() {
    let settings = "autoSkipNonRecoverableData=true topicFactoryClassName=a.B keepData=false brokerInterceptors=[x]
                    ttlDurationDefaultInSeconds=1d brokerDeleteInactiveTopicsMode=new backlogQuotaDefaultRetentionPolicy=new";
    for setting in settings.split_whitespace() {
        assert_eq!(broker(setting).unclassified, [setting.split_once('=').unwrap().0]);
    }
    for (name, value) in [
        ("migrated", json!(true)),
        ("future", json!(0)),
        ("message_ttl_in_seconds", json!("60")),
        ("replication_clusters", json!([1])),
        ("offload_policies", json!(7)),
        ("retention_policies", json!({ "retentionTimeInMinutes": 1, "retentionSizeInMB": 1, "entries": 1 })),
        ("backlog_quota_map", json!({ "message_count": { "limit": 1 } })),
        ("inactive_topic_policies", json!({ "deleteWhileInactive": true })),
    ] {
        assert_eq!(of_namespace(&json!({ name: value, "unset": null, "empty": {} })).unclassified, [name]);
    }
    assert_eq!(of_topic(&json!({ "future": true, "maxProducerPerTopic": 1 })).unclassified, ["future"]);
    assert_eq!(of_topic(&json!("text")).unclassified.len(), 1);
}

#[test]
fn all_levels_decode_the_same_policies() {
    let (evict, mode) = ("consumer_backlog_eviction", "delete_when_subscriptions_caught_up");
    let expected = broker(&format!(
        "defaultRetentionTimeInMinutes=1 defaultRetentionSizeInMB=2 ttlDurationDefaultInSeconds=3
         subscriptionExpirationTimeMinutes=4 backlogQuotaDefaultLimitGB=0.5 backlogQuotaDefaultLimitBytes=1
         backlogQuotaDefaultLimitSecond=5 backlogQuotaDefaultRetentionPolicy={evict} brokerDeleteInactiveTopicsMode={mode}
         brokerDeleteInactiveTopicsFrequencySeconds=6 brokerServiceCompactionThresholdInBytes=7
         managedLedgerOffloadDeletionLagMs=8"
    ));
    assert_eq!(expected.size_quota, Some(Quota::EvictsAbove(1 << 29)));
    assert_eq!(expected.inactivity, Some(Inactivity::CaughtUp { after_s: 6 }));
    let retention = json!({ "retentionTimeInMinutes": 1, "retentionSizeInMB": 2 });
    let quotas = json!({
        "destination_storage": { "limit": 1 << 29, "policy": evict },
        "message_age": { "limitSize": -1, "limitTime": 5, "policy": evict },
    });
    let idle = json!({ "deleteWhileInactive": true, "inactiveTopicDeleteMode": mode, "maxInactiveDurationSeconds": 6 });
    let namespace = json!({
        "retention_policies": retention, "message_ttl_in_seconds": 3, "subscription_expiration_time_minutes": 4,
        "backlog_quota_map": quotas, "inactive_topic_policies": idle, "compaction_threshold": 7,
        "offload_deletion_lag_ms": 8,
    });
    let topic = json!({
        "retentionPolicies": retention, "messageTTLInSeconds": 3, "subscriptionExpirationTimeInMinutes": 4,
        "backLogQuotaMap": quotas, "inactiveTopicPolicies": idle, "compactionThreshold": 7,
        "offloadPolicies": { "managedLedgerOffloadDeletionLagInMillis": 8 },
    });
    assert_eq!([&of_namespace(&namespace), &of_topic(&topic)], [&expected; 2]);
}

#[test]
fn zero_and_negative_values_mean_what_they_do_to_a_broker() {
    let quota = json!({ "limitSize": 0, "limitTime": 0, "policy": "consumer_backlog_eviction" });
    let level = of_topic(&json!({
        "messageTTLInSeconds": -1, "subscriptionExpirationTimeInMinutes": 0,
        "backLogQuotaMap": { "destination_storage": quota, "message_age": quota },
    }));
    assert_eq!((level.ttl_s, level.subscription_expiration_minutes), (None, Some(0)));
    assert_eq!((level.size_quota, level.age_quota), (Some(Quota::EvictsAbove(0)), Some(Quota::Keeps)));
}
