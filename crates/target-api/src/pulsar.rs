//! Pulsar's topic names and scope validation. They are here because scan requests are validated as Pulsar's by default.

pub mod names;
pub mod scope;
