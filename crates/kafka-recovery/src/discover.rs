//! Inspects a log dir without changing it: whether it is valid, whether it was shut down cleanly, and its partitions.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::checkpoint::{self, TopicPartition};
use crate::error::{Error, Result};
use crate::file_names::{
    CLEAN_MARKER, CLEANER_OFFSETS, EPOCHS_FILE, HIGH_WATERMARKS, LOG_STARTS, META_PROPERTIES, METADATA_DIR,
    METADATA_FILE, RECOVERY_POINTS, REMOTE_INDEX_CACHE,
};
use crate::files::metadata;
use crate::properties::Properties;

/// The role of a partition directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FolderKind {
    /// A replica in service.
    Current,
    /// A replica that is being moved here from another log dir.
    Future,
    /// A replica that is not assigned to this broker; recovered, but in no checkpoint.
    Stray,
    /// A replica that the broker will delete. It is not recovered.
    Delete,
}

/// A partition directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionFolder {
    /// The directory name.
    pub name: String,
    /// Topic.
    pub topic: String,
    /// Partition number.
    pub partition: i32,
    /// The role that the name's suffix indicates.
    pub kind: FolderKind,
}

/// The state of a log dir before recovery.
#[derive(Clone, Debug)]
pub struct LogDir {
    /// The path of the log dir.
    pub path: PathBuf,
    /// Whether the clean-shutdown marker exists.
    pub clean: bool,
    /// `node.id` (or `broker.id`) of `meta.properties`.
    pub node_id: String,
    /// The partition directories, sorted by name.
    pub folders: Vec<PartitionFolder>,
    /// The offset up to which each partition is known to be flushed.
    pub(crate) recovery_points: BTreeMap<TopicPartition, i64>,
    /// The log start offsets of the partitions that start after their first segment's base offset.
    pub(crate) log_starts: BTreeMap<TopicPartition, i64>,
    pub(crate) high_watermarks: BTreeMap<TopicPartition, i64>,
    /// The offset up to which each partition has been compacted.
    pub(crate) cleaner_offsets: BTreeMap<TopicPartition, i64>,
    pub(crate) cluster_id: String,
    /// The unreadable checkpoints of the log dir, which `--repair-checkpoints` treats as empty.
    pub(crate) unreadable: Vec<&'static str>,
    /// False in ZooKeeper mode.
    pub(crate) is_kraft: bool,
    /// Brokers write `directory.id` since Kafka 3.7.
    pub(crate) has_directory_id: bool,
    /// Warnings for the operator.
    pub warnings: Vec<String>,
}

impl LogDir {
    /// Inspects a log dir. With `repair`, unreadable checkpoints count as absent instead of being refused.
    ///
    /// # Errors
    /// If the directory cannot be read, or a broker would not start on it.
    pub fn open(path: &Path, repair: bool) -> Result<Self> {
        Self::read(path, repair, false)
    }

    /// Like [`Self::open`] with `repair`, but a directory that is not a partition is only a warning.
    pub(crate) fn inspect(path: &Path) -> Result<Self> {
        Self::read(path, true, true)
    }

    fn read(path: &Path, repair: bool, allows_foreign: bool) -> Result<Self> {
        let mut subdirs = Vec::new();
        for entry in std::fs::read_dir(path).map_err(Error::io("list log dir", path))? {
            let at = entry.map_err(Error::io("list log dir", path))?.path();
            // The broker ignores a dangling link.
            if metadata(&at)?.is_some_and(|found| found.is_dir()) {
                subdirs.push(at);
            }
        }
        subdirs.sort();
        let meta = read_meta_properties(path, &subdirs)?;
        let directories = subdirs.iter().filter_map(|at| parse_partition_dir(at, at.file_name()?).transpose());
        let (mut folders, mut warnings) = (Vec::new(), Vec::new());
        for directory in directories {
            match directory {
                Err(error) if allows_foreign => warnings.push(error.to_string()),
                other => folders.push(other?),
            }
        }
        let mut dir = Self {
            path: path.to_path_buf(),
            clean: metadata(&path.join(CLEAN_MARKER))?.is_some(),
            node_id: meta.get("node.id").or_else(|| meta.get("broker.id")).unwrap_or_default().trim().to_owned(),
            folders,
            cluster_id: meta.get("cluster.id").unwrap_or_default().trim().to_owned(),
            cleaner_offsets: BTreeMap::new(),
            recovery_points: BTreeMap::new(),
            log_starts: BTreeMap::new(),
            high_watermarks: BTreeMap::new(),
            unreadable: Vec::new(),
            is_kraft: meta.get("version").map(str::trim) == Some("1"),
            has_directory_id: meta.get("directory.id").is_some(),
            warnings,
        };
        dir.recovery_points = dir.offsets(RECOVERY_POINTS, repair)?;
        dir.log_starts = dir.offsets(LOG_STARTS, repair)?;
        dir.high_watermarks = dir.offsets(HIGH_WATERMARKS, repair)?;
        dir.cleaner_offsets = dir.offsets(CLEANER_OFFSETS, repair)?;
        Ok(dir)
    }

