//! Recovery progress for the console: one small document per log directory, rewritten during a run and at its end.
//!
//! The documents are in the shared store if there is a bus. Otherwise they are files in the state directory, which a
//! console can read while it holds that directory's store. Recovery never waits for them: a separate task writes the
//! latest update and drops earlier ones. They are unsigned and informational; the audit log has the outcomes.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use trimtab_bus::{BusError, Expect, Store};
use trimtab_recovery::{DirProgress, DirReport, RunReport};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::hex;
use uuid::Uuid;

use crate::lane::LogDirLane;
use crate::outcomes::Run;

/// The store bucket with the progress documents.
pub const BUCKET: &str = "recoveries";
/// The subdirectory of the state directory with the progress files.
pub const FOLDER: &str = "recovery";
/// The shortest interval between two writes of a document.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// The most log directories whose progress is read.
const MAX_DIRS: usize = 200;
/// A larger file was not written by trimtab.
const MAX_DOCUMENT_BYTES: u64 = 64 * 1024;
/// The most errors that a document lists.
const MAX_ERRORS: usize = 5;
/// The most characters in one error.
const MAX_ERROR_CHARS: usize = 500;

/// The progress document of one log directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryProgress {
    /// The run's id, as in its outcomes.
    pub run: Uuid,
    /// The host's name.
    pub host: String,
    /// The log directory.
    pub log_dir: String,
    /// The final state, once the run has ended.
    pub state: Option<String>,
    /// The phase and counters.
    #[serde(flatten)]
    pub stand: LogDirProgress,
    /// The time of this update by the recovering host's clock, in milliseconds since 1970.
    pub at_ms: i64,
}

/// The recovery phase and counters of a log directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Stand")]
pub struct LogDirProgress {
    /// Name of the process that coordinates the run.
    pub finisher: String,
    /// Whether this is a dry run (`--check`).
    pub check: bool,
    /// `plan`, `verify`, `flush` or `done`.
    pub phase: String,
    /// Log bytes: read, and total.
    pub bytes: [u64; 2],
    /// Segments: verified, and total.
    pub segments: [u64; 2],
    /// Partitions: finished, and total.
    pub partitions: [u64; 2],
    /// The finished partitions that failed or were refused.
    pub failed: u64,
    /// Bytes per second since the verification began.
    pub bytes_per_second: u64,
    /// Seconds left at that rate, once it is known.
    pub seconds_left: Option<u64>,
    /// The first errors. Set when the run has ended.
    pub errors: Vec<String>,
    /// The start time of the run, in milliseconds since 1970.
    pub started_ms: i64,
}

/// Where progress is written and read.
#[derive(Clone)]
pub enum ProgressStore {
    /// Files in this directory.
    Folder(PathBuf),
    /// Documents in the bus's shared store.
    Store(Arc<dyn Store>),
}

