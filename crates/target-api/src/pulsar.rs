//! Pulsar's topic names and scope validation. They are in this crate because scan requests are validated with Pulsar's
//! naming by default.

pub mod names;
pub mod scope;
