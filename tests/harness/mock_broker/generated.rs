//! Serves the admin API calls of `--from http://…` from generated topics.
//!
//! Topics are named `tenant/namespace/topic` and have no subscriptions. Every namespace has a retention of 7 days and no
//! topic policies.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use serde_json::json;
use wiremock::ResponseTemplate;

use super::topic::MockTopic;
use super::{error_page, ok, topic_call};

const RETENTION_MINUTES: i64 = 7 * 24 * 60;
const CHANGE_EVENTS: &str = "__change_events";
const LOAD_STATE: &str = "/admin/v3/transactions/transactionBufferInternalStats/";

/// What the broker stores, and how it answers.
#[derive(Debug, Default)]
pub struct BrokerState {
    /// By name, with each namespace's `__change_events`.
    pub topics: BTreeMap<String, MockTopic>,
    /// BookKeeper's counter.
    pub next_ledger_id: i64,
    /// The answer to `GET brokers`, as `host:port`.
    pub brokers: Vec<String>,
    /// The `host:port` that requests about a topic are redirected to.
    pub owner: Option<String>,
    /// The namespaces in which the bundle of `__change_events` has an owner. No other bundle gets one.
    pub awake: BTreeSet<String>,
    /// The namespaces in which `__change_events` has its own bundle. The others have only one.
    split: BTreeSet<String>,
    namespaces: BTreeSet<String>,
    /// The owner of each bundle of every namespace. Empty for a single broker.
    pub bundle_owners: Vec<String>,
    /// When each request arrived, by broker.
    pub arrivals: BTreeMap<String, Vec<Instant>>,
}

impl BrokerState {
    pub(super) fn new(address: String) -> BrokerState {
        BrokerState { brokers: vec![address], next_ledger_id: 1000, ..BrokerState::default() }
    }

    pub(super) fn of_cluster(brokers: Vec<String>) -> BrokerState {
        let bundle_owners = brokers.iter().cycle().take(4 * brokers.len()).cloned().collect();
        BrokerState { brokers, bundle_owners, ..BrokerState::new(String::new()) }
    }

    /// The broker that must answer a request, if not every one can.
    fn owner_for(&self, path: &str) -> Option<&String> {
        let call = topic_call(path).filter(|(_, resource)| !["internal-info", "backlog"].contains(resource));
        let topic = path.strip_prefix(LOAD_STATE).or(call.map(|(topic, _)| topic))?;
        let hash = crc32fast::hash(format!("persistent://{topic}").as_bytes());
        self.bundle_owners.get((hash / self.bundle_size()?) as usize)
    }

    fn bundle_size(&self) -> Option<u32> {
        Some(u32::MAX.checked_div(self.bundle_owners.len() as u32)? + 1)
    }

    pub(super) fn seed_topic(&mut self, name: &str, ledgers: i64) {
        let namespace = name.rsplit_once('/').map_or(name, |(namespace, _)| namespace);
        if self.namespaces.insert(namespace.to_owned()) {
            self.topics.insert(format!("{namespace}/{CHANGE_EVENTS}"), MockTopic::old(0..0));
        }
        let first = self.next_ledger_id;
        self.next_ledger_id += ledgers;
        self.topics.insert(name.to_owned(), MockTopic::old(first..first + ledgers));
    }

