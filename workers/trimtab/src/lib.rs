//! Reclaims storage that messaging systems do not reclaim themselves.
//!
//! **To embed trimtab in a program, use [`api`].** It is the only part of the Rust API that grows. The other public
//! items, here and in the `trimtab-*` crates, keep working for the programs that already use them.

#[macro_use]
mod terminal;
#[cfg(test)]
mod test_system;

pub mod api;
pub mod cli;
mod compat;
pub mod config;
mod error;
mod gauges;
pub mod http;
#[cfg(feature = "nats")]
pub mod micro;
mod process;
#[cfg(feature = "nats")]
mod scan_requests;
mod systemd;
mod wiring;

pub use compat::*;
