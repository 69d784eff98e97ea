//! The seeds that are run each time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use trimtab_simulation::{Fault, Scenario, each, run};

/// With the system's allocator a sixth of a run is spent in it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The number of seeds to run: `TRIMTAB_SEEDS`, or 1,000.
fn seed_count() -> u64 {
    std::env::var("TRIMTAB_SEEDS").map_or(1_000, |text| text.parse().expect("TRIMTAB_SEEDS must be a number"))
}

#[derive(Default)]
struct Totals {
    broken: Vec<String>,
    reached: BTreeSet<(String, Fault)>,
    made: BTreeSet<String>,
    scenarios: BTreeMap<Scenario, u64>,
    acts: u64,
    moved: u64,
}

/// Each seed simulates one cluster with its own faults.
#[test]
fn every_promise_is_kept_with_every_seed() {
    let count = seed_count();
    let totals = Mutex::new(Totals::default());
    each(0..count, |seed, ran| {
        let mut totals = totals.lock().unwrap();
        totals.broken.extend(ran.violations.first().map(|first| format!("seed {seed}: {first}")));
        totals.reached.extend(ran.reached.into_keys());
        totals.made.extend(ran.made.into_keys());
        for scenario in ran.scenarios {
            *totals.scenarios.entry(scenario).or_default() += 1;
        }
        totals.acts += ran.acts;
        totals.moved += ran.moved;
    });
    let Totals { broken, reached, made, scenarios, acts, moved } = totals.into_inner().unwrap();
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
        assert!(seeds >= count / 50, "{scenario:?} occurred in only {seeds} of {count} seeds");
    }
    let points = made.len() * Fault::ALL.len();
    println!("{count} seeds: {} of {points} fault points reached", reached.len());
    assert!(
        count < 1_000 || reached.len() * 10 >= points * 8,
        "{} of {points} fault points were reached",
        reached.len()
    );
}

/// The same seed is the same run, to the last byte of everything that happened.
#[test]
fn a_seed_is_one_run() {
    each(0..seed_count().div_ceil(10).min(100), |seed, ran| {
        let again = run(seed);
        let differs = ran.log.lines().zip(again.log.lines()).find(|(one, other)| one != other);
        assert!(ran.log == again.log, "seed {seed}: {differs:?}");
        assert!(ran.log.len() > 10_000, "seed {seed} did next to nothing");
    });
}
