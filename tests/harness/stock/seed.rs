//! Writes the tenant `shop` with the clock set back 40 days. Every topic has a schema, and its name gives its role:
//!
//! | Prefix | Role |
//! |---|---|
//! | `due` | has ledgers to trim |
//! | `expired` | has a backlog past its TTL |
//! | `stale` | has a subscription past the namespace's expiration time |
//! | `kept` | must not change |
//! | `held`, `excluded` | is due and has no subscription, so a broker that loads it deletes it; tests protect or exclude it |
//! | `bystander` | is empty and has no subscription; its preloading cannot be prevented |

use std::path::Path;

use anyhow::{Result, bail, ensure};
use serde_json::Value::{self, Null};
use serde_json::json;

use super::StockCluster;
use crate::eventually;
use crate::java::Shift;
use crate::pulsar::{CLUSTER, Part, PulsarRig, Version};

/// The messages in a topic: three full ledgers and half a ledger.
pub const MESSAGES: u32 = 35;
/// The role that administers the tenant.
pub const TENANT_ADMIN: &str = "shop-admin";

const DAY_S: i64 = 86_400;
const WEEK_MINUTES: i64 = 7 * 24 * 60;

pub(super) fn seed(archive: &Path) -> Result<()> {
    // The seeding broker deletes nothing, so the result does not depend on how long seeding takes.
    // 5.0 has a switch for shadow topics.
    let builder = PulsarRig::builder()
        .clock(Shift::days_ago(40))
        .setting("enableShadowTopics", "true")
        .setting("brokerDeleteInactiveTopicsEnabled", "false")
        .setting("defaultRetentionTimeInMinutes", "-1")
        .setting("defaultRetentionSizeInMB", "-1");
    let mut cluster = StockCluster::boot(builder)?;
    cluster.admin("PUT", "clusters/remote", json!({}))?;
    let tenant = json!({ "allowedClusters": [CLUSTER, "remote"], "adminRoles": [TENANT_ADMIN] });
    cluster.admin("PUT", "tenants/shop", tenant)?;
    cluster.seed_shadow()?;
    cluster.seed_other_clusters()?;
    cluster.seed_compacted_policy()?;
    cluster.seed_topic_policies()?;
    cluster.seed_neighbours()?;
    cluster.seed_partitioned_policies()?;
    cluster.seed_namespace_policies()?;
    if cluster.version >= Version::V5_0 {
        cluster.create_namespace("scalable", json!({}))?;
        cluster.admin("PUT", "scalable/shop/scalable/kept?numInitialSegments=1", Null)?;
        cluster.rig.produce_scalable("topic://shop/scalable/kept", MESSAGES)?;
        cluster.create_consumed("scalable/due")?;
    }
    cluster.rig.stop(Part::Broker)?;
    cluster.edit_metadata()?;
    for (name, topic) in cluster.list()?.topics {
        let entries: i64 = topic.ledgers.values().map(|ledger| ledger.entries).sum();
        let expected = if name.contains("/bystander") { 0 } else { MESSAGES.into() };
        ensure!(entries == expected && !topic.is_open(), "{name} must be closed with {expected} entries: {topic:?}");
    }
    cluster.rig.stop_all()?;
    cluster.rig.save(archive)
}

fn retention(minutes: i64) -> Value {
    json!({ "retentionTimeInMinutes": minutes, "retentionSizeInMB": -1 })
}

impl StockCluster {
    fn seed_namespace_policies(&mut self) -> Result<()> {
        self.create_namespace("week", json!({ "retention_policies": retention(WEEK_MINUTES) }))?;
        self.create_unread("week/kept")?;
        self.create_unread("week/due-lagging")?;
        self.call("POST", "week/due-lagging/subscription/s/skip/15", Null)?;
        self.call("PUT", "week/due/partitions", json!(2))?;
        (0..2).try_for_each(|index| self.produce(&format!("week/due-partition-{index}"), MESSAGES))?;

        // More topics than trimtab acts on concurrently.
        self.create_namespace("ttl", json!({ "message_ttl_in_seconds": DAY_S }))?;
        (0..24).try_for_each(|index| self.create_unread(&format!("ttl/expired-{index}")))?;

        // `edit_metadata` disables deduplication, which leaves its cursor behind.
        self.create_namespace("dedup", json!({ "deduplicationEnabled": true }))?;
        self.create_consumed("dedup/due")?;

        self.create_namespace("tapped", json!({ "message_ttl_in_seconds": DAY_S }))?;
        self.create_topic("tapped/expired", &["s", "audit-tap"], MESSAGES)
    }

