//! Where a cluster keeps its metadata, and whether that metadata shows a second cluster.
//!
//! Ledger metadata has no cluster name, so the live ledgers of another cluster look like orphans.

use futures::stream::{self, StreamExt};
use serde::{Deserialize, Serialize};
use trimtab_events::{Evidence, GuardKind, OrphanCandidate, OwnedKind};

use super::listing::{Complete, list_confirmed};
use crate::stores::Stores;
use crate::stores::tree::{Tree, retry_once};

pub(super) const CLUSTERS: &str = "/admin/clusters";
/// Older Pulsar versions register this placeholder beside the real cluster.
pub(super) const GLOBAL_CLUSTER: &str = "global";
/// Top-level trees of Pulsar and ZooKeeper. They hold no chroot, but may hold a tenant called `managed-ledgers`.
const OWN_TREES: [&str; 10] = [
    "admin",
    "counters",
    "loadbalance",
    "managed-ledgers",
    "namespace",
    "schemas",
    "topic-creation-locks",
    "topics",
    "txn",
    "zookeeper",
];

/// How a cluster uses BookKeeper. The default is one metadata store and no declaration of exclusive use.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topology {
    /// Comes from the configuration, never from a snapshot.
    #[serde(skip)]
    pub(super) exclusive: bool,
    pub(super) separate_configuration: bool,
    pub(super) separate_bookkeeper: bool,
}

impl Topology {
    /// One metadata store, and the operator declares that no other Pulsar cluster uses the BookKeeper.
    pub const EXCLUSIVE: Topology =
        Topology { exclusive: true, separate_configuration: false, separate_bookkeeper: false };

    pub(super) fn of(stores: &Stores) -> Topology {
        Topology {
            exclusive: false,
            separate_configuration: stores.separate_configuration().is_some(),
            separate_bookkeeper: stores.separate_bookkeeper().is_some(),
        }
    }

    /// Describes a sign of another cluster. A search that fails counts as one.
    pub(super) async fn find_other_cluster(self, tree: &dyn Tree, root: &str) -> Option<String> {
        if self.exclusive {
            return None;
        }
        if self.separate_bookkeeper {
            return Some("its metadata is in a separate store".to_owned());
        }
        search(tree, root).await.unwrap_or_else(|why| Some(format!("the search for other clusters failed: {why}")))
    }
}

async fn search(tree: &dyn Tree, root: &str) -> Complete<Option<String>> {
    let clusters = list(tree, CLUSTERS).await?.iter().filter(|name| *name != GLOBAL_CLUSTER).count();
    if let Some(sign) = registered_clusters_sign(clusters as u64) {
        return Ok(Some(sign));
    }
    for top in list(tree, "/").await?.into_iter().filter(|top| may_hold_chroot(top, root)) {
        let probe = |name: String| {
            let path = match name.as_str() {
                "managed-ledgers" => format!("/{top}/{name}"),
                _ => format!("/{top}/{name}/managed-ledgers"),
            };
            async move {
                let stat = retry_once(|| tree.stat(&path)).await;
                stat.map(|stat| stat.and_then(|_| other_tree_sign(&path, root)))
            }
        };
        let mut probes = stream::iter(list(tree, &format!("/{top}")).await?).map(probe).buffered(tree.window());
        while let Some(probed) = probes.next().await {
            if let Some(sign) = probed? {
                return Ok(Some(sign));
            }
        }
    }
    Ok(None)
}

/// Retries once, because a failure restarts the grace period of every orphan.
async fn list(tree: &dyn Tree, path: &str) -> Complete<Vec<String>> {
    let listed = match list_confirmed(tree, path).await {
        Ok(listed) => listed,
        Err(_) => list_confirmed(tree, path).await?,
    };
    Ok(listed.map(|(names, _)| names).unwrap_or_default())
}

fn may_hold_chroot(top: &str, root: &str) -> bool {
    !OWN_TREES.contains(&top) && root.strip_prefix('/') != Some(top)
}

pub(super) fn registered_clusters_sign(count: u64) -> Option<String> {
    (count > 1).then(|| format!("{count} clusters are registered in {CLUSTERS}"))
}

/// Describes `path` if it is the topic tree of a cluster whose chroot has one or two levels.
pub(super) fn other_tree_sign(path: &str, root: &str) -> Option<String> {
    let chroot = path.strip_suffix("/managed-ledgers")?.strip_prefix('/')?;
    let found = chroot.matches('/').count() <= 1 && may_hold_chroot(chroot.split('/').next()?, root);
    found.then(|| format!("{path} is a second tree of topics"))
}

/// The path of the ledger's topic, if the ledger can be deleted without checking its owner in the same transaction.
///
/// A broker lists data and cursor ledgers while they are open, so it never lists a closed one again. Every other kind
/// is closed first and published later.
pub(super) fn owner_for_unguarded_deletion(ledger: &OrphanCandidate) -> Option<&str> {
    let topic = ledger.guards.iter().find(|guard| guard.kind == GuardKind::Topic)?;
    matches!((ledger.owner()?.kind, &topic.node), (OwnedKind::Data | OwnedKind::Cursor, Evidence::Present(_)))
        .then_some(&topic.path)
}
