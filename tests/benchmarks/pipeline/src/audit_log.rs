//! Measures how the size of the audit log affects an executor's start time and memory.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::{self, Entry, Journal, RecordKind};
use trimtab_runtime::sign::Signer;
use trimtab_tests::http::once;
use trimtab_tests::nats::NatsRig;
use trimtab_tests::ports::Port;
use uuid::Uuid;

use crate::Options;
use crate::measure::{self, mib};

const DECISION: &str = include_str!("../../../../schemas/examples/0.1.0/decision.trim.json");
const OUTCOME: &str = include_str!("../../../../schemas/examples/0.1.0/outcome.done.json");

const ACTIONS_PER_SCAN: u64 = 5_000;
const ACTIONS_PER_BATCH: u64 = 250;
const START_TIMEOUT: Duration = Duration::from_secs(600);

pub(crate) fn run(options: &Options) -> Result<()> {
    let rounds = options.number("rounds", 7)?;
    let sizes = [options.number("small", 100_000)?, options.number("large", 1_000_000)?];
    let scratch = options.text("folder").map_or_else(tempfile::tempdir, tempfile::tempdir_in)?;
    let executor = Executor::prepare(scratch.path())?;
    let states = ["small", "large"].map(|name| scratch.path().join(name));
    for (state, records) in states.iter().zip(sizes) {
        tokio::runtime::Runtime::new()?.block_on(write_log(&log_of(state), records))?;
        // Creates what the executor keeps on the bus, and warms the page cache.
        executor.start(state)?;
    }
    let (mut times, mut peaks) = ([vec![], vec![]], [vec![], vec![]]);
    for round in 0..rounds {
        for which in if round % 2 == 0 { [0, 1] } else { [1, 0] } {
            let (seconds, peak) = executor.start(&states[which])?;
            times[which].push(seconds);
            peaks[which].push(peak);
        }
    }
    for (which, records) in sizes.into_iter().enumerate() {
        let (ms, peak) = (measure::median(&times[which]) * 1000.0, measure::median(&peaks[which]));
        println!("FIGURE audit-log: {records} records: ready after {ms:.0} ms, peak memory {peak:.1} MiB (medians)");
    }
    for (what, [small, large]) in [("start time", &times), ("peak memory", &peaks)] {
        let ratios: Vec<f64> = large.iter().zip(small).map(|(large, small)| large / small).collect();
        let what = format!("audit-log: {what}, {} records to {}", sizes[1], sizes[0]);
        measure::ratio(&what, &ratios, "must be at most 1.5");
    }
    for (state, records) in states.iter().zip(sizes) {
        let old = state.with_extension("format-1");
        let size = mib(join_segments(&log_of(state), &log_of(&old))?);
        let (seconds, peak) = executor.start(&old)?;
        println!(
            "FIGURE audit-log: first start on one file of {records} records ({size:.0} MiB) without an index: \
             {seconds:.1} s, peak memory {peak:.1} MiB"
        );
    }
    Ok(())
}

fn log_of(state: &Path) -> PathBuf {
    state.join("audit/executor-main.jsonl")
}

