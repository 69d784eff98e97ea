//! Accounts for disk space, so that recovery never takes the space that a broker needs to start.
//!
//! A partition is repaired immediately while its disk stays well above what a broker needs. Otherwise the repair is
//! deferred until the demand of all partitions is known, and then either all deferred repairs run or none. A dry run
//! keeps the same accounts, so it reaches the same result.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use crate::error::{Error, Result};
use crate::files::freed_by_removing;

/// A starting broker writes a few checkpoints, and up to four small files for each partition.
const BROKER_BYTES: u64 = 1 << 20;
const BROKER_BYTES_PER_PARTITION: u64 = 16 << 10;
/// With less than this beyond the broker's needs, a disk counts as nearly full.
const MARGIN: u64 = 64 << 20;
/// The same for inodes: what a broker needs, and the margin.
const BROKER_FILES: u64 = 16;
const BROKER_FILES_PER_PARTITION: u64 = 4;
const MARGIN_FILES: u64 = 1024;

/// A file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Disk {
    device: u64,
    block: u64,
}

impl Disk {
    /// The space that a file of `bytes` takes.
    pub(crate) fn round_up(self, bytes: u64) -> u64 {
        bytes.next_multiple_of(self.block)
    }
}

/// The space that one repair needs on one disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Demand {
    pub(crate) disk: Disk,
    pub(crate) written: u64,
    /// Freed by the same repair, possibly after the writes.
    pub(crate) freed: u64,
    /// The inodes that it adds.
    pub(crate) files: u64,
    /// The writes are cut data, which a broker would not keep.
    pub(crate) is_cut_data: bool,
}

impl Demand {
    fn growth(&self) -> u64 {
        self.written.saturating_sub(self.freed)
    }
}

#[derive(Debug, Default)]
struct Account {
    path: PathBuf,
    block: u64,
    /// Free at the start, plus the leftovers that are removed first.
    free: u64,
    /// Taken by repairs that were not deferred.
    taken: u64,
    /// Taken by intermediate results, which can move elsewhere.
    scratch: u64,
    deferred: u64,
    /// The most that one deferred repair needs only while it runs.
    transient: u64,
    free_files: u64,
    /// Inodes for all repairs, deferred or not.
    files: u64,
    /// The part of `taken` and `deferred` that is cut data.
    cut_data: u64,
}

/// The accounts of all disks of a run.
#[derive(Debug)]
pub(crate) struct Space {
    accounts: Mutex<HashMap<u64, Account>>,
    broker_bytes: u64,
    broker_files: u64,
}

impl Space {
    pub(crate) fn new(partitions: usize) -> Self {
        Self {
            accounts: Mutex::default(),
            broker_bytes: BROKER_BYTES + BROKER_BYTES_PER_PARTITION * partitions as u64,
            broker_files: BROKER_FILES + BROKER_FILES_PER_PARTITION * partitions as u64,
        }
    }

    fn with_account<T>(&self, disk: Disk, update: impl FnOnce(&mut Account) -> T) -> T {
        update(self.accounts.lock().entry(disk.device).or_default())
    }

    /// The disk that holds `path`. The first call for a disk reads its free space.
    pub(crate) fn disk(&self, path: &Path) -> Result<Disk> {
        let device = std::fs::metadata(path).map_err(Error::io("read the metadata of", path))?.dev();
        let block = match self.accounts.lock().entry(device) {
            Entry::Occupied(account) => account.get().block,
            Entry::Vacant(slot) => {
                let stat =
                    rustix::fs::statvfs(path).map_err(|e| Error::io("read the free space of", path)(e.into()))?;
                let block = stat.f_frsize.max(1);
                // Blocks reserved for root are of no use to the broker. Some file systems report no size at all.
                let free = if stat.f_blocks == 0 { u64::MAX } else { stat.f_bavail.saturating_mul(block) };
                let free_files = if stat.f_files == 0 { u64::MAX } else { stat.f_favail };
                slot.insert(Account { path: path.to_path_buf(), block, free, free_files, ..Account::default() }).block
            }
        };
        Ok(Disk { device, block })
    }

