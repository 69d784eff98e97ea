//! A deployment that keeps running: approvals, the allowance, merged triggers, and the size of its state.

mod approvals;
mod fixture;
mod growth;
mod triggers;
