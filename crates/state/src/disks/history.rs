//! Derives the space that a bookie has reclaimed from its consecutive measured reports.

use serde::{Deserialize, Serialize};
use trimtab_events::{DiskCause, DiskReport, key_of};

use super::supersedes;

/// The resolution of the history.
pub const HOUR_MS: i64 = 3_600_000;
/// How long the history is kept.
pub const HISTORY_MS: i64 = 7 * 24 * HOUR_MS;

/// The decreases between consecutive reports. Both are lower bounds of the reclaimed space: deletions add dead bytes
/// between two reports, and writes add to the total.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reclaimed {
    /// The time of the last report that showed a decrease.
    pub at_ms: i64,
    /// The decrease of the dead bytes.
    pub dead_bytes: u64,
    /// The decrease of the size of the ledger directories.
    pub total_bytes: u64,
}

impl Reclaimed {
    /// Adds the decreases of `other`, and keeps the later time.
    pub fn add(&mut self, other: Reclaimed) {
        self.at_ms = self.at_ms.max(other.at_ms);
        self.dead_bytes = self.dead_bytes.saturating_add(other.dead_bytes);
        self.total_bytes = self.total_bytes.saturating_add(other.total_bytes);
    }
}

/// What a bookie has reclaimed during the last [`HISTORY_MS`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The time of the first report that was compared with a later one. `None` until there are two.
    pub since_ms: Option<i64>,
    /// One item for each hour with a decrease, oldest first.
    pub hours: Vec<Reclaimed>,
    last: Sample,
}

/// The figures of a complete measured report that the next one is compared with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Sample {
    at_ms: i64,
    /// A hash of the directories' paths. Reports on different directories are not comparable.
    directories: String,
    total_bytes: u64,
    dead_bytes: u64,
    unknown_bytes: u64,
}

impl Sample {
    fn of(report: &DiskReport) -> Option<Sample> {
        let mut paths: Vec<&str> = report.directories.iter().map(|directory| directory.path.as_str()).collect();
        paths.sort_unstable();
        let dead = report.causes.iter().filter(|part| part.cause.is_dead());
        Some(Sample {
            at_ms: report.measured_ms,
            directories: key_of("", &paths.join("\0")),
            total_bytes: report.total_bytes.filter(|_| report.complete)?,
            dead_bytes: dead.fold(0, |sum, part| sum.saturating_add(part.bytes)),
            unknown_bytes: report.bytes_of(DiskCause::Unknown),
        })
    }

    fn decrease_to(&self, next: &Sample) -> Reclaimed {
        // Dead bytes that can no longer be classified are still on the disk.
        let unclassified = next.unknown_bytes.saturating_sub(self.unknown_bytes);
        Reclaimed {
            at_ms: next.at_ms,
            dead_bytes: self.dead_bytes.saturating_sub(next.dead_bytes).saturating_sub(unclassified),
            total_bytes: self.total_bytes.saturating_sub(next.total_bytes),
        }
    }
}

impl History {
    /// The time of the latest report in the history.
    pub fn until_ms(&self) -> i64 {
        self.last.at_ms
    }

    /// The history with this measured report, or `None` if the report is incomplete or not the latest.
    pub(super) fn extend(stored: Option<History>, report: &DiskReport, now_ms: i64) -> Option<History> {
        let next = Sample::of(report)?;
        let Some(History { mut since_ms, mut hours, last }) = stored else {
            return Some(History { since_ms: None, hours: Vec::new(), last: next });
        };
        if last.at_ms == next.at_ms || supersedes(last.at_ms, report, now_ms) {
            return None;
        }
        hours.retain(|hour| (next.at_ms.saturating_sub(HISTORY_MS)..=next.at_ms).contains(&hour.at_ms));
        since_ms = since_ms.filter(|since| *since < next.at_ms);
        if last.directories == next.directories && last.at_ms < next.at_ms {
            since_ms.get_or_insert(last.at_ms);
            let decrease = last.decrease_to(&next);
            match hours.last_mut() {
                _ if decrease.dead_bytes == 0 && decrease.total_bytes == 0 => {}
                Some(hour) if hour.at_ms / HOUR_MS == next.at_ms / HOUR_MS => hour.add(decrease),
                _ => hours.push(decrease),
            }
        }
        Some(History { since_ms, hours, last: next })
    }
}
