//! The captured files of two bookies; see `tests/data/bookie/README.md`.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use trimtab_tests::trimtab::{CommandOutput, binary, spawn_command};

pub(super) struct Captured(tempfile::TempDir);

fn data_file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("data/bookie").join(name)
}

/// What the real bookies reported and did.
pub(super) fn expected() -> Value {
    serde_json::from_slice(&std::fs::read(data_file("expected.json")).unwrap()).unwrap()
}

impl Captured {
    pub(super) fn unpack() -> Captured {
        let directory = tempfile::tempdir().unwrap();
        let mut tar = Command::new("tar");
        tar.args(["--zstd", "--no-same-owner", "-xf"]).arg(data_file("fixture.tar.zst")).current_dir(&directory);
        assert!(tar.status().unwrap().success());
        Captured(directory)
    }

    pub(super) fn path(&self, relative: &str) -> PathBuf {
        self.0.path().join(relative)
    }

    /// Runs `trimtab disk` in the fixture's directory.
    pub(super) fn run(&self, arguments: &str) -> CommandOutput {
        let mut command = Command::new(binary());
        command.arg("disk").args(arguments.split(' ')).args(["--state-dir", "state"]).current_dir(&self.0);
        spawn_command(command).wait()
    }

    pub(super) fn report(&self, arguments: &str, code: i32) -> Value {
        let report = self.run(&format!("{arguments} --output json")).exits(code).json();
        let causes = report["causes"].as_array().unwrap();
        assert_eq!(report["total_bytes"], causes.iter().map(|part| part["bytes"].as_u64().unwrap()).sum::<u64>());
        assert!(causes.iter().all(|part| part["next_step"] != ""));
        report
    }

    /// Copies a snapshot to `edited.jsonl`, with the nodes that `edit` keeps.
    pub(super) fn edit_snapshot(&self, name: &str, mut edit: impl FnMut(&mut Value) -> bool) {
        let mut text = String::new();
        flate2::read::GzDecoder::new(std::fs::File::open(self.path(name)).unwrap()).read_to_string(&mut text).unwrap();
        let nodes = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let kept: String = nodes.filter_map(|mut node| edit(&mut node).then(|| format!("{node}\n"))).collect();
        std::fs::write(self.path("edited.jsonl"), kept).unwrap();
    }
}

pub(super) fn bytes_of(report: &Value, cause: &str) -> u64 {
    let part = report["causes"].as_array().unwrap().iter().find(|part| part["cause"] == cause);
    part.map_or(0, |part| part["bytes"].as_u64().unwrap())
}

/// The strings of a JSON array, sorted.
pub(super) fn sorted(list: &Value) -> Vec<&str> {
    let mut texts: Vec<&str> = list.as_array().unwrap().iter().map(|text| text.as_str().unwrap()).collect();
    texts.sort_unstable();
    texts
}
