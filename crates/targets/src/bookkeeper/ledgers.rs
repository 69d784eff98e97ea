//! Lists all ledgers in BookKeeper's metadata. The listing follows the nodes that exist, because BookKeeper deletes
//! empty directories and a gap does not mark the end.
//!
//! Supported layouts (BookKeeper 4.17): `FlatLedgerManager` (`L` and 10 digits), `HierarchicalLedgerManager` (2-4-4
//! digits, and 3-4-4-4-4 from ID 2147483647 on) and `LongHierarchicalLedgerManager` (3-4-4-4-4).

use futures::stream::{self, StreamExt};
use trimtab_events::Unread;

use super::survey::Survey;
use crate::stores::tree::Tree;
use trimtab_target_api::pulsar::names::{ledger_id, ledger_path};
use trimtab_target_api::{Class, Result, TargetError};

/// The first ID that the hierarchical layout stores in the long form. These IDs have their own generator.
pub(super) const LONG_FROM: i64 = i32::MAX as i64;
const LIST_ATTEMPTS: u32 = 3;
/// Children of the ledger root that are not ledgers.
const RESERVED_NAMES: [&str; 7] =
    ["available", "cookies", "LAYOUT", "INSTANCEID", "underreplication", "idgen", "idgen-long"];

/// BookKeeper's ledger layout. It is hierarchical if neither flag is set.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Layout {
    pub(crate) flat: bool,
    pub(crate) long: bool,
}

impl Layout {
    /// The path of a ledger's node.
    pub(crate) fn path(self, root: &str, id: i64) -> String {
        ledger_path(root, self.flat, self.long, id)
    }
}

/// Why the paths of ledgers are unknown.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum LayoutError {
    #[error("unsupported BookKeeper ledger layout {0:?}")]
    Unsupported(String),
    #[error("BookKeeper's root {0} does not exist; set ledgers_root or --bookkeeper-metadata")]
    NoRoot(String),
}

/// The kind of a node below the ledger root.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Entry {
    /// One of BookKeeper's other nodes.
    Reserved,
    Ledger(i64),
    /// An inner node of a hierarchical layout.
    Directory,
    /// An unexpected node, including a ledger at a path that the layout does not use.
    Stray,
}

/// Classifies a path relative to the ledger root, given without a leading slash.
pub(crate) fn classify(relative: &str, layout: Layout) -> Entry {
    let first = relative.split('/').next().unwrap_or_default();
    if RESERVED_NAMES.contains(&first) || first.starts_with("ID-") {
        return Entry::Reserved;
    }
    if let Some(id) = ledger_id(relative) {
        let long = relative.len() > "00/0000/L0000".len();
        let flat = !relative.contains('/');
        // Neither BookKeeper clients nor bookies find a ledger at the path of another layout.
        let found = flat == layout.flat && (flat || long == (layout.long || id >= LONG_FROM));
        return if found { Entry::Ledger(id) } else { Entry::Stray };
    }
    let widths: &[usize] = if first.len() == 3 { &[3, 4, 4, 4] } else { &[2, 4] };
    let mut parts = relative.split('/').zip(widths);
    let digits = parts.all(|(part, width)| part.len() == *width && part.bytes().all(|byte| byte.is_ascii_digit()));
    if digits && relative.split('/').count() <= widths.len() { Entry::Directory } else { Entry::Stray }
}

/// The first and last ledger ID that a directory can hold.
pub(crate) fn id_range(relative: &str) -> (i64, i64) {
    let digits: String = relative.split('/').collect();
    let width = if relative.split('/').next().is_some_and(|first| first.len() == 3) { 19 } else { 10 };
    let with = |fill: char| {
        let all: String = digits.chars().chain(std::iter::repeat(fill)).take(width).collect();
        all.parse().unwrap_or(i64::MAX)
    };
    (with('0'), with('9'))
}

