//! The event queues between workers ([`Bus`]) and their shared state ([`Store`]).
//!
//! Each has two implementations with the same semantics and the same conformance suite: one for a single process
//! ([`InProcess`], [`SqliteStore`]) and one on NATS ([`JetStream`], [`KvStore`]). Workers only see the traits.
//!
//! The targets are the source of truth and scans repeat, so no event is the only record of anything. A lost event
//! delays an action by one scan, and a duplicate is recognised as already handled.
//!
//! To embed trimtab in a program, use `trimtab::api`. This crate keeps its released items for compatibility; its
//! `internal` module is unsupported.

mod bus;
mod clock;
#[cfg(feature = "nats")]
mod compat;
#[cfg(any(test, feature = "conformance"))]
pub mod conformance;
mod dead_letter;
mod error;
mod in_process;
#[doc(hidden)]
pub mod internal;
#[cfg(feature = "nats")]
mod jetstream;
mod memory;
mod role;
mod sqlite;
mod store;
mod validate;

#[cfg(feature = "nats")]
#[allow(deprecated, reason = "released name")]
pub use crate::compat::Glance;
#[cfg(feature = "nats")]
#[allow(deprecated, reason = "released name")]
pub use crate::compat::Place;
pub use bus::{Bus, BusOptions, Delivery, Malformed, Published, Settle};
pub use clock::wall_clock_ms;
pub use dead_letter::DeadLetter;
pub use error::{BusError, Result};
pub use in_process::InProcess;
#[cfg(feature = "nats")]
pub use jetstream::{
    BusSizes, Connection, Credentials, DeadLetterStats, Definition, JetStream, KvStore, NatsOptions, NatsSettings,
    QueueStatus, Requirements, Results, ResultsCursor, Tls,
};
#[cfg_attr(not(feature = "conformance"), doc(hidden))]
pub use memory::MemoryStore;
pub use role::Role;
pub use sqlite::SqliteStore;
pub use store::{Document, Expect, Lease, Store};
pub use validate::MAX_VALUE_BYTES;
