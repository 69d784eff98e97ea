#[rustfmt::skip]
mod trimtab;
#[rustfmt::skip]
mod trimtab_audit;
#[rustfmt::skip]
mod trimtab_bus;
#[rustfmt::skip]
mod trimtab_console;
#[rustfmt::skip]
mod trimtab_decider;
#[rustfmt::skip]
mod trimtab_disk;
#[rustfmt::skip]
mod trimtab_events;
#[rustfmt::skip]
mod trimtab_executor;
#[rustfmt::skip]
mod trimtab_policy;
#[rustfmt::skip]
mod trimtab_recovery;
#[rustfmt::skip]
mod trimtab_recovery_worker;
#[rustfmt::skip]
mod trimtab_runtime;
#[rustfmt::skip]
mod trimtab_scanner;
#[rustfmt::skip]
mod trimtab_state;
#[rustfmt::skip]
mod trimtab_target_api;
#[rustfmt::skip]
mod trimtab_targets;

/// Implements each released trait with only its required methods.
#[derive(Debug)]
struct Minimal;

/// Implements each released trait with all its methods.
#[derive(Debug)]
struct Full;
