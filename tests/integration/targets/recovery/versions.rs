//! Recovery for older brokers: Kafka 2.8 in ZooKeeper mode and Kafka 3.9 with tiered storage. Extended tier only.

use std::fs;
use std::path::{Path, PathBuf};

use trimtab_tests::trimtab::{CommandOutput, run};

mod tiered;
mod zookeeper;

fn recover(args: &[&str]) -> CommandOutput {
    let state = tempfile::tempdir().unwrap();
    run(state.path(), &[&["recover"], args].concat())
}

/// The segments in a partition directory, oldest first.
fn segments(partition: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(partition).unwrap().map(|entry| entry.unwrap().path());
    let mut logs: Vec<PathBuf> = files.filter(|path| path.extension().is_some_and(|e| e == "log")).collect();
    logs.sort();
    logs
}

/// The record count in an answer to the client's `read`.
fn count(read: &str) -> u64 {
    read.split(' ').next().unwrap().parse().unwrap()
}
