//! The executor: revalidates each decision, records its intent, calls the target and publishes the outcome.
//!
//! A decision passes through these files:
//!
//! 1. `worker.rs` takes it from the bus when `intake.rs` allows that, and checks its signature and its scan's gate.
//!    [`apply`] takes it from a plan.
//! 2. `execute.rs` claims the action in `intents.rs` and runs the remaining steps in order. `turns.rs` keeps the actions
//!    on one Pulsar topic apart.
//! 3. `history.rs` restores what is known about a subscriber. `visit.rs` adds to that after the action.
//! 4. `revalidate.rs` decides again on fresh metadata.
//! 5. `audit_log.rs` records the intent, in the format of `records.rs`.
//! 6. `call.rs` calls the target, whose transport runs `last_check.rs` before each request. For a mark, `mark.rs`
//!    starts the grace period instead.
//! 7. `verify.rs` compares the metadata before and after, and returns the type in `conclusion.rs`. `stop.rs` stops the
//!    target if it has lost more than the decision lists.
//! 8. `outcome.rs` records the outcome and publishes it to the audit worker.
//!
//! `resume.rs` verifies interrupted actions, and `retry.rs` lets a plan be applied again. `executor.rs` holds the
//! state that all steps share. [`compaction`] takes the same steps for requests to bookies. [`retention`] determines
//! which audit records may be archived. `undo.rs` reverses an action.
//!
//! To embed trimtab in a program, use `trimtab::api`. This crate keeps its released items for compatibility; its
//! `internal` module is unsupported.

pub mod apply;
mod audit_log;
mod call;
pub mod compaction;
mod compat;
mod conclusion;
#[cfg(test)]
mod examples;
mod execute;
mod executor;
mod history;
mod intake;
mod intents;
#[doc(hidden)]
pub mod internal;
mod last_check;
mod load;
mod mark;
mod namespaces;
mod outcome;
mod records;
mod resume;
pub mod retention;
mod retry;
mod revalidate;
mod stop;
mod turns;
mod undo;
mod verify;
mod visit;
mod worker;

pub use executor::{Executor, ExecutorParts};
