//! Gives back the storage that log and ledger based messaging systems never reclaim by themselves.
//!
//! This crate wires the parts together: the [`worker`] loop that every role runs in, the roles in [`workers`], configuration,
//! telemetry, the [`journal`], and the command line in [`cli`]. It decides nothing: rules are in `trimtab-policy`, what a
//! system can do is in `trimtab-targets`.

#[macro_use]
mod mutant;
#[macro_use]
mod terminal;

pub mod activity;
pub mod apply;
pub mod cli;
pub mod clock;
mod cluster;
pub mod config;
pub mod console;
mod due;
mod evaluate;
pub mod follow;
pub mod http;
pub mod journal;
pub mod metrics;
#[cfg(feature = "nats")]
pub mod micro;
pub mod notify;
pub mod once;
pub mod openmetrics;
pub mod plan;
pub mod recovery;
pub mod retry;
pub mod scans;
pub mod share;
mod sightings;
pub mod sign;
mod systemd;
pub mod telemetry;
mod timers;
pub mod triggers;
pub mod values;
mod watched;
pub mod wishes;
pub mod worker;
pub mod workers;
