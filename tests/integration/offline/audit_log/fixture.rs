//! An audit log in a state directory, with records of numbered actions.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tempfile::TempDir;
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::{self, Entry, Journal, RecordKind};
use trimtab_tests::eventually;
use trimtab_tests::trimtab::{CommandOutput, run};

pub(super) const DAY_MS: i64 = 24 * 3600 * 1000;

/// Holds the records of about 2 actions.
pub(super) const TINY: u64 = 1024;

pub(super) struct Log {
    pub(super) path: PathBuf,
    directory: TempDir,
}

impl Log {
    pub(super) fn new() -> Log {
        Log::under(&std::env::temp_dir())
    }

    pub(super) fn under(parent: &Path) -> Log {
        let directory = tempfile::tempdir_in(parent).unwrap();
        Log { path: directory.path().join("audit/executor.jsonl"), directory }
    }

    pub(super) fn state(&self) -> &Path {
        self.directory.path()
    }

    /// Opens the log with a clock that is `days` behind. A dropped journal releases its lock shortly afterwards.
    pub(super) fn open_aged(&self, segment_size: u64, days: i64) -> Journal {
        let clock = Clock::fixed(Clock::system().now_ms() - days * DAY_MS);
        let open = || Journal::open_with_segment_size(&self.path, clock.clone(), segment_size);
        eventually!("the log is unlocked", open(), |opened| opened.is_ok()).unwrap()
    }

    pub(super) fn open(&self, segment_size: u64) -> Journal {
        self.open_aged(segment_size, 100)
    }

    /// Waits until a dropped journal has closed its files.
    pub(super) fn wait_until_closed(&self) {
        let is_free = || std::fs::File::open(&self.path).unwrap().try_lock().is_ok();
        eventually!("the log is unlocked", is_free(), |is_free| *is_free);
    }

    pub(super) fn segment_directory(&self) -> PathBuf {
        self.path.with_extension("segments")
    }

    pub(super) fn sealed(&self) -> Vec<PathBuf> {
        journal::list_files(&self.segment_directory()).unwrap_or_default()
    }

    pub(super) fn run(&self, args: &[&str]) -> CommandOutput {
        run(self.state(), &[args, &["--output", "json"]].concat())
    }

    /// The decisions that `audit list` shows.
    pub(super) fn list(&self, args: &[&str]) -> Vec<String> {
        let out = self.run(&[&["audit", "list"], args].concat()).exits(0).out;
        let decision = |line| serde_json::from_str::<Value>(line).unwrap()["decision"].as_str().unwrap().to_owned();
        out.lines().map(decision).collect()
    }
}

pub(super) fn decision(number: usize) -> String {
    format!("decision-{number:05}")
}

pub(super) fn key(number: usize) -> String {
    format!("{}/scan", decision(number))
}

fn entry(kind: RecordKind, number: usize, body: Value) -> Entry {
    Entry { kind, id: decision(number), subject: format!("topic-{number}"), trace_id: String::new(), body }
}

/// The intent of a decision that expired long ago.
pub(super) fn intent(number: usize) -> Entry {
    let decision = json!({ "id": decision(number), "scan": { "id": "scan" }, "target": "east", "expires_ms": 0 });
    entry(RecordKind::Intent, number, json!({ "decision": decision }))
}

pub(super) fn outcome(number: usize) -> Entry {
    let body = json!({ "decision": decision(number), "scan": { "id": "scan" }, "status": "done", "started_ms": 1 });
    entry(RecordKind::Outcome, number, body)
}

/// Writes one record at a time, so that each write can start a segment.
pub(super) async fn write_actions(journal: &Journal, numbers: std::ops::Range<usize>) {
    for entry in numbers.flat_map(|number| [intent(number), outcome(number)]) {
        journal.write(entry).await.unwrap();
    }
}

/// Writes in batches, which is faster.
pub(super) async fn write_many_actions(journal: &Journal, numbers: std::ops::Range<usize>) {
    for batch in numbers.collect::<Vec<_>>().chunks(100) {
        let entries = batch.iter().flat_map(|number| [intent(*number), outcome(*number)]);
        futures::future::try_join_all(entries.map(|entry| journal.write(entry))).await.unwrap();
    }
}

pub(super) fn replace_in_file(path: &Path, from: &str, to: &str) {
    let text = std::fs::read_to_string(path).unwrap();
    assert!(text.contains(from), "{from} is not in {}", path.display());
    std::fs::write(path, text.replacen(from, to, 1)).unwrap();
}
