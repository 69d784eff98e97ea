//! The metadata stores of a Pulsar cluster, read as one tree.

mod store;
pub(crate) mod tree;

use serde::Deserialize;

pub use self::store::MetadataStore;
use crate::zk::{Stat, Zk};
use trimtab_target_api::{Class, Result, TargetError};

/// The node that records a migration to another store.
pub(crate) const MIGRATION: &str = "/pulsar/migration-coordinator/migration";

const CONFIGURATION_ROOTS: [&str; 4] =
    ["/admin/policies", "/admin/clusters", "/admin/partitioned-topics", "/admin/topic-policies/global"];

/// The local store, and the configuration and BookKeeper stores if they are separate.
pub struct Stores {
    local: Zk,
    configuration: Option<Box<dyn MetadataStore>>,
    /// With the root of the ledgers.
    bookkeeper: Option<(Box<dyn MetadataStore>, String)>,
}

impl Stores {
    /// All metadata is in one store.
    pub fn new(local: Zk) -> Stores {
        Stores { local, configuration: None, bookkeeper: None }
    }

    /// Reads policies from a separate configuration store.
    #[must_use]
    pub fn with_configuration(self, store: impl MetadataStore + 'static) -> Stores {
        Stores { configuration: Some(Box::new(store)), ..self }
    }

    /// Reads everything below `root` from a separate store.
    #[must_use]
    pub fn with_bookkeeper(self, store: impl MetadataStore + 'static, root: &str) -> Stores {
        Stores { bookkeeper: Some((Box::new(store), root.to_owned())), ..self }
    }

    /// The store with topics, cursors and brokers.
    pub fn local(&self) -> &Zk {
        &self.local
    }

    /// The address of the configuration store, if it is separate.
    pub fn separate_configuration(&self) -> Option<&str> {
        self.configuration.as_deref().map(MetadataStore::address)
    }

    /// The address of the BookKeeper metadata, if it is separate.
    pub fn separate_bookkeeper(&self) -> Option<&str> {
        self.bookkeeper.as_ref().map(|(store, _)| store.address())
    }

    /// The store that holds a path.
    pub(crate) fn of(&self, path: &str) -> &dyn MetadataStore {
        let below = |root: &str| is_within(path, root);
        match (&self.configuration, &self.bookkeeper) {
            (Some(store), _) if CONFIGURATION_ROOTS.into_iter().any(below) => store.as_ref(),
            (_, Some((store, root))) if below(root) => store.as_ref(),
            _ => &self.local,
        }
    }

    /// The store of a path, for a watch, a transaction or a snapshot.
    pub(crate) fn zookeeper(&self, path: &str) -> Result<&Zk> {
        let store = self.of(path);
        let what = || format!("using {path} at {}", store.address());
        store.zookeeper().ok_or_else(|| TargetError::new(Class::Invalid, what(), "this command needs ZooKeeper"))
    }

    pub(crate) fn all(&self) -> Vec<&dyn MetadataStore> {
        let bookkeeper = self.bookkeeper.as_ref().map(|(store, _)| store.as_ref());
        [Some(&self.local as &dyn MetadataStore), self.configuration.as_deref(), bookkeeper]
            .into_iter()
            .flatten()
            .collect()
    }

    /// Fails if a migration has left a store behind as a frozen copy.
    pub(crate) async fn check_migration(&self) -> Result<()> {
        for store in self.all() {
            if let Some((flag, _)) = store.get_synced(MIGRATION).await? {
                let what = format!("reading the metadata at {}", store.address());
                check_migration_flag(&flag).map_err(|why| TargetError::new(Class::Refused, what, why))?;
            }
        }
        Ok(())
    }

    /// Whether the extensible load manager has a leader and the default one has none.
    pub(crate) async fn uses_extensible_load_manager(&self) -> Result<bool> {
        Ok(self.stat("/loadbalance/extension/leader").await?.is_some()
            && self.stat("/loadbalance/leader").await?.is_none())
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Option<(Vec<u8>, Stat)>> {
        self.of(path).get(path).await
    }

    pub(crate) async fn get_synced(&self, path: &str) -> Result<Option<(Vec<u8>, Stat)>> {
        self.of(path).get_synced(path).await
    }

    pub(crate) async fn stat(&self, path: &str) -> Result<Option<Stat>> {
        self.of(path).stat(path).await
    }

    pub(crate) async fn children(&self, path: &str) -> Result<Option<Vec<String>>> {
        Ok(self.of(path).children(path).await?.map(|(names, _)| names))
    }

    pub(crate) async fn children_since(&self, path: &str, seen: &Stat) -> Result<Option<Vec<String>>> {
        self.of(path).children_since(path, seen).await
    }

    pub(crate) fn window(&self) -> usize {
        self.local.window()
    }

    pub(crate) async fn sync_all(&self) -> Result<()> {
        futures::future::try_join_all(self.all().into_iter().map(|store| store.sync())).await.map(drop)
    }

    pub(crate) async fn reachable(&self) -> Result<()> {
        futures::future::try_join_all(self.all().into_iter().map(|store| store.reachable())).await.map(drop)
    }
}

/// Why a store may no longer be the one that the brokers use.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MigrationError {
    #[error("the migration flag {MIGRATION} cannot be decoded: {0}; check the migration status")]
    Flag(#[from] serde_json::Error),
    #[error("a metadata migration to {0} is in phase {1}, so this store is outdated; stop using trimtab with it")]
    Begun(String, String),
}

/// Checks the value of [`MIGRATION`]. After a failed migration the old store is authoritative again.
pub(crate) fn check_migration_flag(value: &[u8]) -> std::result::Result<(), MigrationError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Flag {
        phase: String,
        target_url: Option<String>,
    }
    let Flag { phase, target_url } = serde_json::from_slice(value)?;
    if ["NOT_STARTED", "FAILED"].contains(&phase.as_str()) {
        return Ok(());
    }
    Err(MigrationError::Begun(target_url.unwrap_or_else(|| "another store".to_owned()), phase))
}

/// Whether `path` is `root` or a node below it.
pub(crate) fn is_within(path: &str, root: &str) -> bool {
    path.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Identifies a cluster independently of its address, by the zxid and time at which `/managed-ledgers` was created.
pub(crate) async fn cluster_identity(zk: &Zk) -> Result<String> {
    let root = zk.get_full("/managed-ledgers").await?.map(|(_, stat)| (stat.czxid, stat.ctime));
    let (zxid, at_ms) = root.ok_or_else(|| {
        let why = "the node does not exist; check that the address and its chroot are those of a Pulsar cluster";
        TargetError::new(Class::Invalid, "reading /managed-ledgers in ZooKeeper", why)
    })?;
    Ok(format!("pulsar {zxid:x}@{at_ms}"))
}
