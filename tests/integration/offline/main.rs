//! Tests that start no server: rules, file formats, documentation and crate dependencies.

// The fuzz targets import `fuzz_target!` from this name. `fuzz.rs` defines the macro.
extern crate self as libfuzzer_sys;

mod allow_list;
mod audit_log;
mod batching;
mod docs;
mod fixture;
mod fuzz;
mod layering;
mod policy;
mod printed_names;
mod run_mirror;
mod run_report;
mod schemas;
mod settings;
mod snapshots;
mod subscribers;
mod values;
