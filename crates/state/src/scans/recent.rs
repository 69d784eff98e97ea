//! The recent scans of a target, in one document: which wait for an operator, which are approved, and which a later
//! scan has replaced.

use serde::{Deserialize, Serialize};
use trimtab_events::{ScanRef, ScanReport};
use trimtab_runtime::worker::Failure;
use uuid::Uuid;

use super::Scans;
use super::record::{ActionCounts, ScanKind, ScanRecord, StopCause, scope_key};

/// The most stopped scans of parts of a target that wait at one time.
const MAX_WAITING: usize = 50;
/// Keeps the document within its size limit if nothing prunes it.
const MAX_ENTRIES: usize = 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ScanState {
    /// It needs no confirmation.
    Passed,
    /// It is stopped.
    Waiting,
    /// It is stopped, and a later scan of its resources is stopped or incomplete. It can still be confirmed.
    Replaced,
    /// It was stopped, but its actions have run or are no longer due, or its approval has expired.
    Obsolete,
    Approved {
        at_ms: i64,
        /// The number of its announcement. Each confirmation gets a rescan.
        number: u64,
        rescan: Rescan,
    },
}

/// The scan that proposes approved actions again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Rescan {
    Needed,
    Requested { at_ms: i64 },
    Finished,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecentScan {
    pub id: Uuid,
    pub kind: ScanKind,
    pub state: ScanState,
    /// The decisions that executors may run, with marks.
    pub runnable: u64,
    /// The fencing token at its start.
    pub(crate) fence: u64,
    pub(crate) ended_ms: i64,
    /// By then, its request has found the gate and is acknowledged.
    pub(super) keep_until_ms: i64,
    /// A hash.
    pub(crate) scope: String,
    /// Some metadata could not be read.
    pub is_incomplete: bool,
    /// It was stopped for signs of wrong metadata.
    is_doubtful: bool,
    /// A later scan has read its resources.
    pub(crate) is_outdated: bool,
    /// An estimate for all its documents.
    pub(super) stored_bytes: u64,
    /// It is old, but some of its decisions may still be queued, or `status` reports it.
    pub(super) is_unfinished: bool,
}

impl RecentScan {
    pub fn new(record: &ScanRecord, report: &ScanReport, kind: ScanKind, fence: u64, counts: &ActionCounts) -> Self {
        let is_stopped = record.needs_confirmation();
        let runnable =
            if record.review.is_some() { record.approvals.values().sum() } else { report.proposed.acts + counts.marks };
        let names = record.scope.topics.len() as u64 + if is_stopped { counts.listed } else { 0 };
        RecentScan {
            id: record.scan.id,
            kind,
            state: if is_stopped { ScanState::Waiting } else { ScanState::Passed },
            runnable,
            fence,
            ended_ms: report.ended_ms,
            keep_until_ms: report.ended_ms + 3000 + ((report.ended_ms - report.started_ms) / 8).clamp(0, 30_000),
            scope: scope_key(&record.target, &record.scope),
            is_incomplete: !report.complete,
            is_doubtful: record.review.iter().any(|review| review.cause != StopCause::Volume),
            is_outdated: false,
            stored_bytes: 1200 + 700 * runnable.min(trimtab_events::SHARDS.into()) + 20 * runnable + 40 * names,
            is_unfinished: false,
        }
    }

    /// Whether its documents are kept whatever their age.
    pub(super) fn is_pinned(&self) -> bool {
        matches!(self.state, ScanState::Waiting | ScanState::Approved { .. })
            || (self.kind == ScanKind::Full && !self.is_outdated)
    }

