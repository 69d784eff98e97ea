//! How far recoveries are, for a page to show: one small document for each log dir, written over and over while a run goes on and once more
//! when it has ended.
//!
//! It is in the store of those who share a bus, or in a file in the state folder, which a console of the same folder reads while it holds the
//! store. Whoever recovers never waits for it: what is told is handed to a task of its own, which writes the newest and leaves out what came in
//! between. The documents are not signed and decide nothing; what came of a run is in the record.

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
use uuid::Uuid;

use super::{LogDirLane, Run};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::hex;

/// The bucket.
pub const BUCKET: &str = "recoveries";
/// The folder below the state folder.
pub const FOLDER: &str = "recovery";
/// A document is written no more often.
const EVERY: Duration = Duration::from_secs(1);
/// Log dirs that are read.
const DIRS: usize = 200;
/// Bytes of a document; what is longer is none of ours.
const LONGEST: u64 = 64 * 1024;
/// Errors that are named.
const NAMED: usize = 5;
/// Characters of one of them.
const TEXT: usize = 500;

/// What a run says of a log dir.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryProgress {
    /// The run, as its outcomes name it.
    pub run: Uuid,
    /// The host's name.
    pub host: String,
    /// The log dir.
    pub log_dir: String,
    /// How it came out, once it has ended.
    pub state: Option<String>,
    /// How far it is.
    #[serde(flatten)]
    pub stand: Stand,
    /// When this was written, milliseconds since 1970, by the clock there.
    pub at_ms: i64,
}

/// How far a log dir is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Stand {
    /// Who recovers.
    pub finisher: String,
    /// It only looks (`--check`).
    pub check: bool,
    /// `plan`, `verify`, `flush` or `done`.
    pub phase: String,
    /// Log bytes read, and to be read.
    pub bytes: [u64; 2],
    /// Segments verified, and to be verified.
    pub segments: [u64; 2],
    /// Partitions finished, and to be finished.
    pub partitions: [u64; 2],
    /// Partitions among the finished that failed or are refused.
    pub failed: u64,
    /// Bytes per second since the verification began.
    pub bytes_per_second: u64,
    /// Seconds left at that rate, once it is known.
    pub seconds_left: Option<u64>,
    /// The first errors; known when it has ended.
    pub errors: Vec<String>,
    /// When the run began, milliseconds since 1970.
    pub started_ms: i64,
}

/// Where progress is written and read.
#[derive(Clone)]
pub enum Place {
    /// Files in this folder.
    Folder(PathBuf),
    /// Documents of the store that is shared over the bus.
    Store(Arc<dyn Store>),
}

impl Place {
    /// What is known of log dirs. What is no progress is passed over: somebody else put it there.
    ///
    /// # Errors
    /// When it cannot be read.
    pub async fn read(&self) -> Result<Vec<RecoveryProgress>, BusError> {
        let texts = match self {
            Place::Store(store) => {
                let documents = store.list(BUCKET, "", None, DIRS).await?;
                documents.into_iter().map(|document| document.value).collect()
            }
            Place::Folder(folder) => {
                let folder = folder.clone();
                tokio::task::spawn_blocking(move || files(&folder)).await.unwrap_or_default()
            }
        };
        Ok(texts.iter().filter_map(|text| serde_json::from_slice(text).ok()).collect())
    }

    async fn write(&self, key: &str, progress: &RecoveryProgress) -> Result<(), String> {
        let text = serde_json::to_vec(progress).map_err(|e| e.to_string())?;
        match self {
            Place::Store(store) => {
                store.put(BUCKET, key, &text, Expect::Anything).await.map(drop).map_err(|e| e.to_string())
            }
            Place::Folder(folder) => {
                let (folder, name) = (folder.clone(), format!("{key}.json"));
                let written = tokio::task::spawn_blocking(move || replace(&folder, &name, &text)).await;
                written.map_err(|e| e.to_string())?.map_err(|e| e.to_string())
            }
        }
    }
}

fn files(folder: &Path) -> Vec<Vec<u8>> {
    let Ok(entries) = std::fs::read_dir(folder) else { return Vec::new() };
    let paths =
        entries.flatten().map(|entry| entry.path()).filter(|path| path.extension().is_some_and(|e| e == "json"));
    let small = |path: &PathBuf| std::fs::metadata(path).is_ok_and(|meta| meta.is_file() && meta.len() <= LONGEST);
    paths.filter(small).take(DIRS).filter_map(|path| std::fs::read(path).ok()).collect()
}

/// Under its name only when it is whole. Not flushed: after a crash it tells of nothing any more.
fn replace(folder: &Path, name: &str, text: &[u8]) -> std::io::Result<()> {
    std::fs::create_dir_all(folder)?;
    let half = folder.join(format!("{name}.new"));
    std::fs::write(&half, text)?;
    std::fs::rename(&half, folder.join(name))
}