    fn offsets(&mut self, name: &'static str, repair: bool) -> Result<BTreeMap<TopicPartition, i64>> {
        let path = self.path.join(name);
        match checkpoint::parse_offsets(&checkpoint::read_if_exists(&path)?.unwrap_or_default()) {
            Ok(offsets) => Ok(offsets),
            Err(why) if repair => {
                self.warnings.push(format!("{name} is unreadable ({why}); treated as absent"));
                self.unreadable.push(name);
                Ok(BTreeMap::new())
            }
            Err(why) => Err(Error::refused(
                &path,
                format!("an unreadable checkpoint ({why}), which takes the log dir offline in a broker"),
                "--repair-checkpoints treats it as absent",
            )),
        }
    }
}

/// An id for a log dir that does not depend on its mount point: its `directory.id`. Older brokers write none, so the
/// cluster id, node id and path are used instead. Returns `None` if no broker has used the directory.
///
/// # Errors
/// When its `meta.properties` cannot be read.
pub fn log_dir_id(dir: &Path) -> Result<Option<String>> {
    let path = dir.join(META_PROPERTIES);
    if metadata(&path)?.is_none() {
        return Ok(None);
    }
    let properties = Properties::read(&path)?;
    if let Some(id) = properties.get("directory.id").map(str::trim).filter(|id| !id.is_empty()) {
        return Ok(Some(id.to_owned()));
    }
    let real = std::fs::canonicalize(dir).map_err(Error::io("find log dir", dir))?;
    let node = properties.get("node.id").or_else(|| properties.get("broker.id")).unwrap_or_default();
    Ok(Some(format!("{}/{node}{}", properties.get("cluster.id").unwrap_or_default(), real.display())))
}

/// Fails with a better hint than the operating system's if `path` is a file.
pub(crate) fn check_not_a_file(path: &Path) -> Result<()> {
    let why = "it is a file, not a log dir; give a broker's server.properties with --properties";
    if path.is_file() { Err(Error::setting(path.display().to_string(), why)) } else { Ok(()) }
}

/// Whether trimtab has created `path` next to a log dir. A shell pattern for log dirs also matches such directories.
pub(crate) fn is_own_directory(path: &Path) -> bool {
    path.extension().is_some_and(|suffix| suffix == "trimtab-cut" || suffix == "trimtab-images")
        && !path.join(META_PROPERTIES).exists()
}

/// Fails if `directory`, which need not exist, is or is inside one of `log_dirs` or any other formatted log dir. A
/// broker does not start with a foreign directory there.
///
/// # Errors
/// [`Error::Setting`] that names `flag`.
pub fn check_outside_log_dirs(flag: &str, directory: &Path, log_dirs: &[PathBuf]) -> Result<()> {
    let resolve = |path: &Path| {
        let absolute = std::path::absolute(path).unwrap_or_default();
        let real = |base: &Path| Some(base.canonicalize().ok()?.join(absolute.strip_prefix(base).ok()?));
        absolute.ancestors().find_map(real).unwrap_or_default()
    };
    let is_log_dir =
        |path: &&Path| path.join(META_PROPERTIES).is_file() || log_dirs.iter().any(|dir| resolve(dir) == *path);
    match resolve(directory).ancestors().find(is_log_dir) {
        Some(log_dir) => Err(Error::setting(
            flag,
            format!(
                "this would create a directory in the log dir {}, and the broker would not start; choose a \
                     directory outside it",
                log_dir.display()
            ),
        )),
        None => Ok(()),
    }
}

