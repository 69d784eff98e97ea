//! The systems trimtab works on. Each implements what it can of two small traits: [`Inventory`] reads, [`Act`] calls.
//!
//! Nothing here decides. What a target cannot do it does not implement.

pub mod address;
pub mod bookkeeper;
pub mod hedwig;
#[cfg(feature = "nats")]
pub mod jetstream;
pub mod pulsar;
pub mod snapshot;
pub mod stores;
mod zk;
mod zk_writes;

pub use trimtab_target_api::{
    Act, Calls, CallsTo, Change, Changes, Class, Confirmation, Effect, Finding, Grade, Inventory, Item, LoadGuard,
    Mode, Pace, PaceError, Permit, Reads, ReadsOf, Record, Shard, Skipped, Slot, TargetError, Undecodable, Undo, clock,
};
pub use zk::{Connection, Stat, Tls, Zk, ZkOptions};
