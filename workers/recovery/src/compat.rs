//! Deprecated names of release 0.1.0.

use crate::{LogDirProgress, ProgressReporter, ProgressStore, RemoteOptions, RemoteWorkers, SegmentVerifier};

/// The former name of [`RemoteWorkers`].
#[deprecated(note = "renamed to `RemoteWorkers`")]
pub type OverBus = RemoteWorkers;

/// The former name of [`RemoteOptions`].
#[deprecated(note = "renamed to `RemoteOptions`")]
pub type OverOptions = RemoteOptions;

/// The former name of [`ProgressStore`].
#[deprecated(note = "renamed to `ProgressStore`")]
pub type Place = ProgressStore;

/// The former name of [`SegmentVerifier`].
#[deprecated(note = "renamed to `SegmentVerifier`")]
pub type Segments = SegmentVerifier;

/// The former name of [`LogDirProgress`].
#[deprecated(note = "renamed to `LogDirProgress`")]
pub type Stand = LogDirProgress;

/// The former name of [`ProgressReporter`].
#[deprecated(note = "renamed to `ProgressReporter`")]
pub type Teller = ProgressReporter;

impl SegmentVerifier {
    /// The former name of [`SegmentVerifier::verified_by_workers`].
    #[deprecated(note = "renamed to `verified_by_workers`")]
    pub fn elsewhere(&self) -> u64 {
        self.verified_by_workers()
    }
}
