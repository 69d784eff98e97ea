//! Pulsar with stock broker settings, tested through the binary. `harness/stock/seed.rs` describes the topics.

mod comparison;
mod extended;
pub(crate) mod fixture;
mod pauses;
mod scenario;
pub(crate) mod stale;
mod twins;
