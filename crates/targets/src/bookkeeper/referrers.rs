//! Reads every node that may reference a ledger. A namespace that cannot be read completely (see `listing`) yields no
//! deletions.

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, StreamExt, TryStreamExt};
use trimtab_events::{Evidence, NamespaceState, ReferenceKind};

use super::listing::{Complete, Incomplete, READ_ATTEMPTS, ReadChildren, ReadResult, read_all_children};
use super::reference_formats::{hedwig_ranges, log_allocation, log_segment};
use super::survey::Survey;
use crate::stores::tree::{Tree, Valued, retry_once};
use crate::stores::{MIGRATION, check_migration_flag};
use trimtab_target_api::Result;

/// The most concurrent cursor reads per topic.
const CURSOR_WINDOW: usize = 16;
/// The depth limit for DistributedLog and Hedwig trees.
const MAX_DEPTH: u32 = 16;

/// The metadata roots of other systems that use the same BookKeeper.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExternalRoots {
    /// The roots of DistributedLog namespaces.
    pub distributed_logs: Vec<String>,
    /// Hedwig's `zk_prefix`.
    pub hedwig: String,
}

impl ExternalRoots {
    pub(super) fn roots(&self) -> impl Iterator<Item = (ReferenceKind, &str)> {
        let logs = self.distributed_logs.iter().map(|root| (ReferenceKind::DistributedLog, root.as_str()));
        logs.chain([(ReferenceKind::Hedwig, self.hedwig.as_str())])
    }
}

impl Default for ExternalRoots {
    fn default() -> Self {
        ExternalRoots {
            distributed_logs: ["/pulsar/functions", "/pulsar/packages", "/stream"].map(str::to_owned).to_vec(),
            hedwig: "/hedwig".to_owned(),
        }
    }
}

/// Records all ledger references in the survey.
///
/// # Errors
/// If the survey cannot be written. Read failures are recorded in the survey instead.
pub(super) async fn read_references(tree: &dyn Tree, others: &ExternalRoots, survey: &mut Survey) -> Result<()> {
    check_migration(tree, survey).await;
    let mut reader = ReferenceReader { tree, survey };
    reader.sample_clock().await;
    for kind in [NamespaceTree::Policies, NamespaceTree::Topics, NamespaceTree::Schemas] {
        reader.read_namespaces(kind).await?;
    }
    for (kind, root) in others.roots() {
        // Any failure in the tree of another system invalidates the whole survey.
        if let Err(why) = reader.read_nested(root.to_owned(), kind, 0).await? {
            reader.survey.invalidate(why);
        }
    }
    Ok(())
}

struct ReferenceReader<'a> {
    tree: &'a dyn Tree,
    survey: &'a mut Survey,
}

impl ReferenceReader<'_> {
    /// Samples nodes whose timestamps serve as the cluster's clock. Failures are ignored, because a missing sample
    /// cannot make a ledger look older.
    async fn sample_clock(&mut self) {
        for directory in ["/loadbalance/brokers", "/ledgers/available"] {
            let Ok(Some((names, _))) = self.tree.children(directory).await else { continue };
            for name in names.iter().take(16) {
                if let Ok(Some(stat)) = self.tree.stat(&format!("{directory}/{name}")).await {
                    self.survey.record_times(&stat);
                }
            }
        }
    }

    /// Reads one whole tree that has a node per namespace.
    async fn read_namespaces(&mut self, kind: NamespaceTree) -> Result<()> {
        let (tree, root) = (self.tree, kind.root());
        let read = read_all_children(tree, root, &mut TenantReader { reader: self, kind, tenant: None }).await?;
        match (kind, read) {
            (_, Ok(true)) | (NamespaceTree::Schemas, Ok(false)) => {}
            (NamespaceTree::Policies, Ok(false)) => self.survey.mark_policies_unknown(format!(
                "{root} does not exist; the policies may be in a separate configuration store"
            )),
            (NamespaceTree::Topics, Ok(false)) => {
                self.survey.invalidate(format!("{root} does not exist; check that this is a Pulsar metadata store"))
            }
            (NamespaceTree::Policies, Err(why)) => self.survey.mark_policies_unknown(why),
            (_, Err(why)) => self.survey.invalidate(why),
        }
        Ok(())
    }

    fn read_nested(&mut self, path: String, kind: ReferenceKind, depth: u32) -> BoxFuture<'_, Result<Complete<bool>>> {
        async move {
            if depth > MAX_DEPTH {
                return Ok(Err(Incomplete::TooDeep(path, MAX_DEPTH)));
            }
            let tree = self.tree;
            let mut nested = NestedReader { reader: self, path: path.clone(), kind, depth };
            read_all_children(tree, &path, &mut nested).await
        }
        .boxed()
    }
}

