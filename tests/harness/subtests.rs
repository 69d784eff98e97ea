//! Runs named subtests on a shared rig, so that a new scenario needs no boot of its own.
//!
//! To join a boot, write a function that takes the rig and add its call to the test's [`subtests!`](crate::subtests!)
//! list:
//!
//! ```
//! use trimtab_tests::subtests;
//! use trimtab_tests::subtests::run_concurrently;
//!
//! fn has_a_port(rig: &str) {
//!     assert!(rig.contains(':'));
//! }
//! fn is_on_loopback(rig: &str) {
//!     assert!(rig.starts_with("127."));
//! }
//! let rig = "127.0.0.1:2181";
//! run_concurrently(subtests![has_a_port(rig), is_on_loopback(rig)]);
//! ```

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread;
use std::time::Instant;

/// A subtest's name and body.
pub type Subtest<'a> = (String, Box<dyn FnOnce() + Send + 'a>);

/// Turns function calls into a list of [`Subtest`]s. Each is named after its function. For async functions, start the
/// list with `on runtime:`, where `runtime` is a Tokio runtime.
#[macro_export]
macro_rules! subtests {
    (@named $($name:ident)::+, $call:expr) => {
        ([$(stringify!($name)),+].join("::"), Box::new(|| $call) as Box<dyn FnOnce() + Send + '_>)
    };
    (on $runtime:ident: $($($name:ident)::+ ($($argument:expr),* $(,)?)),+ $(,)?) => {
        vec![$($crate::subtests!(@named $($name)::+, $runtime.block_on($($name)::+($($argument),*)))),+]
    };
    ($($($name:ident)::+ ($($argument:expr),* $(,)?)),+ $(,)?) => {
        vec![$($crate::subtests!(@named $($name)::+, $($name)::+($($argument),*))),+]
    };
}

/// Runs each subtest in a thread that has its name, and prints its duration. Each must use its own resources.
///
/// # Panics
/// When all have finished, with the name and message of each that failed.
#[track_caller]
pub fn run_concurrently(subtests: Vec<Subtest<'_>>) {
    let failures: Vec<String> = thread::scope(|scope| {
        let threads: Vec<_> = subtests
            .into_iter()
            .map(|subtest| (thread::Builder::new().name(subtest.0.clone()), subtest))
            .map(|(thread, subtest)| thread.spawn_scoped(scope, || run(subtest)).expect("starting a subtest"))
            .collect();
        threads.into_iter().filter_map(|thread| thread.join().expect("`run` catches panics").err()).collect()
    });
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Runs subtests one after another, for those that need the whole rig or the result of an earlier one.
///
/// # Panics
/// With the name and message of the first that fails. The others do not run.
#[track_caller]
pub fn run_in_order(subtests: Vec<Subtest<'_>>) {
    for subtest in subtests {
        run_concurrently(vec![subtest]);
    }
}

fn run((name, body): Subtest<'_>) -> Result<(), String> {
    let start = Instant::now();
    let result = catch_unwind(AssertUnwindSafe(body));
    let status = if result.is_ok() { "ok" } else { "FAILED" };
    println!("{:6.1} s  {name}: {status}", start.elapsed().as_secs_f32());
    result.map_err(|panic| format!("subtest {name} failed: {}", first_line(&*panic)))
}

/// The panic hook has already printed the whole message.
fn first_line(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
    text.and_then(|text| text.lines().next()).unwrap_or("no message")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_even(number: u32) {
        assert!(number.is_multiple_of(2), "{number} is odd");
    }

    #[test]
    #[should_panic(expected = "subtest is_even failed: 1 is odd\nsubtest self::is_even failed: 3 is odd")]
    fn a_failure_names_every_failed_subtest() {
        run_concurrently(subtests![is_even(1), is_even(2), self::is_even(3)]);
    }

    #[test]
    #[should_panic(expected = "subtest is_even failed: 1 is odd")]
    fn an_ordered_run_ends_at_the_first_failure() {
        run_in_order(subtests![is_even(2), is_even(1), is_even(3)]);
    }
}
