//! Copies the files of a segment, and keeps their checksums, so that a restore notices a lost or damaged one.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Read, Write};
use std::path::{Path, PathBuf};

use crc32c::Crc32cReader;
use serde::{Deserialize, Serialize};

use super::broker::Broker;
use super::listing::companion_offset;
use super::selection::{ExpiredSegment, Removal};
use crate::error::{Error, Result};
use crate::file_names::segment_file;
use crate::files::{TEMP_SUFFIX, remove, rename};
use crate::owner::Owner;
use crate::repair::replace;

const CHECKSUMS: &str = "checksums.json";
const BUFFER_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checksum {
    pub(super) bytes: u64,
    crc32c: u32,
}

/// Identifies a segment. Its batches do not name their partition, and a misplaced copy agrees with its own checksums.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Origin {
    cluster_id: String,
    broker: String,
    directory: String,
    topic_id: Option<String>,
    base: i64,
    pub(super) bytes: u64,
}

impl Origin {
    pub(super) fn of(broker: &Broker, removal: &Removal, segment: &ExpiredSegment) -> Self {
        Self {
            cluster_id: broker.cluster_id().to_owned(),
            broker: broker.node_id().to_owned(),
            directory: removal.directory.clone(),
            topic_id: removal.topic_id.clone(),
            base: segment.base,
            bytes: segment.bytes,
        }
    }
}

/// The moved files of one segment.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SavedSegment {
    pub(super) origin: Origin,
    pub(super) log: Checksum,
    /// By file name.
    pub(super) companions: BTreeMap<String, Checksum>,
}

/// Why a moved segment cannot be restored.
#[derive(Debug, thiserror::Error)]
pub(super) enum Damage {
    #[error("{} is missing", .0.display())]
    Missing(PathBuf),
    #[error("{} has changed or was replaced since the move", .0.display())]
    Changed(PathBuf),
    #[error(
        "{} belongs to another segment (offset {} of {} on broker {} of cluster {})",
        .0.display(), .1.base, .1.directory, .1.broker, .1.cluster_id
    )]
    Foreign(PathBuf, Box<Origin>),
    #[error("{} cannot be read ({})", .0.display(), .1)]
    Unreadable(PathBuf, #[source] std::io::Error),
}

impl Damage {
    fn of_read(path: &Path, error: std::io::Error) -> Self {
        match error.kind() {
            std::io::ErrorKind::NotFound => Self::Missing(path.to_owned()),
            _ => Self::Unreadable(path.to_owned(), error),
        }
    }
}

impl SavedSegment {
    /// Also flushes the names of the files that were copied to `directory`.
    pub(super) fn write(&self, directory: &Path, owner: Owner) -> Result<()> {
        let text = serde_json::to_string(self).map_err(|error| Error::io("write", directory)(error.into()))?;
        replace(directory, &segment_file(self.origin.base, CHECKSUMS), &text, owner)
    }

    /// Reads every file of the segment. Leaves out both indexes if one is damaged, so that the broker rebuilds them.
    pub(super) fn verify(directory: &Path, origin: &Origin) -> std::result::Result<Self, Damage> {
        let base = origin.base;
        let [log, path] = ["log", CHECKSUMS].map(|suffix| directory.join(segment_file(base, suffix)));
        // If the whole segment is gone, the operator must look for the log and not for its checksums.
        log.metadata().map_err(|error| Damage::of_read(&log, error))?;
        let parsed = std::fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice::<Self>(&bytes)?));
        let mut saved = parsed.map_err(|error| Damage::of_read(&path, error))?;
        // The names become paths in the partition.
        if !saved.companions.keys().all(|name| companion_offset(name).is_some()) {
            return Err(Damage::Changed(path));
        }
        if saved.origin != *origin {
            return Err(Damage::Foreign(path, Box::new(saved.origin)));
        } else if saved.log.bytes != origin.bytes {
            return Err(Damage::Changed(log));
        }
        let mut has_indexes = true;
        for (name, expected) in saved.companions.iter().chain([(&segment_file(base, "log"), &saved.log)]) {
            match verify_file(&directory.join(name), *expected) {
                Err(_) if is_rebuildable(name) => has_indexes = false,
                other => other?,
            }
        }
        saved.companions.retain(|name, _| has_indexes || !is_rebuildable(name));
        Ok(saved)
    }
}

/// Whether the segment's own batches are enough to rebuild this file. A transaction index also depends on earlier ones.
pub(super) fn is_rebuildable(name: &str) -> bool {
    name.ends_with(".index") || name.ends_with(".timeindex")
}

fn verify_file(path: &Path, expected: Checksum) -> std::result::Result<(), Damage> {
    match File::open(path).and_then(|file| transfer(file, &mut std::io::sink())) {
        Ok(found) if found == expected => Ok(()),
        Ok(_) => Err(Damage::Changed(path.to_owned())),
        Err(error) => Err(Damage::of_read(path, error)),
    }
}

fn transfer(source: impl Read, destination: &mut impl Write) -> std::io::Result<Checksum> {
    let mut reader = BufReader::with_capacity(BUFFER_BYTES, Crc32cReader::new(source));
    let bytes = std::io::copy(&mut reader, destination)?;
    Ok(Checksum { bytes, crc32c: reader.get_ref().crc32c() })
}

/// Copies up to `limit` bytes out of a partition, with the file's owner and mode.
pub(super) fn save_file(from: &Path, to: &Path, name: &str, limit: u64) -> Result<Checksum> {
    let owner = Owner::of_path(&from.join(name))?;
    copy_file(from, to, name, |path| owner.create_file(path), |source, copy| transfer(source.take(limit), copy))
}

/// Copies a file into a partition, unless it has changed since it was verified.
pub(super) fn restore_file(from: &Path, to: &Path, name: &str, expected: Checksum, owner: Owner) -> Result<()> {
    let fill = |source: &File, copy: &mut File| match transfer(source, copy)? {
        found if found == expected => Ok(()),
        _ => Err(std::io::Error::other(Damage::Changed(from.join(name)))),
    };
    copy_file(from, to, name, |path| owner.create_for_broker(path), fill)
}

/// Copies under a temporary name. Keeps the time, on which retention can depend.
fn copy_file<T>(
    from: &Path,
    to: &Path,
    name: &str,
    create: impl FnOnce(&Path) -> Result<File>,
    fill: impl FnOnce(&File, &mut File) -> std::io::Result<T>,
) -> Result<T> {
    let (path, temporary) = (from.join(name), to.join(format!("{name}{TEMP_SUFFIX}")));
    let source = File::open(&path).map_err(Error::io("open", &path))?;
    let mut copy = create(&temporary)?;
    let flushed = fill(&source, &mut copy).and_then(|filled| {
        copy.set_modified(source.metadata()?.modified()?)?;
        copy.sync_all().map(|()| filled)
    });
    flushed
        .map_err(Error::io("write", &temporary))
        .and_then(|filled| rename(&temporary, &to.join(name)).map(|()| filled))
        .inspect_err(|_| drop(remove(&temporary)))
}