/// Invalidates the survey during and after a metadata migration, because this store is then outdated.
pub(super) async fn check_migration(tree: &dyn Tree, survey: &mut Survey) {
    match retry_once(|| tree.get(MIGRATION)).await {
        Ok(None) => {}
        Ok(Some((value, _))) => check_migration_flag(&value).unwrap_or_else(|why| survey.invalidate(why)),
        Err(e) => survey.invalidate(e),
    }
}

/// Decodes whether a namespace's policies mark it as deleted.
pub(crate) fn namespace_state(value: &[u8]) -> Evidence<NamespaceState> {
    #[derive(serde::Deserialize)]
    struct Raw {
        deleted: Option<bool>,
    }
    match serde_json::from_slice::<Raw>(value) {
        Ok(raw) => Evidence::Present(NamespaceState { deleted: raw.deleted.unwrap_or(false) }),
        Err(e) => Evidence::Unknown(format!("cannot decode the namespace policies: {e}")),
    }
}

/// The trees whose first two levels are tenant and namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NamespaceTree {
    Policies,
    Topics,
    Schemas,
}

impl NamespaceTree {
    fn root(self) -> &'static str {
        match self {
            NamespaceTree::Policies => "/admin/policies",
            NamespaceTree::Topics => "/managed-ledgers",
            NamespaceTree::Schemas => "/schemas",
        }
    }
}

/// Reads all tenants of a tree, or the namespaces of one tenant.
struct TenantReader<'r, 'a> {
    reader: &'r mut ReferenceReader<'a>,
    kind: NamespaceTree,
    tenant: Option<String>,
}

impl ReadChildren for TenantReader<'_, '_> {
    fn read<'a>(&'a mut self, names: Vec<String>) -> ReadResult<'a> {
        async move {
            let (mut gone, mut failed) = (Vec::new(), None);
            for name in names {
                let read = match &self.tenant {
                    None => {
                        let (tree, path) = (self.reader.tree, format!("{}/{name}", self.kind.root()));
                        let tenant = Some(name.clone());
                        let mut below = TenantReader { reader: self.reader, kind: self.kind, tenant };
                        read_all_children(tree, &path, &mut below).await?
                    }
                    Some(tenant) => Ok(self.read_namespace(&format!("{tenant}/{name}")).await?),
                };
                match read {
                    Ok(true) => {}
                    Ok(false) => gone.push(name),
                    Err(why) => failed = Some(why),
                }
            }
            Ok(failed.map_or(Ok(gone), Err))
        }
        .boxed()
    }
}

impl TenantReader<'_, '_> {
    /// Reads one namespace. Returns false if it does not exist. A failure is recorded in the survey and does not affect
    /// other namespaces.
    async fn read_namespace(&mut self, shard: &str) -> Result<bool> {
        let ReferenceReader { tree, survey } = &mut *self.reader;
        let (tree, path) = (*tree, format!("{}/{shard}", self.kind.root()));
        let read = match self.kind {
            NamespaceTree::Policies => {
                let state = match retry_once(|| tree.get(&path)).await {
                    Ok(Some((value, stat))) => {
                        survey.record_policy_times(&stat);
                        namespace_state(&value)
                    }
                    Ok(None) => return Ok(false),
                    Err(e) => Evidence::Unknown(e.to_string()),
                };
                survey.record_namespace(shard, state);
                return Ok(true);
            }
            NamespaceTree::Topics => {
                let mut namespace = NamespaceReader { reader: self.reader, shard, path: path.clone() };
                read_all_children(tree, &path, &mut namespace).await?
            }
            NamespaceTree::Schemas => {
                let mut schemas = SchemaReader { reader: self.reader, shard, path: path.clone(), legacy: false };
                read_all_children(tree, &path, &mut schemas).await?
            }
        };
        Ok(read.unwrap_or_else(|why| {
            self.reader.survey.mark_incomplete(shard, why);
            true
        }))
    }
}

