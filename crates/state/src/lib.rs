//! The state that workers share in the store: scans, subscriber history, protections, quotas and disk reports.

pub mod activity;
pub mod caps;
pub mod cluster;
mod compat;
pub mod disks;
pub mod protections;
pub mod quota;
pub mod scans;
pub mod sightings;
