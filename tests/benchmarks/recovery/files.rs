//! Scratch copies of log dirs, and their state in the page cache.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use rustix::fs::{Advice, fadvise, syncfs};
use tempfile::TempDir;

/// The scratch directory of a run.
///
/// Nothing in it is deleted before the run ends. Deleting thousands of files slows down the next sample: the disk may
/// be discarding their blocks, and ext4 without a journal searches past recently freed inodes for each new file.
pub(crate) struct Scratch(TempDir);

impl Scratch {
    pub(crate) fn new(parent: &Path) -> Result<Self> {
        let dir = TempDir::with_prefix_in("bench-recovery-", parent);
        Ok(Self(dir.with_context(|| format!("creating a directory in {}", parent.display()))?))
    }

    /// Creates an empty directory.
    pub(crate) fn new_dir(&self) -> Result<PathBuf> {
        Ok(TempDir::with_prefix_in("dir-", self.0.path())?.keep())
    }

    /// Copies a log dir. Segments are hard links, because recovery does not change an undamaged segment.
    pub(crate) fn copy(&self, source: &Path) -> Result<PathBuf> {
        let copy = self.new_dir()?;
        for name in list_files(source)? {
            let (from, to) = (source.join(&name), copy.join(&name));
            fs::create_dir_all(to.parent().unwrap_or(&copy))?;
            if is_segment(&name) {
                fs::hard_link(&from, &to)?;
            } else {
                let mut file = File::create(&to)?;
                std::io::copy(&mut open_without_hole(&from)?, &mut file)?;
                file.set_len(fs::metadata(&from)?.len())?;
            }
        }
        Ok(copy)
    }
}

impl Drop for Scratch {
    /// Deletes the copies concurrently. On a file system that discards freed blocks, each deletion waits for the disk,
    /// and deleting them in sequence takes minutes.
    fn drop(&mut self) {
        let Ok(entries) = fs::read_dir(self.0.path()) else { return };
        std::thread::scope(|scope| {
            for entry in entries.flatten() {
                scope.spawn(move || fs::remove_dir_all(entry.path()));
            }
        });
    }
}

/// The state of a log dir's files in the page cache when a sample starts.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Cache {
    Warm,
    Evicted,
}

impl Cache {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Warm => "warm",
            Self::Evicted => "evicted",
        }
    }

    /// Flushes the file system, so that no sample pays for earlier writes, then reads or evicts every file in `dir`.
    pub(crate) fn prepare(self, dir: &Path) -> Result<()> {
        let root = File::open(dir)?;
        syncfs(&root)?;
        let mut buffer = vec![0; 1 << 20];
        for name in list_files(dir)? {
            let path = dir.join(name);
            match self {
                Self::Warm => {
                    let mut file = open_without_hole(&path)?;
                    while file.read(&mut buffer)? > 0 {}
                }
                Self::Evicted => fadvise(File::open(&path)?, 0, None, Advice::DontNeed)?,
            }
        }
        // Reading updates access times.
        Ok(syncfs(&root)?)
    }
}

/// Fails unless the partition directories of two log dirs hold the same files with the same content.
pub(crate) fn ensure_same_partitions(left: &Path, right: &Path) -> Result<()> {
    // The checkpoints at the top level list partitions in an unspecified order.
    let partition_files = |dir| -> Result<Vec<PathBuf>> {
        Ok(list_files(dir)?.into_iter().filter(|name| name.components().count() > 1).collect())
    };
    let names = partition_files(left)?;
    ensure!(names == partition_files(right)?, "trimtab and Kafka produced different sets of files");
    for name in names.iter().filter(|name| !is_segment(name)) {
        let is_equal = fs::read(left.join(name))? == fs::read(right.join(name))?;
        ensure!(is_equal, "trimtab and Kafka produced different content for {}", name.display());
    }
    Ok(())
}

fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "log")
}

/// Opens a file for reading up to its allocated size. A preallocated index has its entries first, then one hole.
fn open_without_hole(path: &Path) -> Result<impl Read> {
    let file = File::open(path).with_context(|| format!("opening {}", path.display()))?;
    let allocated = file.metadata()?.blocks() * 512;
    Ok(file.take(allocated))
}

/// The sorted paths of all files below `dir`, relative to it.
fn list_files(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| format!("listing {}", dir.display()))? {
        let entry = entry?;
        let name = PathBuf::from(entry.file_name());
        if entry.file_type()?.is_dir() {
            names.extend(list_files(&entry.path())?.iter().map(|inner| name.join(inner)));
        } else {
            names.push(name);
        }
    }
    names.sort();
    Ok(names)
}
