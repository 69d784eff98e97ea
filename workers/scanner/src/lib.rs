//! The scanner: reads the metadata of a target and publishes candidates. [`plan`] does the same without a bus.

mod due;
mod evaluate;
pub mod follow;
pub mod once;
pub mod plan;
pub mod triggers;
mod worker;

pub use evaluate::has_read_errors;
pub use worker::{Scanner, ScannerParts};
