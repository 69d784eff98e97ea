//! Completes the recovery of a log dir (flush, checkpoints and marker, in this order) and summarises a run.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::checkpoint::format_offsets;
use crate::discover::{FolderKind, LogDir};
use crate::error::Result;
use crate::file_names::{CLEAN_MARKER, LOG_STARTS, RECOVERY_POINTS};
use crate::files::freed_by_removing;
use crate::flush::flush;
use crate::owner::Owner;
use crate::repair::replace;
use crate::report::{DirReport, DirState, Outcome, PartitionReport, PartitionState, RunReport};
use crate::space::{Demand, Disk};

/// The most that a checkpoint line adds to the partition's name: an offset and two separators.
const LINE_BYTES: u64 = 21;

/// The marker is empty so that no broker epoch can be read from it. A broker sends that epoch to the controller as
/// proof that it lost nothing (KIP-966), which is not known after a crash. An epoch of -1 is not enough: the broker
/// takes it for "none seen yet" and uses the epoch of its next log dir, which this run may not have been given.
const MARKER: &str = "";

/// The state of a log dir with these partitions.
pub(crate) fn dir_state(partitions: &[PartitionReport]) -> DirState {
    let any = |state| partitions.iter().any(|partition| partition.state == state);
    if any(PartitionState::Failed) {
        DirState::Failed
    } else if any(PartitionState::Unfinished) {
        DirState::Unfinished
    } else if any(PartitionState::Refused) {
        DirState::Refused
    } else {
        DirState::Recovered
    }
}

/// The partition's entry in the log start offset checkpoint, if it needs one.
pub(crate) fn log_start_line(partition: &PartitionReport, is_remote: bool) -> Option<i64> {
    (partition.log_start > partition.first_segment || is_remote).then_some(partition.log_start)
}

/// The space that [`seal`] needs at most.
pub(crate) fn demand(dir: &LogDir, disk: Disk) -> Demand {
    let points: u64 = dir.folders.iter().map(|directory| directory.name.len() as u64 + LINE_BYTES).sum();
    let freed = [RECOVERY_POINTS, LOG_STARTS].map(|name| freed_by_removing(&dir.path.join(name)));
    let written = disk.round_up(points + LINE_BYTES) + disk.round_up(freed[1].max(1));
    Demand { disk, written, freed: freed.iter().sum(), files: 1, is_cut_data: false }
}

/// Marks a fully recovered log dir as cleanly shut down. The marker is written last, because a broker trusts it.
pub(crate) fn seal(
    dir: &LogDir,
    owner: Owner,
    partitions: &[PartitionReport],
    is_remote: impl Fn(&PartitionReport) -> bool,
) -> Result<()> {
    let in_service: Vec<_> = partitions
        .iter()
        .filter(|partition| matches!(partition.kind, FolderKind::Current | FolderKind::Future))
        .collect();
    let directories: Vec<PathBuf> = partitions.iter().map(|partition| dir.path.join(&partition.folder)).collect();
    flush(&dir.path, &directories)?;
    for name in dir.unreadable.iter().filter(|name| ![RECOVERY_POINTS, LOG_STARTS].contains(name)) {
        replace(&dir.path, name, &format_offsets(&BTreeMap::new()), owner)?;
    }
    let key = |partition: &PartitionReport| (partition.topic.clone(), partition.partition);
    let ends = in_service.iter().map(|partition| (key(partition), partition.log_end)).collect();
    let starts = in_service
        .iter()
        .filter_map(|partition| Some((key(partition), log_start_line(partition, is_remote(partition))?)))
        .collect();
    replace(&dir.path, RECOVERY_POINTS, &format_offsets(&ends), owner)?;
    replace(&dir.path, LOG_STARTS, &format_offsets(&starts), owner)?;
    write_marker(&dir.path, owner)
}

pub(crate) fn write_marker(dir: &Path, owner: Owner) -> Result<()> {
    replace(dir, CLEAN_MARKER, MARKER, owner)
}

/// Combines the reports of the log dirs into the report of the run.
pub(crate) fn summarize_run(
    dirs: Vec<DirReport>,
    check: bool,
    threads: usize,
    now_ms: i64,
    duration_ms: u64,
) -> RunReport {
    let any = |state| dirs.iter().any(|dir| dir.state == state);
    let outcome = if any(DirState::Failed) {
        Outcome::Failed
    } else if any(DirState::Unfinished) {
        Outcome::Stopped
    } else if any(DirState::Refused) {
        Outcome::Refused
    } else if dirs.iter().all(|dir| dir.state == DirState::Clean) {
        Outcome::NothingToDo
    } else {
        Outcome::Recovered
    };
    let errors = dirs.iter().flat_map(|dir| {
        let own = dir.errors.iter().map(|error| format!("{}: {error}", dir.path.display()));
        let parts = dir.partitions.iter().flat_map(|partition| {
            partition.errors.iter().map(|error| format!("{}/{}: {error}", dir.path.display(), partition.folder))
        });
        own.chain(parts).collect::<Vec<_>>()
    });
    RunReport { outcome, check, errors: errors.collect(), dirs, threads, now_ms, duration_ms }
}
