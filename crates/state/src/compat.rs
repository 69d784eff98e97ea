//! Released items that trimtab has renamed or no longer uses. Each module re-exports its own at the released path.

use trimtab_events::{Protection, ScanRef, ScanReport, SubscriberCandidate};
use trimtab_runtime::worker::Failure;
use uuid::Uuid;

use crate::activity::{Activity, ClearedMark, HistorySize, ScanHistory, ShardHistory};
use crate::caps::Caps;
use crate::protections::ProtectionService;
use crate::quota::{Quota, QuotaWorker};
use crate::scans::{
    Baseline, MergeResult, Progress, Revisit, Scans, ShardResult, check_caps, check_clock_skew, check_shrink,
};

/// The former name of [`ClearedMark`].
#[deprecated(note = "renamed to `ClearedMark`")]
pub type Cleared = ClearedMark;

/// The former name of [`HistorySize`].
#[deprecated(note = "renamed to `HistorySize`")]
pub type Room = HistorySize;

/// The former name of [`ScanHistory`].
#[deprecated(note = "renamed to `ScanHistory`")]
pub type Watch = ScanHistory;

/// The former name of [`ShardHistory`].
#[deprecated(note = "renamed to `ShardHistory`")]
pub type ShardWatch = ShardHistory;

/// The former name of [`ProtectionService`].
#[deprecated(note = "renamed to `ProtectionService`")]
pub type Wishes = ProtectionService;

/// The former name of [`Quota`].
#[deprecated(note = "renamed to `Quota`")]
pub type Share = Quota;

/// The former name of [`QuotaWorker`].
#[deprecated(note = "renamed to `QuotaWorker`")]
pub type Sharing = QuotaWorker;

/// The former name of [`Baseline`].
#[deprecated(note = "renamed to `Baseline`")]
pub type Whole = Baseline;

/// The former name of [`ShardResult`].
#[deprecated(note = "renamed to `ShardResult`")]
pub type Part = ShardResult;

/// The former name of [`MergeResult`].
#[deprecated(note = "renamed to `MergeResult`")]
pub type Merged = MergeResult;

/// The former name of [`check_caps`].
#[deprecated(note = "renamed to `check_caps`")]
pub fn over_caps(report: &ScanReport, user_topics: u64, last_topics: Option<u64>, caps: &Caps) -> Option<String> {
    check_caps(report, user_topics, last_topics, caps)
}

/// The former name of [`check_shrink`].
#[deprecated(note = "renamed to `check_shrink`")]
pub fn shrunk(report: &ScanReport, last_topics: Option<u64>, caps: &Caps) -> Option<String> {
    check_shrink(report, last_topics, caps)
}

/// The former name of [`check_clock_skew`].
#[deprecated(note = "renamed to `check_clock_skew`")]
pub fn skewed(newest_ms: i64, behind_ms: i64, now_ms: i64, caps: &Caps) -> Option<String> {
    check_clock_skew(newest_ms, behind_ms, now_ms, caps)
}

impl Activity {
    /// The former name of [`Activity::is_own_progress`].
    #[deprecated(note = "renamed to `is_own_progress`")]
    pub async fn is_ours(&self, log: &SubscriberCandidate, name: &str, decided: &str) -> Result<bool, Failure> {
        self.is_own_progress(log, name, decided).await
    }

    /// The former name of [`Activity::record_own_progress`].
    #[deprecated(note = "renamed to `record_own_progress`")]
    pub async fn note_own(
        &self,
        log: &SubscriberCandidate,
        name: &str,
        decided: &str,
        now_ms: i64,
    ) -> Result<(), Failure> {
        self.record_own_progress(log, name, decided, now_ms).await
    }

    /// The former name of [`Activity::record_activity`].
    #[deprecated(note = "renamed to `record_activity`")]
    pub async fn note_alive(
        &self,
        log: &SubscriberCandidate,
        name: &str,
        stood_at: Option<u64>,
        now_ms: i64,
    ) -> Result<(), Failure> {
        self.record_activity(log, name, stood_at, now_ms).await
    }

    /// The former name of [`Activity::history_size`].
    #[deprecated(note = "renamed to `history_size`")]
    pub async fn pages(&self) -> Result<HistorySize, Failure> {
        self.history_size().await
    }
}

