//! The scanner: reads the metadata of a target and publishes candidates.
//!
//! One scan of a target runs at a time, and any number of scanners share its shards. Its progress is stored, so a scan
//! survives the crash of any scanner. A scan passes through these files:
//!
//! 1. [`triggers`] requests it: on a timer, on demand, for [`follow`] or for [`once`].
//! 2. `worker.rs` takes the request, and later each shard, from the bus.
//! 3. `waiting.rs` defers or merges the request. `coordinator.rs` lists the shards and publishes an event for each.
//! 4. `shard.rs` leases one shard, has it read and merges its totals into the scan.
//! 5. `candidates.rs` reads the shard's resources, and `evaluate.rs` applies the rules to each.
//! 6. `pages.rs` collects those that need an action, and `publish.rs` sends them to the deciders.
//! 7. `finish.rs` ends the scan after the last shard and stores the executors' gate. `review.rs` checks the safety
//!    limits, with the list from `shard_actions.rs`.
//! 8. `rescans.rs` repeats the scan after a confirmation, and `clean_up.rs` deletes its documents.
//!
//! `scanner.rs` holds the shared state, `lease.rs` renews leases, `defer.rs` postpones events, and `due.rs` stores when
//! topics need another scan. [`plan`] uses `evaluate.rs` without a bus, and `ledger_causes.rs` serves the disk report.
//!
//! To embed trimtab in a program, use `trimtab::api`. This crate keeps its released items for compatibility; its
//! `internal` module is unsupported.

mod candidates;
mod clean_up;
mod compat;
mod coordinator;
mod defer;
mod due;
mod evaluate;
mod finish;
pub mod follow;
#[doc(hidden)]
pub mod internal;
mod lease;
mod ledger_causes;
pub mod once;
mod pages;
pub mod plan;
mod publish;
mod rescans;
mod review;
mod scanner;
mod shard;
mod shard_actions;
mod sweep;
pub mod triggers;
mod waiting;
mod worker;

pub use compat::record_ledger_causes;
pub use evaluate::has_read_errors;
pub use scanner::{Scanner, ScannerParts};
