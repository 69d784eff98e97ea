//! The audit worker: writes outcomes to the audit log, counts them and sends notices.

pub mod notify;
mod worker;

pub use worker::{Audit, recorded};
