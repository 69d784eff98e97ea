//! `simulate`: runs seeds, and says what came of them.
//!
//!     simulate                 the seeds from 0 to 999
//!     simulate FROM COUNT      so many seeds from there
//!     simulate SEED            one, with everything that happened

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::{Mutex, PoisonError};

use trimtab_simulation::{Fault, Ran, Violation, each, run};

/// With the system's allocator a sixth of a run is spent in it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let numbers: Option<Vec<u64>> = std::env::args().skip(1).map(|arg| arg.parse().ok()).collect();
    match numbers.as_deref() {
        Some([seed]) => {
            let ran = run(*seed);
            print!("{}", ran.log);
            println!(
                "{} acts, {} moved, {} lives, {} violations",
                ran.acts,
                ran.moved,
                ran.lives,
                ran.violations.len()
            );
            if ran.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Some([]) => many(0, 1000),
        Some([from, count]) => many(*from, *count),
        _ => {
            eprintln!("usage: simulate [SEED | FROM COUNT]");
            ExitCode::from(2)
        }
    }
}

fn many(from: u64, count: u64) -> ExitCode {
    let begun = std::time::Instant::now();
    let all = Mutex::new(Sum::default());
    each(from..from + count, |seed, ran| all.lock().unwrap_or_else(PoisonError::into_inner).add(seed, ran));
    let all = all.into_inner().unwrap_or_else(PoisonError::into_inner);
    all.print(count, begun.elapsed());
    if all.broken.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

#[derive(Default)]
struct Sum {
    broken: BTreeMap<u64, Violation>,
    reached: BTreeMap<(String, Fault), u64>,
    made: BTreeMap<String, u64>,
    acts: u64,
    moved: u64,
    lives: u64,
    log: u64,
}

impl Sum {
    fn add(&mut self, seed: u64, ran: Ran) {
        self.broken.extend(ran.violations.into_iter().next().map(|first| (seed, first)));
        ran.reached.into_iter().for_each(|(point, times)| *self.reached.entry(point).or_default() += times);
        ran.made.into_iter().for_each(|(call, times)| *self.made.entry(call).or_default() += times);
        self.acts += ran.acts;
        self.moved += ran.moved;
        self.lives += ran.lives;
        self.log += ran.log.len() as u64;
    }

    fn print(&self, count: u64, took: std::time::Duration) {
        let points = self.made.len() * Fault::ALL.len();
        println!(
            "{count} seeds in {:.1} s: {} calls, {} faults at {} of {points} points, {} acts, {} subscribers moved, {} lives of processes",
            took.as_secs_f64(),
            self.made.values().sum::<u64>(),
            self.reached.values().sum::<u64>(),
            self.reached.len(),
            self.acts,
            self.moved,
            self.lives
        );
        for (seed, first) in self.broken.iter().take(20) {
            println!("seed {seed}: {first}");
        }
        println!("{} of {count} seeds broke an invariant", self.broken.len());
    }
}
