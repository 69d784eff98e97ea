//! The state that workers share in the store: scans, subscriber history, protections, quotas and disk reports.
//!
//! To embed trimtab in a program, use `trimtab::api`. This crate keeps its released items for compatibility; its
//! `internal` module is unsupported.

pub mod activity;
pub mod caps;
pub mod cluster;
mod compat;
pub mod disks;
mod documents;
#[doc(hidden)]
pub mod internal;
pub mod protections;
pub mod quota;
pub mod scans;
pub mod sightings;
