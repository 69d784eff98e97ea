//! The levels of a namespace's and a topic's policies.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::Value;
use trimtab_events::Retention;
use trimtab_events::internal::load::{Inactivity, LoadPolicies, Quota};

use super::{MIN_AGE_QUOTA, MIN_SIZE_QUOTA, NAMESPACE, Names, TOPIC, decode_inactivity, decode_quota};

/// Classifies the JSON of `Policies` or `LocalPolicies`.
pub fn of_namespace(json: &Value) -> LoadPolicies {
    let mut reader = Reader::new(json, &NAMESPACE);
    let (size_quota, age_quota) = reader.decode("backlog_quota_map", quotas).unwrap_or_default();
    let legacy_lag_ms = reader.decode("offload_deletion_lag_ms", Value::as_i64);
    LoadPolicies {
        retention: reader.decode("retention_policies", retention),
        ttl_s: reader.duration("message_ttl_in_seconds"),
        subscription_expiration_minutes: reader.duration("subscription_expiration_time_minutes"),
        size_quota,
        age_quota,
        inactivity: reader.decode("inactive_topic_policies", inactivity),
        compaction_threshold: reader.decode("compaction_threshold", Value::as_i64),
        offload_lag_ms: reader.offload_lag("offload_policies").or(legacy_lag_ms),
        clusters: reader.list("replication_clusters"),
        allowed_clusters: reader.list("allowed_clusters"),
        shadows: Vec::new(),
        unclassified: reader.into_unclassified(),
    }
}

/// Classifies the JSON of `TopicPolicies`.
pub fn of_topic(json: &Value) -> LoadPolicies {
    let mut reader = Reader::new(json, &TOPIC);
    let (size_quota, age_quota) = reader.decode("backLogQuotaMap", quotas).unwrap_or_default();
    LoadPolicies {
        retention: reader.decode("retentionPolicies", retention),
        ttl_s: reader.duration("messageTTLInSeconds"),
        subscription_expiration_minutes: reader.duration("subscriptionExpirationTimeInMinutes"),
        size_quota,
        age_quota,
        inactivity: reader.decode("inactiveTopicPolicies", inactivity),
        compaction_threshold: reader.decode("compactionThreshold", Value::as_i64),
        offload_lag_ms: reader.offload_lag("offloadPolicies"),
        clusters: reader.list("replicationClusters"),
        allowed_clusters: Vec::new(),
        shadows: reader.list("shadowTopics"),
        unclassified: reader.into_unclassified(),
    }
}

/// Decodes fields and collects the names of unknown and malformed ones.
struct Reader<'a> {
    json: &'a Value,
    unclassified: BTreeSet<&'a str>,
}

impl<'a> Reader<'a> {
    fn new(json: &'a Value, names: &Names) -> Reader<'a> {
        let unclassified = match json {
            Value::Object(fields) => {
                let unknown = fields.iter().filter(|(name, value)| is_set(value) && !names.allows(name, value));
                unknown.map(|(name, _)| name.as_str()).collect()
            }
            Value::Null => BTreeSet::new(),
            _ => BTreeSet::from(["(not a JSON object)"]),
        };
        Reader { json, unclassified }
    }

    fn decode<T>(&mut self, name: &'a str, decode: impl Fn(&Value) -> Option<T>) -> Option<T> {
        let decoded = decode(field(self.json, name)?);
        self.unclassified.extend(decoded.is_none().then_some(name));
        decoded
    }

    /// A broker ignores a negative duration and uses that of the next level.
    fn duration(&mut self, name: &'a str) -> Option<i64> {
        self.decode(name, Value::as_i64).filter(|duration| *duration >= 0)
    }

    fn list(&mut self, name: &'a str) -> Vec<String> {
        self.decode(name, |json| Vec::deserialize(json).ok()).unwrap_or_default()
    }

    /// The other offload policies only say when and where ledgers are copied.
    fn offload_lag(&mut self, name: &'a str) -> Option<i64> {
        self.decode(name, |json| {
            json.as_object().and(Option::deserialize(&json["managedLedgerOffloadDeletionLagInMillis"]).ok())
        })?
    }

    fn into_unclassified(self) -> Vec<String> {
        self.unclassified.into_iter().map(str::to_owned).collect()
    }
}

/// `false` and 0 count as set, because they can turn off something that keeps data.
fn is_set(json: &Value) -> bool {
    match json {
        Value::Null => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
        Value::Bool(_) | Value::Number(_) => true,
    }
}

fn field<'a>(json: &'a Value, name: &str) -> Option<&'a Value> {
    json.get(name).filter(|value| !value.is_null())
}

/// The named fields of an object, or `None` if it sets another one.
fn only_fields<'a, const N: usize>(json: &'a Value, names: [&str; N]) -> Option<[Option<&'a Value>; N]> {
    let is_known = json.as_object()?.iter().all(|(name, value)| names.contains(&name.as_str()) || !is_set(value));
    is_known.then(|| names.map(|name| field(json, name)))
}

fn retention(json: &Value) -> Option<Retention> {
    let [minutes, mib] = only_fields(json, ["retentionTimeInMinutes", "retentionSizeInMB"])?;
    Some(Retention { minutes: minutes?.as_i64()?, mib: mib?.as_i64()? })
}

fn inactivity(json: &Value) -> Option<Inactivity> {
    let [deletes, mode, after_s] =
        only_fields(json, ["deleteWhileInactive", "inactiveTopicDeleteMode", "maxInactiveDurationSeconds"])?;
    let mode = mode.and_then(Value::as_str).unwrap_or_default();
    decode_inactivity(deletes?.as_bool()?, mode, after_s.map_or(Some(0), Value::as_i64)?)
}

/// The size quota and the age quota.
fn quotas(json: &Value) -> Option<(Option<Quota>, Option<Quota>)> {
    let decode = |json: Option<&Value>, is_size: bool| {
        let Some(json) = json else { return Some(None) };
        let [policy, bytes, legacy_bytes, seconds] = only_fields(json, ["policy", "limitSize", "limit", "limitTime"])?;
        let (limit, min_limit) =
            if is_size { (bytes.or(legacy_bytes), MIN_SIZE_QUOTA) } else { (seconds, MIN_AGE_QUOTA) };
        decode_quota(policy?.as_str()?, limit.map_or(Some(0), Value::as_i64)?, min_limit).map(Some)
    };
    let [size, age] = only_fields(json, ["destination_storage", "message_age"])?;
    Some((decode(size, true)?, decode(age, false)?))
}
