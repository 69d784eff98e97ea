//! Kafka's own log loader, without a broker: the reference for recovered log dirs.

use std::path::Path;

use anyhow::{Context, Result};
use tempfile::TempDir;

use super::Release;
use crate::java::JavaClient;

/// Kafka's own loader in a process that serves many loads.
#[derive(Debug)]
pub struct Loader {
    java: JavaClient,
    _folder: TempDir,
}

/// What the loader said.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Loaded {
    /// A broker starts: wall and CPU time of the loading.
    Well {
        /// Wall time in milliseconds.
        ms: u64,
        /// CPU time of the process in milliseconds.
        cpu_ms: u64,
        /// The broker epoch that proves a clean shutdown to the controller, if there is one.
        clean_epoch: Option<u64>,
    },
    /// A broker does not start, or takes the dir offline, and why.
    Not(String),
}

/// How the loader is to load.
#[derive(Clone, Debug)]
pub struct Load<'a> {
    /// The log dirs.
    pub dirs: Vec<&'a Path>,
    /// Recovery threads.
    pub threads: usize,
    /// The clock.
    pub now_ms: i64,
    /// Broker-wide topic settings, `key:value`.
    pub defaults: Vec<String>,
    /// Topic settings, `name:key:value`.
    pub topics: Vec<String>,
}

impl Loader {
    /// Starts it.
    pub fn start() -> Result<Self> {
        let folder = TempDir::new().context("creating the loader's folder")?;
        let java = JavaClient::start(&Release::V4_4.java("loader", folder.path(), 512, "KafkaLoader", &[])?)?;
        Ok(Self { java, _folder: folder })
    }

    /// Loads log dirs and closes them as a clean stop does.
    pub fn load(&mut self, load: &Load<'_>) -> Result<Loaded> {
        let mut command = format!("load threads={} now={}", load.threads, load.now_ms);
        for dir in &load.dirs {
            command += &format!(" dir={}", dir.display());
        }
        for setting in &load.defaults {
            command += &format!(" default={setting}");
        }
        for setting in &load.topics {
            command += &format!(" topic={setting}");
        }
        let answer = self.java.run(&command)?;
        let number = |key: &str| answer.split_whitespace().find_map(|w| w.strip_prefix(key)?.parse().ok());
        if answer.starts_with("loaded") {
            Ok(Loaded::Well {
                ms: number("ms=").unwrap_or(0),
                cpu_ms: number("cpu=").unwrap_or(0),
                clean_epoch: number("epoch="),
            })
        } else {
            Ok(Loaded::Not(answer))
        }
    }
}
