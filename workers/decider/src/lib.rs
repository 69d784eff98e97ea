//! The decider: applies the rules to each candidate, then signs and publishes the decisions that need an action.
//!
//! It takes pages of candidates from the scanners and publishes to the executors. Other decisions are only counted. The
//! rules themselves are in `trimtab-policy`.

mod decide;

pub use decide::Decider;
