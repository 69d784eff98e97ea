//! Kafka on loopback: brokers and controllers of several releases, a client that reads commands, and Kafka's own log
//! loader as the reference for recovered log dirs.
//!
//! ```no_run
//! # use trimtab_tests::kafka::KafkaRig;
//! # fn main() -> anyhow::Result<()> {
//! let mut rig = KafkaRig::builder().start()?;
//! let mut client = rig.client()?;
//! client.run("create t 1")?;
//! client.run("fill t 1 none 1000000 500 8192 1")?;
//! rig.kill9()?;
//! // rig.log_dir() is unclean now
//! # Ok(()) }
//! ```

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::cache;

mod config;
mod loader;
mod node;
mod release;
mod unclean;
mod zookeeper;

pub use config::Role;
pub use loader::{LoadOptions, LoadResult, LoadedLog, Loader};
pub use node::{Builder, KafkaRig};
pub use release::{Release, classpath};
pub use unclean::{UncleanLogDir, unclean_log_dir};
pub use zookeeper::ZooKeeper;

/// Logs to stderr at INFO, a broker's default level.
pub const LOG4J2_PROPERTIES: &str = include_str!("java/kafka/log4j2.properties");

/// Unpacks a captured log dir of `tests/data/kafka` into `to`.
///
/// # Panics
/// If it cannot be unpacked.
pub fn unpack(name: &str, to: &Path) {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("data/kafka").join(name);
    let status = Command::new("tar").arg("--zstd").arg("-xSf").arg(&archive).arg("-C").arg(to).status();
    assert!(status.expect("tar and zstd are installed").success(), "{}", archive.display());
}

/// Copies a directory and keeps sparse files sparse.
pub fn copy(from: &Path, to: &Path) -> Result<()> {
    let mut command = Command::new("cp");
    command.args(["-a", "--sparse=always"]).arg(from).arg(to);
    cache::run(&mut command, "install coreutils").map(|_| ())
}
