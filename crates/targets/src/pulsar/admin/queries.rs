//! Admin API calls that read settings and policies. None of them loads a user's topic.

use std::time::Duration;

use reqwest::{Method, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use trimtab_events::internal::load::OwnPolicies;
use trimtab_events::{LedgerCandidate, Retention};

use super::auth::VERSION;
use super::{Admin, Answer};
use crate::outgoing::Checked;
use crate::pulsar::allow_list;
use crate::pulsar::broker_settings::BrokerSettings;
use crate::pulsar::names::{TopicName, percent};
use crate::pulsar::policies::{RawRetention, TopicPolicies};
use trimtab_target_api::{Class, Result, TargetError};

const EXPIRATION: &str = "subscriptionExpirationTime";
const OFFLOAD: &str = "offloadPolicies";
const SHADOWS: &str = "shadowTopics";
/// The resource and the field of each topic policy that matters for a load.
const LOAD_POLICIES: [(&str, &str); 9] = [
    ("replication", "replicationClusters"),
    (EXPIRATION, "subscriptionExpirationTimeInMinutes"),
    ("retention", "retentionPolicies"),
    ("backlogQuotaMap", "backLogQuotaMap"),
    ("inactiveTopicPolicies", "inactiveTopicPolicies"),
    ("compactionThreshold", "compactionThreshold"),
    (SHADOWS, SHADOWS),
    (OFFLOAD, OFFLOAD),
    ("messageTTL", "messageTTLInSeconds"),
];
/// The newest release whose topic policies are classified.
const NEWEST_RELEASE: (u32, u32) = (5, 0);

impl Answer {
    /// The web address of the broker or proxy that answered.
    fn broker(&self) -> String {
        let url = self.url.as_str();
        url.split_once("/admin/v2/").map_or(url, |(base, _)| base).to_owned()
    }

    pub(super) fn decode<T: DeserializeOwned>(&self, what: &str) -> Result<T> {
        // Brokers send an empty body for a value that is not set.
        let body = if self.body.trim_ascii().is_empty() { b"null" } else { self.body.as_slice() };
        serde_json::from_slice(body).map_err(|e| {
            TargetError::new(Class::Invalid, what, format!("unexpected answer from {}: {e}", self.broker()))
        })
    }
}

/// The major and minor number of a version such as `4.2.4`.
pub(in crate::pulsar) fn parse_release(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.trim().trim_matches('"').split('.').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

impl Admin {
    async fn get_json<T: DeserializeOwned>(&self, path: &str, what: String) -> Result<T> {
        self.get(path, &what).await?.decode(&what)
    }

    /// As current as [`Admin::get_json`], with one request for concurrent callers.
    async fn get_shared(&self, path: &str, what: String) -> Result<Value> {
        self.shared.get_within(path, Duration::ZERO, self.get_json(path, what)).await
    }

    /// The policies that a topic sets for itself. A local policy takes precedence over a global one.
    ///
    /// Call [`Admin::assign_bundle`] for the namespace's `__change_events` first, or the broker may preload topics.
    ///
    /// # Errors
    /// If the broker does not answer or the answer is not understood.
    pub async fn topic_policies(&self, name: &TopicName) -> Result<TopicPolicies> {
        let subscription_expiration_minutes = match self.topic_policy(name, EXPIRATION).await {
            Err(e) if self.lacks_expiration(&e).await => None,
            answer => answer?,
        };
        let retention = self.topic_policy::<RawRetention>(name, "retention").await?.map(Retention::from);
        let ttl_s = self.topic_policy(name, "messageTTL").await?;
        Ok(TopicPolicies { retention, ttl_s, subscription_expiration_minutes })
    }

    /// The policies that apply to a topic at any level except the global one. A broker omits those that it cannot report.
    pub(crate) async fn applied_policies(&self, name: &TopicName) -> Result<TopicPolicies> {
        Ok(TopicPolicies {
            retention: self.applied_policy::<RawRetention>(name, "retention").await?.map(Retention::from),
            ttl_s: self.applied_policy(name, "messageTTL").await?,
            subscription_expiration_minutes: self.applied_policy(name, "subscriptionExpirationTime").await?,
        })
    }

    async fn applied_policy<T: DeserializeOwned>(&self, name: &TopicName, policy: &str) -> Result<Option<T>> {
        match self.scoped_policy(name, policy, "?applied=true").await {
            Err(e) if e.class() == Class::Gone => Ok(None),
            answer => answer.map(|(value, _)| value),
        }
    }

    /// Fails unless a Pulsar broker answers at the configured address.
    pub(crate) async fn check_is_broker(&self) -> Result<()> {
        let what = format!("reading the version of the broker at {}", self.configured().join(","));
        let advice = "check that this is a broker's web address, such as http://HOST:8080";
        let answer = self.get(VERSION, &what).await.map_err(|mut e| {
            if e.class() != Class::Refused {
                e.why += &format!("; {advice}");
            }
            e
        })?;
        match parse_release(&String::from_utf8_lossy(&answer.body)) {
            Some(_) => Ok(()),
            None => Err(TargetError::new(Class::Invalid, what, format!("the answer is not a version; {advice}"))),
        }
    }

    /// Both levels of the policies that matter when a topic is loaded, and the address of the broker that answered.
    pub(crate) async fn own_policies(
        &self,
        name: &TopicName,
        topic: &LedgerCandidate,
    ) -> Result<(OwnPolicies, String)> {
        let is_offloaded = topic.ledgers.present().into_iter().flatten().any(|info| info.offload.is_some());
        let (mut levels, mut owner) = ([json!({}), json!({})], String::new());
        for (policy, field) in LOAD_POLICIES.into_iter().filter(|(policy, _)| is_offloaded || *policy != OFFLOAD) {
            let scopes = if policy == SHADOWS { &[""][..] } else { &["", "?isGlobal=true"] };
            for (level, query) in levels.iter_mut().zip(scopes) {
                match self.scoped_policy::<Value>(name, policy, query).await {
                    Err(e) if policy == EXPIRATION && self.lacks_expiration(&e).await => {}
                    answer => (level[field], owner) = answer.map(|(value, by)| (value.unwrap_or_default(), by))?,
                }
            }
        }
        let [mut local, global] = levels.map(|level| allow_list::of_topic(&level));
        // The API has one resource for each policy, so a new one would go unseen.
        if let Some((major, minor)) = self.release().await.filter(|release| *release > NEWEST_RELEASE) {
            local.unclassified.push(format!("topic-policies-{major}.{minor}"));
        }
        Ok((OwnPolicies { local, global, ..OwnPolicies::default() }, owner))
    }

    /// Brokers before 4.2 may lack this policy. A 404 from a newer one comes from a proxy, or the topic is missing.
    async fn lacks_expiration(&self, error: &TargetError) -> bool {
        error.class() == Class::Gone && self.release().await.is_some_and(|release| release < (4, 2))
    }

    /// Whether a broker would deduplicate the topic's messages.
    pub(crate) async fn deduplicates(&self, name: &TopicName) -> Result<bool> {
        const POLICY: &str = "deduplicationEnabled";
        let enabled = match self.topic_policy(name, POLICY).await? {
            None => self.scoped_policy(name, POLICY, "?applied=true").await?.0,
            own => own,
        };
        Ok(enabled != Some(false))
    }

    /// The major and minor version of the first broker that answers. `None` if it is unknown.
    pub(crate) async fn release(&self) -> Option<(u32, u32)> {
        let read = async {
            let answer = self.get(VERSION, "reading the broker's version").await;
            Ok(answer.ok().and_then(|answer| parse_release(&String::from_utf8_lossy(&answer.body))))
        };
        self.release.get("", read).await.ok().flatten()
    }

    async fn topic_policy<T: DeserializeOwned>(&self, name: &TopicName, policy: &str) -> Result<Option<T>> {
        // `applied=true` leaves out the global policy, so each scope is requested.
        match self.scoped_policy(name, policy, "").await?.0 {
            None => Ok(self.scoped_policy(name, policy, "?isGlobal=true").await?.0),
            local => Ok(local),
        }
    }

    async fn scoped_policy<T: DeserializeOwned>(
        &self,
        name: &TopicName,
        policy: &str,
        query: &str,
    ) -> Result<(Option<T>, String)> {
        let what = format!("reading the {policy} policy of {}", name.base_subject());
        let path = format!("persistent/{}/{}/{policy}{query}", name.namespace, percent(name.base()));
        let answer = self.call_or_repeat(Method::GET, &path, &what, Checked::No).await?;
        if answer.status == StatusCode::METHOD_NOT_ALLOWED {
            if String::from_utf8_lossy(&answer.body).contains("policies is disabled") {
                return Ok((None, answer.broker()));
            }
            // A path that an older broker does not know can match another of its routes.
            return Err(TargetError::new(Class::Gone, what, "the broker or a proxy does not allow this request (405)"));
        }
        self.check_status(&answer, &what)?;
        Ok((answer.decode(&what)?, answer.broker()))
    }

    /// The policies of a namespace as the broker has them. Null if the answer is empty.
    pub(crate) async fn namespace_policies(&self, namespace: &str) -> Result<Value> {
        self.get_shared(&format!("namespaces/{namespace}"), format!("reading the policies of {namespace}")).await
    }

    /// The runtime settings of one broker, or of the first that answers. Needs a superuser.
    pub(crate) async fn runtime_settings(&self, broker: Option<&str>) -> Result<BrokerSettings> {
        if let Some(url) = broker {
            return Ok(BrokerSettings::new(url.to_owned(), self.runtime_report(url).await?.settings));
        }
        let what = "reading brokers/configuration/runtime";
        let answer = self.get("brokers/configuration/runtime", what).await?;
        Ok(BrokerSettings::new(answer.broker(), answer.decode(what)?))
    }

    /// The ledgers of a topic in the broker's metadata store.
    pub(crate) async fn stored_ledgers(&self, name: &TopicName) -> Result<Vec<i64>> {
        #[derive(Deserialize)]
        struct Info {
            ledgers: Vec<Ledger>,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Ledger {
            ledger_id: i64,
        }
        let what = format!("reading the internal-info of {}", name.subject());
        let info: Info = self.get_json(&format!("{}/internal-info", name.admin_path()), what).await?;
        Ok(info.ledgers.into_iter().map(|ledger| ledger.ledger_id).collect())
    }

    /// Whether the broker shows that a system topic has no entries, compacted ones included.
    pub(crate) async fn is_empty(&self, system_topic: &TopicName) -> bool {
        let what = format!("reading the internal statistics of {}", system_topic.subject());
        let stats = self.get_shared(&format!("{}/internalStats", system_topic.admin_path()), what).await;
        stats.is_ok_and(|stats| stats["numberOfEntries"] == 0 && stats["compactedLedger"]["ledgerId"] == -1)
    }
}
