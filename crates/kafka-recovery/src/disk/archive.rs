//! Copies segments to another volume before they are removed.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::broker::Broker;
use super::copies::{Origin, SavedSegment, is_rebuildable, save_file};
use super::partition::Partition;
use super::selection::Removal;
use crate::checkpoint::read_if_exists;
use crate::discover::check_outside_log_dirs;
use crate::error::{Error, Result};
use crate::file_names::{HIGH_WATERMARKS, segment_file};
use crate::files::{metadata, modified_ms, nearest_existing, sync_dir, volume_bytes};
use crate::owner::{Owner, check_writable};
use crate::repair::replace;
use crate::space::format_size;

pub(super) const MANIFEST: &str = "moved-segments.json";
const FORMAT: &str = "trimtab.kafka-moved.v3";

/// What a directory of moved segments may contain, and where they came from.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Manifest {
    format: String,
    pub(super) cluster_id: String,
    pub(super) broker: String,
    /// For each log dir, when the broker last stored its high watermarks. It does that every 5 s while it runs.
    pub(super) last_run_ms: BTreeMap<PathBuf, Option<i64>>,
    pub(super) removals: Vec<Removal>,
}

impl Manifest {
    pub(super) fn read(directory: &Path) -> Result<Option<Self>> {
        let file = directory.join(MANIFEST);
        let Some(bytes) = read_if_exists(&file)? else { return Ok(None) };
        let manifest: Self = serde_json::from_slice(&bytes).map_err(|error| Error::io("read", &file)(error.into()))?;
        if manifest.format != FORMAT {
            let why = "the format is unknown; use the trimtab version that wrote the file";
            return Err(Error::setting(file.display().to_string(), why));
        }
        Ok(Some(manifest))
    }

    /// Fails with `hint` if the broker has run since the move began.
    pub(super) fn check_broker_has_not_run(&self, hint: &str) -> Result<()> {
        for (dir, moved_ms) in &self.last_run_ms {
            if last_run_ms(dir)? != *moved_ms {
                return Err(Error::refused(dir, "the broker has run since the segments were moved", hint));
            }
        }
        Ok(())
    }
}

/// A directory for the segments of one plan.
#[derive(Debug)]
pub struct Archive {
    path: PathBuf,
}

impl Archive {
    /// Checks that `path`, which need not exist, can take `bytes` from the broker's log dirs.
    ///
    /// # Errors
    /// If it is on their volume, is not writable or is too small.
    pub fn check(broker: &Broker, path: &Path, bytes: u64) -> Result<()> {
        check_outside_log_dirs("--move-to", path, &broker.paths())?;
        if let Some(dir) = broker.log_dir_on_volume_of(path) {
            let why =
                format!("it is on the volume of {}, so nothing would be freed; choose another volume", dir.display());
            return Err(Error::setting(format!("--move-to {}", path.display()), why));
        }
        let existing = nearest_existing(path);
        if !existing.is_dir() {
            return Err(Error::setting(format!("--move-to {}", existing.display()), "it is not a directory; give one"));
        }
        check_writable(existing)?;
        check_space(existing, bytes)
    }

    /// Creates the directory and its manifest. If an interrupted run of the same plan has done that, they are used again.
    ///
    /// # Errors
    /// As [`Self::check`], if they cannot be written, and if the broker has run since that interrupted run.
    pub fn create(broker: &Broker, path: &Path, removals: &[Removal]) -> Result<Self> {
        let present = |removal: &Removal| {
            let directory = removal.log_dir.join(&removal.directory);
            let segments =
                removal.segments.iter().filter(|segment| directory.join(segment_file(segment.base, "log")).exists());
            segments.map(|segment| segment.bytes).sum::<u64>()
        };
        Self::check(broker, path, removals.iter().map(present).sum())?;
        let owner = Owner::of_log_dir(&broker.dirs[0].path)?;
        let parent = path.parent().unwrap_or(path);
        std::fs::create_dir_all(parent).map_err(Error::io("create", parent))?;
        create_private_dir(path, owner)?;
        if let Some(manifest) = Manifest::read(path)? {
            manifest.check_broker_has_not_run(
                "further ones could not be restored, so plan again with `trimtab disk free`",
            )?;
        } else {
            let manifest = Manifest {
                format: FORMAT.to_owned(),
                cluster_id: broker.cluster_id().to_owned(),
                broker: broker.node_id().to_owned(),
                last_run_ms: broker
                    .paths()
                    .into_iter()
                    .map(|dir| Ok((dir.clone(), last_run_ms(&dir)?)))
                    .collect::<Result<_>>()?,
                removals: removals.to_vec(),
            };
            let text =
                serde_json::to_string_pretty(&manifest).map_err(|error| Error::io("write", path)(error.into()))?;
            replace(path, MANIFEST, &text, owner)?;
        }
        Ok(Self { path: path.to_path_buf() })
    }

    /// Copies and flushes the planned bytes of a segment, and its other files. Indexes that the broker would have rebuilt
    /// are left out, so that it also rebuilds them after a restore.
    pub(super) fn save(
        &self,
        partition: &Partition<'_>,
        at: usize,
        origin: Origin,
        needs_recovery: bool,
    ) -> Result<()> {
        let (segment, directory) = (&partition.files.segments[at], self.path.join(&partition.directory.name));
        create_private_dir(&directory, Owner::of_path(&partition.path)?)?;
        let save = |name: &str, limit| save_file(&partition.path, &directory, name, limit);
        let names = segment.companions.iter().filter(|name| !needs_recovery || !is_rebuildable(name));
        let companions = names.map(|name| Ok((name.clone(), save(name, u64::MAX)?))).collect::<Result<_>>()?;
        let saved = SavedSegment { companions, log: save(&segment_file(segment.base, "log"), origin.bytes)?, origin };
        saved.write(&directory, Owner::of_path(&partition.log_path(at))?)
    }
}

pub(super) fn last_run_ms(log_dir: &Path) -> Result<Option<i64>> {
    Ok(metadata(&log_dir.join(HIGH_WATERMARKS))?.map(|found| modified_ms(&found)))
}

pub(super) fn check_space(path: &Path, bytes: u64) -> Result<()> {
    if let Some((free, _)) = volume_bytes(path).filter(|(free, _)| *free < bytes) {
        let why =
            format!("the segments need {}, and {} is free; add space first", format_size(bytes), format_size(free));
        return Err(Error::NoSpace { path: path.to_path_buf(), why });
    }
    Ok(())
}

fn create_private_dir(path: &Path, owner: Owner) -> Result<()> {
    match owner.private().create_dir(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        other => other.map_err(Error::io("create", path)).and_then(|()| sync_dir(path.parent().unwrap_or(path))),
    }
}
