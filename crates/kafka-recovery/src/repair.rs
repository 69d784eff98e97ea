//! Runs the steps of a partition's repair. After a failure, no temporary file remains.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::cut_data::CutDataArchive;
use crate::error::{Error, Result};
use crate::file_names::segment_file;
use crate::files::{TEMP_SUFFIX, remove, rename, sync_dir};
use crate::owner::Owner;
use crate::plan::PartitionPlan;
use crate::steps::{CommitMode, Data, Step, Steps};

/// The completed part of a repair, which is also valid after a failure.
#[derive(Debug, Default)]
pub(crate) struct Repaired {
    /// Files that are new or whose content changed.
    pub(crate) files: u64,
    /// Base offsets of the segments that were cut or removed.
    pub(crate) segments: Vec<i64>,
    /// Temporary and final names of the files that are renamed together.
    pub(crate) pending: Vec<(String, String)>,
}

/// Runs `steps`. If one fails, the partition is still recoverable.
pub(crate) fn apply(
    plan: &PartitionPlan,
    steps: &Steps<'_>,
    cut_data: &CutDataArchive,
    done: &mut Repaired,
) -> Result<()> {
    let result = steps.list.iter().try_for_each(|step| run_step(plan, step, cut_data, done));
    for step in &steps.list {
        if let Step::KeepTail(loss) = step
            && !done.segments.contains(&loss.base)
        {
            let log = plan.path.join(segment_file(loss.base, "log"));
            // The broker may need the space of a copy whose original is still there.
            if log.metadata().is_ok_and(|file| file.len() >= loss.bytes.end) {
                let _ = cut_data.withdraw_tail(&log);
            }
        }
    }
    result
}

/// Renames the pending files. A missing one was renamed by an earlier run.
pub(crate) fn finish_pending(directory: &Path, pending: &[(String, String)]) -> Result<()> {
    for (temporary, name) in pending {
        match std::fs::rename(directory.join(temporary), directory.join(name)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            other => other.map_err(Error::io("rename", &directory.join(temporary)))?,
        }
    }
    Ok(())
}

/// Removes the pending files of a repair that failed.
pub(crate) fn discard_pending(directory: &Path, pending: &[(String, String)]) {
    for (temporary, _) in pending {
        let _ = remove(&directory.join(temporary));
    }
}

fn run_step(plan: &PartitionPlan, step: &Step<'_>, cut_data: &CutDataArchive, done: &mut Repaired) -> Result<()> {
    let path = |name: &str| plan.path.join(name);
    let log = |base: i64| path(&segment_file(base, "log"));
    match step {
        Step::Remove(name) => remove(&path(name))?,
        Step::Rename(from, to) => rename(&path(from), &path(to))?,
        Step::SyncDir => sync_dir(&plan.path)?,
        Step::KeepTail(loss) => cut_data.keep_tail(&plan.folder.name, &log(loss.base), loss)?,
        Step::RemoveSegment(loss) => {
            let result = cut_data.keep_segment(&plan.folder.name, &log(loss.base), loss);
            // The flush after the move can fail.
            if result.is_ok() || !log(loss.base).exists() {
                done.segments.push(loss.base);
            }
            result?;
        }
        Step::CutSegment { base, size_before, size_after } => {
            truncate(&log(*base), *size_before, *size_after)?;
            done.segments.push(*base);
            done.files += 1;
        }
        Step::Trim { name, length } => {
            truncate(&path(name), *length, *length)?;
            done.files += 1;
        }
        Step::Write { name, data, owner, mode } => {
            write(&plan.path, name, data, *owner, *mode)?;
            if *mode == CommitMode::Pending {
                done.pending.push((format!("{name}{TEMP_SUFFIX}"), name.clone()));
            }
            done.files += 1;
        }
    }
    Ok(())
}

fn truncate(path: &Path, expected: u64, length: u64) -> Result<()> {
    let file = File::options().write(true).open(path).map_err(Error::io("open", path))?;
    if file.metadata().map_err(Error::io("read the metadata of", path))?.len() < expected {
        return Err(Error::refused(
            path,
            "the file became shorter during recovery",
            "stop the process that writes to it",
        ));
    }
    file.set_len(length).map_err(Error::io("truncate", path))
}

/// Writes a temporary file in `directory` and, unless it is pending, renames it to `name`.
pub(crate) fn write(directory: &Path, name: &str, data: &Data<'_>, owner: Owner, mode: CommitMode) -> Result<()> {
    let temporary = directory.join(format!("{name}{TEMP_SUFFIX}"));
    let file = owner.create_for_broker(&temporary)?;
    let fill = || {
        data.read(|at, part| file.write_all_at(part, at).map_err(Error::io("write", &temporary)))?;
        if let Data::Zeros(length) = data {
            file.set_len(*length).map_err(Error::io("set the size of", &temporary))?;
        }
        if mode != CommitMode::Immediate {
            file.sync_all().map_err(Error::io("flush", &temporary))?;
        }
        if mode == CommitMode::Pending { Ok(()) } else { rename(&temporary, &directory.join(name)) }
    };
    fill().inspect_err(|_| drop(remove(&temporary)))
}

/// Replaces a file durably: flushes it, renames it and flushes the directory.
pub(crate) fn replace(directory: &Path, name: &str, text: &str, owner: Owner) -> Result<()> {
    let owner = owner.or_of(std::fs::metadata(directory.join(name)).ok().as_ref());
    write(directory, name, &Data::Bytes(text.as_bytes()), owner, CommitMode::Flushed)?;
    sync_dir(directory)
}
