//! Decides what may be reclaimed, and why. The rules are pure functions: no IO, no clock and no randomness.
//!
//! - [`needs`] returns what else must be read before a topic can be decided.
//! - [`decide`] turns a candidate into a decision with reasons.
//! - [`check`] verifies the safety invariants independently of the rules, before a decision is executed.
//! - [`due`] returns when the passing of time alone can change a decision.
//!
//! The scanner, the decider, the executor, `trimtab plan` and the tests all call these same functions.
//!
//! The rules follow what a Pulsar broker does when it loads and trims a topic (`ManagedLedgerImpl` in 4.2), so a
//! decision predicts exactly what the broker will free.
//!
//! To embed trimtab in a program, use `trimtab::api`. This crate keeps its released items for compatibility; its
//! `internal` module is unsupported.

#[macro_use]
mod mutant;

mod accounting;
mod check;
mod check_orphan;
mod check_protections;
mod compat;
mod compiled;
mod condense;
mod config;
mod consent;
mod context;
mod coverage;
mod decide;
mod diagnose;
mod due;
#[doc(hidden)]
pub mod internal;
mod keepers;
mod ledger_causes;
mod lint;
mod load;
#[cfg(feature = "mutants")]
#[doc(hidden)]
pub mod mutation;
mod needs;
mod orphan;
mod pinned;
mod policy;
mod protections;
pub mod rules;
mod storage;
mod stored_protections;
mod subscribers;
mod unevaluated;
mod unplanned;
mod wording;

pub use accounting::account;
pub use check::{Violation, check};
pub use check_orphan::check_orphan;
pub use compat::act_on_any;
pub use condense::condense;
pub use config::{Action, AgeRule, GRACE_S, OrphanRules, PolicyConfig, PolicyError, Protect, Rule, SIGHTINGS, Trust};
pub use context::Context;
pub use coverage::Coverage;
pub use decide::decide;
pub use due::due;
pub use ledger_causes::ledger_causes;
pub use needs::{Needs, needs, report_needs};
pub use orphan::{decide_orphan, reinstate_orphan};
pub use pinned::annotate;
pub use pinned::forbids_loading;
pub use policy::Policy;
pub use protections::{PROTECTED, protection_of};
pub use storage::{measure_storage, predict_storage, predict_storage_after_trim};
pub use stored_protections::StoredProtections;
pub use subscribers::{abridge, check_subscriber, decide_subscribers, holds, narrow, reinstate};
pub use unevaluated::{next_step, not_evaluated};

use trimtab_events::{Candidate, Decision};

/// Decides a candidate of any kind: one decision for a topic or ledger, and one for each subscriber of a log.
pub fn decide_any(candidate: &Candidate, policy: &Policy, context: &Context<'_>) -> Vec<Decision> {
    match candidate {
        Candidate::Ledger(topic) => vec![decide(topic, policy, context)],
        Candidate::Subscriber(log) => decide_subscribers(log, policy, context),
        Candidate::Orphan(ledger) => vec![decide_orphan(ledger, policy, context)],
    }
}

/// Checks a decision of any kind with [`check`], [`check_subscriber`] or [`check_orphan`]. Also checks that it respects
/// protections and the `retention` and `size` of rules.
///
/// # Errors
/// The first invariant that the decision would violate.
pub fn check_any(decision: &Decision, candidate: &Candidate, policy: &Policy, now_ms: i64) -> Result<(), Violation> {
    match candidate {
        Candidate::Ledger(topic) => check(decision, topic, now_ms),
        Candidate::Subscriber(log) => check_subscriber(decision, log, now_ms),
        Candidate::Orphan(ledger) => check_orphan(decision, ledger, policy.orphans(), now_ms),
    }?;
    check_protections::check_protections(decision, candidate, policy, now_ms)
}
