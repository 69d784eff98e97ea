//! The files of a real bookie, and a client for a console process.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;
use trimtab_tests::eventually::LIMIT;
use trimtab_tests::http::{Reply, once};
use trimtab_tests::ports::Port;

pub(super) fn repository_file(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// A copy of the ledger directories and the metadata of two bookies, after a trim.
pub(super) struct BookieFiles(tempfile::TempDir);

impl BookieFiles {
    pub(super) fn unpack() -> BookieFiles {
        let directory = tempfile::tempdir().unwrap();
        let archive = std::fs::File::open(repository_file("tests/data/bookie/fixture.tar.zst")).unwrap();
        let mut tar = Command::new("tar")
            .args(["--no-same-owner", "-xC"])
            .arg(directory.path())
            .stdin(Stdio::piped())
            .spawn()
            .unwrap();
        let mut content = ruzstd::decoding::StreamingDecoder::new(archive).unwrap();
        std::io::copy(&mut content, &mut tar.stdin.take().unwrap()).unwrap();
        assert!(tar.wait().unwrap().success());
        BookieFiles(directory)
    }

    pub(super) fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// The arguments that measure the first bookie and publish its report.
    pub(super) fn publish_args(&self, nats: &str) -> Vec<String> {
        let (ledgers, snapshot) = (self.path("b1/ledgers"), self.path("after.jsonl.gz"));
        ["disk", "--ledger-dir", &ledgers, "--snapshot", &snapshot, "--nats", nats, "--output", "json"]
            .map(str::to_owned)
            .to_vec()
    }
}

pub(super) fn as_strs(args: &[String]) -> Vec<&str> {
    args.iter().map(String::as_str).collect()
}

/// The address of a console.
pub(super) struct ConsoleAddress(Port);

impl ConsoleAddress {
    pub(super) fn take() -> ConsoleAddress {
        ConsoleAddress(Port::take().unwrap())
    }

    /// The arguments that start a console here.
    pub(super) fn args(&self, nats: &str) -> Vec<String> {
        let snapshot = repository_file("tests/data/pulsar/metadata-small.jsonl.gz").display().to_string();
        ["console", "--snapshot", &snapshot, "--nats", nats, "--http", &self.0.address()].map(str::to_owned).to_vec()
    }

    pub(super) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.0.address())
    }

    /// `None` if the console does not answer.
    pub(super) fn get(&self, path: &str) -> Option<Reply> {
        tokio::task::block_in_place(|| once("GET", &self.url(path), None, None, LIMIT).ok())
    }

    pub(super) fn disks(&self) -> Value {
        self.get("/api/v1/disks").unwrap().ok().unwrap().json().unwrap()
    }

    /// The values of the series of this metric whose labels contain `label`.
    pub(super) fn metric(&self, name: &str, label: &str) -> Vec<f64> {
        let page = self.get("/metrics").map(|reply| reply.body).unwrap_or_default();
        let lines = page.lines().filter(|line| line.starts_with(&format!("{name}{{")) && line.contains(label));
        lines.map(|line| line.rsplit_once(' ').unwrap().1.parse().unwrap()).collect()
    }
}
