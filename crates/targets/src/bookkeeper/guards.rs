//! Checks that a ledger's owner has not changed: inside the deleting transaction, or around it if the stores are
//! separate.

use trimtab_events::{Evidence, Guard};

use super::listing::{Complete, Incomplete};
use super::referrers::read_topic;
use crate::managed_ledger::{cursor_references, topic_references};
use crate::stores::tree::{Tree, retry_once};
use crate::zk::Zk;
use crate::zk_writes::{Access, Write};
use trimtab_target_api::Result;

/// The conditions of a deletion, or `None` if a guard is unknown. Creating and deleting a node proves that it is
/// absent.
pub(super) async fn conditions<'a>(
    zk: &Zk,
    guards: &'a [Guard],
    access: &'a [Access],
) -> Result<Option<Vec<Write<'a>>>> {
    let mut writes = Vec::with_capacity(guards.len() + 2);
    for Guard { path, node, .. } in guards {
        match node {
            Evidence::Present(seen) => writes.push(Write::Check { path, version: seen.version }),
            Evidence::Absent => {
                let path = highest_missing(zk, path).await?;
                writes.push(Write::Create { path, value: &[], access });
                writes.push(Write::Delete { path, version: 0 });
            }
            Evidence::Unknown(_) => return Ok(None),
        }
    }
    Ok((!writes.is_empty()).then_some(writes))
}

/// ZooKeeper removes Pulsar's empty parent nodes, and a node cannot be created without its parent.
async fn highest_missing<'a>(zk: &Zk, mut path: &'a str) -> Result<&'a str> {
    while let Some((parent, _)) = path.rsplit_once('/')
        && !parent.is_empty()
        && zk.get_synced(parent).await?.is_none()
    {
        path = parent;
    }
    Ok(path)
}

/// The path of the first guard that is no longer as it was read.
pub(super) async fn first_changed<'a>(zk: &Zk, guards: &'a [Guard]) -> Result<Option<&'a str>> {
    for Guard { path, node, .. } in guards {
        if zk.get_synced(path).await?.map_or(Evidence::Absent, |(_, stat)| Evidence::Present(stat.seen())) != *node {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

/// Whether the topic at `path` or one of its cursors references the ledger.
pub(super) async fn is_referenced(tree: &dyn Tree, path: &str, id: i64) -> Complete<bool> {
    retry_once(|| tree.sync()).await?;
    let generation = tree.generation();
    let topic = read_topic(tree, path).await?.ok_or_else(|| Incomplete::Gone(path.to_owned()))?;
    if tree.generation() != generation {
        return Err(Incomplete::SessionLost(path.to_owned()));
    }
    let undecodable = |e| Incomplete::UndecodableTopic(path.to_owned(), e);
    let mut referenced = topic_references(&topic.node.0).map_err(undecodable)?.iter().any(|(listed, _)| *listed == id);
    for (_, (value, _)) in &topic.cursors {
        referenced |= cursor_references(value).map_err(undecodable)?.positions == Some(id);
    }
    Ok(referenced)
}
