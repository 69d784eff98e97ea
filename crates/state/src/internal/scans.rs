//! The scan documents beyond the released ones.

pub use crate::scans::action_lists::ActionLists;
pub use crate::scans::allowance::Spending;
pub use crate::scans::approvals::{APPROVED, Approval, Approvals, Clearance, ReviewedScan};
pub use crate::scans::confirmation::{Confirmation, Unconfirmable, last_announcement};
pub use crate::scans::limits::{Resources, check_volume};
pub use crate::scans::listed::ListedAction;
pub use crate::scans::overlap::OpenOverlap;
pub use crate::scans::recent::{RecentScan, RecentScans, Rescan, ScanState, TargetScans};
pub use crate::scans::record::{ActionCounts, Review, ScanKind, ScanRecord, StopCause};
pub use crate::scans::requests::REQUEST_HEARTBEAT_MS;
pub use crate::scans::retention::Retention;
