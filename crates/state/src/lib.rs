//! The state that workers share in the store: scans, subscriber history, protections, quotas and disk reports.
//!
//! The module `internal` is unsupported and can change in any release.

pub mod activity;
pub mod caps;
pub mod cluster;
mod compat;
pub mod disks;
#[doc(hidden)]
pub mod internal;
pub mod protections;
pub mod quota;
pub mod scans;
pub mod sightings;
