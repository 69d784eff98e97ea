//! The inputs that all decisions of one evaluation share.

use trimtab_events::ScanRef;

/// The scan, target and time of a decision.
#[derive(Debug, Clone, Copy)]
pub struct Context<'a> {
    /// The scan.
    pub scan: ScanRef,
    /// The configured target.
    pub target: &'a str,
    /// The current time, in milliseconds since 1970.
    pub now_ms: i64,
}
