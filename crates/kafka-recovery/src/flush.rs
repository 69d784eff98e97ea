//! Flushes recovered data to disk before the recovery points and the marker declare it durable.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::error::{Error, Result};
use crate::files::sync_dir;

/// The first Linux version in which `syncfs` reports writeback errors.
const RELIABLE_SYNCFS: (u32, u32) = (5, 8);

/// Flushes a log dir and its partition directories, wherever they are mounted.
///
/// One `syncfs` per file system instead of one `fsync` per file: the file system commits once instead of thousands of
/// times. On kernels where `syncfs` hides errors every file is flushed by itself.
pub(crate) fn flush(dir: &Path, partitions: &[PathBuf]) -> Result<()> {
    if !syncfs_reports_errors() {
        return flush_each(dir, partitions);
    }
    let mut devices = BTreeMap::new();
    for path in std::iter::once(dir).chain(partitions.iter().map(PathBuf::as_path)) {
        let device = std::fs::metadata(path).map_err(Error::io("read the metadata of", path))?.dev();
        devices.entry(device).or_insert(path);
    }
    for path in devices.into_values() {
        let directory = File::open(path).map_err(Error::io("open directory", path))?;
        rustix::fs::syncfs(&directory).map_err(|error| Error::io("flush the file system of", path)(error.into()))?;
    }
    Ok(())
}

fn flush_each(dir: &Path, partitions: &[PathBuf]) -> Result<()> {
    for directory in partitions {
        for entry in std::fs::read_dir(directory).map_err(Error::io("list partition", directory))? {
            let path = entry.map_err(Error::io("list partition", directory))?.path();
            if path.is_file() {
                let file = File::open(&path).map_err(Error::io("open", &path))?;
                file.sync_all().map_err(Error::io("flush", &path))?;
            }
        }
        sync_dir(directory)?;
    }
    sync_dir(dir)
}

fn syncfs_reports_errors() -> bool {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    version(&release).is_some_and(|version| version >= RELIABLE_SYNCFS)
}

fn version(release: &str) -> Option<(u32, u32)> {
    let mut parts = release.trim().split(|c: char| !c.is_ascii_digit());
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernel_release_is_parsed() {
        assert_eq!(version("5.10.0-28-amd64\n"), Some((5, 10)));
        assert_eq!(version("6.1"), Some((6, 1)));
        assert_eq!(version("unknown"), None);
    }

    #[test]
    fn each_file_can_be_flushed_alone() {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::write(dir.path().join("f"), b"x").expect("written");
        flush_each(dir.path(), &[dir.path().to_path_buf()]).expect("flushed");
        flush(dir.path(), &[]).expect("flushed");
    }
}
