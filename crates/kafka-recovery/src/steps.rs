//! Turns the result of a fold into an ordered list of file operations, with their demand for space. This only reads, so
//! a dry run makes the same checks as a real run.
//!
//! A run can be killed between any two steps, and the next run or the broker must reach the same result. A condition
//! that triggers work is therefore removed only after that work: first the segments after the damage, then snapshots,
//! then the damage itself, then indexes.
//!
//! Leader epochs and the indexes whose absence caused a scan depend on each other. They are written under temporary
//! names and renamed together, and the journal records the list first. Without a journal, renaming the epochs first
//! ensures that none is lost.

use std::borrow::Cow;
use std::collections::HashSet;
use std::fs::{File, Metadata};
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::change::{Content, PartitionChange, SegmentChange};
use crate::cut_data::{CutDataArchive, CutRange};
use crate::error::{Error, Result};
use crate::file_names::{EPOCHS_FILE, segment_file};
use crate::files::{allocated, freed_by_removing};
use crate::owner::{Owner, check_writable};
use crate::plan::{EarlyReason, PartitionPlan, PlannedIndex};
use crate::space::{Demand, Space};
use crate::spool::{Image, Spool};

/// When a new file is renamed to its final name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommitMode {
    /// Immediately. A later recovery rebuilds the file, so the final flush of the file system is enough.
    Immediate,
    /// After a flush, because a later recovery would trust the file.
    Flushed,
    /// After a flush, together with the other pending files.
    Pending,
}

/// The content of a new file.
#[derive(Debug)]
pub(crate) enum Data<'a> {
    Bytes(&'a [u8]),
    Image(&'a Image, &'a dyn Spool),
    /// A hole of this length.
    Zeros(u64),
}

impl Data<'_> {
    /// The length without holes.
    fn stored_bytes(&self) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes.len() as u64,
            Self::Image(image, _) => image.length,
            Self::Zeros(_) => 0,
        }
    }

    /// Calls `take` with each stored part and its position.
    pub(crate) fn read(&self, mut take: impl FnMut(u64, &[u8]) -> Result<()>) -> Result<()> {
        let mut at = 0;
        match self {
            Self::Bytes(bytes) => take(0, bytes),
            Self::Image(image, spool) => image.read(*spool, |part| {
                take(at, part)?;
                at += part.len() as u64;
                Ok(())
            }),
            Self::Zeros(_) => Ok(()),
        }
    }
}

