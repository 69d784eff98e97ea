//! Orphan ledgers: scans of snapshots and of live metadata, with errors and wrong data injected into both.

mod captured;
mod cases;
mod exclusive;
mod fake;
mod faults;
mod names;
mod properties;
mod real;
mod revalidation;
mod roles;
mod stores;
mod world;