impl ScanHistory {
    /// An unexpired protection that covers `subject`.
    pub fn find_protection(&self, subject: &str, now_ms: i64) -> Option<&Protection> {
        self.protections.find(subject, now_ms)
    }

    /// The former name of [`ScanHistory::find_protection`].
    #[deprecated(note = "renamed to `find_protection`")]
    pub fn wish(&self, subject: &str, now_ms: i64) -> Option<&Protection> {
        self.find_protection(subject, now_ms)
    }
}

impl ShardHistory {
    /// The former name of [`ShardHistory::with_fence`].
    #[deprecated(note = "renamed to `with_fence`")]
    pub fn under(self, fence: u64) -> ShardHistory {
        self.with_fence(fence)
    }

    /// The former name of [`ShardHistory::observe`].
    #[deprecated(note = "renamed to `observe`")]
    pub async fn see(&mut self, log: &mut SubscriberCandidate, now_ms: i64) -> Result<(), Failure> {
        self.observe(log, now_ms).await
    }

    /// The former name of [`ShardHistory::set_marked`].
    #[deprecated(note = "renamed to `set_marked`")]
    pub fn marking(&mut self, log: &SubscriberCandidate, name: &str) {
        self.set_marked(log, name)
    }
}

impl ProtectionService {
    /// The former name of [`ProtectionService::apply`].
    #[deprecated(note = "renamed to `apply`")]
    pub async fn note(&self, protection: &Protection, remove: bool) -> Result<(), Failure> {
        self.apply(protection, remove).await
    }
}

impl Quota {
    /// The former name of [`Quota::heartbeat`].
    #[deprecated(note = "renamed to `heartbeat`")]
    pub async fn speak(&self) -> Result<f64, Failure> {
        self.heartbeat().await
    }

    /// The former name of [`Quota::run_heartbeats`].
    #[deprecated(note = "renamed to `run_heartbeats`")]
    pub async fn keep(&self) {
        self.run_heartbeats().await
    }
}

impl Scans {
    /// The former name of [`Scans::baseline`].
    #[deprecated(note = "renamed to `baseline`")]
    pub async fn whole(&self, target: &str) -> Result<Option<Baseline>, Failure> {
        self.baseline(target).await
    }

    /// The former name of [`Scans::set_baseline`].
    #[deprecated(note = "renamed to `set_baseline`")]
    pub async fn set_whole(&self, target: &str, baseline: &Baseline) -> Result<(), Failure> {
        self.set_baseline(target, baseline).await
    }

    /// The former name of [`Scans::check_incremental_scan`].
    #[deprecated(note = "renamed to `check_incremental_scan`")]
    pub async fn follow(&self, report: &ScanReport, caps: &Caps) -> Result<Option<String>, Failure> {
        self.check_incremental_scan(report, caps).await
    }

    /// The former name of [`Scans::release_reservation`].
    #[deprecated(note = "renamed to `release_reservation`")]
    pub async fn give_back(&self, scan: Uuid, bytes: u64) -> Result<(), Failure> {
        self.release_reservation(scan, bytes).await
    }

    /// The former name of [`Scans::remove_revisit`].
    #[deprecated(note = "renamed to `remove_revisit`")]
    pub async fn visited(&self, revisit: &Revisit) -> Result<(), Failure> {
        self.remove_revisit(revisit).await
    }
}

impl Progress {
    /// The former name of [`Progress::actions_excluding`].
    #[deprecated(note = "renamed to `actions_excluding`")]
    pub fn acts_but(&self, index: u32) -> u64 {
        self.actions_excluding(index)
    }

    /// The former name of [`Progress::change_leader`].
    #[deprecated(note = "renamed to `change_leader`")]
    pub fn led(&mut self, scan: ScanRef, now_ms: i64) {
        self.change_leader(scan, now_ms)
    }

    /// The former name of [`Progress::retry_if_stalled`].
    #[deprecated(note = "renamed to `retry_if_stalled`")]
    pub fn lost(&mut self, now_ms: i64) -> bool {
        self.retry_if_stalled(now_ms)
    }
}
