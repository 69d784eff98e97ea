//! Decodes namespace and topic policies, and resolves the effective policies of a topic.
//!
//! Source: the JSON forms of `Policies`, `LocalPolicies` and `TopicPolicies` in Pulsar 4.2. The allow list judges the
//! other fields.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::de::{Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer as _};
use trimtab_events::internal::load::{LoadPolicies, OwnPolicies};
use trimtab_events::{Evidence, Level, Policies, Retention, Setting};

use super::assemble::Settings;
use super::names::TopicName;
use crate::Undecodable;
use crate::decode::{or_unknown, undecodable};
use crate::managed_ledger::SHADOW_SOURCE;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RawRetention {
    retention_time_in_minutes: i64,
    #[serde(rename = "retentionSizeInMB")]
    retention_size_in_mb: i64,
}

impl From<RawRetention> for Retention {
    fn from(raw: RawRetention) -> Self {
        Retention { minutes: raw.retention_time_in_minutes, mib: raw.retention_size_in_mb }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawOffload {
    managed_ledger_offload_deletion_lag_in_millis: Option<i64>,
}

/// The namespace policies that trimtab uses.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct NamespacePolicies {
    retention_policies: Option<RawRetention>,
    message_ttl_in_seconds: Option<i64>,
    offload_policies: Option<RawOffload>,
    offload_deletion_lag_ms: Option<i64>,
    subscription_expiration_time_minutes: Option<i64>,
    deleted: Option<bool>,
}

impl NamespacePolicies {
    pub(crate) fn of_json(json: &serde_json::Value) -> Evidence<NamespacePolicies> {
        or_unknown(NamespacePolicies::parse(json.to_string().as_bytes()))
    }

    pub(crate) fn parse(value: &[u8]) -> Result<NamespacePolicies, Undecodable> {
        serde_json::from_slice(value).map_err(|e| undecodable(format!("cannot decode the namespace's policies: {e}")))
    }
}

#[derive(Deserialize)]
struct RawLocal {
    bundles: RawBundles,
}

#[derive(Deserialize)]
struct RawBundles {
    boundaries: Vec<String>,
}

/// The boundaries of a namespace's bundles, from its local policies.
pub(crate) fn boundaries(value: &[u8]) -> Result<Vec<u32>, Undecodable> {
    let raw: RawLocal = serde_json::from_slice(value)
        .map_err(|e| undecodable(format!("cannot decode the namespace's local policies: {e}")))?;
    let number = |text: &String| u32::from_str_radix(text.trim_start_matches("0x"), 16);
    let all: Result<Vec<u32>, _> = raw.bundles.boundaries.iter().map(number).collect();
    let all = all.map_err(|e| undecodable(format!("a bundle boundary is not a number: {e}")))?;
    if all.len() < 2 || all.windows(2).any(|pair| pair[0] >= pair[1]) {
        return Err(undecodable("the bundle boundaries are not in order"));
    }
    Ok(all)
}

/// The node name of the bundle that contains a hash. Bundles are half-open intervals, except that the last is closed.
pub(crate) fn bundle_of(boundaries: &[u32], hash: u32) -> Option<String> {
    let last = boundaries.len().checked_sub(2)?;
    let pair = boundaries
        .windows(2)
        .enumerate()
        .find(|(i, pair)| hash >= pair[0] && (hash < pair[1] || (*i == last && hash == pair[1])))?;
    Some(format!("0x{:08x}_0x{:08x}", pair.1[0], pair.1[1]))
}

/// Decodes the partition count of a partitioned topic.
pub(crate) fn partitions(value: &[u8]) -> Evidence<u32> {
    #[derive(Deserialize)]
    struct Raw {
        partitions: u32,
    }
    match serde_json::from_slice::<Raw>(value) {
        Ok(raw) => Evidence::Present(raw.partitions),
        Err(e) => Evidence::Unknown(format!("cannot decode the partitioned topic's metadata: {e}")),
    }
}

/// Whether a partitioned topic is a shadow. The nodes of its partitions do not show it.
pub(crate) fn is_shadow(value: &[u8]) -> bool {
    serde_json::from_slice::<serde_json::Value>(value).is_ok_and(|topic| !topic["properties"][SHADOW_SOURCE].is_null())
}

/// The policies that a topic sets for itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TopicPolicies {
    /// The retention policy.
    pub retention: Option<Retention>,
    /// Message TTL in seconds; 0 disables it.
    pub ttl_s: Option<i64>,
    /// Minutes after which an idle subscription expires; 0 is never.
    pub subscription_expiration_minutes: Option<i64>,
}

