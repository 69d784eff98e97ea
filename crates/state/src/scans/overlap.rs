//! Finds the scans whose decisions did not fit beside older ones.
//!
//! The queue holds one decision for each resource, so that no two executors work on it. It refuses a newer one while the
//! older is there. Executors record when that can have happened, and the newer scan is repeated.

use serde::{Deserialize, Serialize};
use trimtab_bus::Expect;
use trimtab_runtime::worker::Failure;
use uuid::Uuid;

use super::recent::TargetScans;
use super::record::ScanRecord;
use super::{BUCKET, Budget};

/// A decision with the fencing token `older` left the queue after the scan with `newer` had started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Overlap {
    older: u64,
    newer: u64,
}

/// The overlap that was last resolved. Executors and scanners may not write the same keys.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
struct Resolved {
    revision: u64,
}

/// An unresolved overlap. It stays equal while the executors are idle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenOverlap {
    revision: u64,
    resolved: Expect,
    budgets: Vec<Budget>,
    /// The newer scans, with their numbers of decisions.
    scans: Vec<(Uuid, u64)>,
}

impl TargetScans<'_> {
    fn overlap_keys(&self) -> [String; 2] {
        ["budget", "progress"].map(|prefix| format!("{prefix}/overlap/{}", self.target))
    }

    /// The unresolved overlap, the revision of its document, and the condition for resolving it.
    async fn read_overlap(&self) -> Result<Option<(Overlap, u64, Expect)>, Failure> {
        let [key, resolved] = self.overlap_keys();
        let Some((overlap, revision)) = self.scans.get(&key).await? else { return Ok(None) };
        Ok(match self.scans.get::<Resolved>(&resolved).await? {
            Some((resolved, _)) if resolved.revision == revision => None,
            resolved => Some((overlap, revision, resolved.map_or(Expect::Absent, |(_, at)| Expect::Revision(at)))),
        })
    }

    pub async fn record_overlap(&self, older: u64, newer: u64) -> Result<(), Failure> {
        let open = self.read_overlap().await?.map_or(Overlap { older, newer }, |(open, ..)| open);
        let both = Overlap { older: older.min(open.older), newer: newer.max(open.newer) };
        self.scans.put(&self.overlap_keys()[0], &both).await
    }

    /// `None` also while the newer scan runs.
    pub async fn open_overlap(&self) -> Result<Option<OpenOverlap>, Failure> {
        let Some((Overlap { older, newer }, revision, resolved)) = self.read_overlap().await? else { return Ok(None) };
        if self.scans.leader(self.target).await?.is_some_and(|leader| !leader.ended && leader.scan.fence <= newer) {
            return Ok(None);
        }
        let mut open = OpenOverlap { revision, resolved, budgets: Vec::new(), scans: Vec::new() };
        for scan in self.recent().await?.scans {
            if scan.runnable > 0 && (older..=newer).contains(&scan.fence) {
                open.budgets.push(self.scans.budget(scan.id).await?);
                open.scans.extend((scan.fence > older && !scan.is_outdated).then_some((scan.id, scan.runnable)));
            }
        }
        Ok(Some(open))
    }

    /// Returns the scans that the caller must repeat.
    pub async fn resolve_overlap(&self, open: &OpenOverlap) -> Result<Vec<Uuid>, Failure> {
        let mut repeated = Vec::new();
        for (scan, runnable) in &open.scans {
            let (gate, record) = (self.scans.gate(*scan).await?, ScanRecord::read(self.scans, *scan).await?);
            // A repetition would undo a user's stop.
            if gate
                .zip(record)
                .is_some_and(|(gate, record)| gate.closed().is_none() || record.review_of(&gate).is_some())
                && self.scans.results(*scan).await?.decisions < *runnable
            {
                repeated.push(*scan);
            }
        }
        let (store, resolved) = (self.scans.store.as_ref(), Resolved { revision: open.revision });
        let is_first =
            crate::documents::put_if(store, BUCKET, &self.overlap_keys()[1], &resolved, open.resolved).await?;
        Ok(if is_first { repeated } else { Vec::new() })
    }
}