/// The depth of the directories whose children are ledgers.
fn leaf_depth(relative: &str) -> usize {
    if relative.split('/').next().is_some_and(|first| first.len() == 3) { 4 } else { 2 }
}

/// Parses the value of BookKeeper's `LAYOUT` node. Pulsar's own metadata driver writes no such node and uses the
/// hierarchical layout.
///
/// # Errors
/// If the layout is not supported.
pub(crate) fn layout_of(value: Option<&[u8]>) -> std::result::Result<Layout, LayoutError> {
    let Some(value) = value else { return Ok(Layout::default()) };
    let text = String::from_utf8_lossy(value);
    let factory = text.lines().nth(1).and_then(|line| line.rsplit_once(':')).map_or("", |(factory, _)| factory);
    match factory.rsplit('.').next().unwrap_or_default() {
        "FlatLedgerManagerFactory" => Ok(Layout { flat: true, long: false }),
        "HierarchicalLedgerManagerFactory" | "LegacyHierarchicalLedgerManagerFactory" => Ok(Layout::default()),
        "LongHierarchicalLedgerManagerFactory" => Ok(Layout { flat: false, long: true }),
        other => Err(LayoutError::Unsupported(other.to_owned())),
    }
}

/// The number of allocated ledger IDs, which is the number of sequential children that the ID generator node ever had.
/// Its child version is twice that number minus the current children, and overflows at 31 bits.
pub(crate) fn allocated_ids(children_version: i32, children: u64) -> i64 {
    (i64::from(children_version.cast_unsigned()) + children.cast_signed()) / 2
}

/// Records all ledgers in the survey.
///
/// # Errors
/// If the root cannot be listed, or the survey cannot be written.
pub(super) async fn list(tree: &dyn Tree, root: &str, layout: Layout, survey: &mut Survey) -> Result<()> {
    let Some(names) = list_children(tree, root).await? else {
        let why = "the node does not exist; set ledgers_root to BookKeeper's ledger root";
        return Err(TargetError::new(Class::Invalid, format!("listing {root}"), why));
    };
    let mut directories: Vec<String> = record_children(root, "", names, layout, survey)?;
    // Upper directories are listed one at a time, and leaf directories concurrently.
    while let Some(directory) = directories.pop() {
        let depth = directory.split('/').count();
        match list_children(tree, &format!("{root}/{directory}")).await {
            Ok(Some(names)) if depth + 1 == leaf_depth(&directory) => {
                let lowest = record_children(root, &directory, names, layout, survey)?;
                list_leaf_directories(tree, root, lowest, layout, survey).await?;
            }
            Ok(Some(names)) => directories.extend(record_children(root, &directory, names, layout, survey)?),
            failed => record_unread(&directory, failed, survey),
        }
    }
    Ok(())
}

async fn list_leaf_directories(
    tree: &dyn Tree,
    root: &str,
    directories: Vec<String>,
    layout: Layout,
    survey: &mut Survey,
) -> Result<()> {
    // A listing has up to 10,000 names, so a small window bounds memory.
    let window = tree.window().clamp(1, 8);
    let list = |directory: String| async move {
        let names = list_children(tree, &format!("{root}/{directory}")).await;
        (directory, names)
    };
    let mut listings = stream::iter(directories).map(list).buffered(window);
    while let Some((directory, names)) = listings.next().await {
        match names {
            Ok(Some(names)) => {
                record_children(root, &directory, names, layout, survey)?;
            }
            failed => record_unread(&directory, failed, survey),
        }
    }
    Ok(())
}

/// Records the ledgers and stray nodes among a directory's children, and returns its subdirectories.
fn record_children(
    root: &str,
    directory: &str,
    names: Vec<String>,
    layout: Layout,
    survey: &mut Survey,
) -> Result<Vec<String>> {
    let (mut ids, mut directories) = (Vec::new(), Vec::new());
    for name in names {
        let relative = if directory.is_empty() { name } else { format!("{directory}/{name}") };
        match classify(&relative, layout) {
            Entry::Reserved => {}
            Entry::Ledger(id) => ids.push(id),
            Entry::Directory => directories.push(relative),
            Entry::Stray => survey.record_stray(&format!("{root}/{relative}")),
        }
    }
    survey.record_ledgers(&ids)?;
    Ok(directories)
}

