//! Two clusters with generated namespaces. Each namespace has identical twins in several tenants.

mod case;
mod policy;
mod random;
mod seed;
mod table;

use std::path::PathBuf;

use anyhow::{Context, Result};
use serde_json::Value::Null;
use serde_json::json;

pub use self::case::{Case, Cursor, Feature, Hold, Replication, TopicCase, Twin};
pub use self::policy::Policy;
pub use self::random::random_cases;
pub use self::table::table;
use super::StockCluster;
use crate::pulsar::{self, Builder, Part, PulsarRig, Version};
use crate::{cache, eventually};

const WEST: &str = "west";
const ARCHIVES: [&str; 2] = ["east.tar.gz", "west.tar.gz"];

/// The periodic checks run as often as Pulsar allows, so that a short load meets them.
const FREQUENT_CHECKS: [(&str, &str); 7] = [
    ("backlogQuotaCheckIntervalInSeconds", "1"),
    ("retentionCheckIntervalInSeconds", "1"),
    ("brokerServiceCompactionMonitorIntervalInSeconds", "1"),
    ("messageExpiryCheckIntervalInMinutes", "1"),
    ("subscriptionExpiryCheckIntervalInMinutes", "1"),
    ("brokerDeleteInactiveTopicsFrequencySeconds", "1"),
    // The stock value, which would otherwise follow the frequency.
    ("brokerDeleteInactiveTopicsMaxInactiveDurationSeconds", "60"),
];

/// The running clusters. Each has its own ZooKeeper and bookie.
#[derive(Debug)]
pub struct Clusters {
    /// The cluster that trimtab is given, with two brokers.
    pub east: StockCluster,
    /// The remote cluster, with one broker.
    pub west: StockCluster,
}

impl Clusters {
    /// Boots a copy of the seeded clusters. No namespace of `cases` has an owner.
    pub fn start(version: Version, cases: &[Case]) -> Result<Self> {
        let seeded = Self::seeded(version, cases)?;
        let [east, west] = ARCHIVES.map(|archive| builder_with(&FREQUENT_CHECKS).restore(&seeded.join(archive)));
        let clusters = Self::boot(version, east.two_brokers(), west)?;
        clusters.introduce("POST")?;
        Ok(clusters)
    }

    /// Seeds the clusters unless they are cached, and returns the directory of their archives.
    pub fn seeded(version: Version, cases: &[Case]) -> Result<PathBuf> {
        let (pom, input) = (version.pom()?, format!("{cases:?}"));
        let seeding = [include_str!("twins/seed.rs"), include_str!("twins/policy.rs"), include_str!("twins/case.rs")];
        let servers = [include_str!("../pulsar/stock.rs"), pulsar::stock::CLIENT.1, &pom, &input];
        let key = cache::key(pulsar::SOURCES.into_iter().chain(seeding).chain(servers));
        let name = format!("stock/twins-{version:?}-{key}");
        cache::entry(&name, |dir| dir.join(ARCHIVES[1]).is_file(), |dir| seed::seed(version, cases, dir))
            .context("seeding the twins")
    }

    /// East and west.
    pub fn both(&mut self) -> [&mut StockCluster; 2] {
        [&mut self.east, &mut self.west]
    }

    /// Loads an unused topic in each cluster, calls `meanwhile`, and waits until both are deleted as inactive. That
    /// takes longer than the interval of any check. East must have only one broker left.
    pub fn pass_periodic_checks(&mut self, meanwhile: impl FnOnce(&mut Self)) -> Result<()> {
        for cluster in self.both() {
            cluster.admin("PUT", "persistent/public/default/sentinel", Null)?;
        }
        meanwhile(self);
        for cluster in self.both() {
            let node = "/managed-ledgers/public/default/persistent/sentinel";
            eventually!("the broker deletes the sentinel topic", cluster.read_nodes(node)?, |nodes| nodes.is_empty());
        }
        Ok(())
    }

    /// Stops east's second broker, and waits until a client of it has moved to the first. Returns its topic.
    pub fn fail_over(&mut self) -> Result<String> {
        let east = &mut self.east;
        let policies = json!({ "bundles": { "numBundles": 64 }, "replication_clusters": [east.rig.name()] });
        east.admin("PUT", "namespaces/public/failover", policies)?;
        let mut names = (0..).map(|index| format!("public/failover/t{index}"));
        let (topic, _) = eventually!(
            "a topic on the second broker",
            {
                let topic = names.next().unwrap_or_default();
                let owner = east.lookup(&format!("persistent/{topic}"))?.json()?;
                (topic, owner)
            },
            |(_, owner)| owner["httpUrl"] == east.rig.web2()
        );
        east.client.run(&format!("attach {topic}"))?;
        east.rig.stop(Part::Broker2)?;
        eventually!("the client reconnects", east.client.run(&format!("disconnected {topic}")), |answer| {
            matches!(answer.as_deref(), Ok("true"))
        })?;
        Ok(topic)
    }

    fn boot(version: Version, east: Builder, west: Builder) -> Result<Self> {
        std::thread::scope(|scope| {
            let west = scope.spawn(|| StockCluster::boot_release(west.setting("clusterName", WEST), version));
            let east = StockCluster::boot_release(east, version)?;
            Ok(Self { east, west: west.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))? })
        })
    }

    /// Gives each cluster the addresses of the other.
    fn introduce(&self, method: &str) -> Result<()> {
        for (rig, other) in [(&self.east.rig, &self.west.rig), (&self.west.rig, &self.east.rig)] {
            rig.admin(method, &format!("clusters/{}", other.name()), other.addresses())?;
        }
        Ok(())
    }
}

fn builder_with(settings: &[(&str, &str)]) -> Builder {
    let builder = PulsarRig::builder().heap_mb(Part::Broker, 2048).heap_mb(Part::Broker2, 2048);
    settings.iter().fold(builder, |builder, (key, value)| builder.setting(key, value))
}
