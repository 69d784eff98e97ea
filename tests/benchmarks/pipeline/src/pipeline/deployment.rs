//! A nats-server and one process for each worker, all started from one trimtab binary.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;
use trimtab_tests::nats::NatsRig;
use trimtab_tests::process::{Process, Spec};
use uuid::Uuid;

use crate::measure;

/// The settings that differ from the defaults.
fn changed_settings(actions: u64) -> String {
    format!(
        "[limits]
# The defaults allow about 5 actions/s, so the benchmark would measure the rate limiter.
metadata_rate = 0.0
broker_rate = 0.0
# The default of 4 calls is shared by all executors, and the mock has one broker.
broker_concurrency = 1024
[caps]
# The defaults stop a scan with over 1,000 actions, or in which over half of the topics are due.
# max_acts is exact, so an action that is reserved twice fails the run.
max_acts = {actions}
max_share = 1.0
"
    )
}

/// Stopped on drop.
pub(super) struct Deployment {
    /// Each with the name of its role.
    workers: Vec<(&'static str, Process)>,
    pub(super) nats: NatsRig,
    binary: PathBuf,
    directory: TempDir,
}

impl Deployment {
    /// Starts a scanner, a decider, an audit worker and `executors` executors. `targets` is the part of the
    /// configuration that names the clusters.
    pub(super) fn start(binary: &Path, executors: usize, targets: &str, actions: u64) -> Result<Deployment> {
        let (nats, directory) = (NatsRig::builder().sync_interval("always").start()?, tempfile::tempdir()?);
        std::fs::write(directory.path().join("trimtab.toml"), format!("{targets}{}", changed_settings(actions)))?;
        let mut this = Deployment { workers: Vec::new(), nats, binary: std::path::absolute(binary)?, directory };
        let decider = this.run(&["keys", "new", "decider.seed"])?;
        let executor = this.run(&["keys", "new", "executor.seed"])?;
        this.run(&["nats", "setup", "--nats", &this.nats.url()])?;
        this.start_worker("audit", &["run", "--trust-executor", &executor])?;
        this.start_worker("decider", &["--seed-file", "decider.seed"])?;
        for _ in 0..executors {
            this.start_worker("executor", &["--apply", "--seed-file", "executor.seed", "--trust-decider", &decider])?;
        }
        this.start_worker("scanner", &[])?;
        for (_, worker) in &mut this.workers {
            let log = worker.log().to_owned();
            worker.wait_until(|| std::fs::read_to_string(&log).is_ok_and(|log| log.contains("running")))?;
        }
        Ok(this)
    }

    /// Runs a command and returns its output.
    fn run(&self, args: &[&str]) -> Result<String> {
        let mut command = Command::new(&self.binary);
        command.args(args).args(["--config", "trimtab.toml", "--state-dir", "commands"]);
        let output = command.current_dir(self.directory.path()).stdin(Stdio::null()).output();
        let output = output.with_context(|| format!("starting {}", self.binary.display()))?;
        ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?.trim().to_owned())
    }

    fn start_worker(&mut self, role: &'static str, args: &[&str]) -> Result<()> {
        let (name, url) = (format!("{role}-{}", self.workers.len()), self.nats.url());
        let common = ["--config", "trimtab.toml", "--nats", &url, "--name", &name, "--state-dir", &name];
        let spec = Spec {
            program: self.binary.clone(),
            args: [role].iter().chain(args).chain(&common).map(|arg| (*arg).to_owned()).collect(),
            env: Vec::new(),
            folder: self.directory.path().to_owned(),
            log: self.directory.path().join(format!("{name}.log")),
            name,
        };
        self.workers.push((role, Process::start(&spec)?));
        Ok(())
    }

    /// Requests a scan of one named target, or of the only one, and returns its id.
    pub(super) fn request_scan(&self, target: Option<&str>) -> Result<Uuid> {
        let url = self.nats.url();
        let mut args = vec!["scan", "--output", "json", "--nats", &url];
        args.extend(target.into_iter().flat_map(|name| ["--target", name]));
        let output: Value = serde_json::from_str(&self.run(&args)?)?;
        Ok(output["scan"].as_str().with_context(|| format!("no scan id in {output}"))?.parse()?)
    }

    /// The CPU time so far of each role, of nats-server, and of this process, which runs the mocks.
    pub(super) fn cpu_times(&mut self) -> Result<BTreeMap<&'static str, Duration>> {
        let others = [("nats-server", self.nats.process(0)?.pid()), ("mock", std::process::id())];
        let mut times = BTreeMap::new();
        for (name, pid) in self.workers.iter().map(|(role, worker)| (*role, worker.pid())).chain(others) {
            *times.entry(name).or_default() += measure::cpu_of(pid).with_context(|| format!("{name} has exited"))?;
        }
        Ok(times)
    }

    /// The records in the audit logs of all workers of a role.
    pub(super) fn audit_records(&self, role: &str) -> Result<Vec<Value>> {
        let mut records = Vec::new();
        for (_, worker) in self.workers.iter().filter(|(of, _)| *of == role) {
            read_records(&self.directory.path().join(worker.name()).join("audit"), &mut records)?;
        }
        Ok(records)
    }

    /// The end of each worker's log.
    pub(super) fn log_tails(&self) -> String {
        self.workers.iter().map(|(_, worker)| worker.tail()).collect::<Vec<_>>().join("\n")
    }
}

/// Reads the files as plain JSON lines, which works for every release.
fn read_records(directory: &Path, records: &mut Vec<Value>) -> Result<()> {
    for entry in std::fs::read_dir(directory).with_context(|| format!("listing {}", directory.display()))? {
        let path = entry?.path();
        if path.is_dir() {
            read_records(&path, records)?;
        } else if path.extension().is_some_and(|extension| extension == "jsonl") {
            // The last line is incomplete if the worker is writing it.
            records.extend(std::fs::read_to_string(&path)?.lines().filter_map(|line| serde_json::from_str(line).ok()));
        }
    }
    Ok(())
}