/// Reads the nodes below a namespace that hold managed ledgers: `persistent`, the scalable topics in `segment`, and,
/// one level down, the `persistent` node of a namespace from before Pulsar 2.0.
struct NamespaceReader<'r, 'a> {
    reader: &'r mut ReferenceReader<'a>,
    shard: &'r str,
    path: String,
}

impl ReadChildren for NamespaceReader<'_, '_> {
    fn read<'a>(&'a mut self, names: Vec<String>) -> ReadResult<'a> {
        async move {
            let mut gone = Vec::new();
            for name in names {
                let path = format!("{}/{name}", self.path);
                let scalable = self.path.split('/').nth(4) == Some("segment");
                let read = if name == "persistent" || scalable {
                    let mut topics = TopicReader { reader: self.reader, shard: self.shard, path: path.clone() };
                    read_all_children(topics.reader.tree, &path, &mut topics).await?
                } else if self.path.matches('/').count() == 3 {
                    let mut legacy = NamespaceReader { reader: self.reader, shard: self.shard, path: path.clone() };
                    read_all_children(legacy.reader.tree, &path, &mut legacy).await?
                } else {
                    Err(Incomplete::Unexpected(path))
                };
                match read {
                    Ok(true) => {}
                    Ok(false) => gone.push(name),
                    Err(why) => return Ok(Err(why)),
                }
            }
            Ok(Ok(gone))
        }
        .boxed()
    }
}

/// Reads the topics of a namespace.
struct TopicReader<'r, 'a> {
    reader: &'r mut ReferenceReader<'a>,
    shard: &'r str,
    path: String,
}

impl ReadChildren for TopicReader<'_, '_> {
    fn read<'a>(&'a mut self, names: Vec<String>) -> ReadResult<'a> {
        async move {
            let TopicReader { reader, shard, path } = self;
            let tree = reader.tree;
            let read = |name: String| {
                let path = format!("{path}/{name}");
                async move {
                    let read = read_topic(tree, &path).await;
                    (name, path, read)
                }
            };
            let mut topics = stream::iter(names).map(read).buffer_unordered(tree.window());
            let (mut gone, mut failed) = (Vec::new(), None);
            while let Some((name, path, read)) = topics.next().await {
                match read {
                    Ok(Some(topic)) => {
                        // Topics are recorded even after a failure, because an extra reference is always safe.
                        reader.survey.record_topic(shard, &path, &topic.node.0, &topic.node.1)?;
                        for (encoded, (value, stat)) in &topic.cursors {
                            reader.survey.record_cursor(shard, &format!("{path}/{encoded}"), value, stat)?;
                        }
                    }
                    Ok(None) => gone.push(name),
                    Err(why) => failed = Some(why),
                }
            }
            Ok(failed.map_or(Ok(gone), Err))
        }
        .boxed()
    }
}

/// A topic with its cursors.
pub(super) struct Topic {
    pub(super) node: Valued,
    /// Keyed by node name.
    pub(super) cursors: Vec<(String, Valued)>,
}

/// Reads a consistent view of a topic and all its cursors. Returns `None` if the topic does not exist.
pub(super) async fn read_topic(tree: &dyn Tree, path: &str) -> Complete<Option<Topic>> {
    for _ in 1..READ_ATTEMPTS {
        if let Ok(topic) = read_topic_once(tree, path).await {
            return Ok(topic);
        }
    }
    read_topic_once(tree, path).await
}

async fn read_topic_once(tree: &dyn Tree, path: &str) -> Complete<Option<Topic>> {
    let Some(node) = tree.get(path).await? else { return Ok(None) };
    // Skip the listing only if the topic never had a cursor.
    if node.1.children == 0 && node.1.children_version == 0 {
        return Ok(Some(Topic { node, cursors: Vec::new() }));
    }
    let Some((names, stat)) = tree.children(path).await? else { return Ok(None) };
    if !stat.same_children(&node.1) {
        return Err(Incomplete::CursorsChanged(path.to_owned()));
    }
    let read = |name: String| async move {
        let cursor = format!("{path}/{name}");
        match tree.get(&cursor).await? {
            Some((_, stat)) if stat.children > 0 => Err(Incomplete::CursorWithChildren(cursor.clone())),
            Some(valued) => Ok((name, valued)),
            None => Err(Incomplete::MissingCursor(path.to_owned())),
        }
    };
    let cursors = stream::iter(names).map(read).buffered(CURSOR_WINDOW).try_collect().await?;
    Ok(Some(Topic { node, cursors }))
}

