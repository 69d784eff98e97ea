//! `simulate` runs seeds and prints the results.
//!
//!     simulate                 seeds 0 to 999
//!     simulate FROM COUNT      COUNT seeds, starting at FROM
//!     simulate SEED            one seed, with its full log

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::{Mutex, PoisonError};

use trimtab_simulation::{Fault, RunResult, Violation, run, run_seeds};

/// The system allocator would take a sixth of the run time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let numbers: Option<Vec<u64>> = std::env::args().skip(1).map(|arg| arg.parse().ok()).collect();
    match numbers.as_deref() {
        Some([seed]) => {
            let result = run(*seed);
            print!("{}", result.log);
            println!(
                "{} actions, {} subscribers moved, {} process starts, {} violations",
                result.acts,
                result.moved,
                result.starts,
                result.violations.len()
            );
            if result.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Some([]) => run_range(0, 1000),
        Some([from, count]) => run_range(*from, *count),
        _ => {
            eprintln!("usage: simulate [SEED | FROM COUNT]");
            ExitCode::from(2)
        }
    }
}

fn run_range(from: u64, count: u64) -> ExitCode {
    let started = std::time::Instant::now();
    let totals = Mutex::new(Totals::default());
    run_seeds(from..from + count, |seed, result| {
        totals.lock().unwrap_or_else(PoisonError::into_inner).add(seed, result)
    });
    let totals = totals.into_inner().unwrap_or_else(PoisonError::into_inner);
    totals.print(count, started.elapsed());
    if totals.broken.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

#[derive(Default)]
struct Totals {
    broken: BTreeMap<u64, Violation>,
    fault_counts: BTreeMap<(String, Fault), u64>,
    call_counts: BTreeMap<String, u64>,
    acts: u64,
    moved: u64,
    starts: u64,
    log: u64,
}

impl Totals {
    fn add(&mut self, seed: u64, result: RunResult) {
        self.broken.extend(result.violations.into_iter().next().map(|first| (seed, first)));
        result
            .fault_counts
            .into_iter()
            .for_each(|(point, times)| *self.fault_counts.entry(point).or_default() += times);
        result.call_counts.into_iter().for_each(|(call, times)| *self.call_counts.entry(call).or_default() += times);
        self.acts += result.acts;
        self.moved += result.moved;
        self.starts += result.starts;
        self.log += result.log.len() as u64;
    }

    fn print(&self, count: u64, elapsed: std::time::Duration) {
        let points = self.call_counts.len() * Fault::ALL.len();
        println!(
            "{count} seeds in {:.1} s: {} calls, {} faults at {} of {points} points, {} actions, {} subscribers \
                 moved, {} process starts",
            elapsed.as_secs_f64(),
            self.call_counts.values().sum::<u64>(),
            self.fault_counts.values().sum::<u64>(),
            self.fault_counts.len(),
            self.acts,
            self.moved,
            self.starts
        );
        for (seed, first) in self.broken.iter().take(20) {
            println!("seed {seed}: {first}");
        }
        println!("{} of {count} seeds broke an invariant", self.broken.len());
    }
}
