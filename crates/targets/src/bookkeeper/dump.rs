//! Writes a snapshot of all the metadata that a survey of a live cluster reads.
//!
//! As in a live scan, ledgers are read before their references. A concurrent change therefore either makes child counts
//! differ, which keeps the affected ledgers, or creates a ledger that is not in the snapshot.

use std::path::Path;

use futures::stream::{self, StreamExt};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::inventory::LedgerInventory;
use super::snapshot::{POLICIES, required_trees};
use super::topology::Topology;
use crate::Inventory;
use crate::snapshot::{Lines, Sink, SnapshotTotals, node, to_file};
use crate::stores::{Stores, is_within};
use trimtab_target_api::{Class, Result, TargetError};

/// Brokers rewrite these nodes constantly, so their modification times serve as the cluster's clock.
const CLOCK: &str = "/loadbalance/brokers";

/// Facts about the cluster that the nodes of a snapshot do not show. They are stored in the first line.
#[derive(Serialize, Deserialize)]
pub(super) struct Origin {
    pub(super) stores: Topology,
    /// The result of the live search. Cluster registrations are not copied, because they can hold credentials.
    pub(super) other_cluster: Option<String>,
}

impl Origin {
    /// `None` for a dump by another tool or an earlier release.
    pub(super) fn read(file: &Path) -> Result<Option<Origin>> {
        #[derive(Deserialize)]
        struct FirstLine {
            ledger_origin: Option<Origin>,
        }
        let mut lines = Lines::open(file)?;
        lines.next_line()?;
        let first: FirstLine = serde_json::from_slice(lines.bytes()).map_err(|e| lines.error(e.to_string()))?;
        Ok(first.ledger_origin)
    }
}

/// Writes a complete snapshot for [`LedgerSnapshot`](super::LedgerSnapshot). A node that is deleted during the read is
/// omitted, which its parent's child count reveals.
///
/// # Errors
/// If any node cannot be read, or the file cannot be written.
pub async fn write_snapshot(inventory: &LedgerInventory, path: &Path, now_ms: i64) -> Result<SnapshotTotals> {
    to_file(path, async |sink| {
        let (stores, root) = (&inventory.stores, inventory.root());
        let topology = Topology::of(stores);
        let separate = [(topology.separate_bookkeeper, root), (topology.separate_configuration, POLICIES)];
        let separate = separate.into_iter().filter_map(|(separate, tree)| separate.then_some(tree)).collect();
        let mut trees = required_trees(root, &inventory.options.others);
        trees.push(CLOCK.to_owned());
        let dump = Dump { stores, root, trees, separate };
        let missing_root =
            || TargetError::new(Class::Transient, "reading / in ZooKeeper", "the root of the chroot does not exist");
        stores.check_migration().await?;
        stores.sync_all().await?;
        let (value, mut stat) = stores.local().get_full("/").await?.ok_or_else(missing_root)?;
        if topology.separate_bookkeeper && stores.local().stat(root).await?.is_none() {
            // In the file, the root of the ledgers is one more child.
            stat.num_children += 1;
        }
        let origin = Origin { stores: topology, other_cluster: topology.find_other_cluster(stores, root).await };
        let header = json!({"source": inventory.identity().await?, "taken_ms": now_ms, "ledger_origin": origin});
        sink.line(node("/", &value, &stat), header)?;
        sink.copy_node(stores, &format!("{root}/idgen")).await?;
        dump.copy_trees(true, sink).await?;
        stores.sync_all().await?;
        dump.copy_trees(false, sink).await
    })
    .await
}

struct Dump<'a> {
    stores: &'a Stores,
    /// The trees that are not in the local store.
    separate: Vec<&'a str>,
    root: &'a str,
    trees: Vec<String>,
}

impl Dump<'_> {
    /// Whether the node is in or above a required tree.
    fn needs_children(&self, path: &str) -> bool {
        self.trees.iter().any(|tree| is_within(path, tree) || path == "/" || is_within(tree, path))
    }

    /// Whether the node is in or above the ledger root, and so is copied in the first pass.
    fn in_ledger_pass(&self, path: &str) -> bool {
        is_within(path, self.root) || is_within(self.root, path)
    }

    /// Copies either the ledgers or the rest.
    async fn copy_trees(&self, ledgers: bool, sink: &mut Sink) -> Result<()> {
        let mut open = vec!["/".to_owned()];
        for tree in self.separate.iter().filter(|tree| self.in_ledger_pass(tree) == ledgers) {
            sink.copy_node(self.stores, tree).await?;
            open.push((*tree).to_owned());
        }
        while let Some(path) = open.pop() {
            let zk = self.stores.zookeeper(&path)?;
            let names = zk.children(&path).await?.unwrap_or_default();
            let children = names.into_iter().map(|name| match path.as_str() {
                "/" => format!("/{name}"),
                path => format!("{path}/{name}"),
            });
            let idgen = format!("{}/idgen", self.root);
            let wanted: Vec<String> =
                children.filter(|child| *child != idgen && !self.separate.contains(&child.as_str())).collect();
            let read = |child: String| async move {
                let got = zk.get_full(&child).await;
                (child, got)
            };
            let mut reads = stream::iter(wanted).map(read).buffered(zk.window());
            while let Some((child, got)) = reads.next().await {
                let Some((value, stat)) = got? else { continue };
                // Both passes visit the ancestors of the ledger root. Only one of them writes each node.
                if self.in_ledger_pass(&child) == ledgers {
                    sink.line(node(&child, &value, &stat), json!({}))?;
                }
                let above_root = is_within(self.root, &child) && child != self.root;
                if stat.num_children > 0
                    && self.needs_children(&child)
                    && (self.in_ledger_pass(&child) == ledgers || above_root)
                {
                    open.push(child);
                }
            }
        }
        Ok(())
    }
}
