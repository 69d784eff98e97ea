//! The state that workers share in the store: scans, subscriber history, protections and rate-limit quotas.

pub mod activity;
pub mod caps;
pub mod cluster;
mod compat;
pub mod protections;
pub mod quota;
pub mod scans;
pub mod sightings;