/// Why a progress document could not be written.
#[derive(Debug, thiserror::Error)]
enum WriteError {
    #[error(transparent)]
    Encode(#[from] serde_json::Error),
    #[error(transparent)]
    Store(#[from] BusError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

impl ProgressStore {
    /// Reads the progress of all log directories. Skips documents in another format.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub async fn read(&self) -> Result<Vec<RecoveryProgress>, BusError> {
        let texts = match self {
            ProgressStore::Store(store) => {
                let documents = store.list(BUCKET, "", None, MAX_DIRS).await?;
                documents.into_iter().map(|document| document.value).collect()
            }
            ProgressStore::Folder(directory) => {
                let directory = directory.clone();
                tokio::task::spawn_blocking(move || read_files(&directory)).await.unwrap_or_default()
            }
        };
        Ok(texts.iter().filter_map(|text| serde_json::from_slice(text).ok()).collect())
    }

    async fn write(&self, key: &str, progress: &RecoveryProgress) -> Result<(), WriteError> {
        let text = serde_json::to_vec(progress)?;
        match self {
            ProgressStore::Store(store) => Ok(store.put(BUCKET, key, &text, Expect::Anything).await.map(drop)?),
            ProgressStore::Folder(directory) => {
                let (directory, name) = (directory.clone(), format!("{key}.json"));
                Ok(tokio::task::spawn_blocking(move || replace_file(&directory, &name, &text)).await??)
            }
        }
    }
}

fn read_files(directory: &Path) -> Vec<Vec<u8>> {
    let Ok(entries) = std::fs::read_dir(directory) else { return Vec::new() };
    let paths =
        entries.flatten().map(|entry| entry.path()).filter(|path| path.extension().is_some_and(|e| e == "json"));
    let small =
        |path: &PathBuf| std::fs::metadata(path).is_ok_and(|meta| meta.is_file() && meta.len() <= MAX_DOCUMENT_BYTES);
    paths.filter(small).take(MAX_DIRS).filter_map(|path| std::fs::read(path).ok()).collect()
}

/// Replaces a file atomically. It is not synced, because progress is meaningless after a crash.
fn replace_file(directory: &Path, name: &str, text: &[u8]) -> std::io::Result<()> {
    std::fs::create_dir_all(directory)?;
    let temporary = directory.join(format!("{name}.new"));
    std::fs::write(&temporary, text)?;
    std::fs::rename(&temporary, directory.join(name))
}

/// Publishes the progress of a run in the background.
pub struct ProgressReporter {
    run: Run,
    clock: Clock,
    updates: watch::Sender<Vec<RecoveryProgress>>,
    writer: JoinHandle<()>,
}

impl ProgressReporter {
    /// Starts writing to `store`, until [`ProgressReporter::end`]. A document's key is the log directory's lane, or a
    /// hash of its host and path if it has no lane.
    pub fn start(run: Run, store: ProgressStore, lanes: Vec<LogDirLane>, clock: Clock) -> ProgressReporter {
        let (updates, from) = watch::channel(Vec::new());
        let writer = tokio::spawn(write_latest(store, lanes, from));
        ProgressReporter { run, clock, updates, writer }
    }

    /// Submits a progress update. Never blocks.
    pub fn progress(&self, dirs: &[DirProgress]) {
        let now_ms = self.clock.now_ms();
        let all = dirs.iter().map(|dir| {
            let progress = LogDirProgress {
                phase: dir.phase.to_owned(),
                bytes: dir.bytes.into(),
                segments: dir.segments.into(),
                partitions: dir.partitions.into(),
                failed: dir.failed,
                bytes_per_second: dir.bytes_per_second,
                seconds_left: dir.seconds_left,
                ..self.empty_progress()
            };
            self.build_document(&dir.path, progress, now_ms)
        });
        let _ = self.updates.send(all.collect());
    }

    fn build_document(&self, dir: &Path, progress: LogDirProgress, at_ms: i64) -> RecoveryProgress {
        let (run, host) = (self.run.id, self.run.host.clone());
        RecoveryProgress { run, host, log_dir: dir.display().to_string(), state: None, stand: progress, at_ms }
    }

    fn empty_progress(&self) -> LogDirProgress {
        LogDirProgress {
            finisher: self.run.finisher.clone(),
            check: self.run.check,
            phase: "done".to_owned(),
            bytes: [0; 2],
            segments: [0; 2],
            partitions: [0; 2],
            failed: 0,
            bytes_per_second: 0,
            seconds_left: None,
            errors: Vec::new(),
            started_ms: self.run.started_ms,
        }
    }

    /// Submits the final state, and waits at most `timeout` for it to be written.
    pub async fn end(self, report: &RunReport, timeout: Duration) {
        let (last, now_ms) = (self.updates.borrow().clone(), self.clock.now_ms());
        let ended = report.dirs.iter().map(|dir| {
            let name = dir.path.display().to_string();
            let latest = last.iter().find(|latest| latest.log_dir == name).map(|latest| latest.stand.clone());
            let latest = latest.unwrap_or_else(|| self.empty_progress());
            let progress =
                LogDirProgress { phase: "done".to_owned(), errors: first_errors(dir), seconds_left: None, ..latest };
            RecoveryProgress { state: Some(state_name(dir)), ..self.build_document(&dir.path, progress, now_ms) }
        });
        let _ = self.updates.send(ended.collect());
        drop(self.updates);
        let mut writer = self.writer;
        if tokio::time::timeout(timeout, &mut writer).await.is_err() {
            writer.abort();
            tracing::warn!("writing the final recovery progress timed out; the console shows an earlier state");
        }
    }
}

/// The name of the directory's state in JSON reports.
fn state_name(dir: &DirReport) -> String {
    serde_json::to_value(dir.state).ok().and_then(|name| name.as_str().map(str::to_owned)).unwrap_or_default()
}

fn first_errors(dir: &DirReport) -> Vec<String> {
    let partitions = dir
        .partitions
        .iter()
        .flat_map(|partition| partition.errors.iter().map(move |error| format!("{}: {error}", partition.folder)));
    let all = dir.errors.iter().cloned().chain(partitions);
    all.take(MAX_ERRORS).map(|text| text.chars().take(MAX_ERROR_CHARS).collect()).collect()
}

/// Writes the latest update until the sender is dropped. Logs only the first write error; recovery continues.
async fn write_latest(store: ProgressStore, lanes: Vec<LogDirLane>, mut from: watch::Receiver<Vec<RecoveryProgress>>) {
    let mut warned = false;
    let mut keys: HashMap<String, String> = HashMap::new();
    while from.changed().await.is_ok() {
        let all = from.borrow_and_update().clone();
        for progress in &all {
            let key = keys.entry(progress.log_dir.clone()).or_insert_with(|| key_of(progress, &lanes));
            if let Err(error) = store.write(key, progress).await
                && !warned
            {
                warned = true;
                tracing::warn!(
                    error = error.to_string(),
                    "cannot write the recovery progress for the console; recovery continues"
                );
            }
        }
        // Limit the write rate, but write the final state immediately.
        let mut until_closed = from.clone();
        let _ = tokio::time::timeout(WRITE_INTERVAL, async { while until_closed.changed().await.is_ok() {} }).await;
    }
}

/// The key of a log directory's document. It is the same in every run.
fn key_of(progress: &RecoveryProgress, lanes: &[LogDirLane]) -> String {
    let lane = lanes.iter().find(|lane| lane.dir.display().to_string() == progress.log_dir);
    lane.map_or_else(
        || {
            let path = std::path::absolute(&progress.log_dir).unwrap_or_else(|_| PathBuf::from(&progress.log_dir));
            let hash = Sha256::digest(format!("{}\0{}", progress.host, path.display()));
            hex(&hash)[..32].to_owned()
        },
        |lane| lane.lane.clone(),
    )
}