/// Reads the schemas of a namespace. Those of namespaces from before Pulsar 2.0 are one level further down.
struct SchemaReader<'r, 'a> {
    reader: &'r mut ReferenceReader<'a>,
    shard: &'r str,
    path: String,
    legacy: bool,
}

impl ReadChildren for SchemaReader<'_, '_> {
    fn read<'a>(&'a mut self, names: Vec<String>) -> ReadResult<'a> {
        async move {
            let SchemaReader { reader, shard, path, legacy } = self;
            let tree = reader.tree;
            let read = |name: String| {
                let path = format!("{path}/{name}");
                async move {
                    let got = retry_once(|| tree.get(&path)).await;
                    (name, path.clone(), got)
                }
            };
            let mut reads = stream::iter(names).map(read).buffer_unordered(tree.window());
            let (mut gone, mut failed, mut legacy_namespaces) = (Vec::new(), None, Vec::new());
            while let Some((name, path, got)) = reads.next().await {
                match got {
                    Ok(Some((value, stat))) if stat.children > 0 && value.is_empty() && !*legacy => {
                        legacy_namespaces.push(path)
                    }
                    Ok(Some((_, stat))) if stat.children > 0 => failed = Some(Incomplete::Unexpected(path)),
                    Ok(Some((value, stat))) => reader.survey.record_schema(shard, &path, &value, &stat)?,
                    Ok(None) => gone.push(name),
                    Err(e) => failed = Some(e.into()),
                }
            }
            drop(reads);
            for path in legacy_namespaces {
                let mut below = SchemaReader { reader, shard, path: path.clone(), legacy: true };
                if let Err(why) = read_all_children(tree, &path, &mut below).await? {
                    failed = Some(why);
                }
            }
            Ok(failed.map_or(Ok(gone), Err))
        }
        .boxed()
    }
}

/// Reads a DistributedLog or Hedwig tree, in which references can be at any depth.
struct NestedReader<'r, 'a> {
    reader: &'r mut ReferenceReader<'a>,
    path: String,
    kind: ReferenceKind,
    depth: u32,
}

impl ReadChildren for NestedReader<'_, '_> {
    fn read<'a>(&'a mut self, names: Vec<String>) -> ReadResult<'a> {
        async move {
            let mut gone = Vec::new();
            for name in names {
                // Hedwig's subscriber nodes reference no ledgers.
                if self.kind == ReferenceKind::Hedwig && name == "subscribers" {
                    continue;
                }
                match self.read_child(&name).await? {
                    Ok(true) => {}
                    Ok(false) => gone.push(name),
                    Err(why) => return Ok(Err(why)),
                }
            }
            Ok(Ok(gone))
        }
        .boxed()
    }
}

impl NestedReader<'_, '_> {
    /// Returns false if a server reported that the node does not exist.
    async fn read_child(&mut self, name: &str) -> Result<Complete<bool>> {
        let path = format!("{}/{name}", self.path);
        let (value, stat) = match retry_once(|| self.reader.tree.get(&path)).await {
            Ok(Some(got)) => got,
            Ok(None) => return Ok(Ok(false)),
            Err(e) => return Ok(Err(e.into())),
        };
        match external_references(self.kind, &path, &value) {
            Ok(ids) if ids.is_empty() => {}
            Ok(ids) => self.reader.survey.record_external(self.kind, &path, &ids, &stat)?,
            Err(why) => return Ok(Err(why)),
        }
        if stat.children == 0 && stat.children_version == 0 {
            return Ok(Ok(true));
        }
        self.reader.read_nested(path, self.kind, self.depth + 1).await
    }
}

/// Decodes the ledger IDs that a DistributedLog or Hedwig node references.
///
/// # Errors
/// If the node is of a kind that holds references and its value cannot be decoded.
pub(super) fn external_references(kind: ReferenceKind, path: &str, value: &[u8]) -> Complete<Vec<i64>> {
    let mut parts = path.rsplit('/');
    let (name, parent) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let ids = match (kind, name, parent) {
        (ReferenceKind::DistributedLog, _, "ledgers") => log_segment(value).map(|id| vec![id]),
        (ReferenceKind::DistributedLog, "allocation", _) => log_allocation(value).map(|id| id.into_iter().collect()),
        (ReferenceKind::Hedwig, "ledgers", _) => hedwig_ranges(value),
        _ => Ok(Vec::new()),
    };
    ids.map_err(|e| Incomplete::Undecodable(path.to_owned(), e))
}