/// Reads `meta.properties`. It may be missing only from a directory that no broker has used.
fn read_meta_properties(dir: &Path, subdirs: &[PathBuf]) -> Result<Properties> {
    let path = dir.join(META_PROPERTIES);
    if metadata(&path)?.is_none() {
        return check_unused(dir, subdirs).map(|()| Properties::default());
    }
    let properties = Properties::read(&path)?;
    let restore = "restore it from a backup; a broker does not start without it";
    match properties.get("version").map(str::trim) {
        Some("0" | "1") => Ok(properties),
        Some(found) => Err(Error::refused(
            &path,
            format!("format version {found} is not supported, only 0 and 1 are"),
            "use a newer trimtab, or let the broker recover this log dir",
        )),
        None if properties.entries().next().is_none() => Err(Error::refused(&path, "the file is empty", restore)),
        None => Err(Error::refused(&path, "the file has no version", restore)),
    }
}

fn check_unused(dir: &Path, subdirs: &[PathBuf]) -> Result<()> {
    let inner: Vec<String> =
        subdirs.iter().filter(|at| at.join(META_PROPERTIES).is_file()).map(|at| at.display().to_string()).collect();
    if !inner.is_empty() {
        return Err(Error::refused(
            dir,
            "this directory is not a log dir, but contains one",
            format!("give {}", inner.join(" ")),
        ));
    }
    let is_partition_file = |name: &str| {
        [METADATA_FILE, EPOCHS_FILE].contains(&name) || name.strip_suffix(".log").is_some_and(|base| base.len() == 20)
    };
    let mut entries = std::fs::read_dir(dir).map_err(Error::io("list log dir", dir))?.flatten();
    if entries.any(|entry| is_partition_file(&entry.file_name().to_string_lossy())) {
        return Err(Error::refused(dir, "this is a partition directory, not a log dir", "give its parent"));
    }
    for at in subdirs {
        if parse_partition_dir(at, at.file_name().unwrap_or_default())?.is_some() {
            let hint = "give a log dir of a broker (one of log.dirs)";
            return Err(Error::refused(&dir.join(META_PROPERTIES), "no such file", hint));
        }
    }
    Ok(())
}

fn parse_partition_dir(path: &Path, name: &std::ffi::OsStr) -> Result<Option<PartitionFolder>> {
    let invalid_name = || {
        Error::refused(
            path,
            "the directory name is not of the form TOPIC-PARTITION, so a broker does not start",
            "move it out of the log dir (for lost+found, use a subdirectory of the mount as the log dir)",
        )
    };
    let name = name.to_str().ok_or_else(invalid_name)?;
    if name == REMOTE_INDEX_CACHE || name == METADATA_DIR {
        return Ok(None);
    }
    let suffixes = [("-delete", FolderKind::Delete), ("-stray", FolderKind::Stray), ("-future", FolderKind::Future)];
    let (stem, kind) = match suffixes.iter().find(|entry| name.ends_with(entry.0)) {
        // TOPIC-PARTITION.UNIQUE-suffix
        Some((_, kind)) => (name.rsplit_once('.').map(|parts| parts.0).ok_or_else(invalid_name)?, *kind),
        None => (name, FolderKind::Current),
    };
    let (topic, number) = stem.rsplit_once('-').ok_or_else(invalid_name)?;
    let partition = number.parse().map_err(|_| invalid_name())?;
    if topic.is_empty() {
        return Err(invalid_name());
    }
    Ok(Some(PartitionFolder { name: name.to_owned(), topic: topic.to_owned(), partition, kind }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(name: &str) -> Option<(String, i32, FolderKind)> {
        let found = parse_partition_dir(Path::new(name), name.as_ref()).ok().flatten()?;
        Some((found.topic, found.partition, found.kind))
    }

    #[test]
    fn directory_names_are_parsed_like_the_broker() {
        assert_eq!(parse("a.b-c-12"), Some(("a.b-c".into(), 12, FolderKind::Current)));
        assert_eq!(parse("a-1.0f-delete"), Some(("a".into(), 1, FolderKind::Delete)));
        assert_eq!(parse("a.b-1.0f-stray"), Some(("a.b".into(), 1, FolderKind::Stray)));
        assert_eq!(parse("a-1.0f-future"), Some(("a".into(), 1, FolderKind::Future)));
        for wrong in ["lost+found", "a", "a-x", "-1", "a-delete", "a-99999999999"] {
            assert!(parse_partition_dir(Path::new(wrong), wrong.as_ref()).is_err(), "{wrong}");
        }
        assert!(matches!(parse_partition_dir(Path::new("x"), METADATA_DIR.as_ref()), Ok(None)));
    }
}
