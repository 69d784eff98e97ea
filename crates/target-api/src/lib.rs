//! The interface between workers and target systems: [`Inventory`] reads metadata and [`Act`] executes actions.

mod error;
pub mod filter;
mod finding;
mod pace;
pub mod pulsar;
mod traits;

pub use error::{Class, Result, TargetError, Undecodable};
pub use finding::{Finding, Grade, ZK_RIGHTS, clock};
pub use pace::{Calls, CallsTo, Pace, PaceError, Slot};
pub use traits::{
    Act, Change, Changes, Confirmation, Effect, Inventory, Item, LoadGuard, Mode, Permit, Reads, ReadsOf, Record,
    Shard, Skipped, Undo,
};

/// The name of the only shard of a BookKeeper scan.
pub const ALL_LEDGERS: &str = "ledgers";
