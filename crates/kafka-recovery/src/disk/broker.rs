//! Opens the log dirs of one broker, with its settings.

use std::collections::HashSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use crate::checkpoint::TopicPartition;
use crate::config::Settings;
use crate::control::Control;
use crate::discover::{FolderKind, LogDir, PartitionFolder, check_not_a_file, is_own_directory};
use crate::error::{Error, Result};
use crate::file_names::{META_PROPERTIES, METADATA_DIR};
use crate::files::{metadata, nearest_existing, volume_bytes};
use crate::lock::DirLock;
use crate::metadata::ClusterSettings;
use crate::open::is_same;
use crate::owner::Owner;
use crate::properties::Properties;

/// Every broker's properties have one of these keys. `node.id` is also in `meta.properties`.
const BROKER_KEYS: [&str; 4] = ["process.roles", "zookeeper.connect", "log.dirs", "log.dir"];

/// What a command needs of the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Nothing is written, and the broker may run.
    Read,
    /// Nothing is written, but the broker must be stopped.
    Stopped,
    /// Takes the broker's locks.
    Locked,
}

/// The log dirs of one broker.
#[derive(Debug)]
pub struct Broker {
    pub(super) dirs: Vec<LogDir>,
    pub(super) settings: Settings,
    pub(super) control: Control,
    /// The partitions that have a `-future` directory, or more than one current directory, in any log dir.
    pub(super) moving: HashSet<TopicPartition>,
    pub(super) is_running: bool,
    /// False if a configured log dir could not be read.
    pub(super) has_all_dirs: bool,
    pub(super) warnings: Vec<String>,
    /// One for each of `dirs`. It is missing while a full disk cannot hold the lock file.
    locks: Mutex<Vec<Option<DirLock>>>,
}

impl Broker {
    /// Opens `paths`, or else the log dirs that the broker's `server.properties` names.
    ///
    /// # Errors
    /// If one of `paths` or the file cannot be read, they belong to different brokers, or `access` is refused.
    pub fn open(paths: &[PathBuf], file: Option<&Path>, access: Access) -> Result<Self> {
        let mut properties = file.map(Properties::read).transpose()?.unwrap_or_default();
        // With another program's file, Kafka's default retention would replace the real one.
        if let Some(file) = file.filter(|_| BROKER_KEYS.iter().all(|key| properties.get(key).is_none())) {
            let why = format!("it sets none of {}; give the broker's server.properties", BROKER_KEYS.join(", "));
            return Err(Error::setting(file.display().to_string(), why));
        }
        let configured = match properties.resolved_log_dirs() {
            Err(error) if paths.is_empty() => return Err(error),
            other => other.unwrap_or_default(),
        };
        let mut broker = Self::of(Vec::new(), Settings::default());
        for path in if paths.is_empty() { &configured } else { paths } {
            match broker.add_dir(path, access) {
                // One failed disk must not block the others.
                Err(error) if paths.is_empty() && configured.len() > 1 && !matches!(error, Error::InUse { .. }) => {
                    broker.warnings.push(error.to_string());
                    broker.has_all_dirs = false;
                }
                other => other?,
            }
        }
        if broker.dirs.is_empty() {
            let causes = broker.warnings.iter().map(|warning| format!("; {warning}")).collect::<String>();
            return Err(Error::setting("an empty list of log dirs", format!("name them with --log-dir{causes}")));
        }
        if let Some(file) = file {
            broker.check_properties(file, &mut properties)?;
        }
        let _ = properties.resolve(&["metadata.log.dir"]);
        let (metadata_dir, mut settings) = (properties.metadata_log_dir(), Settings::new(properties));
        settings.resolve_retention();
        broker.settings = settings;
        broker.add_surroundings(metadata_dir.iter().chain(&configured));
        Ok(broker)
    }

    /// For log dirs whose settings have been read.
    pub(crate) fn of(dirs: Vec<LogDir>, settings: Settings) -> Self {
        let (control, moving, warnings, locks) = Default::default();
        Self { dirs, settings, control, moving, is_running: false, has_all_dirs: true, warnings, locks }
    }

    fn add_dir(&mut self, path: &Path, access: Access) -> Result<()> {
        let path = &std::path::absolute(path).map_err(Error::io("find log dir", path))?;
        if is_own_directory(path) || self.dirs.iter().any(|dir| is_same(&dir.path, path)) {
            return Ok(());
        }
        check_not_a_file(path)?;
        if metadata(&path.join(META_PROPERTIES))?.is_none() {
            // This names the common mistakes.
            LogDir::open(path, true)?;
            let hint = "give a log dir that a broker has used, and check that it is mounted";
            return Err(Error::refused(path, "the directory has no meta.properties", hint));
        }
        match DirLock::probe(path) {
            Err(Error::InUse { .. }) if access == Access::Read => self.is_running = true,
            other => other?,
        }
        let lock = if access == Access::Locked { lock_unless_full(path)? } else { None };
        let dir = LogDir::inspect(path)?;
        if let Some(other) = self.dirs.first().filter(|first| !is_same_broker(first, &dir)) {
            let why =
                format!("it belongs to another broker than {}; give the log dirs of one broker", other.path.display());
            return Err(Error::setting(path.display().to_string(), why));
        }
        self.warnings.extend(dir.warnings.iter().map(|warning| format!("{}: {warning}", path.display())));
        self.dirs.push(dir);
        self.locks.get_mut().push(lock);
        Ok(())
    }