/// One operation in a partition directory.
#[derive(Debug)]
pub(crate) enum Step<'a> {
    Remove(Cow<'a, str>),
    Rename(Cow<'a, str>, Cow<'a, str>),
    SyncDir,
    KeepTail(CutRange<'a>),
    RemoveSegment(CutRange<'a>),
    CutSegment { base: i64, size_before: u64, size_after: u64 },
    Trim { name: String, length: u64 },
    Write { name: String, data: Data<'a>, owner: Owner, mode: CommitMode },
}

/// The repair of one partition.
#[derive(Debug)]
pub(crate) struct Steps<'a> {
    plan: &'a PartitionPlan,
    /// The owner of new files.
    owner: Owner,
    pub(crate) list: Vec<Step<'a>>,
    /// Allocated bytes of the files that are replaced or deleted.
    freed: u64,
    /// Files that are gone or replaced by the time a later step runs.
    gone: HashSet<String>,
    /// Files created, less those deleted.
    added_files: i64,
}

impl<'a> Steps<'a> {
    /// Lists the steps, and fails if this process lacks a permission for one of them.
    pub(crate) fn new(plan: &'a PartitionPlan, change: &'a PartitionChange<'_>) -> Result<Self> {
        let log = plan.segments.first().map(|segment| plan.path.join(&segment.log));
        let owner = Owner::of_path(log.as_deref().unwrap_or(&plan.path))?;
        let mut steps = Self { plan, owner, list: Vec::new(), freed: 0, gone: HashSet::new(), added_files: 0 };
        steps.finish_swaps();
        // If all segments are removed, the epochs are written first: afterwards nothing would show that they are stale.
        let all_gone = change.segments.is_empty();
        if let (Some(text), true) = (&change.epochs, all_gone) {
            steps.put(EPOCHS_FILE.to_owned(), Data::Bytes(text.as_bytes()), CommitMode::Flushed)?;
        }
        steps.keep_and_remove(change);
        steps.write_snapshots(change)?;
        if let Some(base) = change.fresh {
            for suffix in ["log", "index", "timeindex"] {
                steps.put(segment_file(base, suffix), Data::Bytes(&[]), CommitMode::Immediate)?;
            }
        }
        for segment in &change.segments {
            if let Some(cut) = &segment.cut {
                check_writable(&plan.path.join(plan.current_name(&segment_file(segment.base, "log"))))?;
                let (size_before, size_after) = (cut.size_before, cut.size_after);
                steps.list.push(Step::CutSegment { base: segment.base, size_before, size_after });
            }
        }
        if let (Some(text), false) = (&change.epochs, all_gone) {
            steps.put(EPOCHS_FILE.to_owned(), Data::Bytes(text.as_bytes()), CommitMode::Pending)?;
        }
        for segment in &change.segments {
            steps.write_indexes(segment)?;
        }
        steps.check_permissions()?;
        Ok(steps)
    }

    fn check_permissions(&self) -> Result<()> {
        if !self.list.is_empty() {
            check_writable(&self.plan.path)?;
        }
        self.list.iter().try_for_each(|step| match step {
            Step::Write { owner, .. } => owner.check_reproducible(&self.plan.path),
            _ => Ok(()),
        })
    }

    /// The space that the steps need. Fails if there is cut data and no place for it.
    pub(crate) fn demands(&self, space: &Space, cut_data: &CutDataArchive) -> Result<Vec<Demand>> {
        let disk = space.disk(&self.plan.path)?;
        let files = u64::try_from(self.added_files).unwrap_or(0);
        let mut own = Demand { disk, written: 0, freed: self.freed, files, is_cut_data: false };
        let mut demands = Vec::new();
        for step in &self.list {
            match step {
                Step::Write { data, .. } => own.written += disk.round_up(data.stored_bytes()),
                Step::KeepTail(loss) => demands.extend(cut_data.demand(space, &self.plan.path, loss, false)?),
                Step::RemoveSegment(loss) => demands.extend(cut_data.demand(space, &self.plan.path, loss, true)?),
                _ => {}
            }
        }
        demands.push(own);
        Ok(demands)
    }

    fn remove(&mut self, name: impl Into<Cow<'a, str>>) {
        let name = name.into();
        let path = self.plan.path.join(&*name);
        if self.gone.insert(name.to_string()) && path.exists() {
            self.added_files -= 1;
            self.freed += freed_by_removing(&path);
        }
        self.list.push(Step::Remove(name));
    }

    /// Finishes interrupted segment swaps and removes orphaned indexes.
    fn finish_swaps(&mut self) {
        let plan = self.plan;
        for name in &plan.superseded {
            self.remove(name.as_str());
        }
        for name in &plan.orphans {
            self.remove(plan.current_name(name));
            self.gone.insert(name.clone());
        }
        // These indexes exist before their logs are renamed, so that a repeated run finds them.
        let zeros: Vec<i64> = plan.segments.iter().filter(|s| s.index == PlannedIndex::Zeros).map(|s| s.base).collect();
        for base in &zeros {
            let data = Data::Zeros(u64::try_from(plan.settings.segment_index_bytes / 8 * 8).unwrap_or(0));
            let name = segment_file(*base, "index.swap");
            self.list.push(Step::Write { name, data, owner: self.owner, mode: CommitMode::Immediate });
        }
        for (from, to) in plan.renames.iter().filter(|(_, to)| !plan.orphans.contains(to)) {
            self.gone.remove(to);
            self.list.push(Step::Rename(from.into(), to.into()));
        }
        for base in zeros {
            // There is no file yet to compare this index with.
            self.gone.insert(segment_file(base, "index"));
            self.list.push(Step::Rename(segment_file(base, "index.swap").into(), segment_file(base, "index").into()));
        }
        if !plan.superseded.is_empty() || !plan.renames.is_empty() {
            self.list.push(Step::SyncDir);
        }
    }

    /// Archives the cut data, then removes the segments after the damage. Once the damage is cut, nothing would show
    /// that they must be removed.
    fn keep_and_remove(&mut self, change: &'a PartitionChange<'_>) {
        for segment in &change.segments {
            if let Some(cut) = segment.cut.as_ref().filter(|cut| cut.data_end > cut.size_after) {
                let loss = CutRange { base: segment.base, bytes: cut.size_after..cut.data_end, why: &cut.why };
                self.list.push(Step::KeepTail(loss));
            }
        }
        for gone in &change.removed {
            self.list.push(Step::RemoveSegment(CutRange { base: gone.base, bytes: 0..gone.data_end, why: &gone.why }));
            self.gone.insert(segment_file(gone.base, "log"));
            for suffix in ["index", "timeindex", "txnindex"] {
                self.remove(segment_file(gone.base, suffix));
            }
        }
        if !change.removed.is_empty() {
            self.list.push(Step::SyncDir);
        }
    }

    fn write_snapshots(&mut self, change: &'a PartitionChange<'_>) -> Result<()> {
        for name in &change.delete_snapshots {
            if !change.write_snapshots.keys().any(|offset| segment_file(*offset, "snapshot") == *name) {
                self.remove(name.as_str());
            }
        }
        for (offset, image) in &change.write_snapshots {
            self.put(segment_file(*offset, "snapshot"), Data::Image(image, change.spool), CommitMode::Immediate)?;
        }
        Ok(())
    }

    fn write_indexes(&mut self, segment: &'a SegmentChange<'_>) -> Result<()> {
        let mode = match (segment.early, segment.verified) {
            (Some(_), _) => CommitMode::Pending,
            (None, true) => CommitMode::Immediate,
            // One repaired index can hide the fault that makes a later run replace the other.
            (None, false) if segment.offset_index.is_some() => CommitMode::Pending,
            (None, false) => CommitMode::Flushed,
        };
        let mut files = [
            ("timeindex", &segment.time_index),
            ("txnindex", &segment.transaction_index),
            ("index", &segment.offset_index),
        ];
        // The file that caused the scan is replaced last.
        if segment.early == Some(EarlyReason::BadTransactionIndex) {
            files.swap(1, 2);
        }
        for (suffix, content) in files {
            let data = match content {
                None => continue,
                Some(Content::Empty) => Data::Bytes(&[]),
                Some(Content::Image(image, spool)) => Data::Image(image, *spool),
            };
            self.put(segment_file(segment.base, suffix), data, mode)?;
        }
        Ok(())
    }

    /// Makes `name` hold `data`. An equal file stays, a preallocated index is trimmed, and any other file is replaced.
    fn put(&mut self, name: String, data: Data<'a>, mode: CommitMode) -> Result<()> {
        let path = self.plan.path.join(self.plan.current_name(&name));
        let old = if self.gone.contains(&name) { None } else { open_existing(&path)? };
        let length = data.stored_bytes();
        if let Some((file, metadata)) = &old {
            let may_stay = metadata.len() == length || (metadata.len() > length && mode == CommitMode::Immediate);
            if may_stay && starts_with(file, &path, &data)? {
                if metadata.len() > length {
                    check_writable(&path)?;
                    self.list.push(Step::Trim { name, length });
                }
                return Ok(());
            }
            self.freed += allocated(metadata);
        }
        self.added_files += i64::from(old.is_none());
        let owner = self.owner.or_of(old.as_ref().map(|(_, metadata)| metadata));
        self.list.push(Step::Write { name, data, owner, mode });
        Ok(())
    }
}

fn open_existing(path: &Path) -> Result<Option<(File, Metadata)>> {
    let file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        other => other.map_err(Error::io("open", path))?,
    };
    let metadata = file.metadata().map_err(Error::io("read the metadata of", path))?;
    Ok(Some((file, metadata)))
}

fn starts_with(file: &File, path: &Path, data: &Data<'_>) -> Result<bool> {
    let mut same = true;
    let mut buffer = Vec::new();
    data.read(|at, part| {
        if same {
            buffer.resize(part.len(), 0);
            file.read_exact_at(&mut buffer, at).map_err(Error::io("read", path))?;
            same = buffer == part;
        }
        Ok(())
    })?;
    Ok(same)
}
