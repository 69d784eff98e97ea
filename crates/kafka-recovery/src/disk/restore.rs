//! Copies moved segments back, newest first, so that the log is unbroken after every step.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::archive::{MANIFEST, Manifest, check_space};
use super::broker::{Access, Broker};
use super::copies::{Origin, SavedSegment, restore_file};
use super::partition::{Kept, Partition};
use super::selection::{ExpiredSegment, Removal};
use crate::checkpoint::format_offsets;
use crate::discover::LogDir;
use crate::error::{Error, Result};
use crate::file_names::{LOG_STARTS, segment_file};
use crate::files::{remove, sync_dir};
use crate::owner::Owner;
use crate::repair::replace;

/// A directory of moved segments, and the stopped broker that they came from.
#[derive(Debug)]
pub struct Restore {
    path: PathBuf,
    manifest: Manifest,
    broker: Broker,
}

/// The segments that one partition lacks.
#[derive(Debug)]
pub struct Missing<'a> {
    removal: &'a Removal,
    partition: Partition<'a>,
    source: PathBuf,
    /// Newest first, as far as they are intact.
    segments: Vec<(ExpiredSegment, SavedSegment)>,
    blocked: Option<Kept>,
}

impl Restore {
    /// Reads a directory that `--move-to` has filled.
    ///
    /// # Errors
    /// If it is no such directory, or if the broker runs or has run since. Its new log start may then be that of all replicas.
    pub fn open(path: &Path, access: Access) -> Result<Self> {
        let hint = "give the directory that `trimtab apply` printed, which is named after the plan's id";
        let manifest = Manifest::read(path)?
            .ok_or_else(|| Error::setting(path.display().to_string(), format!("it has no {MANIFEST}; {hint}")))?;
        let too_late = "read the moved records with kafka-dump-log, and produce them again if they are needed";
        let opened = Broker::open(&manifest.last_run_ms.keys().cloned().collect::<Vec<_>>(), None, access);
        if matches!(opened, Err(Error::InUse { .. })) {
            // The advice to stop the broker would cause an outage for nothing.
            manifest.check_broker_has_not_run(too_late)?;
        }
        let broker = opened?;
        if (broker.cluster_id(), broker.node_id()) != (&manifest.cluster_id, &manifest.broker) {
            let why = "the segments were moved from another broker";
            return Err(Error::refused(&broker.dirs[0].path, why, "restore them on that one"));
        }
        manifest.check_broker_has_not_run(too_late)?;
        Ok(Self { path: path.to_path_buf(), manifest, broker })
    }

    /// The broker.
    pub fn broker(&self) -> &Broker {
        &self.broker
    }

    /// For each partition that lacks moved segments, those segments or why they cannot be restored.
    ///
    /// # Errors
    /// If they do not fit.
    pub fn find_missing(&self) -> Result<Vec<(&Removal, std::result::Result<Missing<'_>, Kept>)>> {
        // The broker would only delete a `-delete` directory again.
        let removals = self.manifest.removals.iter().filter(|removal| removal.first_kept.is_some());
        let found: Vec<_> =
            removals.filter_map(|removal| Some((removal, self.compare(removal).transpose()?))).collect();
        let mut needed = BTreeMap::<&Path, u64>::new();
        for (removal, missing) in &found {
            let volume = self.broker.log_dir_on_volume_of(&removal.log_dir).unwrap_or(&removal.log_dir);
            *needed.entry(volume).or_default() += missing.as_ref().map_or(0, Missing::bytes);
        }
        needed.into_iter().try_for_each(|(volume, bytes)| check_space(volume, bytes))?;
        Ok(found)
    }

    fn compare<'a>(&'a self, removal: &'a Removal) -> std::result::Result<Option<Missing<'a>>, Kept> {
        let gone = || Kept::new("changed", "the partition was deleted or recreated after the move");
        let (dir, directory) = self.broker.find_directory(&removal.log_dir, &removal.directory).ok_or_else(gone)?;
        let partition = Partition::read(&self.broker, dir, directory)?;
        let first = partition.files.segments.first().ok_or_else(gone)?.base;
        if partition.topic_id()? != removal.topic_id {
            return Err(gone());
        }
        let wanted: Vec<_> = removal.segments.iter().filter(|segment| segment.base < first).collect();
        if wanted.is_empty() {
            return Ok(None);
        } else if removal.segments.get(wanted.len()).map(|next| next.base).or(removal.first_kept) != Some(first) {
            return Err(Kept::new(
                "changed",
                "later segments were removed too, which would leave a hole; restore those first",
            ));
        }
        let source = self.path.join(&directory.name);
        let mut missing = Missing { removal, partition, source, segments: Vec::new(), blocked: None };
        for planned in wanted.into_iter().rev() {
            match SavedSegment::verify(&missing.source, &Origin::of(&self.broker, removal, planned)) {
                Ok(saved) => missing.segments.push((*planned, saved)),
                Err(damage) => {
                    let why = format!(
                        "{damage}, so segment {} and older ones are not restored; put the original file back and run \
                         again, or read the remaining copies with kafka-dump-log",
                        planned.base
                    );
                    missing.blocked = Some(Kept::new("damaged", why));
                    break;
                }
            }
        }
        match missing.blocked {
            Some(kept) if missing.segments.is_empty() => Err(kept),
            _ => Ok(Some(missing)),
        }
    }
}

impl Missing<'_> {
    /// The length of the segments.
    pub fn bytes(&self) -> u64 {
        self.segments.iter().map(|(_, saved)| saved.log.bytes).sum()
    }

    /// The segments that [`Self::execute`] restores, in offset order.
    pub fn segments(&self) -> Vec<ExpiredSegment> {
        self.segments.iter().rev().map(|(planned, _)| *planned).collect()
    }

    /// Why older segments cannot be restored.
    pub fn blocked(&self) -> Option<&Kept> {
        self.blocked.as_ref()
    }

    /// Copies the segments back. The broker must be locked. `restored` counts them from the newest, also after an error.
    ///
    /// # Errors
    /// If a file cannot be copied. The partition is then intact, but shorter.
    pub fn execute(&self, restored: &mut usize) -> Result<()> {
        let path = &self.partition.path;
        self.partition.broker.complete_locks()?;
        self.restore_log_start()?;
        let owner = Owner::of_path(&self.partition.log_path(0))?;
        let copy = |name: &str, checksum| restore_file(&self.source, path, name, checksum, owner);
        for (planned, saved) in &self.segments {
            // An interrupted removal can leave an index that the broker must not trust.
            remove(&path.join(segment_file(planned.base, "index")))?;
            saved.companions.iter().try_for_each(|(name, checksum)| copy(name, *checksum))?;
            sync_dir(path)?;
            copy(&segment_file(planned.base, "log"), saved.log)?;
            *restored += 1;
            sync_dir(path)?;
        }
        Ok(())
    }

    /// A recovery drops a log start that is not inside the first segment. Without it, deleted records would reappear.
    fn restore_log_start(&self) -> Result<()> {
        let (path, log_start) = (&self.partition.dir.path, self.removal.log_start);
        if self.segments.last().is_none_or(|(oldest, _)| log_start <= oldest.base) {
            return Ok(());
        }
        let mut starts = LogDir::open(path, false)?.log_starts;
        let stored = starts.entry(self.partition.key()).or_default();
        if *stored >= log_start {
            return Ok(());
        }
        *stored = log_start;
        replace(path, LOG_STARTS, &format_offsets(&starts), Owner::of_log_dir(path)?)
    }
}
