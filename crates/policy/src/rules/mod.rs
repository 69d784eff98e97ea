//! The rules for Pulsar topics, as pure functions.

pub mod cursors;
pub mod exclude;
pub(crate) mod gaps;
pub mod retention;