    pub(super) fn answer(&mut self, broker: &str, method: &str, path: &str) -> ResponseTemplate {
        self.arrivals.entry(broker.to_owned()).or_default().push(Instant::now());
        let parts: Vec<&str> = path.strip_prefix("/admin/v2/").unwrap_or_default().split('/').collect();
        let is_about_topic = path.starts_with(LOAD_STATE) || matches!(parts[..], ["persistent", _, _, _, _]);
        if let Some(owner) =
            self.owner.as_ref().filter(|_| is_about_topic).or(self.owner_for(path)).filter(|it| *it != broker)
        {
            return ResponseTemplate::new(307).insert_header("location", format!("http://{owner}{path}"));
        }
        if let Some(name) = path.strip_prefix(LOAD_STATE) {
            return match self.topics.get(name) {
                Some(topic) if topic.is_loaded => ok(json!({ "snapshotType": "Single" })),
                _ => not_found(&format!("Topic not found persistent://{name}")),
            };
        }
        if path.starts_with("/lookup/v2/topic/non-persistent/") {
            return ok(json!({}));
        }
        if let ["persistent", tenant, namespace, _, _] = parts[..] {
            self.awake.insert(format!("{tenant}/{namespace}"));
        }
        match parts[..] {
            ["non-persistent", tenant, namespace, bundle]
                if self.is_owned(&format!("{tenant}/{namespace}"), bundle) =>
            {
                ok(json!([]))
            }
            ["non-persistent", _, _, _] => ResponseTemplate::new(204),
            ["namespaces", tenant, namespace, _, "split"] => {
                self.split.insert(format!("{tenant}/{namespace}"));
                ResponseTemplate::new(204)
            }
            ["namespaces", tenant, namespace, bundle, "unload"] => {
                let namespace = format!("{tenant}/{namespace}");
                if self.is_owned(&namespace, bundle) {
                    self.awake.remove(&namespace);
                }
                ResponseTemplate::new(204)
            }
            ["persistent", _, _, CHANGE_EVENTS, "stats"] => {
                let readers = json!({ "reader": { "consumers": [{}] } });
                ok(json!({ "publishers": [], "subscriptions": readers, "ownerBroker": self.owner_for(path) }))
            }
            ["brokers"] => ok(json!(self.brokers)),
            ["brokers", "version"] => ResponseTemplate::new(200).set_body_string("5.0.1"),
            ["brokers", "configuration", "runtime"] => {
                ok(json!({ "clusterName": "mock", "metadataStoreUrl": "oxia://oxia.invalid:6648/broker" }))
            }
            ["tenants"] => {
                ok(json!(self.namespaces.iter().filter_map(|name| name.split('/').next()).collect::<BTreeSet<_>>()))
            }
            ["namespaces", tenant] => {
                let is_own = |name: &&String| name.split('/').next() == Some(tenant);
                ok(json!(self.namespaces.iter().filter(is_own).collect::<Vec<_>>()))
            }
            ["namespaces" | "persistent", tenant, namespace]
                if !self.namespaces.contains(&format!("{tenant}/{namespace}")) =>
            {
                not_found("Namespace does not exist")
            }
            ["namespaces", tenant, namespace] => ok(json!({
                "replication_clusters": ["mock"],
                "bundles": { "boundaries": self.boundaries(&format!("{tenant}/{namespace}")) },
                "retention_policies": { "retentionTimeInMinutes": RETENTION_MINUTES, "retentionSizeInMB": -1 },
            })),
            ["persistent", tenant, namespace] => {
                let prefix = format!("{tenant}/{namespace}/");
                let names = self.topics.keys().filter(|name| name.starts_with(&prefix));
                ok(names.map(|name| format!("persistent://{name}")).collect())
            }
            ["persistent", _, _, "partitioned"] | ["scalable", _, _] => ok(json!([])),
            ["persistent", _, _, CHANGE_EVENTS, "internalStats"] => {
                ok(json!({ "numberOfEntries": 0, "compactedLedger": { "ledgerId": -1 } }))
            }
            ["persistent", tenant, namespace, topic, resource] => {
                self.answer_for_topic(method, &format!("{tenant}/{namespace}/{topic}"), resource)
            }
            _ => error_page(404),
        }
    }

    fn boundaries(&self, namespace: &str) -> Vec<String> {
        let hash = crc32fast::hash(format!("persistent://{namespace}/{CHANGE_EVENTS}").as_bytes());
        let all = match self.bundle_size() {
            Some(size) => (0..u32::MAX).step_by(size as usize).chain([u32::MAX]).collect(),
            None if self.split.contains(namespace) => vec![0, hash, hash + 1, u32::MAX],
            None => vec![0, u32::MAX],
        };
        all.iter().map(|boundary| format!("{boundary:#010x}")).collect()
    }

    fn is_owned(&self, namespace: &str, bundle: &str) -> bool {
        let start = &self.boundaries(namespace)[usize::from(self.split.contains(namespace))];
        !self.bundle_owners.is_empty() || (self.awake.contains(namespace) && bundle.starts_with(start))
    }

    fn answer_for_topic(&mut self, method: &str, name: &str, resource: &str) -> ResponseTemplate {
        let Some(topic) = self.topics.get_mut(name) else {
            return match resource {
                "internal-info" => error_page(500),
                _ => not_found(&format!("Topic persistent://{name} not found")),
            };
        };
        if matches!(resource, "stats" | "trim" | "unload") && !name.ends_with(CHANGE_EVENTS) {
            topic.load(&mut self.next_ledger_id);
        }
        match (method, resource) {
            ("GET", "internal-info") => return ok(topic.internal_info()),
            ("GET", "backlog") => return ok(topic.backlog()),
            ("GET", "stats") => return ok(json!({ "publishers": [], "storageSize": topic.backlog()["storageSize"] })),
            ("GET", "retention" | "messageTTL" | "subscriptionExpirationTime" | "replication") => {}
            ("GET", "backlogQuotaMap" | "inactiveTopicPolicies" | "compactionThreshold" | "shadowTopics") => {}
            ("POST", "trim") => topic.trim(RETENTION_MINUTES),
            ("PUT", "unload") => topic.is_loaded = false,
            _ => return error_page(404),
        }
        ResponseTemplate::new(204)
    }
}

/// The answer of a broker that knows the route, but not the resource.
fn not_found(reason: &str) -> ResponseTemplate {
    ResponseTemplate::new(404).set_body_json(json!({ "reason": reason }))
}
