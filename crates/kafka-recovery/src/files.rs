//! Small file operations with errors that name the path.

use std::fs::{File, Metadata};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::error::{Error, Result};

/// The suffix of trimtab's temporary files. A broker ignores them and never uses such a name itself.
pub(crate) const TEMP_SUFFIX: &str = ".trimtab-tmp";

/// Flushes a directory's entries.
pub(crate) fn sync_dir(path: &Path) -> Result<()> {
    let directory = File::open(path).map_err(Error::io("open directory", path))?;
    directory.sync_all().map_err(Error::io("flush directory", path))
}

/// Deletes a file that may be gone already.
pub(crate) fn remove(path: &Path) -> Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        other => other.map_err(Error::io("delete", path)),
    }
}

pub(crate) fn rename(from: &Path, to: &Path) -> Result<()> {
    std::fs::rename(from, to).map_err(Error::io("rename", from))
}

/// Returns `None` for a missing file. Unlike with [`Path::exists`], an inaccessible path is an error.
pub(crate) fn metadata(path: &Path) -> Result<Option<Metadata>> {
    match std::fs::metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some).map_err(Error::io("read the metadata of", path)),
    }
}

/// The entries of a directory, in no order. A missing directory has none.
pub(crate) fn list_names(directory: &Path) -> Result<Vec<std::ffi::OsString>> {
    let entries = match std::fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        other => other.map_err(Error::io("list", directory))?,
    };
    entries
        .map(|entry| entry.map(|entry| entry.file_name()))
        .collect::<std::io::Result<_>>()
        .map_err(Error::io("list", directory))
}

pub(crate) fn nearest_existing(path: &Path) -> &Path {
    path.ancestors().find(|ancestor| ancestor.symlink_metadata().is_ok()).unwrap_or(path)
}

/// The free space and the size of the file system. Some report no size at all.
pub(crate) fn volume_bytes(path: &Path) -> Option<(u64, u64)> {
    let stat = rustix::fs::statvfs(path).ok().filter(|stat| stat.f_blocks > 0)?;
    Some((stat.f_bavail.saturating_mul(stat.f_frsize), stat.f_blocks.saturating_mul(stat.f_frsize)))
}

/// The modification time in milliseconds since the Unix epoch.
pub(crate) fn modified_ms(metadata: &Metadata) -> i64 {
    metadata.mtime().saturating_mul(1000).saturating_add(metadata.mtime_nsec() / 1_000_000)
}

/// The bytes that a file occupies on disk, without its holes.
pub(crate) fn allocated(metadata: &Metadata) -> u64 {
    metadata.blocks() * 512
}

/// The bytes that deleting `path` frees; 0 if that is unknown.
pub(crate) fn freed_by_removing(path: &Path) -> u64 {
    path.symlink_metadata().ok().filter(|file| file.nlink() == 1).map_or(0, |file| allocated(&file))
}
