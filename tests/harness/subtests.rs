//! Runs the subtests of a test concurrently on a shared rig. Each must use its own resources.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Instant;

/// A subtest's name and body.
pub type Subtest<'a> = (String, Box<dyn FnOnce() + Send + 'a>);

/// Runs each subtest in its own thread and prints its duration. When all have finished, resumes the panic of the first
/// that failed.
pub fn run_concurrently(subtests: Vec<Subtest<'_>>) {
    let start = Instant::now();
    let failed = std::thread::scope(|scope| {
        let threads: Vec<_> = subtests
            .into_iter()
            .map(|(name, subtest)| {
                scope.spawn(move || {
                    let result = catch_unwind(AssertUnwindSafe(subtest));
                    let status = if result.is_ok() { "ok" } else { "FAILED" };
                    println!("{:6.1} s  {name}: {status}", start.elapsed().as_secs_f32());
                    result.err()
                })
            })
            .collect();
        threads.into_iter().filter_map(|thread| thread.join().unwrap_or_else(Some)).collect::<Vec<_>>()
    });
    if let Some(first) = failed.into_iter().next() {
        resume_unwind(first);
    }
}
