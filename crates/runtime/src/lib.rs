//! The runtime of all workers: the event loop, retries, signatures, the audit log, metrics and tracing.
//!
//! To embed trimtab in a program, use `trimtab::api`. This crate keeps its released items for compatibility; its
//! `internal` module is unsupported.

pub mod clock;
mod compat;
pub mod config;
#[doc(hidden)]
pub mod internal;
pub mod journal;
pub mod metrics;
pub mod openmetrics;
pub mod retry;
pub mod sign;
pub mod telemetry;
pub mod terminal;
pub mod timers;
pub mod values;
pub mod worker;