impl TopicPolicies {
    /// Those of the effective policies that the topic sets.
    pub(crate) fn within(policies: &Policies) -> TopicPolicies {
        fn own<T>(setting: Setting<T>) -> Option<T> {
            (setting.level == Level::Topic).then_some(setting.value)
        }
        TopicPolicies {
            retention: own(policies.retention),
            ttl_s: own(policies.ttl_s),
            subscription_expiration_minutes: policies.subscription_expiration_minutes.and_then(own),
        }
    }

    /// A local policy takes precedence over a global one.
    pub(crate) fn of(OwnPolicies { local, global, .. }: &OwnPolicies) -> TopicPolicies {
        let level = |&LoadPolicies { retention, ttl_s, subscription_expiration_minutes, .. }: &LoadPolicies| {
            TopicPolicies { retention, ttl_s, subscription_expiration_minutes }
        };
        level(local).or(level(global))
    }

    /// Takes each policy that is not set from `fallback`.
    pub(crate) fn or(self, fallback: TopicPolicies) -> TopicPolicies {
        TopicPolicies {
            retention: self.retention.or(fallback.retention),
            ttl_s: self.ttl_s.or(fallback.ttl_s),
            subscription_expiration_minutes: self
                .subscription_expiration_minutes
                .or(fallback.subscription_expiration_minutes),
        }
    }
}

/// The topic-level policies of a namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TopicLevel {
    /// All topic policies, by base name (`persistent://…` without `-partition-<n>`). An unlisted topic has none.
    Known(Arc<BTreeMap<String, TopicPolicies>>),
    /// The policies could not be read, for the given reason.
    Unknown(String),
}

/// Reads a `--topic-policies` file. It maps topics to `{"retention": [minutes, MiB], "ttl": seconds,
/// "subscription_expiration": minutes}`. A topic that it does not name has no policies of its own.
///
/// # Errors
/// If the text is not valid JSON of this form, a key is not a topic name, or two entries are for one topic.
pub fn topic_policies_file(text: &str) -> Result<BTreeMap<String, TopicPolicies>, String> {
    let mut json = serde_json::Deserializer::from_str(text.trim_start_matches('\u{feff}'));
    json.deserialize_map(FileEntries).and_then(|all| json.end().map(|()| all)).map_err(|e| e.to_string())
}

/// Reads the entries one by one, because a map would keep only the last of a repeated key.
struct FileEntries;

impl<'de> Visitor<'de> for FileEntries {
    type Value = BTreeMap<String, TopicPolicies>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(r#"an object such as {"persistent://tenant/namespace/topic": {"retention": [-1, -1]}}"#)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Raw {
            retention: Option<(i64, i64)>,
            ttl: Option<i64>,
            subscription_expiration: Option<i64>,
        }
        let (mut all, mut keys) = (BTreeMap::new(), BTreeSet::new());
        while let Some((topic, raw)) = entries.next_entry::<String, Raw>()? {
            let refuse = |why: &str| A::Error::custom(format!("{topic:?} {why}"));
            let name = TopicName::of_subject(&topic)
                .ok_or_else(|| refuse("is not a topic name; expected persistent://tenant/namespace/topic"))?;
            let own = TopicPolicies {
                retention: raw.retention.map(|(minutes, mib)| Retention { minutes, mib }),
                ttl_s: raw.ttl,
                subscription_expiration_minutes: raw.subscription_expiration,
            };
            // A list of all partitions repeats their topic's policies, which loses nothing.
            if !keys.insert(topic.clone()) || all.insert(name.base_subject(), own).is_some_and(|other| other != own) {
                return Err(refuse("repeats a topic; keep one entry for the topic and all its partitions"));
            }
        }
        Ok(all)
    }
}

/// Decodes a node below `/admin/topic-policies`, as written by `MetadataStoreTopicPoliciesService`.
pub(crate) fn stored_topic_policies(value: &[u8]) -> Result<TopicPolicies, Undecodable> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Raw {
        retention_policies: Option<RawRetention>,
        #[serde(rename = "messageTTLInSeconds")]
        ttl: Option<i64>,
        subscription_expiration_time_in_minutes: Option<i64>,
    }
    let raw: Raw =
        serde_json::from_slice(value).map_err(|e| undecodable(format!("cannot decode the topic policies: {e}")))?;
    Ok(TopicPolicies {
        retention: raw.retention_policies.map(Into::into),
        ttl_s: raw.ttl,
        subscription_expiration_minutes: raw.subscription_expiration_time_in_minutes,
    })
}

