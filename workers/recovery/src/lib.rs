//! Recovery of Kafka log directories across several processes. The coordinator holds the brokers' locks and makes all
//! changes; workers verify segments for it.
//!
//! A segment passes through these files:
//!
//! 1. `verifier.rs` gives it to a local thread or to a worker, using the counts in `schedule.rs`.
//! 2. `offers.rs` publishes it in the lane of its log directory (`lane.rs`), within the limits in `remote.rs`.
//! 3. `worker.rs` verifies it in the worker's process, after `job.rs` has checked its name.
//! 4. `side_file.rs` writes the results to disk.
//! 5. `reports.rs` receives the worker's report in the coordinator, checks it and imports the results.
//! 6. `outcomes.rs` builds the events for the audit log at the end of the run.
//!
//! `progress.rs` publishes the run's progress for the console.
//!
//! To embed trimtab in a program, use `trimtab::api`. This crate keeps its released items for compatibility.

mod compat;
#[doc(hidden)]
pub mod internal;
mod job;
mod lane;
mod offers;
mod outcomes;
mod progress;
mod remote;
mod reports;
mod schedule;
mod side_file;
mod verifier;
mod worker;

#[allow(deprecated, reason = "released name")]
pub use crate::compat::{OverBus, OverOptions, Place, Segments, Stand, Teller};
pub use crate::lane::{LogDirLane, this_host};
pub use crate::outcomes::{Run, outcomes};
pub use crate::progress::{BUCKET, FOLDER, LogDirProgress, ProgressReporter, ProgressStore, RecoveryProgress};
pub use crate::remote::{RemoteOptions, RemoteWorkers};
pub use crate::side_file::{SideError, build, open};
pub use crate::verifier::SegmentVerifier;
pub use crate::worker::{RecoveryParts, RecoveryWorker};
