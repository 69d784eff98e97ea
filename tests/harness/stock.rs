//! A seeded Pulsar cluster whose brokers have stock settings. `stock/seed.rs` describes its topics.

mod listing;
mod seed;
pub mod twins;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::{Value, json};

pub use self::listing::{Ledger, Listing, Topic};
pub use self::seed::{MESSAGES, TENANT_ADMIN};
use crate::http::{self, Reply};
use crate::java::JavaClient;
use crate::pulsar::{self, Builder, CLUSTER, Part, PulsarRig, Version};
use crate::{cache, eventually};

/// The running cluster.
#[derive(Debug)]
pub struct StockCluster {
    /// Takes the commands of `java/pulsar/StockClient.java`.
    pub client: JavaClient,
    /// The servers.
    pub rig: PulsarRig,
    /// Their release.
    pub version: Version,
    /// The chroot of the brokers' local metadata.
    local_root: &'static str,
}

impl StockCluster {
    /// Boots a copy of the seeded cluster, in the release of [`Version::selected`].
    pub fn start(builder: Builder) -> Result<Self> {
        Self::boot(builder.restore(&Self::seeded()?))
    }

    /// As [`StockCluster::start`], with one broker and three stores: local metadata in the chroot `/local`,
    /// configuration in `/configuration` and BookKeeper's at the root. As after a migration, the local store keeps a
    /// copy of the configuration and an empty `/ledgers`.
    pub fn start_with_separate_stores(builder: Builder) -> Result<Self> {
        let mut cluster = Self::start(builder.only(&[Part::ZooKeeper, Part::Bookie]))?;
        let Self { client, rig, .. } = &mut cluster;
        client.run_all([
            "put /local",
            "put /local/ledgers",
            "put /configuration",
            "copy /admin /configuration/admin",
        ])?;
        for tree in ["admin", "managed-ledgers", "schemas"] {
            client.run(&format!("copy /{tree} /local/{tree}"))?;
            client.run(&format!("remove /{tree}"))?;
        }
        let zk = rig.zk();
        rig.set("metadataStoreUrl", &format!("zk:{zk}/local"));
        rig.set("configurationMetadataStoreUrl", &format!("zk:{zk}/configuration"));
        rig.set("bookkeeperMetadataServiceUri", &format!("metadata-store:zk:{zk}"));
        rig.start(Part::Broker)?;
        rig.announce_cluster()?;
        Ok(Self { local_root: "/local", ..cluster })
    }

    /// Boots the cluster of `builder`, in the release of [`Version::selected`].
    pub fn boot(builder: Builder) -> Result<Self> {
        Self::boot_release(builder, Version::selected()?)
    }

    fn boot_release(builder: Builder, version: Version) -> Result<Self> {
        let rig = builder.stock(version).start()?;
        Ok(Self { client: rig.stock_client()?, rig, version, local_root: "" })
    }

    /// Seeds the cluster unless it is cached, and returns its archive. Age changes no expected result.
    pub fn seeded() -> Result<PathBuf> {
        const ARCHIVE: &str = "state.tar.gz";
        let version = Version::selected()?;
        version.runtime()?;
        let pom = version.pom()?;
        let rust = [include_str!("stock/seed.rs"), include_str!("pulsar/stock.rs")];
        let java = [pulsar::stock::CLIENT.1, pulsar::stock::SCALABLE.1, &pom];
        let name = format!("stock/{version:?}-{}", cache::key(pulsar::SOURCES.into_iter().chain(rust).chain(java)));
        let made = cache::entry(&name, |dir| dir.join(ARCHIVE).is_file(), |dir| seed::seed(&dir.join(ARCHIVE)));
        Ok(made.context("seeding the stock cluster")?.join(ARCHIVE))
    }

    /// Sends an admin request that must succeed. `path` follows `/admin/v2/`; a null body is not sent.
    pub fn admin(&self, method: &str, path: &str, body: Value) -> Result<Reply> {
        self.rig.admin(method, path, body)
    }

    /// Loads an unused topic on each of the two brokers, and waits until both are deleted as inactive. By then the
    /// check has covered every topic that was loaded earlier.
    pub fn wait_for_inactivity_check(&mut self) -> Result<()> {
        let policies = json!({ "bundles": { "numBundles": 16 }, "replication_clusters": [CLUSTER] });
        self.admin("PUT", "namespaces/public/sentinels", policies)?;
        let mut uncovered = vec![self.rig.web(), self.rig.web2()];
        for index in 0..64 {
            let path = format!("persistent/public/sentinels/t{index}");
            self.admin("PUT", &path, Value::Null)?;
            let owner = self.lookup(&path)?.json()?;
            uncovered.retain(|broker| owner["httpUrl"] != **broker);
            if uncovered.is_empty() {
                break;
            }
        }
        anyhow::ensure!(uncovered.is_empty(), "no sentinel topic was assigned to {uncovered:?}");
        eventually!(
            "the brokers delete the sentinel topics",
            self.read_nodes("/managed-ledgers/public/sentinels")?,
            |nodes| nodes.keys().all(|path| path.contains("/__")),
            within = Duration::from_secs(300)
        );
        Ok(())
    }

    fn lookup(&self, path: &str) -> Result<Reply> {
        http::request("GET", &format!("{}/lookup/v2/topic/{path}", self.rig.web()), None, None)?.ok()
    }
}
