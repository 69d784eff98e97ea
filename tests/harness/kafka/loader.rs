//! Kafka's own log loader, without a broker: the reference for recovered log dirs.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, bail};
use tempfile::TempDir;

use super::Release;
use crate::java::JavaClient;

/// Kafka's own loader in a process that serves many loads, one at a time.
#[derive(Debug)]
pub struct Loader {
    java: Mutex<JavaClient>,
    _folder: TempDir,
}

/// The result of loading log dirs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoadResult {
    /// A broker would start.
    Well {
        /// Wall time in milliseconds.
        ms: u64,
        /// CPU time of the process in milliseconds.
        cpu_ms: u64,
        /// The broker epoch that proves a clean shutdown to the controller, if there is one.
        clean_epoch: Option<u64>,
    },
    /// A broker would not start, or would take the dir offline. Contains the reason.
    Not(String),
}

/// What a consumer could read from a log.
#[derive(Clone, Debug, PartialEq, Eq, serde::Deserialize)]
pub struct LoadedLog {
    /// The log start offset.
    pub start: i64,
    /// The log end offset.
    pub end: i64,
    /// The last offset and the checksum of each batch.
    pub batches: Vec<(i64, i64)>,
    /// The last offset, the producer and the first readable offset of each aborted transaction.
    pub aborted: Vec<(i64, i64, i64)>,
}

/// The inputs of a load.
#[derive(Clone, Debug)]
pub struct LoadOptions<'a> {
    /// The log dirs.
    pub dirs: Vec<&'a Path>,
    /// Recovery threads.
    pub threads: usize,
    /// The time that the loader's clock shows.
    pub now_ms: i64,
    /// Broker-wide topic settings, `key:value`.
    pub defaults: Vec<String>,
    /// Topic settings, `name:key:value`.
    pub topics: Vec<String>,
}

impl Loader {
    /// Starts the loader's JVM.
    pub fn start() -> Result<Self> {
        let folder = TempDir::new().context("creating the loader's directory")?;
        let java = JavaClient::start(&Release::V4_4.java("loader", folder.path(), 512, "KafkaLoader", &[])?)?;
        Ok(Self { java: Mutex::new(java), _folder: folder })
    }

    /// Loads log dirs and closes them as a clean shutdown does.
    pub fn load(&self, options: &LoadOptions<'_>) -> Result<LoadResult> {
        self.run(options, "")
    }

    /// Like [`Self::load`], and returns the logs by directory name. With `retain`, Kafka first applies its retention.
    pub fn read_logs(&self, options: &LoadOptions<'_>, retain: bool) -> Result<BTreeMap<String, LoadedLog>> {
        let file = tempfile::NamedTempFile::new()?;
        match self.run(options, &format!(" retain={retain} describe={}", file.path().display()))? {
            LoadResult::Well { .. } => Ok(serde_json::from_slice(&std::fs::read(file.path())?)?),
            LoadResult::Not(why) => bail!("a broker would not start: {why}"),
        }
    }

    fn run(&self, options: &LoadOptions<'_>, more: &str) -> Result<LoadResult> {
        let mut command = format!("load threads={} now={}{more}", options.threads, options.now_ms);
        for dir in &options.dirs {
            command += &format!(" dir={}", dir.display());
        }
        for setting in &options.defaults {
            command += &format!(" default={setting}");
        }
        for setting in &options.topics {
            command += &format!(" topic={setting}");
        }
        let answer = self.java.lock().unwrap_or_else(PoisonError::into_inner).run(&command)?;
        let number = |key: &str| answer.split_whitespace().find_map(|w| w.strip_prefix(key)?.parse().ok());
        if answer.starts_with("loaded") {
            Ok(LoadResult::Well {
                ms: number("ms=").unwrap_or(0),
                cpu_ms: number("cpu=").unwrap_or(0),
                clean_epoch: number("epoch="),
            })
        } else {
            Ok(LoadResult::Not(answer))
        }
    }
}
