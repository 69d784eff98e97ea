//! Enables the mutation switches only if the `mutants` feature is on and the profile does not inherit from `release`.
//!
//! The feature alone would reach `--release --all-features`. `debug_assertions` cannot tell the profiles apart, because
//! the test profiles disable them too.

use std::env::var_os;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(mutation_switches)");
    if var_os("CARGO_FEATURE_MUTANTS").is_some() && var_os("PROFILE").is_some_and(|profile| profile == "debug") {
        println!("cargo::rustc-cfg=mutation_switches");
    }
}
