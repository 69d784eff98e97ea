//! Pulsar through a broker's address alone, against a mock broker: the answers that a real one does not give on demand.

mod answers;
mod commands;
pub(crate) mod fixture;
mod ledger_ids;
mod requests;
mod stop;
mod waking;
