//! The state that all partitions of a log dir share during its recovery.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::control::Control;
use crate::cut_data::CutDataArchive;
use crate::discover::LogDir;
use crate::error::Error;
use crate::journal::{Journal, JournalContents};
use crate::open::OpenDir;
use crate::report::PartitionState;
use crate::space::{Disk, Space};

/// A log dir that is being recovered.
#[derive(Debug)]
pub(crate) struct DirRun {
    pub(crate) open: OpenDir,
    pub(crate) journal: Journal,
    pub(crate) resumable: JournalContents,
    pub(crate) cut_data: CutDataArchive,
    pub(crate) space: Arc<Space>,
    pub(crate) disk: Disk,
    /// A write failed for lack of space although the accounts allowed it.
    pub(crate) disk_was_full: AtomicBool,
    /// One message for each disk that is too small for this log dir's repairs.
    pub(crate) shortages: Mutex<BTreeSet<String>>,
    pub(crate) control: Control,
    pub(crate) counters: Counters,
}

impl DirRun {
    pub(crate) fn dir(&self) -> &LogDir {
        &self.open.dir
    }

    /// Whether `disk` can hold its deferred repairs. If not, the shortage is recorded.
    pub(crate) fn has_space(&self, disk: Disk) -> bool {
        self.space.shortage(disk).map(|error| self.shortages.lock().insert(error.to_string())).is_none()
    }

    pub(crate) fn shortage_messages(&self) -> Vec<String> {
        self.shortages.lock().iter().cloned().collect()
    }

    pub(crate) fn record_failure(&self, error: &Error) {
        self.disk_was_full.fetch_or(error.is_disk_full(), Ordering::Relaxed);
    }
}

/// The progress counters of one log dir.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) bytes_total: AtomicU64,
    pub(crate) bytes_remembered: AtomicU64,
    pub(crate) segments: AtomicU64,
    pub(crate) segments_total: AtomicU64,
    pub(crate) segments_remembered: AtomicU64,
    pub(crate) partitions: AtomicU64,
    pub(crate) partitions_total: AtomicU64,
    pub(crate) failed: AtomicU64,
    pub(crate) phase: AtomicUsize,
}

impl Counters {
    /// Counts a finished partition.
    pub(crate) fn finished(&self, state: PartitionState) {
        self.partitions.fetch_add(1, Ordering::Relaxed);
        if matches!(state, PartitionState::Failed | PartitionState::Refused) {
            self.failed.fetch_add(1, Ordering::Relaxed);
        }
    }
}
