//! Pulsar through a broker's address alone, against a mock broker: the answers that a real one does not give on demand.

mod answers;
mod binary_address;
mod commands;
mod declined;
mod expiry;
pub(crate) mod fixture;
mod identity;
mod idle_time;
mod ledger_ids;
mod requests;
mod stop;
mod subscription;
mod waking;
