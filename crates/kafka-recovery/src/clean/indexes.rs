//! Rebuilds the faulty indexes of a log dir that was shut down cleanly. No record changes, so its marker stays.

use std::ffi::OsString;
use std::path::Path;
use std::sync::Arc;

use rayon::prelude::*;

use crate::config::Settings;
use crate::control::Control;
use crate::discover::{FolderKind, PartitionFolder};
use crate::error::{Error, Result};
use crate::file_names::{base_offset, segment_file};
use crate::files::{list_names, sync_dir};
use crate::index_check::{IndexFault, IndexRepair, check_indexes};
use crate::journal::Journal;
use crate::open::OpenDir;
use crate::owner::{Owner, check_writable};
use crate::repair::write;
use crate::report::{DirReport, DirState};
use crate::segment::{SegmentJob, verify_segment};
use crate::space::Space;
use crate::steps::{CommitMode, Data};

/// Adds the result to `report`. One partition's error does not stop the others.
pub(crate) fn rebuild_indexes(
    open: &OpenDir,
    settings: &Settings,
    dry_run: bool,
    control: &Control,
    report: &mut DirReport,
) {
    // A broker does not trim the indexes of other directories when it shuts down.
    let in_service =
        open.dir.folders.par_iter().filter(|dir| matches!(dir.kind, FolderKind::Current | FolderKind::Future));
    let results: Vec<_> = in_service
        .map(|directory| {
            let mut partition =
                Partition { open, directory, settings, dry_run, control, warnings: Vec::new(), has_changes: false };
            (partition.rebuild_all(), partition)
        })
        .collect();
    let mut stopped = None;
    for (result, partition) in results {
        let name = &partition.directory.name;
        report.warnings.extend(partition.warnings.iter().map(|warning| format!("{name}: {warning}")));
        if partition.has_changes {
            report.state = if dry_run { DirState::WouldRecover } else { DirState::Recovered };
        }
        match result {
            Ok(()) => {}
            Err(Error::Stopped(why)) => stopped = Some(why),
            Err(error) => report.errors.push(error.to_string()),
        }
    }
    report.warnings.extend(stopped.map(|why| format!("not all indexes were checked, because {why}; run again")));
    if !report.errors.is_empty() {
        report.state = DirState::Failed;
    }
}

struct Partition<'a> {
    open: &'a OpenDir,
    directory: &'a PartitionFolder,
    settings: &'a Settings,
    dry_run: bool,
    control: &'a Control,
    warnings: Vec<String>,
    has_changes: bool,
}

impl Partition<'_> {
    fn rebuild_all(&mut self) -> Result<()> {
        let path = self.open.dir.path.join(&self.directory.name);
        let mut names = Vec::from_iter(list_names(&path)?.into_iter().flat_map(OsString::into_string));
        names.sort();
        for base in names.iter().filter_map(|name| base_offset(name, "log")) {
            // The broker recovers a segment without an offset index itself.
            if names.binary_search(&segment_file(base, "index")).is_ok()
                && let Some(fault) = check_indexes(&path.join(segment_file(base, "log")), base, self.control)?.fault()
            {
                self.rebuild(&path, base, fault)?;
            }
        }
        Ok(())
    }

    fn rebuild(&mut self, path: &Path, base: i64, fault: IndexFault) -> Result<()> {
        let settings = self.settings.topic(&self.directory.topic)?;
        let job = SegmentJob {
            path: path.join(segment_file(base, "log")),
            base_offset: base,
            index_interval_bytes: settings.index_interval_bytes,
            segment_index_bytes: settings.segment_index_bytes,
        };
        // The journal of a dry run needs no space in the log dir.
        let (spool, _) = Journal::open(&self.open.dir.path, self.open.owner, &Arc::new(Space::new(0)), true)?;
        let report = verify_segment(&job, &spool, self.control)?;
        let (repair, warning) = fault.choose_repair(base, &report);
        self.warnings.push(warning);
        // The time index goes first, because a wrong one loses records. A wrong offset index still fails the next check.
        let files = match repair {
            Some(IndexRepair::Rebuild) => vec![
                ("timeindex", Data::Image(&report.time_index, &spool)),
                ("index", Data::Image(&report.offset_index, &spool)),
            ],
            Some(IndexRepair::EmptyTimes) => vec![("timeindex", Data::Bytes(&[]))],
            None => return Ok(()),
        };
        let owner = Owner::of_path(&job.path)?;
        check_writable(path).and_then(|()| owner.check_reproducible(path))?;
        self.has_changes = true;
        if self.dry_run {
            return Ok(());
        }
        for (suffix, data) in &files {
            write(path, &segment_file(base, suffix), data, owner, CommitMode::Flushed)?;
        }
        sync_dir(path)
    }
}
