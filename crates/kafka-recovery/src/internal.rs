//! Items for the `trimtab` program and its tests. They are unsupported and can change in any release.

use crate::Stop;
pub use crate::disk::{
    Access, Archive, Broker, Cause, CauseBytes, Directory, ExpiredSegment, Expiry, Exposure, Floor, Guard, Kept,
    LogDirReport, Missing, Note, Override, PartitionBytes, Removal, Request, Restore, Revalidated, Risk, Selection,
    TopicBytes,
};

/// Makes a run reach its time limit now.
pub fn reach_time_limit(stop: &Stop) {
    stop.expire();
}
