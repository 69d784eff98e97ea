//! A deterministic simulation of a cluster of workers.
//!
//! The real scanner, decider, executor, audit worker, policy, leases and worker loop run in one process against model
//! targets, on a virtual clock that jumps to the next timer. A seed determines the faults:
//!
//! - Calls fail, arrive late or get no response.
//! - Processes crash at any await point, or pause.
//! - Events are lost, duplicated, delayed or forged.
//! - Leases and queues are lost.
//! - Clocks are skewed and jump.
//! - Servers return stale reads.
//! - Audit logs are truncated.
//!
//! Meanwhile clients connect and disconnect, alerts fire, and operators change policies and protections and confirm
//! scans. The invariants are checked after every step, and
//! all due work must be done by the end. The same seed always produces the same run.

mod approvals;
mod backends;
pub mod cluster;
mod environment;
pub mod hubs;
mod invariant;
mod process;
mod protections;
mod run;
mod scenario;
mod target;
mod world;

pub use invariant::{Invariant, Violation};
pub use run::{RunResult, run, run_seeds};
pub use scenario::Scenario;
pub use world::Fault;