/// Writes an intent and an outcome for each action, through the product's writer with its default settings.
async fn write_log(path: &Path, records: u64) -> Result<()> {
    let example = |text| Ok::<_, anyhow::Error>(serde_json::from_str::<Value>(text)?["data"].take());
    let (decision, outcome) = (example(DECISION)?, example(OUTCOME)?);
    let intent = json!({ "decision": decision, "before": outcome["before"] });
    let journal = Journal::open(path, Clock::system())?;
    let (actions, mut scan) = (records / 2, Uuid::nil());
    for first in (0..actions).step_by(ACTIONS_PER_BATCH as usize) {
        if first % ACTIONS_PER_SCAN == 0 {
            scan = Uuid::now_v7();
        }
        let entries = (first..actions.min(first + ACTIONS_PER_BATCH)).flat_map(|number| {
            let subject = format!("persistent://bench/audit/topic-{number}");
            let id = trimtab_events::event_id("decision", &[&subject]).to_string();
            let (mut intent, mut outcome) = (intent.clone(), outcome.clone());
            (intent["decision"]["id"], intent["decision"]["scan"]["id"]) = (json!(id), json!(scan));
            (outcome["decision"], outcome["scan"]["id"]) = (json!(id), json!(scan));
            [(RecordKind::Intent, intent), (RecordKind::Outcome, outcome)].map(|(kind, body)| Entry {
                kind,
                id: id.clone(),
                subject: subject.clone(),
                trace_id: id.replace('-', ""),
                body,
            })
        });
        futures::future::try_join_all(entries.map(|entry| journal.write(entry))).await?;
    }
    drop(journal);
    // The writer thread still saves the index.
    Ok(File::open(path)?.lock()?)
}

/// Moves all segments into one file, which is the format of release 0.1.0. Returns its size.
fn join_segments(log: &Path, joined: &Path) -> Result<u64> {
    fs::create_dir_all(joined.parent().context("the log has no directory")?)?;
    let mut file = File::create(joined)?;
    let sealed = journal::list_files(&log.with_extension("segments")).unwrap_or_default();
    for segment in sealed.iter().map(PathBuf::as_path).chain([log]) {
        std::io::copy(&mut File::open(segment)?, &mut file)?;
        fs::remove_file(segment)?;
    }
    file.sync_all()?;
    Ok(file.metadata()?.len())
}

/// An executor's bus, target and configuration.
struct Executor {
    _servers: [NatsRig; 2],
    config: PathBuf,
    port: Port,
}

impl Executor {
    fn prepare(directory: &Path) -> Result<Executor> {
        let (bus, target) = (NatsRig::single()?, NatsRig::single()?);
        let (config, seed, signer) = (directory.join("trimtab.toml"), directory.join("seed"), Signer::ephemeral());
        fs::write(&seed, signer.seed()?)?;
        let keys = format!("keys.seed_file = {seed:?}\nkeys.trusted_deciders = [{:?}]\n", signer.public_key());
        let servers = format!("nats.url = {:?}\njetstream.url = {:?}\n", bus.url(), target.url());
        fs::write(&config, format!("system = \"jetstream\"\n{servers}{keys}"))?;
        let mut setup = Command::new(measure::trimtab()?);
        measure::run(setup.args(["nats", "setup", "--config"]).arg(&config).stdout(Stdio::null()), &[0])?;
        Ok(Executor { _servers: [bus, target], config, port: Port::take()? })
    }

    /// Runs the executor until it is ready. Returns the seconds that took and its peak memory in MiB.
    fn start(&self, state: &Path) -> Result<(f64, f64)> {
        let (address, log) = (self.port.address(), state.join("stderr"));
        let mut command = Command::new(measure::trimtab()?);
        command.args(["executor", "--apply", "--http", &address, "--config"]).arg(&self.config);
        command.arg("--state-dir").arg(state).stdin(Stdio::null()).stderr(File::create(&log)?);
        let is_ready = || {
            let url = format!("http://{address}/readyz");
            std::net::TcpStream::connect(&address).is_ok()
                && once("GET", &url, None, None, START_TIMEOUT).is_ok_and(|reply| reply.status == 200)
        };
        let started = Instant::now();
        let mut child = command.spawn().context("starting an executor")?;
        let mut ready = false;
        while !ready && started.elapsed() < START_TIMEOUT && child.try_wait()?.is_none() {
            std::thread::sleep(Duration::from_millis(1));
            ready = is_ready();
        }
        let (seconds, usage) = (started.elapsed().as_secs_f64(), measure::sample_usage(&child));
        child.kill()?;
        child.wait()?;
        ensure!(ready, "the executor did not become ready: {}", fs::read_to_string(&log)?);
        Ok((seconds, mib(usage.context("reading the executor's memory")?.peak)))
    }
}