    fn seed_topic_policies(&mut self) -> Result<()> {
        self.create_namespace("policies", json!({ "retention_policies": retention(WEEK_MINUTES) }))?;
        for topic in ["due", "due-limited", "kept-local", "kept-global"] {
            self.create_consumed(&format!("policies/{topic}"))?;
        }
        self.call("POST", "policies/due-limited/maxProducers", json!(5))?;
        self.call("POST", "policies/kept-local/retention", retention(-1))?;
        self.call("POST", "policies/kept-global/retention?isGlobal=true", retention(-1))?;

        self.create_namespace("global-ttl", json!({ "message_ttl_in_seconds": DAY_S }))?;
        self.create_unread("global-ttl/expired")?;
        self.create_unread("global-ttl/kept")?;
        self.call("POST", &format!("global-ttl/kept/messageTTL?messageTTL={}&isGlobal=true", 20 * 365 * DAY_S), Null)?;

        self.create_namespace("expiration", json!({ "subscription_expiration_time_minutes": WEEK_MINUTES }))?;
        self.create_unread("expiration/stale")?;
        // 3.0 and 4.0 have no such topic policy.
        if self.version >= Version::V4_2 {
            self.create_unread("expiration/kept")?;
            self.call("POST", "expiration/kept/subscriptionExpirationTime?subscriptionExpirationTime=0", Null)?;
        }
        Ok(())
    }

    /// Leaves a topic policy that exists only in the compacted ledger of `__change_events`.
    fn seed_compacted_policy(&mut self) -> Result<()> {
        const EVENTS: &str = "compacted/__change_events";
        self.create_namespace("compacted", json!({ "message_ttl_in_seconds": DAY_S }))?;
        self.create_unread("compacted/expired")?;
        self.create_unread("compacted/kept")?;
        self.call("POST", "compacted/kept/messageTTL?messageTTL=0", Null)?;
        let compaction = format!("persistent/shop/{EVENTS}/compaction");
        let started = self.rig.rest("PUT", &compaction, None)?;
        // 409: the broker has just started one itself.
        ensure!([204, 409].contains(&started.status), "compacting {EVENTS}: {started:?}");
        eventually!("the compaction", self.admin("GET", &compaction, Null)?.json()?, |it| it["status"] == "SUCCESS");
        self.call("PUT", &format!("{EVENTS}/unload"), Null)?;
        eventually!(
            format!("{EVENTS} lists no data"),
            (self.call("POST", &format!("{EVENTS}/trim"), Null).err(), self.topic(EVENTS)?),
            |(_, topic)| topic.data().is_empty()
        );
        Ok(())
    }

    /// Puts topics into the bundles of `__change_events`, which a broker preloads when it opens that topic.
    fn seed_neighbours(&mut self) -> Result<()> {
        for namespace in ["present", "absent", "shielded", "refused"] {
            self.create_namespace(namespace, json!({}))?;
            let events = format!("{namespace}/__change_events");
            let [first, second] = if let "shielded" | "refused" = namespace {
                self.call("PUT", &format!("{events}/partitions"), json!(2))?;
                [0, 1].map(|index| self.bundle_of(&format!("{events}-partition-{index}")))
            } else {
                [self.bundle_of(&events), self.bundle_of(&events)]
            };
            let (first, second) = (first?, second?);
            let held = self.find_name(namespace, "held", |bundle| bundle == first)?;
            self.create_topic(&held, &[], MESSAGES)?;
            let home = if namespace == "refused" { &second } else { &first };
            let excluded = self.find_name(namespace, "excluded", |bundle| bundle == home)?;
            self.create_topic(&excluded, &[], MESSAGES)?;
            let due = self.find_name(namespace, "due", |bundle| bundle != first && bundle != second)?;
            self.create_topic(&due, &[], MESSAGES)?;
            if namespace == "shielded" {
                let bystander = self.find_name(namespace, "bystander", |bundle| bundle == second)?;
                self.create_topic(&bystander, &[], 0)?;
                let preloaded = self.find_name(namespace, "due-preloaded", |bundle| bundle == second)?;
                self.create_consumed(&preloaded)?;
            }
        }
        Ok(())
    }

