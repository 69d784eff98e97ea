//! Tests of each target system: Pulsar, BookKeeper, Hedwig, JetStream and Kafka.

mod allow_list;
mod attach;
mod disk;
mod hedwig;
mod jetstream;
mod orphans;
mod pipeline;
mod recovery;
mod rig_smoke;
mod standalone;
mod stock;

use proptest::test_runner::{Config, FileFailurePersistence};

/// Keeps regression seeds beside the test's source file. By default proptest looks outside this directory.
fn proptest_config(cases: u32) -> Config {
    Config { cases, ..Config::with_failure_persistence(FileFailurePersistence::WithSource("proptest-regressions")) }
}
