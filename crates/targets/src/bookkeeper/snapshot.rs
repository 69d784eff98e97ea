//! Surveys a snapshot of the whole metadata tree, with nodes in any order. The first pass reads ledger IDs and
//! references. The second reads the metadata of the unreferenced ledgers.
//!
//! A node that the file lacks is not assumed to be absent. Each node records its child count; if the file has fewer
//! children, an ID range, a namespace or the whole survey is unknown. For namespaces, a checksum avoids keeping a list
//! of nodes: each node adds the hash of its path times its child count, and each child subtracts the hash of its
//! parent's path. The sum is 0 if no node is missing.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use trimtab_events::{Evidence, ReferenceKind, Unread};

use super::dump::Origin;
use super::ledgers::{Entry, Layout, LayoutError, allocated_ids, classify, id_range, layout_of};
use super::listing::Incomplete;
use super::referrers::{ExternalRoots, external_references, namespace_state};
use super::scan::Surveyed;
use super::survey::Survey;
use super::topology::{CLUSTERS, GLOBAL_CLUSTER, Topology, other_tree_sign, registered_clusters_sign};
use crate::snapshot::{Line, Lines, NodeResult, header, invalid, parse_line};
use crate::stores::{MIGRATION, check_migration_flag};
use trimtab_target_api::Result;

const MANAGED: &str = "/managed-ledgers";
const SCHEMAS: &str = "/schemas";
pub(super) const POLICIES: &str = "/admin/policies";
/// Ledger IDs inserted into the survey per batch.
const BATCH: usize = 4096;

/// Surveys a snapshot. `root` is BookKeeper's ledger root, `now_ms` is the reference time for ages, and `count` is
/// incremented for each line read. Which stores are separate is taken from the file.
///
/// # Errors
/// If the file cannot be read, is corrupt, or does not cover the whole tree.
pub fn survey_snapshot_with(
    file: &Path,
    root: &str,
    others: &ExternalRoots,
    topology: Topology,
    now_ms: i64,
    count: &AtomicU64,
) -> Result<Surveyed> {
    if header(file)?.scan_order {
        let why = "the snapshot was taken for trims and does not contain all ledgers; take a snapshot of the whole tree \
             with `trimtab snapshot --kind orphan`";
        return Err(invalid(file, why));
    }
    let origin = Origin::read(file)?;
    let stores = origin.as_ref().map_or(topology, |origin| origin.stores);
    let topology = Topology { exclusive: topology.exclusive, ..stores };
    let mut layout = Layout::default();
    let mut survey = loop {
        let mut pass = FirstPass::new(root, others, topology, now_ms, layout)?;
        for_each_line(file, count, &mut |line| pass.record_line(line))?;
        let sign = origin.as_ref().map_or_else(|| pass.clusters_sign(), |origin| origin.other_cluster.clone());
        pass.survey.note_other_cluster(sign);
        // The LAYOUT node can be anywhere in the file. If it differs from the assumed layout, repeat the pass.
        match pass.finish(file)? {
            (survey, found) if found == layout => break survey,
            (_, found) => layout = found,
        }
    };
    survey.compute_difference()?;
    let mut value = Vec::new();
    for_each_line(file, count, &mut |line| {
        let Some(relative) = below(&line.path, root) else { return Ok(()) };
        if let Entry::Ledger(id) = classify(relative, layout)
            && survey.is_unreferenced(id)?
        {
            let stat = line.decoded(&mut value)?;
            survey.record_metadata(id, Ok((&value, stat)))?;
        }
        Ok(())
    })?;
    Ok(Surveyed { survey })
}

