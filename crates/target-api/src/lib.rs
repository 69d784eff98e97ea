//! The interface between workers and target systems: [`Inventory`] reads metadata and [`Act`] executes actions.
//!
//! To embed trimtab in a program, use `trimtab::api`. This crate keeps its released items for compatibility; its
//! `internal` module is unsupported.

mod action;
mod batch;
pub mod bookie;
mod call_limits;
mod compat;
mod error;
pub mod filter;
mod finding;
mod identity;
#[doc(hidden)]
pub mod internal;
mod inventory;
pub mod ledger_table;
pub mod pulsar;
mod rate_limit;
mod replication;

pub use action::{Act, Confirmation, Effect, LoadGuard, Mode, Permit, Record, Skipped, Undo};
pub use batch::Batcher;
pub use call_limits::{Calls, CallsTo, Slot};
pub use error::{Class, Result, TargetError, Undecodable};
pub use finding::{Finding, Grade, ZK_RIGHTS, clock};
pub use inventory::{Change, Changes, Inventory, Item, Reads, ReadsOf, Shard};
pub use rate_limit::{RateLimitError, RateLimiter};
pub use replication::decode_replication;

#[allow(deprecated, reason = "released name")]
pub use crate::compat::Pace;
pub use crate::compat::PaceError;

/// The name of the only shard of a BookKeeper scan.
pub const ALL_LEDGERS: &str = "ledgers";