fn record_unread(directory: &str, failed: Result<Option<Vec<String>>>, survey: &mut Survey) {
    let (from, to) = id_range(directory);
    let why = match failed {
        Err(e) => e.to_string(),
        Ok(_) => format!("directory {directory} was deleted during the listing"),
    };
    survey.record_unread(Unread { from, to, why });
}

/// Lists a node's children. Retries after a lost session, because the new session may return older data.
async fn list_children(tree: &dyn Tree, path: &str) -> Result<Option<Vec<String>>> {
    for attempt in 1.. {
        let generation = tree.generation();
        let last = attempt == LIST_ATTEMPTS;
        match tree.children(path).await {
            Ok(names) if tree.generation() == generation => return Ok(names.map(|(names, _)| names)),
            Ok(_) if last => break,
            Err(e) if last || e.class() != Class::Transient => return Err(e),
            Ok(_) => tree.sync().await?,
            Err(_) => {}
        }
    }
    Err(TargetError::new(Class::Transient, format!("listing {path}"), "the ZooKeeper session was lost repeatedly"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HIERARCHICAL: Layout = Layout { flat: false, long: false };
    const LONG: Layout = Layout { flat: false, long: true };
    const FLAT: Layout = Layout { flat: true, long: false };

    #[test]
    fn paths_are_classified_in_every_layout() {
        assert_eq!(classify("00/0000/L1234", HIERARCHICAL), Entry::Ledger(1234));
        assert_eq!(classify("000/0000/0021/4748/L3647", HIERARCHICAL), Entry::Ledger(2_147_483_647));
        assert_eq!(classify("000/0000/0000/0000/L1234", LONG), Entry::Ledger(1234));
        assert_eq!(classify("L0000001234", FLAT), Entry::Ledger(1234));
        for (path, layout) in [
            ("L0000001234", HIERARCHICAL),
            ("00/0000/L1234", LONG),
            ("00/0000/L1234", FLAT),
            ("000/0000/0000/0000/L1234", HIERARCHICAL),
            ("21/4748/L3647", HIERARCHICAL),
            ("00/0000/L12", HIERARCHICAL),
            ("00/0000/x", HIERARCHICAL),
            ("0/0000", HIERARCHICAL),
            ("00/0000/0000", HIERARCHICAL),
            ("mine", HIERARCHICAL),
        ] {
            assert_eq!(classify(path, layout), Entry::Stray, "{path}");
        }
        for directory in ["00", "00/0000", "000", "000/0000/0042", "000/0000/0042/0003"] {
            assert_eq!(classify(directory, HIERARCHICAL), Entry::Directory, "{directory}");
        }
        for reserved in
            ["available", "available/readonly", "idgen/ID-0000000001", "ID-1", "underreplication/ledgers/0000"]
        {
            assert_eq!(classify(reserved, HIERARCHICAL), Entry::Reserved, "{reserved}");
        }
    }

    #[test]
    fn directory_maps_to_its_id_range() {
        assert_eq!(id_range("00"), (0, 99_999_999));
        assert_eq!(id_range("00/0003"), (30_000, 39_999));
        assert_eq!(id_range("000/0000/0042/0003"), (4_200_030_000, 4_200_039_999));
        assert_eq!(id_range("999").1, i64::MAX);
    }

    #[test]
    fn allocated_id_count_survives_version_overflow() {
        assert_eq!(allocated_ids(1688, 0), 844);
        assert_eq!(allocated_ids(1, 1), 1);
        // 1,500,000,000 ids: twice that does not fit 31 bits.
        assert_eq!(allocated_ids((3_000_000_000_u32).cast_signed(), 0), 1_500_000_000);
    }
}
