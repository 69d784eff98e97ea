//! Rigs: real systems that are started on loopback for a test and stopped when it ends.
//!
//! A rig uses free ports and a temporary directory, and polls the system until it is ready. Its processes are stopped
//! on drop or, if the test process dies first, by the watcher in [`process`]. The rigs are synchronous, so both plain
//! and async tests can use them; wrap slow calls in `spawn_blocking` where that matters.
//!
//! Class paths, `nats-server`, compiled helpers and seeded clusters are downloaded or built once and kept in the
//! [`cache`], outside the source tree. A missing tool is an error that names it, never a skipped test.

pub mod bookie;
pub mod browser;
pub mod cache;
pub mod class_archive;
pub mod doc_commands;
pub mod doc_runner;
pub mod eventually;
pub mod formats;
pub mod hedwig;
pub mod http;
pub mod interruptions;
pub mod jaeger;
pub mod java;
pub mod kafka;
pub mod mock_broker;
pub mod nats;
pub mod otlp;
pub mod ports;
pub mod process;
pub mod prometheus;
pub mod proxy;
pub mod pulsar;
pub mod random;
pub mod roles;
pub mod seeded_cluster;
pub mod shared_zookeeper;
pub mod small_disk;
pub mod stock;
pub mod streams;
pub mod subtests;
pub mod time;
pub mod trimtab;
pub mod webhook;
pub mod zookeeper;

/// The current Unix time in milliseconds.
pub fn now_ms() -> i64 {
    std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .map_or(0, |t| i64::try_from(t.as_millis()).unwrap_or(i64::MAX))
}
