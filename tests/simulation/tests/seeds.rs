//! Runs a range of seeds: a fixed one in the gate, and a larger one from a random start in the soak tier.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Mutex;

use trimtab_simulation::{Fault, Scenario, run, run_seeds};

/// The system allocator would take a sixth of the run time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Default)]
struct Totals {
    broken: Vec<String>,
    fault_counts: BTreeSet<(String, Fault)>,
    call_counts: BTreeSet<String>,
    scenarios: BTreeMap<Scenario, u64>,
    acts: u64,
    moved: u64,
}

/// Each seed simulates one cluster with its own faults.
fn check_invariants(seeds: Range<u64>) {
    let count = seeds.end - seeds.start;
    let totals = Mutex::new(Totals::default());
    run_seeds(seeds, |seed, result| {
        let mut totals = totals.lock().expect("no seed panics here");
        totals.broken.extend(result.violations.first().map(|first| format!("seed {seed}: {first}")));
        totals.fault_counts.extend(result.fault_counts.into_keys());
        totals.call_counts.extend(result.call_counts.into_keys());
        for scenario in result.scenarios {
            *totals.scenarios.entry(scenario).or_default() += 1;
        }
        totals.acts += result.acts;
        totals.moved += result.moved;
    });
    let Totals { broken, fault_counts, call_counts, scenarios, acts, moved } =
        totals.into_inner().expect("no seed panics here");
    assert!(
        broken.is_empty(),
        "{} of {count} seeds broke an invariant; `simulate SEED` prints the log:\n{}",
        broken.len(),
        broken.join("\n")
    );

    println!("{acts} actions, {moved} subscribers moved; seeds by scenario: {scenarios:?}");
    assert!(acts > count * 5 && moved > count / 2, "too few actions or subscriber moves for {count} seeds");
    for scenario in Scenario::ALL {
        let seeds = scenarios.get(&scenario).copied().unwrap_or(0);
        assert!(seeds >= count.div_ceil(50), "{scenario:?} occurred in only {seeds} of {count} seeds");
    }
    for fault in Fault::ALL {
        assert!(fault_counts.iter().any(|(_, injected)| *injected == fault), "{fault:?} was never injected");
    }
    let points = call_counts.len() * Fault::ALL.len();
    println!("{count} seeds: {} of {points} fault points reached", fault_counts.len());
    assert!(
        count < 1_000 || fault_counts.len() * 10 >= points * 8,
        "{} of {points} fault points were reached; no fault hit {:?}",
        fault_counts.len(),
        Vec::from_iter(call_counts.iter().filter(|call| fault_counts.iter().all(|(hit, _)| hit != *call)))
    );
}

/// Two runs of one seed produce identical logs.
fn check_repeatability(seeds: Range<u64>) {
    run_seeds(seeds, |seed, result| {
        let rerun = run(seed);
        let differs = result.log.lines().zip(rerun.log.lines()).find(|(one, other)| one != other);
        assert!(result.log == rerun.log, "seed {seed}: {differs:?}");
        assert!(result.log.len() > 10_000, "the log of seed {seed} is unexpectedly short");
    });
}

#[test]
fn invariants_hold_for_every_seed() {
    check_invariants(0..15);
}

#[test]
fn same_seed_produces_the_same_log() {
    check_repeatability(0..1);
}

mod soak {
    use super::*;

    /// `TRIMTAB_SEEDS` seeds, by default 1,000, starting at `TRIMTAB_SEED`.
    fn seeds() -> Range<u64> {
        let number = |name: &str, default: u64| {
            std::env::var(name).map_or(default, |text| text.parse().unwrap_or_else(|e| panic!("{name}: {e}")))
        };
        let first = number("TRIMTAB_SEED", 0);
        first..first + number("TRIMTAB_SEEDS", 1_000)
    }

    #[test]
    fn invariants_hold_for_every_seed() {
        check_invariants(seeds());
    }

    #[test]
    fn same_seed_produces_the_same_log() {
        let seeds = seeds();
        check_repeatability(seeds.start..seeds.end.min(seeds.start + 100));
    }
}