pub(super) fn for_each_line(
    file: &Path,
    count: &AtomicU64,
    take: &mut dyn FnMut(&Line<'_>) -> NodeResult,
) -> Result<()> {
    let mut lines = Lines::open(file)?;
    while lines.next_line()? {
        let line = parse_line(lines.bytes()).map_err(|why| lines.error(why))?;
        take(&line).map_err(|why| lines.error(why))?;
        count.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

/// The path relative to `root`, without a leading slash.
pub(super) fn below<'p>(path: &'p str, root: &str) -> Option<&'p str> {
    path.strip_prefix(root)?.strip_prefix('/')
}

fn hash(path: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    path.hash(&mut hasher);
    hasher.finish()
}

/// The set of nodes that one checksum covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Group<'p> {
    /// Tenant and namespace nodes of managed ledgers and schemas. A missing one invalidates the whole survey.
    Upper,
    /// The namespace policies.
    Policies,
    /// The DistributedLog and Hedwig trees.
    External,
    /// All nodes of one namespace.
    Shard(&'p str),
}

/// The first pass.
struct FirstPass<'o> {
    survey: Survey,
    root: String,
    others: &'o ExternalRoots,
    layout: Layout,
    found_layout: Option<std::result::Result<Layout, LayoutError>>,
    /// The ancestors of the required trees, each with its recorded child count and the count found in the file.
    ancestors: BTreeMap<String, (Option<u64>, u64)>,
    /// The required trees and nodes that the file contains.
    present: BTreeSet<String>,
    /// The file contains `/zookeeper` or was taken of a chroot, so no child of its root may be missing.
    root_count_exact: bool,
    /// The number of children of [`CLUSTERS`], and whether [`GLOBAL_CLUSTER`] is one.
    clusters: (Option<u64>, bool),
    directories: BTreeMap<String, (Option<u64>, u64)>,
    sums: BTreeMap<String, u64>,
    upper: [u64; 3],
    ids: Vec<i64>,
    value: Vec<u8>,
}

