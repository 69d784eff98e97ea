//! Reclaims storage that messaging systems do not reclaim themselves.
//!
//! This crate is the `trimtab` program. It reads the [`config`]uration, connects the workers to a target and a bus, and
//! provides the command line ([`cli`]) and the [`http`] server. Each worker is a crate of its own.

#[macro_use]
mod terminal;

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
