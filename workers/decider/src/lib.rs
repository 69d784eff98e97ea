//! The decider: applies the rules to each candidate, then signs and publishes the decisions that need an action.
//!
//! It takes pages of candidates from the scanners and publishes to the executors. Other decisions are only counted. The
//! rules themselves are in `trimtab-policy`.
//!
//! To embed trimtab in a program, use `trimtab::api`. This crate keeps its released items for compatibility.

mod decide;

pub use decide::Decider;