impl FirstPass<'_> {
    fn new<'o>(
        root: &str,
        others: &'o ExternalRoots,
        topology: Topology,
        now_ms: i64,
        layout: Layout,
    ) -> Result<FirstPass<'o>> {
        let mut survey = Survey::new(root, topology, now_ms)?;
        survey.layout = layout;
        survey.set_allocated(Evidence::Unknown(format!("the snapshot has no {root}/idgen")));
        let mut ancestors = BTreeMap::new();
        for tree in required_trees(root, others) {
            let mut path = tree.as_str();
            while let Some((parent, _)) = path.rsplit_once('/') {
                path = parent;
                ancestors.insert(if path.is_empty() { "/".to_owned() } else { path.to_owned() }, (None, 0));
            }
        }
        Ok(FirstPass {
            survey,
            root: root.to_owned(),
            others,
            layout,
            found_layout: None,
            ancestors,
            present: BTreeSet::new(),
            root_count_exact: false,
            clusters: (None, false),
            directories: BTreeMap::new(),
            sums: BTreeMap::new(),
            upper: [0; 3],
            ids: Vec::with_capacity(BATCH),
            value: Vec::new(),
        })
    }

    fn record_line(&mut self, line: &Line<'_>) -> NodeResult {
        let path = &*line.path;
        if let Some(relative) = below(path, &self.root) {
            return self.record_ledger_node(relative, line);
        }
        self.count_ancestor_child(path, line);
        self.survey.note_other_cluster(other_tree_sign(path, &self.root));
        if [MANAGED, SCHEMAS, POLICIES, &self.root].contains(&path) || self.others.roots().any(|(_, root)| root == path)
        {
            self.present.insert(path.to_owned());
        }
        if path == self.root {
            let stat = line.stat();
            self.directories.entry(String::new()).or_default().0 = Some(stat.children);
            if self.layout.flat {
                self.survey.set_allocated(Evidence::Present(allocated_ids(stat.children_version, stat.children)));
            }
        }
        if below(path, MANAGED).is_some() || path == MANAGED {
            self.record_managed_ledger_node(below(path, MANAGED).unwrap_or_default(), line)
        } else if below(path, SCHEMAS).is_some() || path == SCHEMAS {
            self.record_schema_node(below(path, SCHEMAS).unwrap_or_default(), line)
        } else if below(path, POLICIES).is_some() || path == POLICIES {
            self.record_policies_node(below(path, POLICIES).unwrap_or_default(), line)
        } else if let Some((kind, top)) = self.external_tree_of(path) {
            self.record_external_node(kind, path, top, line)
        } else {
            if path == CLUSTERS {
                self.clusters.0 = Some(line.stat().children);
            }
            self.clusters.1 |= below(path, CLUSTERS) == Some(GLOBAL_CLUSTER);
            if path == MIGRATION {
                line.decoded(&mut self.value)?;
                check_migration_flag(&self.value).unwrap_or_else(|why| self.survey.invalidate_listing(why));
                self.present.insert(path.to_owned());
            }
            if path.starts_with("/loadbalance/brokers/") {
                self.survey.record_times(&line.stat());
            }
            Ok(())
        }
    }

    // ---- ledgers

    fn record_ledger_node(&mut self, relative: &str, line: &Line<'_>) -> NodeResult {
        let parent = relative.rsplit_once('/').map_or("", |(parent, _)| parent);
        match classify(relative, self.layout) {
            Entry::Reserved => {
                match relative {
                    "idgen" if !self.layout.flat => {
                        let stat = line.stat();
                        let allocated = allocated_ids(stat.children_version, stat.children);
                        self.survey.set_allocated(Evidence::Present(allocated));
                    }
                    "LAYOUT" => {
                        line.decoded(&mut self.value)?;
                        self.found_layout = Some(layout_of(Some(&self.value)));
                    }
                    _ => {}
                }
                if relative.contains('/') {
                    return Ok(());
                }
            }
            Entry::Ledger(id) => {
                self.survey.record_times(&line.stat());
                self.ids.push(id);
                if self.ids.len() == BATCH {
                    self.flush()?;
                }
            }
            Entry::Directory => {
                let children = line.stat().children;
                self.directories.entry(relative.to_owned()).or_default().0 = Some(children);
            }
            Entry::Stray => self.survey.record_stray(&line.path),
        }
        match self.directories.get_mut(parent) {
            Some((_, seen)) => *seen += 1,
            None => drop(self.directories.insert(parent.to_owned(), (None, 1))),
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<()> {
        self.survey.record_ledgers(&self.ids)?;
        self.ids.clear();
        Ok(())
    }

    // ---- references

    /// Adds a node to the checksums. `group` covers its children, and `member_of` covers the node itself.
    fn add_to_checksums(&mut self, group: Group<'_>, member_of: Option<Group<'_>>, line: &Line<'_>) {
        let children = line.stat().children;
        if children > 0 {
            let add = hash(&line.path).wrapping_mul(children);
            let sum = self.checksum_mut(group);
            *sum = sum.wrapping_add(add);
        }
        if let Some(member_of) = member_of {
            let parent = line.path.rsplit_once('/').map_or("", |(parent, _)| parent);
            let take = hash(parent);
            let sum = self.checksum_mut(member_of);
            *sum = sum.wrapping_sub(take);
        }
    }

    fn checksum_mut(&mut self, group: Group<'_>) -> &mut u64 {
        match group {
            Group::Upper => &mut self.upper[0],
            Group::Policies => &mut self.upper[1],
            Group::External => &mut self.upper[2],
            Group::Shard(shard) => self.sums.entry(shard.to_owned()).or_default(),
        }
    }

    /// Adds a node of a tenant/namespace tree to the checksums, and returns its namespace.
    fn checksum_namespace_node<'p>(&mut self, relative: &'p str, line: &Line<'_>) -> Option<&'p str> {
        let mut slashes = relative.match_indices('/').map(|(at, _)| at);
        let shard = slashes.next().map(|_| slashes.next().map_or(relative, |end| &relative[..end]));
        match shard {
            None => self.add_to_checksums(Group::Upper, (!relative.is_empty()).then_some(Group::Upper), line),
            Some(shard) if shard.len() == relative.len() => {
                self.add_to_checksums(Group::Shard(shard), Some(Group::Upper), line)
            }
            Some(shard) => self.add_to_checksums(Group::Shard(shard), Some(Group::Shard(shard)), line),
        }
        shard
    }

    fn record_managed_ledger_node(&mut self, relative: &str, line: &Line<'_>) -> NodeResult {
        let Some(shard) = self.checksum_namespace_node(relative, line) else { return Ok(()) };
        let parts: Vec<&str> = relative.split('/').skip(2).collect();
        let cursor = match parts.as_slice() {
            // Namespace nodes, including the extra level of names from before Pulsar 2.0.
            [] | [_] => return Ok(()),
            ["persistent", _] => false,
            ["persistent", _, _] => true,
            [_, "persistent"] | ["segment", _] => return Ok(()),
            [_, "persistent", _] | ["segment", _, _] => false,
            [_, "persistent", _, _] | ["segment", _, _, _] => true,
            _ => {
                self.survey.mark_incomplete(shard, Incomplete::Unexpected(line.path.to_string()));
                return Ok(());
            }
        };
        let stat = line.decoded(&mut self.value)?;
        let recorded = if !cursor {
            self.survey.record_topic(shard, &line.path, &self.value, &stat)
        } else {
            if stat.children > 0 {
                self.survey.mark_incomplete(shard, Incomplete::CursorWithChildren(line.path.to_string()));
            }
            self.survey.record_cursor(shard, &line.path, &self.value, &stat)
        };
        Ok(recorded?)
    }

    fn record_schema_node(&mut self, relative: &str, line: &Line<'_>) -> NodeResult {
        let Some(shard) = self.checksum_namespace_node(relative, line) else { return Ok(()) };
        let depth = relative.split('/').count();
        let stat = line.decoded(&mut self.value)?;
        match depth {
            2 => Ok(()),
            // A namespace from before Pulsar 2.0.
            3 if stat.children > 0 && self.value.is_empty() => Ok(()),
            3 | 4 if stat.children == 0 => Ok(self.survey.record_schema(shard, &line.path, &self.value, &stat)?),
            _ => {
                self.survey.mark_incomplete(shard, Incomplete::Unexpected(line.path.to_string()));
                Ok(())
            }
        }
    }

    fn record_policies_node(&mut self, relative: &str, line: &Line<'_>) -> NodeResult {
        self.add_to_checksums(Group::Policies, (!relative.is_empty()).then_some(Group::Policies), line);
        if relative.split('/').count() == 2 {
            let stat = line.decoded(&mut self.value)?;
            self.survey.record_policy_times(&stat);
            self.survey.record_namespace(relative, namespace_state(&self.value));
        }
        Ok(())
    }

    /// The kind of the external tree that contains `path`, and whether `path` is its root.
    fn external_tree_of(&self, path: &str) -> Option<(ReferenceKind, bool)> {
        let found = self.others.roots().find(|(_, root)| *root == path || below(path, root).is_some());
        found.map(|(kind, root)| (kind, root == path))
    }

    fn record_external_node(&mut self, kind: ReferenceKind, path: &str, top: bool, line: &Line<'_>) -> NodeResult {
        self.add_to_checksums(Group::External, (!top).then_some(Group::External), line);
        let stat = line.decoded(&mut self.value)?;
        match external_references(kind, path, &self.value) {
            Ok(ids) if ids.is_empty() => Ok(()),
            Ok(ids) => Ok(self.survey.record_external(kind, path, &ids, &stat)?),
            Err(why) => {
                self.survey.invalidate(why);
                Ok(())
            }
        }
    }

    // ---- missing nodes

    fn count_ancestor_child(&mut self, path: &str, line: &Line<'_>) {
        let stat = line.stat();
        if let Some((expected, _)) = self.ancestors.get_mut(path) {
            *expected = Some(stat.children);
        }
        if path == "/" {
            // ZooKeeper's real root has creation zxid 0. The root of a chroot does not.
            self.root_count_exact |= stat.created_zxid != 0;
            return;
        }
        self.root_count_exact |= path == "/zookeeper";
        let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
        if let Some((_, seen)) = self.ancestors.get_mut(if parent.is_empty() { "/" } else { parent }) {
            *seen += 1;
        }
    }

    /// Whether the file has all children of an ancestor node. `/zookeeper` may be omitted.
    fn has_all_children(&self, path: &str) -> bool {
        let Some((Some(expected), seen)) = self.ancestors.get(path) else { return false };
        *expected == *seen || (path == "/" && !self.root_count_exact && *expected == *seen + 1)
    }

    /// Whether the file proves that a tree does not exist: the parent of the first missing node on its path has all its
    /// children in the file.
    fn is_proven_absent(&self, tree: &str) -> bool {
        let mut parent = "/".to_owned();
        for (at, _) in tree.match_indices('/').skip(1) {
            let path = &tree[..at];
            if self.ancestors.get(path).is_none_or(|(expected, _)| expected.is_none()) {
                return self.has_all_children(&parent);
            }
            path.clone_into(&mut parent);
        }
        !self.present.contains(tree) && self.has_all_children(&parent)
    }

    fn clusters_sign(&self) -> Option<String> {
        match self.clusters {
            (Some(count), global) => registered_clusters_sign(count.saturating_sub(global.into())),
            (None, _) => (!self.is_proven_absent(CLUSTERS)).then(|| format!("the snapshot lacks {CLUSTERS}")),
        }
    }

    fn finish(mut self, file: &Path) -> Result<(Survey, Layout)> {
        self.flush().map_err(|e| invalid(file, e))?;
        if !self.present.contains(&self.root) {
            return Err(invalid(file, format!("the snapshot does not contain the ledger root {}", self.root)));
        }
        for (directory, (expected, seen)) in &self.directories {
            if *expected != Some(*seen) {
                let (from, to) = if directory.is_empty() { (0, i64::MAX) } else { id_range(directory) };
                let expected = expected.map_or("none".to_owned(), |expected| expected.to_string());
                let why = format!(
                    "child count mismatch for {}/{directory}: the snapshot has {seen}, but the node reports {expected}",
                    self.root
                );
                self.survey.record_unread(Unread { from, to, why });
            }
        }
        for tree in required_trees(&self.root, self.others) {
            let absent = !self.present.contains(&tree);
            match tree.as_str() {
                POLICIES if absent => self.survey.mark_policies_unknown(format!("the snapshot has no {POLICIES}")),
                MANAGED if absent => self.survey.invalidate(format!("the snapshot has no {MANAGED}")),
                tree if absent && !self.is_proven_absent(tree) => {
                    self.survey
                        .invalidate(format!("the snapshot has no {tree} and does not prove that the node is absent"));
                }
                _ => {}
            }
        }
        let [upper, policies, others] = self.upper;
        if upper != 0 {
            self.survey.invalidate(format!("the snapshot lacks namespaces below {MANAGED} or {SCHEMAS}"));
        }
        if policies != 0 {
            self.survey.mark_policies_unknown(format!("the snapshot lacks nodes below {POLICIES}"));
        }
        if others != 0 {
            self.survey.invalidate("the snapshot lacks nodes of the DistributedLog or Hedwig trees");
        }
        for shard in self.sums.iter().filter(|(_, sum)| **sum != 0).map(|(shard, _)| shard) {
            self.survey.mark_incomplete(shard, "the snapshot lacks nodes of this namespace");
        }
        let layout = self.found_layout.unwrap_or(Ok(Layout::default())).map_err(|e| invalid(file, e))?;
        Ok((self.survey, layout))
    }
}

/// The trees that a snapshot must contain or prove to be absent.
pub(super) fn required_trees(root: &str, others: &ExternalRoots) -> Vec<String> {
    let fixed = [root, MANAGED, SCHEMAS, POLICIES, MIGRATION, &others.hedwig];
    fixed.iter().map(|tree| (*tree).to_owned()).chain(others.distributed_logs.iter().cloned()).collect()
}
