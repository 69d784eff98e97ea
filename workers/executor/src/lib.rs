//! The executor: revalidates each decision, records its intent, calls the target and publishes the outcome.

pub mod apply;
mod worker;

pub use worker::{Executor, ExecutorParts};