    /// Applies what a later scan of the same resources has found.
    fn supersede(&mut self, later: &RecentScan, record: &ScanRecord) {
        let is_trusted = !later.is_incomplete && !later.is_doubtful;
        self.is_outdated = true;
        self.state = match (self.state, record.approvals.get(&self.id)) {
            (ScanState::Waiting | ScanState::Replaced, _)
                if later.state == ScanState::Waiting || later.is_incomplete =>
            {
                ScanState::Replaced
            }
            (ScanState::Waiting | ScanState::Replaced, _) => ScanState::Obsolete,
            (ScanState::Approved { .. }, Some(0)) if is_trusted => ScanState::Obsolete,
            (ScanState::Approved { at_ms, number, .. }, Some(_)) => {
                ScanState::Approved { at_ms, number, rescan: Rescan::Finished }
            }
            (state, _) => state,
        };
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RecentScans {
    /// Oldest first.
    pub scans: Vec<RecentScan>,
    /// The stopped scans since the last full scan that exceeded `MAX_WAITING`.
    pub(crate) more_waiting: u64,
    /// The interval of the timer, if the last scanner had one.
    pub(crate) interval_ms: Option<i64>,
    /// The latest scan and the cause, if it could not list its shards.
    pub(crate) failure: Option<(Uuid, String)>,
}

impl RecentScans {
    pub fn get(&self, scan: Uuid) -> Option<&RecentScan> {
        self.scans.iter().find(|one| one.id == scan)
    }

    pub fn last_full(&self) -> Option<&RecentScan> {
        self.scans.iter().rfind(|one| one.kind == ScanKind::Full)
    }

    pub fn waiting(&self) -> impl DoubleEndedIterator<Item = &RecentScan> {
        self.scans.iter().filter(|one| one.state == ScanState::Waiting)
    }

    pub fn approved(&self) -> impl DoubleEndedIterator<Item = Uuid> {
        self.scans.iter().filter(|one| matches!(one.state, ScanState::Approved { .. })).map(|one| one.id)
    }

    pub(super) fn change_state(&mut self, scan: &RecentScan, to: ScanState) -> bool {
        let found = self.scans.iter_mut().find(|one| (one.id, one.state) == (scan.id, scan.state));
        found.map(|one| one.state = to).is_some()
    }

    fn add(&mut self, new: &RecentScan, record: &ScanRecord) {
        if self.get(new.id).is_some() {
            return;
        }
        let is_reread = |old: &&mut RecentScan| {
            new.kind != ScanKind::Followed && old.fence < new.fence && (record.scope.is_all() || old.scope == new.scope)
        };
        self.scans.iter_mut().filter(is_reread).for_each(|old| old.supersede(new, record));
        let mut new = new.clone();
        if new.kind == ScanKind::Full {
            self.more_waiting = 0;
        } else if new.state == ScanState::Waiting && self.waiting().count() >= MAX_WAITING {
            new.state = ScanState::Replaced;
            self.more_waiting += 1;
        }
        self.scans.push(new);
        if self.scans.len() > MAX_ENTRIES {
            self.scans.remove(self.scans.iter().position(|one| !one.is_pinned()).unwrap_or(0));
        }
    }
}

/// The scan documents of one target.
#[derive(Clone, Copy)]
pub struct TargetScans<'a> {
    pub scans: &'a Scans,
    pub target: &'a str,
}

impl TargetScans<'_> {
    fn recent_key(&self) -> String {
        format!("last/recent/{}", self.target)
    }

    pub async fn recent(&self) -> Result<RecentScans, Failure> {
        Ok(self.scans.get_shared(self.recent_key()).await?.unwrap_or_default())
    }

    pub(super) async fn update_recent<R>(&self, update: impl FnMut(&mut RecentScans) -> R) -> Result<R, Failure> {
        self.scans.update_if_changed(&self.recent_key(), update).await
    }

    /// The latest scan that waits because of a wrong clock, missing topics or ledger ids, and why.
    pub async fn doubtful_scan(&self) -> Result<Option<(ScanRef, String)>, Failure> {
        let Some(scan) = self.recent().await?.waiting().rfind(|scan| scan.is_doubtful).map(|scan| scan.id) else {
            return Ok(None);
        };
        Ok(self.scans.gate(scan).await?.and_then(|gate| Some((gate.scan, gate.closed()?.to_owned()))))
    }

    /// Keeps the reason why a scan could not start, until a scan finishes.
    pub async fn record_failure(&self, scan: Uuid, why: &str) -> Result<(), Failure> {
        let why = &why[..why.floor_char_boundary(1000)];
        self.update_recent(|recent| recent.failure = Some((scan, why.to_owned()))).await
    }

    /// Adds a finished scan. Idempotent.
    pub async fn add(&self, scan: &RecentScan, record: &ScanRecord, interval_ms: Option<i64>) -> Result<(), Failure> {
        self.update_recent(|recent| {
            (recent.interval_ms, recent.failure) = (interval_ms, None);
            recent.add(scan, record);
        })
        .await
    }
}
