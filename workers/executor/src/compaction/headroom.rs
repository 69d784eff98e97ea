//! Checks that a bookie's file systems have room for a compaction.

use std::collections::BTreeMap;

use trimtab_events::{BookieStatus, LedgerDirectory, Reason};
use trimtab_runtime::values::show_bytes;

use crate::conclusion::reason;

/// The free space that each ledger directory needs, in entry logs. The measured peak is 0.87.
const MARGIN_IN_LOGS: u64 = 2;

/// A file system with ledger directories, which compact concurrently.
#[derive(Debug, Clone)]
pub(super) struct FileSystem {
    name: String,
    directories: u64,
    free: u64,
    capacity: u64,
}

impl FileSystem {
    /// The file systems of the directories. Fails with a directory whose space is unknown.
    pub(super) fn of_directories(directories: &[LedgerDirectory]) -> Result<Vec<FileSystem>, &LedgerDirectory> {
        let mut by_device: BTreeMap<u64, FileSystem> = BTreeMap::new();
        for directory in directories {
            let (free, capacity) = space_of(directory).ok_or(directory)?;
            let name = format!("the file system of {}", directory.path);
            let system =
                by_device.entry(directory.device).or_insert(FileSystem { name, directories: 0, free, capacity });
            system.directories += 1;
            system.free = system.free.min(free);
        }
        Ok(by_device.into_values().collect())
    }

    /// The total that a bookie reports for all its directories.
    pub(super) fn of_status(status: &BookieStatus, directories: usize) -> Option<FileSystem> {
        let (free, capacity) = plausible(status.free_bytes, status.capacity_bytes)?;
        Some(FileSystem {
            name: "the bookie's ledger storage".to_owned(),
            directories: directories as u64,
            free,
            capacity,
        })
    }

    /// Whether `df` shows 100 %. On a large disk that still leaves room for whole entry logs, which does not count.
    pub(super) fn is_full(&self, log_size: u64) -> bool {
        self.free < (self.capacity / 100).min(log_size)
    }

    /// Refuses if the margin is not free, or if using it would fill the disk beyond `usage_limit`.
    pub(super) fn check(&self, log_size: u64, usage_limit: Option<f64>) -> Option<Reason> {
        let margin = log_size.saturating_mul(MARGIN_IN_LOGS).saturating_mul(self.directories);
        let reserve = usage_limit.map_or(0, |limit| (self.capacity as f64 * (1.0 - limit)).ceil() as u64);
        let needed = margin.saturating_add(reserve);
        if self.free >= needed {
            return None;
        }
        let to_stay_writable = usage_limit.map_or_else(String::new, |limit| {
            format!(", and {} to stay below {:.0} % full", size(reserve), limit * 100.0)
        });
        let message = format!(
            "{} has {} free, but compaction needs {} ({MARGIN_IN_LOGS} entry logs per ledger \
             directory){to_stay_writable}; add at least {}",
            self.name,
            size(self.free),
            size(margin),
            size(needed - self.free)
        );
        Some(reason("headroom", message))
    }
}

/// The share of the directory's file system that is in use, as BookKeeper computes it.
pub(super) fn usage_of(directory: &LedgerDirectory) -> Option<f64> {
    space_of(directory).map(|(free, capacity)| 1.0 - free as f64 / capacity as f64)
}

fn space_of(directory: &LedgerDirectory) -> Option<(u64, u64)> {
    plausible(directory.free_bytes, directory.capacity_bytes)
}

fn plausible(free: Option<u64>, capacity: Option<u64>) -> Option<(u64, u64)> {
    free.zip(capacity).filter(|(free, capacity)| *capacity > 0 && free <= capacity)
}

fn size(bytes: u64) -> String {
    show_bytes(i64::try_from(bytes).unwrap_or(i64::MAX))
}
