//! The audit worker: writes outcomes to the audit log, counts them and sends notices.
//!
//! An event passes through these files:
//!
//! 1. `worker.rs` takes it from the bus, checks an outcome's signature and skips duplicates.
//! 2. `entry.rs` converts it into the audit entry that the worker writes. `received.rs` does that for published records.
//! 3. [`notify`] posts a notice to the webhook.
//!
//! `search.rs` reads the log for `audit show`.
//!
//! To embed trimtab in a program, use `trimtab::api`. This crate keeps its released items for compatibility; its
//! `internal` module is unsupported.

mod compat;
mod entry;
#[doc(hidden)]
pub mod internal;
pub mod notify;
mod received;
mod released;
mod search;
mod shared;
mod worker;

pub use crate::entry::entry_for_event;
pub use crate::worker::Audit;