/// Tells how a run goes.
pub struct Teller {
    run: Run,
    clock: Clock,
    to: watch::Sender<Vec<RecoveryProgress>>,
    writing: JoinHandle<()>,
}

impl Teller {
    /// Tells it there, until [`Teller::end`]. Log dirs are known there by their lanes, and by their paths where they have none.
    pub fn start(run: Run, place: Place, lanes: Vec<LogDirLane>, clock: Clock) -> Teller {
        let (to, from) = watch::channel(Vec::new());
        let writing = tokio::spawn(write_newest(place, lanes, from));
        Teller { run, clock, to, writing }
    }

    /// Tells how far it is. Never waits.
    pub fn progress(&self, dirs: &[DirProgress]) {
        let now_ms = self.clock.now_ms();
        let all = dirs.iter().map(|dir| {
            let stand = Stand {
                phase: dir.phase.to_owned(),
                bytes: dir.bytes.into(),
                segments: dir.segments.into(),
                partitions: dir.partitions.into(),
                failed: dir.failed,
                bytes_per_second: dir.bytes_per_second,
                seconds_left: dir.seconds_left,
                ..self.nowhere()
            };
            self.of(&dir.path, stand, now_ms)
        });
        let _ = self.to.send(all.collect());
    }

    fn of(&self, dir: &Path, stand: Stand, at_ms: i64) -> RecoveryProgress {
        let (run, host) = (self.run.id, self.run.host.clone());
        RecoveryProgress { run, host, log_dir: dir.display().to_string(), state: None, stand, at_ms }
    }

    fn nowhere(&self) -> Stand {
        Stand {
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

    /// Tells how it ended, and waits until that is written, no longer than `within`.
    pub async fn end(self, report: &RunReport, within: Duration) {
        let (last, now_ms) = (self.to.borrow().clone(), self.clock.now_ms());
        let ended = report.dirs.iter().map(|dir| {
            let name = dir.path.display().to_string();
            let known = last.iter().find(|known| known.log_dir == name).map(|known| known.stand.clone());
            let known = known.unwrap_or_else(|| self.nowhere());
            let stand = Stand { phase: "done".to_owned(), errors: errors(dir), seconds_left: None, ..known };
            RecoveryProgress { state: Some(state_name(dir)), ..self.of(&dir.path, stand, now_ms) }
        });
        let _ = self.to.send(ended.collect());
        drop(self.to);
        let mut writing = self.writing;
        if tokio::time::timeout(within, &mut writing).await.is_err() {
            writing.abort();
            tracing::warn!(
                "how the recovery ended was not written for the console in time; the last that it shows is older"
            );
        }
    }
}

/// Its name in reports.
fn state_name(dir: &DirReport) -> String {
    serde_json::to_value(dir.state).ok().and_then(|name| name.as_str().map(str::to_owned)).unwrap_or_default()
}

fn errors(dir: &DirReport) -> Vec<String> {
    let partitions = dir
        .partitions
        .iter()
        .flat_map(|partition| partition.errors.iter().map(move |error| format!("{}: {error}", partition.folder)));
    let all = dir.errors.iter().cloned().chain(partitions);
    all.take(NAMED).map(|text| text.chars().take(TEXT).collect()).collect()
}

/// Writes what was told last, until nothing more can come. What cannot be written is told once: the recovery goes on.
async fn write_newest(place: Place, lanes: Vec<LogDirLane>, mut from: watch::Receiver<Vec<RecoveryProgress>>) {
    let mut warned = false;
    let mut keys: HashMap<String, String> = HashMap::new();
    while from.changed().await.is_ok() {
        let all = from.borrow_and_update().clone();
        for progress in &all {
            let key = keys.entry(progress.log_dir.clone()).or_insert_with(|| key_of(progress, &lanes));
            if let Err(error) = place.write(key, progress).await
                && !warned
            {
                warned = true;
                tracing::warn!(error, "how far the recovery is cannot be written for the console; it goes on without");
            }
        }
        // No more often; but the end is written at once.
        let mut rest = from.clone();
        let _ = tokio::time::timeout(EVERY, async { while rest.changed().await.is_ok() {} }).await;
    }
}

/// What a log dir is known by: the same for each run on it.
fn key_of(progress: &RecoveryProgress, lanes: &[LogDirLane]) -> String {
    let lane = lanes.iter().find(|lane| lane.dir.display().to_string() == progress.log_dir);
    lane.map_or_else(
        || {
            let path = std::path::absolute(&progress.log_dir).unwrap_or_else(|_| PathBuf::from(&progress.log_dir));
            let mark = Sha256::digest(format!("{}\0{}", progress.host, path.display()));
            hex(&mark)[..32].to_owned()
        },
        |lane| lane.lane.clone(),
    )
}
