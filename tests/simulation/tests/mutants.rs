//! Injects bugs into the workers and requires the simulation to report the invariant that each one breaks.
//!
//! To add a mutant, add a `Mutation`, test for it with `mutant!` in the product, and list it below with seed 0. The test
//! prints the seed to record.

use std::collections::BTreeSet;
use std::iter::once;

use trimtab_policy::mutation::{Mutation, with_mutations};
use trimtab_simulation::{Invariant, run};

/// The system allocator would take a sixth of the run time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The number of seeds to search if the known one misses. Any change to the workers' calls can shift the schedules.
const SEARCH_SEEDS: u64 = 3_000;

/// Requires a seed that breaks `invariant` with the mutations and breaks nothing without them.
fn assert_detected(mutations: &'static [Mutation], invariant: Invariant, known_seed: u64) {
    let mut others = BTreeSet::new();
    for seed in once(known_seed).chain((0..SEARCH_SEEDS).filter(|seed| *seed != known_seed)) {
        let mutated = with_mutations(mutations, || run(seed)).expect("a release build has no mutation switches");
        let Some(violation) = mutated.violations.iter().find(|violation| violation.invariant == invariant) else {
            others.extend(mutated.violations.iter().map(|violation| violation.invariant));
            continue;
        };
        let baseline = run(seed).violations;
        assert!(baseline.is_empty(), "seed {seed} also fails without {mutations:?}: {baseline:?}");
        println!("{mutations:?}, seed {seed}: {violation}");
        if seed != known_seed {
            println!("{mutations:?}: replace the known seed {known_seed} with {seed} to skip the search");
        }
        return;
    }
    panic!("{mutations:?} did not break {invariant:?} in {SEARCH_SEEDS} seeds; other broken invariants: {others:?}");
}

macro_rules! mutants {
    ($($name:ident: [$($mutation:ident),+] breaks $invariant:ident, seed $seed:literal;)+) => {$(
        #[test]
        fn $name() {
            assert_detected(&[$(Mutation::$mutation),+], Invariant::$invariant, $seed);
        }
    )+};
}

mutants! {
    ignores_changed_decision: [IgnoreDifference] breaks ActionIsDue, seed 2;
    skips_revalidation: [SkipRevalidation] breaks ExecutorCheckPasses, seed 2;
    skips_revalidation_and_check: [SkipRevalidation, SkipCheck] breaks ActionIsDue, seed 60;
    records_intent_under_new_id: [UseRevalidatedId] breaks IntentHasOutcome, seed 52;
    treats_read_error_as_absence: [ReadErrorIsAbsence] breaks AbsenceIsReal, seed 9;
    acts_without_intent: [SkipIntent] breaks IntentBeforeAction, seed 1;
    ignores_closed_gate: [IgnoreClosedGate] breaks UnreviewedStaysStopped, seed 0;
    approves_unlisted_action: [ApproveUnlisted] breaks UnreviewedStaysStopped, seed 2;
    skips_rescan: [SkipRescan] breaks ConfirmedActionRuns, seed 45;
    renews_allowance: [RenewAllowance] breaks WithinAllowance, seed 41;
    hides_stopped_scans: [HideStoppedScans] breaks StatusIsTrue, seed 0;
    accepts_forged_decision: [SkipSignature] breaks DecisionIsAuthentic, seed 42;
    ignores_late_protection: [IgnoreStoredProtections] breaks ProtectionIsRespected, seed 52;
    repeats_finished_action: [ForgetFinishedAction] breaks ActionRunsOnce, seed 16;
    repeats_running_action: [ForgetRunningAction] breaks ActionRunsOnce, seed 167;
    abandons_open_intent: [AbandonOpenIntent] breaks IntentHasOutcome, seed 208;
    drops_early_decision: [DropEarlyDecision] breaks DueWorkIsDone, seed 2;
    ignores_action_budget: [IgnoreBudget] breaks WithinMaxActs, seed 14;
    ignores_byte_budget: [IgnoreBudget] breaks WithinMaxBytes, seed 61;

    ignores_leader_fence: [IgnoreLeaderFence] breaks LeaderIsFenced, seed 28;
    ignores_gate_fence: [IgnoreGateFence] breaks GateIsFenced, seed 86;
    ignores_shard_error: [IgnoreShardError] breaks ScanIsComplete, seed 9;
    merges_shard_twice: [MergeShardTwice] breaks ShardCountsOnce, seed 14;
    finishes_scan_early: [FinishScanEarly] breaks ScanIsComplete, seed 0;

    trusts_zero_time_in_rules: [ZeroTimeInRules] breaks ScannerCheckPasses, seed 0;
    trusts_zero_time_in_rules_and_check: [ZeroTimeInRules, ZeroTimeInCheck] breaks ActionIsDue, seed 1;
    skips_grace_period: [SkipGracePeriod] breaks GracePeriodIsOver, seed 8;
    ignores_subscriber_progress: [IgnoreProgress] breaks SubscriberIsStale, seed 183;
    ignores_idle_time: [IgnoreIdleTime] breaks SubscriberIsStale, seed 19;
}
