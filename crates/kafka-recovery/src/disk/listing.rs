//! Lists the files of a partition directory by their role. A file that disappears meanwhile is left out.

use std::fs::Metadata;
use std::io::ErrorKind;
use std::ops::AddAssign;
use std::path::Path;

use crate::error::{Error, Result};
use crate::file_names::{EPOCHS_FILE, METADATA_FILE, base_offset};
use crate::files::{TEMP_SUFFIX, allocated, list_names, metadata, modified_ms};

const COMPANIONS: [&str; 4] = ["index", "timeindex", "txnindex", "snapshot"];
const LEFTOVERS: [&str; 4] = [".deleted", ".cleaned", ".swap", TEMP_SUFFIX];

/// The length of files, and the space that they occupy. Preallocated files are longer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Size {
    pub(crate) bytes: u64,
    pub(crate) allocated: u64,
}

impl AddAssign for Size {
    fn add_assign(&mut self, other: Self) {
        self.bytes += other.bytes;
        self.allocated += other.allocated;
    }
}

impl Size {
    /// A directory has blocks, but no length.
    pub(super) fn of(metadata: &Metadata) -> Self {
        Self { bytes: if metadata.is_dir() { 0 } else { metadata.len() }, allocated: allocated(metadata) }
    }

    /// Adds everything below `path`, also if a part cannot be read. Follows no link.
    pub(crate) fn add_tree(&mut self, path: &Path) -> Result<()> {
        let found = match path.symlink_metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            other => other.map_err(Error::io("read the metadata of", path))?,
        };
        *self += Self::of(&found);
        let names = if found.is_dir() { list_names(path)? } else { Vec::new() };
        names.iter().map(|name| self.add_tree(&path.join(name))).fold(Ok(()), Result::and)
    }
}

/// A `.log` file.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) base: i64,
    pub(super) size: Size,
    pub(super) modified_ms: i64,
    /// The last change of an index, which is trimmed when the segment is closed.
    pub(super) closed_ms: i64,
    pub(super) has_index: bool,
    /// Its indexes, and the producer snapshots at its offsets.
    pub(super) companions: Vec<String>,
}

/// The files of a partition directory.
#[derive(Debug, Default)]
pub(super) struct Listing {
    /// In offset order.
    pub(super) segments: Vec<Segment>,
    /// Indexes, snapshots, checkpoints and the directory itself.
    pub(super) bookkeeping: Size,
    /// Files that are being deleted or compacted.
    pub(super) leftovers: Size,
    pub(super) has_swap: bool,
    /// Files that no broker writes.
    pub(super) foreign: Size,
}

impl Listing {
    pub(super) fn read(directory: &Path) -> Result<Self> {
        let mut listing = Self::default();
        listing.bookkeeping += metadata(directory)?.map(|found| Size::of(&found)).unwrap_or_default();
        let mut companions = Vec::new();
        for name in list_names(directory)? {
            let path = directory.join(&name);
            let Some(found) = metadata(&path)? else { continue };
            let (name, size, modified_ms) = (name.to_string_lossy(), Size::of(&found), modified_ms(&found));
            if found.is_dir() {
                listing.foreign.add_tree(&path)?;
            } else if let Some(base) = base_offset(&name, "log") {
                let (closed_ms, companions) = (modified_ms, Vec::new());
                listing.segments.push(Segment { base, size, modified_ms, closed_ms, has_index: false, companions });
            } else if let Some(offset) = companion_offset(&name) {
                listing.bookkeeping += size;
                companions.push((offset, name.into_owned(), modified_ms));
            } else if name.starts_with(EPOCHS_FILE) || name.starts_with(METADATA_FILE) {
                listing.bookkeeping += size;
            } else if LEFTOVERS.iter().any(|suffix| name.ends_with(suffix)) {
                listing.leftovers += size;
                listing.has_swap |= name.ends_with(".swap");
            } else {
                listing.foreign += size;
            }
        }
        listing.segments.sort_unstable_by_key(|segment| segment.base);
        for (offset, name, modified_ms) in companions {
            let at = listing.segments.partition_point(|segment| segment.base <= offset).saturating_sub(1);
            let Some(segment) = listing.segments.get_mut(at) else { break };
            if offset == segment.base && name.ends_with(".index") {
                (segment.has_index, segment.closed_ms) = (true, segment.closed_ms.max(modified_ms));
            }
            segment.companions.push(name);
        }
        Ok(listing)
    }

    /// The length of the segments.
    pub(super) fn log_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.size.bytes).sum()
    }
}

/// The offset in the name of an index or a producer snapshot.
pub(super) fn companion_offset(name: &str) -> Option<i64> {
    COMPANIONS.iter().find_map(|suffix| base_offset(name, suffix))
}