    /// Asking for these topic policies would preload one of the two topics.
    fn seed_partitioned_policies(&mut self) -> Result<()> {
        self.create_namespace("unasked", json!({ "message_ttl_in_seconds": DAY_S }))?;
        self.call("PUT", "unasked/__change_events/partitions", json!(2))?;
        for index in 0..2 {
            let events = self.bundle_of(&format!("unasked/__change_events-partition-{index}"))?;
            let topic = self.find_name("unasked", "kept", |bundle| bundle == events)?;
            self.create_unread(&topic)?;
            self.call("POST", &format!("{topic}/messageTTL?messageTTL=0"), Null)?;
        }
        Ok(())
    }

    /// The shadow has no retention and lists the ledgers of a source that must keep them.
    fn seed_shadow(&mut self) -> Result<()> {
        self.create_namespace("source", json!({ "retention_policies": retention(-1) }))?;
        self.call("PUT", "source/kept/partitions", json!(1))?;
        self.call("PUT", "source/kept/subscription/s", Null)?;
        self.produce("source/kept", MESSAGES)?;
        self.create_namespace("shadow", json!({}))?;
        let web = self.rig.web();
        self.client.run(&format!("shadow {web} persistent://shop/shadow/kept persistent://shop/source/kept"))?;
        self.call("GET", "shadow/kept-partition-0/stats", Null)
    }

    /// A broker deletes a topic on loading if the replication clusters leave out its own.
    fn seed_other_clusters(&mut self) -> Result<()> {
        self.create_namespace("moved", json!({}))?;
        self.create_consumed("moved/kept")?;
        self.create_namespace("moved-topic", json!({}))?;
        self.create_consumed("moved-topic/kept")?;
        self.call("PUT", "moved-topic/kept/unload", Null)?;
        // Only a global policy can leave out the local cluster, and only a replicated namespace accepts one.
        let clusters = "namespaces/shop/moved-topic/replication";
        self.admin("POST", clusters, json!([CLUSTER, "remote"]))?;
        self.call("POST", "moved-topic/kept/replication?isGlobal=true", json!(["remote"]))?;
        self.admin("POST", clusters, json!([CLUSTER])).map(drop)
    }

    /// Makes the changes that a running broker would react to.
    fn edit_metadata(&mut self) -> Result<()> {
        self.client.run("remove /managed-ledgers/shop/absent/persistent/__change_events")?;
        self.client.run("remove /schemas/shop/absent/__change_events")?;
        for (namespace, key, value) in
            [("moved", "replication_clusters", json!(["remote"])), ("dedup", "deduplicationEnabled", Null)]
        {
            let path = format!("/admin/policies/shop/{namespace}");
            let mut policies: Value = serde_json::from_slice(&self.client.get(&path)?)?;
            policies[key] = value;
            self.client.put(&path, policies.to_string().as_bytes())?;
        }
        Ok(())
    }

    fn create_namespace(&self, name: &str, mut policies: Value) -> Result<()> {
        policies["bundles"] = json!({ "numBundles": 4 });
        policies["replication_clusters"] = json!([CLUSTER]);
        self.admin("PUT", &format!("namespaces/shop/{name}"), policies).map(drop)
    }

    fn create_topic(&mut self, topic: &str, subscriptions: &[&str], messages: u32) -> Result<()> {
        self.call("PUT", topic, Null)?;
        for subscription in subscriptions {
            self.call("PUT", &format!("{topic}/subscription/{subscription}"), Null)?;
        }
        self.produce(topic, messages)
    }

    fn create_unread(&mut self, topic: &str) -> Result<()> {
        self.create_topic(topic, &["s"], MESSAGES)
    }

    fn create_consumed(&mut self, topic: &str) -> Result<()> {
        self.create_unread(topic)?;
        self.call("POST", &format!("{topic}/subscription/s/skip_all"), Null)
    }

    fn produce(&mut self, topic: &str, messages: u32) -> Result<()> {
        self.client.run(&format!("produce shop/{topic} {messages}")).map(drop)
    }

    fn call(&self, method: &str, path: &str, body: Value) -> Result<()> {
        self.admin(method, &format!("persistent/shop/{path}"), body).map(drop)
    }

    fn bundle_of(&self, topic: &str) -> Result<String> {
        Ok(self.lookup(&format!("persistent/shop/{topic}/bundle"))?.body)
    }

    fn find_name(&self, namespace: &str, role: &str, accepts_bundle: impl Fn(&str) -> bool) -> Result<String> {
        for name in (0..64).map(|index| format!("{namespace}/{role}-{index}")) {
            if accepts_bundle(&self.bundle_of(&name)?) {
                return Ok(name);
            }
        }
        bail!("no name {namespace}/{role}-N is in a suitable bundle")
    }
}
