//! Authentication and proxies for Pulsar brokers.

mod admin;
mod binary;
mod client_conf;
mod commands;
mod mocks;
mod readiness;