    /// Another broker can have another retention.
    fn check_properties(&mut self, file: &Path, properties: &mut Properties) -> Result<()> {
        let _ = properties.resolve(&["node.id", "broker.id"]);
        let (own, ids) = (self.node_id(), ["node.id", "broker.id"].map(|key| properties.get(key)));
        match ids.into_iter().flatten().filter_map(|id| id.trim().parse::<i32>().ok()).find(|id| *id >= 0) {
            Some(id) if own.parse() != Ok(id) => {
                let why = format!("it is for broker {id}, but the log dirs belong to broker {own}; give that broker's file");
                return Err(Error::setting(file.display().to_string(), why));
            }
            None if self.dirs[0].is_kraft => self.warnings.push(format!(
                "{} has no node.id, so the broker has settings from elsewhere; add any that concern retention to the file",
                file.display()
            )),
            _ => {}
        }
        Ok(())
    }

    /// Finds the metadata log and the moving partitions, also in the broker's directories that were not selected.
    fn add_surroundings<'a>(&mut self, configured: impl Iterator<Item = &'a PathBuf>) {
        let mut others: Vec<LogDir> = Vec::new();
        for path in configured {
            if !self.dirs.iter().chain(&others).any(|dir| is_same(&dir.path, path)) {
                others.extend(LogDir::inspect(path).ok().filter(|dir| is_same_broker(dir, &self.dirs[0])));
            }
        }
        let all = || self.dirs.iter().chain(&others);
        let mut seen = HashSet::new();
        for directory in all().flat_map(|dir| &dir.folders) {
            let key = (directory.topic.clone(), directory.partition);
            if directory.kind == FolderKind::Future
                || (directory.kind == FolderKind::Current && !seen.insert(key.clone()))
            {
                self.moving.insert(key);
            }
        }
        // A migration that was rolled back can leave a metadata log that no longer describes the cluster.
        if !self.dirs[0].is_kraft {
            return;
        }
        let Some(directory) = all().map(|dir| dir.path.join(METADATA_DIR)).find(|path| path.is_dir()) else { return };
        match ClusterSettings::read(&directory, self.node_id(), &self.control) {
            Ok(cluster) => {
                self.warnings.extend(cluster.damage().map(str::to_owned));
                self.settings.set_cluster(cluster);
            }
            Err(error) => self.warnings.push(error.to_string()),
        }
    }

    /// The broker's `node.id`.
    pub fn node_id(&self) -> &str {
        &self.dirs[0].node_id
    }

    /// The cluster's id, which is empty for a very old broker.
    pub fn cluster_id(&self) -> &str {
        &self.dirs[0].cluster_id
    }

    /// The absolute paths of the log dirs.
    pub fn paths(&self) -> Vec<PathBuf> {
        self.dirs.iter().map(|dir| dir.path.clone()).collect()
    }

    /// When the last record of the metadata log was written. The broker knows no later setting.
    pub fn settings_ms(&self) -> Option<i64> {
        self.settings.cluster()?.newest_ms()
    }

    /// What could not be read, and doubts about the settings.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// The log dir on the file system that has `path`, or would have it if it were created.
    pub fn log_dir_on_volume_of(&self, path: &Path) -> Option<&Path> {
        let device = |path: &Path| Some(path.metadata().ok()?.dev());
        let wanted = device(nearest_existing(&std::path::absolute(path).ok()?))?;
        self.dirs.iter().map(|dir| dir.path.as_path()).find(|dir| device(dir) == Some(wanted))
    }

    /// The free space of each log dir's volume, if it is known.
    pub fn free_bytes(&self) -> Vec<(&Path, Option<u64>)> {
        self.dirs.iter().map(|dir| (dir.path.as_path(), volume_bytes(&dir.path).map(|(free, _)| free))).collect()
    }

    /// The topic and number of every partition directory.
    pub fn partitions(&self) -> Vec<(&str, i32)> {
        self.directories().into_iter().map(|(_, directory)| (directory.topic.as_str(), directory.partition)).collect()
    }

    pub(super) fn directories(&self) -> Vec<(&LogDir, &PartitionFolder)> {
        self.dirs.iter().flat_map(|dir| dir.folders.iter().map(move |directory| (dir, directory))).collect()
    }

    pub(super) fn find_directory(&self, log_dir: &Path, name: &str) -> Option<(&LogDir, &PartitionFolder)> {
        let dir = self.dirs.iter().find(|dir| dir.path == log_dir)?;
        let at = dir.folders.binary_search_by(|directory| directory.name.as_str().cmp(name)).ok()?;
        Some((dir, &dir.folders[at]))
    }

    /// Takes the locks that did not fit on the disk before. Until they fit, no broker can take them either.
    pub(super) fn complete_locks(&self) -> Result<()> {
        for (lock, dir) in self.locks.lock().iter_mut().zip(&self.dirs).filter(|(lock, _)| lock.is_none()) {
            *lock = lock_unless_full(&dir.path)?;
        }
        Ok(())
    }
}

fn lock_unless_full(path: &Path) -> Result<Option<DirLock>> {
    match DirLock::take(path, Owner::of_log_dir(path)?) {
        Err(error) if error.is_disk_full() => Ok(None),
        other => other.map(Some),
    }
}

fn is_same_broker(a: &LogDir, b: &LogDir) -> bool {
    (&a.cluster_id, &a.node_id) == (&b.cluster_id, &b.node_id)
}