/// Resolves a topic's effective policies. The topic level overrides the namespace, which overrides the broker.
pub(crate) fn effective(
    namespace: &Evidence<NamespacePolicies>,
    topic_level: &TopicLevel,
    name: &TopicName,
    settings: &Settings,
) -> Evidence<Policies> {
    let own = match namespace {
        Evidence::Present(own) => own,
        Evidence::Absent => return Evidence::Absent,
        Evidence::Unknown(why) => return Evidence::Unknown(why.clone()),
    };
    let (topic, unknown) = match topic_level {
        TopicLevel::Known(all) if all.is_empty() => (TopicPolicies::default(), None),
        TopicLevel::Known(all) => (all.get(&name.base_subject()).copied().unwrap_or_default(), None),
        TopicLevel::Unknown(why) => (TopicPolicies::default(), Some(why.clone())),
    };
    let retention = first_set(topic.retention, own.retention_policies.map(Into::into), settings.default_retention);
    let expiration = first_set(
        topic.subscription_expiration_minutes,
        own.subscription_expiration_time_minutes.filter(|minutes| *minutes >= 0),
        settings.default_subscription_expiration_minutes,
    );
    let lag = own.offload_policies.as_ref().and_then(|o| o.managed_ledger_offload_deletion_lag_in_millis);
    Evidence::Present(Policies {
        deleted: own.deleted.unwrap_or(false),
        retention,
        // At namespace level a negative TTL counts as unset; a topic's own 0 counts.
        ttl_s: first_set(topic.ttl_s, own.message_ttl_in_seconds.filter(|ttl| *ttl >= 0), settings.default_ttl_s),
        offload_deletion_lag_ms: lag
            .or(own.offload_deletion_lag_ms)
            .unwrap_or(settings.default_offload_deletion_lag_ms),
        // Omit a broker default of "never".
        subscription_expiration_minutes: Some(expiration).filter(|e| e.value > 0 || e.level != Level::Broker),
        topic_level_unknown: unknown,
    })
}

fn first_set<T>(topic: Option<T>, namespace: Option<T>, broker: T) -> Setting<T> {
    match (topic, namespace) {
        (Some(value), _) => Setting { value, level: Level::Topic },
        (None, Some(value)) => Setting { value, level: Level::Namespace },
        (None, None) => Setting { value: broker, level: Level::Broker },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bundles_are_half_open_and_the_last_is_closed() {
        let local = br#"{"bundles":{"boundaries":["0x00000000","0x80000000","0xffffffff"],"numBundles":2}}"#;
        let bounds = boundaries(local).unwrap();
        assert_eq!(bundle_of(&bounds, 0).as_deref(), Some("0x00000000_0x80000000"));
        assert_eq!(bundle_of(&bounds, 0x8000_0000).as_deref(), Some("0x80000000_0xffffffff"));
        assert_eq!(bundle_of(&bounds, u32::MAX).as_deref(), Some("0x80000000_0xffffffff"));
        assert!(boundaries(br#"{"bundles":{"boundaries":["0x1","0x0"]}}"#).is_err());
        assert!(boundaries(b"{}").is_err());
    }

    #[test]
    fn topic_overrides_namespace_and_negative_ttl_is_unset() {
        let settings = Settings { default_ttl_s: 7, ..Settings::default() };
        let name = TopicName::of_subject("persistent://t/n/p-partition-1").unwrap();
        let ns = |text: &str| Evidence::Present(NamespacePolicies::parse(text.as_bytes()).unwrap());
        let none = TopicLevel::Known(Arc::default());
        let of = |ns: &Evidence<NamespacePolicies>, level: &TopicLevel| match effective(ns, level, &name, &settings) {
            Evidence::Present(p) => p,
            other => panic!("{other:?}"),
        };
        let unset = of(&ns("{}"), &none);
        assert_eq!(unset.retention, Setting { value: Retention { minutes: 0, mib: 0 }, level: Level::Broker });
        assert_eq!(unset.ttl_s, Setting { value: 7, level: Level::Broker });
        assert_eq!(of(&ns(r#"{"message_ttl_in_seconds":-1}"#), &none).ttl_s.value, 7);
        let set = ns(
            r#"{"message_ttl_in_seconds":60,"retention_policies":{"retentionTimeInMinutes":5,"retentionSizeInMB":-1}}"#,
        );
        assert_eq!(of(&set, &none).ttl_s, Setting { value: 60, level: Level::Namespace });
        let file = topic_policies_file(r#"{"persistent://t/n/p": {"retention": [1, 2], "ttl": 0}}"#).unwrap();
        let topic = of(&set, &TopicLevel::Known(Arc::new(file)));
        assert_eq!(topic.ttl_s, Setting { value: 0, level: Level::Topic });
        assert_eq!(topic.retention.value, Retention { minutes: 1, mib: 2 });
        assert!(topic_policies_file(r#"{"x": {}}"#).is_err());
        assert!(topic_policies_file(r#"{"persistent://t/n/p": {"rention": [1, 2]}}"#).is_err());
    }
}
