//! Black-box tests of the `trimtab` binary: no command touches a protected resource, and all commands agree on names,
//! stores, clusters and limits.

mod apply;
mod cases;
pub(crate) mod cli;
mod clusters;
mod compatibility;
pub(crate) mod console;
mod entry_points;
mod in_flight;
mod matrix;
mod moments;
mod names;
pub(crate) mod nats;
pub(crate) mod pulsar;
mod secured;
mod shares;
mod stores;
mod subscribers;
mod warnings;
