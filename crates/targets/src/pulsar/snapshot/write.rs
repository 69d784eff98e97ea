//! Writes a snapshot of a live cluster in scan order, within the reader's rate limit.

use std::path::Path;

use futures::stream::{self, StreamExt, TryStreamExt};
use serde_json::json;
use trimtab_events::Scope;

use crate::Inventory;
use crate::managed_ledger::managed_ledger_info;
use crate::pulsar::inventory::PulsarInventory;
use crate::pulsar::names::{SegmentName, TopicName};
use crate::pulsar::scope::ScopeFilter;
use crate::snapshot::{Sink, SnapshotTotals, node, to_file};
use trimtab_target_api::{Class, Result, TargetError};

/// Writes the metadata that planning needs for a scope to a file. The file is written under a temporary name and
/// renamed when it is complete.
///
/// # Errors
/// If a read or write fails. A node that is deleted during the snapshot is left out.
pub async fn write(inventory: &PulsarInventory, scope: &Scope, path: &Path, now_ms: i64) -> Result<SnapshotTotals> {
    to_file(path, async |sink| write_all(inventory, scope, sink, now_ms).await).await
}

async fn write_all(inventory: &PulsarInventory, scope: &Scope, sink: &mut Sink, now_ms: i64) -> Result<()> {
    let zk = inventory.zk();
    let filter = ScopeFilter::new(scope)?;
    let gone = || TargetError::new(Class::Transient, "reading / in ZooKeeper", "the root of the chroot does not exist");
    let (value, stat) = zk.get_full("/").await?.ok_or_else(gone)?;
    let root = node("/", &value, &stat);
    let header = json!({"order": "scan-1", "source": inventory.identity().await?, "taken_ms": now_ms});
    sink.line(root.clone(), header)?;
    // With the root in the file, a ledger that is not there counts as missing instead of unknown.
    if inventory.has_ledgers().await? {
        let root = &inventory.settings().ledgers_root;
        sink.copy_node(inventory.stores(), root).await?;
        sink.copy_node(inventory.stores(), &format!("{root}/LAYOUT")).await?;
    }
    for path in
        ["/admin/policies", "/admin/partitioned-topics", "/managed-ledgers", "/namespace", "/loadbalance/extension"]
    {
        sink.copy_node(inventory.stores(), path).await?;
    }
    for shard in inventory.shards(scope).await? {
        sink.totals.shards += 1;
        write_namespace(inventory, sink, &shard, &filter).await?;
    }
    let lines = sink.totals.lines + 1;
    sink.line(root, json!({"end": lines}))
}

async fn copy_children(inventory: &PulsarInventory, sink: &mut Sink, path: &str) -> Result<()> {
    for name in inventory.stores().children(path).await?.unwrap_or_default() {
        sink.copy_node(inventory.stores(), &format!("{path}/{name}")).await?;
    }
    Ok(())
}

async fn write_namespace(
    inventory: &PulsarInventory,
    sink: &mut Sink,
    shard: &str,
    filter: &ScopeFilter,
) -> Result<()> {
    let root = format!("/managed-ledgers/{shard}/persistent");
    let paths = inventory.managed_ledgers(shard).await?;
    if filter.whole_namespaces() {
        sink.copy_node(inventory.stores(), &root).await?;
    }
    sink.copy_node(inventory.stores(), &format!("/admin/policies/{shard}")).await?;
    sink.copy_node(inventory.stores(), &format!("/admin/local-policies/{shard}")).await?;
    // The locks are read before the ledger lists that they are compared with. If a bundle is acquired in between, its
    // topics appear left over instead of loaded; revalidation corrects that.
    let locks = format!("/namespace/{shard}");
    sink.copy_node(inventory.stores(), &locks).await?;
    copy_children(inventory, sink, &locks).await?;
    for kind in ["global", "local"] {
        copy_children(inventory, sink, &format!("/admin/topic-policies/{kind}/{shard}/persistent")).await?;
    }
    copy_children(inventory, sink, &format!("/topics/{shard}")).await?;
    let partitioned = inventory
        .stores()
        .children(&format!("/admin/partitioned-topics/{shard}/persistent"))
        .await?
        .unwrap_or_default();
    write_topics(inventory, sink, shard, paths, &partitioned, filter).await
}

/// Reads a topic's lines in scan order: last ledger, topic, cursors.
async fn read_topic(inventory: &PulsarInventory, path: &str) -> Result<Vec<serde_json::Value>> {
    let full = format!("/managed-ledgers/{path}");
    let Some((value, stat)) = inventory.zk().get_full(&full).await? else { return Ok(Vec::new()) };
    let mut lines = Vec::new();
    if let Some(info) = managed_ledger_info(&value).ok().and_then(|list| list.ledgers.last().cloned())
        && let Ok(path) = inventory.ledger_path(info.id).await?
        && let Some((value, stat)) = inventory.stores().zookeeper(&path)?.get_full(&path).await?
    {
        lines.push(node(&path, &value, &stat));
    }
    let has_cursors = stat.num_children > 0;
    lines.push(node(&full, &value, &stat));
    if has_cursors {
        let names = inventory.zk().children(&full).await?.unwrap_or_default();
        let read = |name: String| {
            let path = format!("{full}/{name}");
            async move {
                Ok::<_, TargetError>(inventory.zk().get_full(&path).await?.map(|(v, stat)| node(&path, &v, &stat)))
            }
        };
        let cursors: Vec<Option<serde_json::Value>> = stream::iter(names).map(read).buffered(16).try_collect().await?;
        lines.extend(cursors.into_iter().flatten());
    }
    Ok(lines)
}

async fn write_topics(
    inventory: &PulsarInventory,
    sink: &mut Sink,
    shard: &str,
    paths: Vec<String>,
    partitioned: &[String],
    filter: &ScopeFilter,
) -> Result<()> {
    let wanted = |(base, path): &(String, String)| {
        let name = SegmentName::of_managed_ledger(path)
            .map(|segment| segment.topic)
            .or_else(|| TopicName::of_managed_ledger(path));
        // Always include `__change_events`, which determines whether topic policies are known.
        base.starts_with('a') || name.is_none_or(|name| filter.topic(&name))
    };
    let mut keyed: Vec<(String, String)> =
        paths.into_iter().map(|path| (super::sort::base_order(&path), path)).filter(wanted).collect();
    keyed.sort_unstable();
    let mut last_base = "";
    let window = inventory.zk().window();
    for chunk in keyed.chunks(window.saturating_mul(4).max(1)) {
        let read = chunk
            .iter()
            .map(|(base, path)| async move { Ok::<_, TargetError>((base, read_topic(inventory, path).await?)) });
        let all: Vec<(&String, Vec<serde_json::Value>)> = stream::iter(read).buffered(window).try_collect().await?;
        for (base, lines) in all {
            if base != last_base && partitioned.binary_search_by(|name| name.as_str().cmp(&base[1..])).is_ok() {
                sink.copy_node(
                    inventory.stores(),
                    &format!("/admin/partitioned-topics/{shard}/persistent/{}", &base[1..]),
                )
                .await?;
            }
            last_base = base;
            sink.totals.topics += u64::from(!lines.is_empty());
            for line in lines {
                sink.line(line, json!({}))?;
            }
        }
    }
    Ok(())
}
