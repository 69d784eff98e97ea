//! Removes the segments of a plan, without needing free space.
//!
//! After every step the broker loads an unbroken log with the same end. Segments go oldest first, and each `.log` goes
//! before its transaction index. An empty segment at the log end exists before the last one goes. No checkpoint changes,
//! because the log start follows the first segment.

use super::archive::{Archive, last_run_ms};
use super::broker::Broker;
use super::copies::Origin;
use super::listing::Listing;
use super::partition::{Kept, Partition};
use super::selection::{ExpiredSegment, Removal, Request};
use crate::error::{Error, Result};
use crate::file_names::segment_file;
use crate::files::{remove, sync_dir};
use crate::owner::{Owner, check_writable};
use crate::repair::write;
use crate::steps::{CommitMode, Data};

const INDEXES: [&str; 2] = ["index", "timeindex"];

/// The part of a planned removal that is still to do, and that the broker's retention would do now.
#[derive(Debug)]
pub struct Revalidated<'a> {
    partition: Partition<'a>,
    /// Its segments are the partition's first.
    remaining: Removal,
    needs_recovery: Vec<bool>,
}

impl Broker {
    /// Evaluates a planned removal again. Returns `None` if it has been done. The broker must be locked.
    ///
    /// # Errors
    /// Why it must be skipped.
    pub fn revalidate(
        &self,
        planned: &Removal,
        request: Request<'_>,
    ) -> std::result::Result<Option<Revalidated<'_>>, Kept> {
        let changed = || Kept::new("changed", "the partition or its retention has changed since the plan; plan again");
        let Some((dir, directory)) = self.find_directory(&planned.log_dir, &planned.directory) else {
            return if planned.first_kept.is_none() { Ok(None) } else { Err(changed()) };
        };
        let partition = Partition::read(self, dir, directory)?;
        let first = partition.files.segments.first().map_or(i64::MAX, |segment| segment.base);
        // The files of a `-delete` directory disappear in any order.
        if planned.first_kept.is_some() && partition.topic_id()? != planned.topic_id {
            return Err(changed());
        } else if planned.first_kept.is_some_and(|kept| kept <= first) {
            return Ok(None);
        }
        let segments: Vec<ExpiredSegment> =
            planned.segments.iter().filter(|segment| segment.base >= first).copied().collect();
        let found = partition.evaluate(request);
        let is_covered = found.removal.is_some_and(|now| {
            let first_kept = now.segments.get(segments.len()).map(|next| next.base).or(now.first_kept);
            let extent = |segment: &ExpiredSegment| (segment.base, segment.bytes);
            first_kept == planned.first_kept
                && now.segments.iter().take(segments.len()).map(extent).eq(segments.iter().map(extent))
        });
        if !is_covered {
            return Err(found.kept.unwrap_or_else(changed));
        }
        let remaining = Removal { segments, ..planned.clone() };
        Ok(Some(Revalidated { partition, remaining, needs_recovery: found.needs_recovery }))
    }
}

impl Removal {
    /// How many of the segments, from the oldest, the partition lacks. `None` if it is unreadable, or if the broker has
    /// run after `since_ms` and may have deleted some itself.
    pub fn count_absent(&self, since_ms: i64) -> Option<usize> {
        if last_run_ms(&self.log_dir).ok()? > Some(since_ms) {
            return None;
        }
        let files = Listing::read(&self.log_dir.join(&self.directory)).ok()?;
        let first = files.segments.first().map_or(i64::MAX, |segment| segment.base);
        Some(self.segments.partition_point(|segment| segment.base < first))
    }
}

impl Revalidated<'_> {
    /// What [`Self::execute`] removes.
    pub fn remaining(&self) -> &Removal {
        &self.remaining
    }

    /// Removes the segments, after copying each to `archive` if there is one. `removed` counts them, also after an error.
    ///
    /// # Errors
    /// If a file cannot be written or deleted, or a broker has started. The partition is then intact, but longer.
    pub fn execute(&self, archive: Option<&Archive>, removed: &mut usize) -> Result<()> {
        let (partition, path) = (&self.partition, &self.partition.path);
        check_writable(path)?;
        for (at, planned) in self.remaining.segments.iter().enumerate() {
            let segment = &partition.files.segments[at];
            if let Some(archive) = archive {
                let origin = Origin::of(partition.broker, &self.remaining, planned);
                archive.save(partition, at, origin, self.needs_recovery[at])?;
            }
            partition.broker.complete_locks()?;
            let log_end = self.remaining.first_kept.filter(|_| at + 1 == partition.files.segments.len());
            let create = |name: String, owner| write(path, &name, &Data::Bytes(&[]), owner, CommitMode::Flushed);
            let owner = Owner::of_path(&partition.log_path(at))?;
            if let Some(log_end) = log_end {
                owner.check_reproducible(path)?;
                // Without an index the broker still recovers this segment, although it is no longer the last.
                INDEXES.iter().try_for_each(|suffix| remove(&path.join(segment_file(segment.base, suffix))))?;
                create(segment_file(log_end, "log"), owner)?;
                sync_dir(path)?;
            }
            remove(&partition.log_path(at))?;
            *removed += 1;
            // A power failure must not bring back this segment without the next.
            sync_dir(path)?;
            let is_kept = |name: &String| log_end.is_some_and(|end| *name >= segment_file(end, ""));
            segment.companions.iter().filter(|name| !is_kept(name)).try_for_each(|name| remove(&path.join(name)))?;
            if let Some(log_end) = log_end {
                INDEXES.iter().try_for_each(|suffix| create(segment_file(log_end, suffix), owner))?;
            }
        }
        if self.remaining.first_kept.is_none() {
            std::fs::remove_dir_all(path).map_err(Error::io("delete", path))?;
            return sync_dir(&partition.dir.path);
        }
        sync_dir(path)
    }
}