    /// Counts a file that is deleted before anything is written, if it exists.
    pub(crate) fn add_free(&self, disk: Disk, file: &Path) {
        let (bytes, files) = (freed_by_removing(file), u64::from(file.exists()));
        self.with_account(disk, |account| {
            account.free = account.free.saturating_add(bytes);
            account.free_files = account.free_files.saturating_add(files);
        });
    }

    fn has_margin(&self, account: &Account, bytes: u64) -> bool {
        account.taken + account.scratch + account.deferred + bytes + self.broker_bytes + MARGIN <= account.free
            && account.files + self.broker_files + MARGIN_FILES <= account.free_files
    }

    /// Takes space for intermediate results, unless the disk would be nearly full.
    pub(crate) fn take_scratch(&self, disk: Disk, bytes: u64) -> bool {
        self.with_account(disk, |account| {
            let granted = self.has_margin(account, bytes);
            account.scratch += if granted { bytes } else { 0 };
            granted
        })
    }

    pub(crate) fn release_scratch(&self, disk: Disk, bytes: u64) {
        self.with_account(disk, |account| account.scratch = account.scratch.saturating_sub(bytes));
    }

    /// Takes the space for a repair, or defers the repair and returns false.
    pub(crate) fn take_or_defer(&self, demands: &[Demand]) -> bool {
        let mut accounts = self.accounts.lock();
        let has_margin = |demand: &Demand| {
            let written = demands.iter().filter(|other| other.disk == demand.disk).map(|other| other.written).sum();
            accounts.get(&demand.disk.device).is_some_and(|account| self.has_margin(account, written))
        };
        let granted = demands.iter().all(has_margin);
        for demand in demands {
            let account = accounts.entry(demand.disk.device).or_default();
            if granted {
                account.taken += demand.growth();
            } else {
                account.deferred += demand.growth();
                account.transient = account.transient.max(demand.written - demand.growth());
            }
            account.files += demand.files;
            account.cut_data += if demand.is_cut_data { demand.written } else { 0 };
        }
        granted
    }

    fn needed(&self, account: &Account) -> u64 {
        account.taken + account.deferred + account.transient + self.broker_bytes
    }

    /// The space that will be left on `disk`, if that is less than the margin.
    pub(crate) fn little_left(&self, disk: Disk) -> Option<u64> {
        self.with_account(disk, |account| {
            Some(account.free.saturating_sub(account.taken + account.deferred)).filter(|left| *left < MARGIN)
        })
    }

    /// An estimate of what the repairs on `disk` need, as far as they are known.
    pub(crate) fn estimate(&self, disk: Disk) -> u64 {
        self.with_account(disk, |account| self.needed(account))
    }

    /// The error for a disk that cannot hold its deferred repairs.
    pub(crate) fn shortage(&self, disk: Disk) -> Option<Error> {
        self.with_account(disk, |account| {
            let amounts: [(_, _, _, fn(_) -> _); 2] = [
                (self.needed(account), self.broker_bytes, account.free, format_size),
                (account.files + self.broker_files, self.broker_files, account.free_files, |n| format!("{n} inodes")),
            ];
            let (needed, broker, free, text) = amounts.into_iter().find(|(needed, _, free, _)| needed > free)?;
            let [needed, broker, missing, free] = [needed, broker, needed - free, free].map(text);
            let mut why = format!(
                "recovery needs {needed}, including {broker} for the broker to start, and has {free} after removing \
                 leftovers; free {missing} more"
            );
            if account.cut_data > 0 {
                let saved = format_size(account.cut_data);
                why += &format!(". With --cut-dir on another disk, or with --discard, it needs {saved} less");
            }
            Some(Error::NoSpace { path: account.path.clone(), why })
        })
    }
}

/// Formats a size with a binary unit.
pub(crate) fn format_size(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    match units.into_iter().find(|(shift, _)| bytes >> shift > 0) {
        Some((shift, unit)) => format!("{:.2} {unit}", bytes as f64 / (1_u64 << shift) as f64),
        None => format!("{bytes} B"),
    }
}
