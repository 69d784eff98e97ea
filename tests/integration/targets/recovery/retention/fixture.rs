//! A stopped broker with the captured log dir, and a state directory on another volume.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use trimtab_tests::trimtab::{CommandOutput, binary, spawn_command};

use crate::recovery::damage::{Dir, batches};
use crate::recovery::reference::crc32c;
use crate::recovery::support::{FIXTURE_NOW, fixture, in_memory, keep_only};

pub(super) const PLAIN: &str = "lab-plain-0-0";
pub(super) const TXN: &str = "lab-txn-6-0";
pub(super) const METADATA: &str = "__cluster_metadata-0";
pub(super) const METADATA_LOG: &str = "__cluster_metadata-0/00000000000000000000.log";
/// Every record of the fixture is older.
pub(super) const ALL_EXPIRED: &str = "log.retention.ms=1";

pub(super) struct StoppedBroker {
    _top: Option<tempfile::TempDir>,
    pub(super) dir: PathBuf,
    /// Has the properties, the state directory, the plan and moved segments.
    pub(super) other: tempfile::TempDir,
}

impl StoppedBroker {
    /// Keeps only `partitions` and the metadata log.
    pub(super) fn new(partitions: &[&str], settings: &str) -> StoppedBroker {
        let (top, dir) = fixture();
        keep_only(&dir, &[partitions, &[METADATA]].concat());
        StoppedBroker { _top: Some(top), ..StoppedBroker::at(&dir, settings) }
    }

    pub(super) fn at(dir: &Path, settings: &str) -> StoppedBroker {
        let broker = StoppedBroker { _top: None, dir: dir.to_owned(), other: in_memory() };
        broker.configure(settings);
        broker
    }

    pub(super) fn configure(&self, settings: &str) {
        let text = format!("node.id=1\nlog.dirs={}\n{settings}\n", self.dir.display());
        fs::write(self.other.path().join("server.properties"), text).unwrap();
    }

    /// Splits `line` at spaces. It runs in [`Self::other`].
    pub(super) fn command(&self, line: &str) -> Command {
        let mut command = Command::new(binary());
        command.args(line.split_whitespace()).env_clear().env("HOME", self.other.path()).current_dir(&self.other);
        command
    }

    pub(super) fn run(&self, line: &str) -> CommandOutput {
        spawn_command(self.command(line)).wait()
    }

    /// Saves `plan.json`.
    pub(super) fn plan(&self, flags: &str) -> CommandOutput {
        self.run(&format!("disk free --properties server.properties -o plan.json {flags}"))
    }

    pub(super) fn saved_plan(&self) -> Value {
        serde_json::from_slice(&fs::read(self.other.path().join("plan.json")).unwrap()).unwrap()
    }

    /// The directories with a removal in `plan.json`, sorted.
    pub(super) fn planned(&self) -> Vec<String> {
        let removals = self.saved_plan()["selection"]["removals"].as_array().unwrap().clone();
        let mut names =
            Vec::from_iter(removals.iter().map(|removal| removal["directory"].as_str().unwrap().to_owned()));
        names.sort();
        names
    }

    /// The reason code with which `plan.json` keeps a directory.
    pub(super) fn kept(&self, directory: &str) -> Option<String> {
        let kept = self.saved_plan()["selection"]["kept"].as_array().unwrap().clone();
        let found = kept.iter().find(|entry| Path::new(entry[0].as_str().unwrap()).ends_with(directory));
        found.map(|entry| entry[1]["reason"].as_str().unwrap().to_owned())
    }

    /// The directory of the segments that `plan.json` moves to `moved`.
    pub(super) fn archive(&self) -> String {
        format!("moved/{}", self.saved_plan()["id"].as_str().unwrap())
    }

    pub(super) fn apply(&self) -> CommandOutput {
        self.run(APPLY)
    }

    /// Takes the lock of a running broker.
    pub(super) fn lock(&self) -> fs::File {
        let lock = fs::File::options().write(true).open(self.dir.join(".lock")).unwrap();
        rustix::fs::fcntl_lock(&lock, rustix::fs::FlockOperation::NonBlockingLockExclusive).unwrap();
        lock
    }

    pub(super) fn bases(&self, partition: &str) -> Vec<i64> {
        Dir::fixture(&self.dir).partition(partition).bases()
    }

    pub(super) fn file(&self, partition: &str, base: i64, suffix: &str) -> PathBuf {
        Dir::fixture(&self.dir).partition(partition).file(base, suffix)
    }

    pub(super) fn log_bytes(&self, partition: &str) -> u64 {
        self.bases(partition).iter().map(|base| self.file(partition, *base, "log").metadata().unwrap().len()).sum()
    }

    /// Makes the first time index fail every read, also for root.
    pub(super) fn make_unreadable(&self, partition: &str) {
        let index = self.file(partition, 0, "timeindex");
        fs::remove_file(&index).unwrap();
        // Some file systems give an empty directory the length 0.
        fs::create_dir_all(index.join("an-entry-with-a-long-name")).unwrap();
    }

    /// Appends a `ConfigRecord` to the metadata log.
    pub(super) fn set_topic(&self, topic: &str, key: &str, value: &str) {
        let strings = [topic, key, value].map(|text| [&[text.len() as u8 + 1][..], text.as_bytes()].concat());
        self.append_metadata(&[&[1, 4, 0, 2][..], &strings.concat(), &[0]].concat(), FIXTURE_NOW);
    }

    pub(super) fn append_metadata(&self, value: &[u8], timestamp: i64) {
        let path = self.dir.join(METADATA_LOG);
        let ((at, _, base), log) = (*batches(&path).last().unwrap(), fs::read(&path).unwrap());
        let offset = base + i64::from(i32::from_be_bytes(log[at as usize + 23..][..4].try_into().unwrap())) + 1;
        // 2 bytes hold any of these lengths as a zig-zag varint.
        let sized = |bytes: &[u8]| [&[(bytes.len() * 2) as u8 | 0x80, (bytes.len() >> 6) as u8][..], bytes].concat();
        let record = sized(&[&[0, 0, 0, 1][..], &sized(value), &[0]].concat());
        let time = timestamp.to_be_bytes();
        let checked = [&[0; 6][..], &time, &time, &[0xFF; 14], &1_i32.to_be_bytes(), &record].concat();
        let length = (9 + checked.len() as i32).to_be_bytes();
        let batch = [&offset.to_be_bytes()[..], &length, &[0, 0, 0, 2, 2], &crc32c(&checked).to_be_bytes(), &checked];
        fs::File::options().append(true).open(path).unwrap().write_all(&batch.concat()).unwrap();
    }
}

pub(super) const APPLY: &str = "apply plan.json --max-share 1";

/// Sets or removes a partition's line in a checkpoint.
pub(super) fn set_offset(dir: &Path, checkpoint: &str, partition: &'static str, offset: Option<i64>) {
    Dir { plain: partition, ..Dir::fixture(dir) }.set_checkpoint_line(checkpoint, offset);
}

/// Adds the beginning of a batch, as a write to a full disk leaves it.
pub(super) fn append_torn_batch(log: &Path) {
    let start = fs::read(log).unwrap().into_iter().take(70).collect::<Vec<u8>>();
    fs::File::options().append(true).open(log).unwrap().write_all(&start).unwrap();
}
