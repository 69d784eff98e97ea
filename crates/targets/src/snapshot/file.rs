//! The state that the inventories of all snapshots have.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::{Header, Lines, Node, NodeResult, header};
use trimtab_target_api::Result;
use trimtab_target_api::filter::FilterMatches;

/// Receives nodes in scan order. Returns false to stop the reader.
pub(crate) type TakeNode<'a> = &'a mut dyn FnMut(Node<'_>) -> NodeResult<bool>;

/// A snapshot file. Clones share the count of lines read and the filters that have matched.
#[derive(Clone)]
pub(crate) struct SnapshotFile {
    pub(crate) path: PathBuf,
    pub(crate) header: Header,
    pub(crate) lines: Arc<AtomicU64>,
    pub(crate) matches: FilterMatches,
}

impl SnapshotFile {
    pub(crate) fn open(path: &Path) -> Result<SnapshotFile> {
        let (lines, matches) = Default::default();
        Ok(SnapshotFile { path: path.to_owned(), header: header(path)?, lines, matches })
    }

    /// The identity of the snapshot's cluster, or else of the file.
    pub(crate) fn identity(&self) -> String {
        match &self.header.source {
            Some(source) => format!("snapshot of {source}"),
            None => format!("snapshot {}", self.path.display()),
        }
    }

    /// Reads a file that is in scan order, and checks that it is complete.
    pub(crate) fn read_in_order(&self, take: TakeNode<'_>) -> Result<()> {
        let mut lines = Lines::open(&self.path)?;
        while let Some(node) = lines.next_node()? {
            if !take(node).map_err(|why| lines.error(why))? {
                return Ok(());
            }
            self.lines.fetch_add(1, Ordering::Relaxed);
        }
        lines.finish()
    }
}
