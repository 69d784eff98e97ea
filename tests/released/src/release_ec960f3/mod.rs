#[rustfmt::skip]
mod trimtab;
#[rustfmt::skip]
mod trimtab_bus;
#[rustfmt::skip]
mod trimtab_events;
#[rustfmt::skip]
mod trimtab_policy;
#[rustfmt::skip]
mod trimtab_recovery;
#[rustfmt::skip]
mod trimtab_targets;

/// Implements each released trait with only its required methods.
#[derive(Debug)]
struct Minimal;

/// Implements each released trait with all its methods.
#[derive(Debug)]
struct Full;
