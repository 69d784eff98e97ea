//! Measures `trimtab plan --from http://…`: its time on a real broker against a loop over `internalStats`, and its memory
//! on a mock broker at two sizes.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::{Value, json};
use trimtab_tests::mock_broker::MockBroker;
use trimtab_tests::pulsar::{CLUSTER, Part, PulsarRig};
use trimtab_tests::{http, now_ms};

use crate::Options;
use crate::measure::{self, Usage, mib};

const NAMESPACE: &str = "bench/data";
const RETENTION_DAYS: i64 = 7;
/// Threads that create or unload topics. Those steps are not timed.
const SEEDERS: usize = 8;
const MOCK_TOPICS_PER_NAMESPACE: u64 = 1_000;

pub(crate) fn run(options: &Options) -> Result<()> {
    let binary = options.text("binary").map_or_else(measure::trimtab, |path| Ok(path.into()))?;
    let bench = Bench { binary, topics: options.number("topics", 2_000)?, rounds: options.number("rounds", 1)? };
    ensure!(bench.topics > 0 && bench.rounds > 0, "topics and rounds must be at least 1");
    let parts: Vec<_> = options.text("parts").unwrap_or("speed,memory").split(',').collect();
    ensure!(parts.iter().all(|part| ["speed", "memory"].contains(part)), "parts must be speed, memory or both");
    if parts.contains(&"speed") {
        bench.compare_speed()?;
    }
    if parts.contains(&"memory") {
        bench.compare_memory()?;
    }
    Ok(())
}

struct Bench {
    binary: PathBuf,
    topics: u64,
    rounds: u64,
}

impl Bench {
    /// Plans as of `days_ahead` from now. Fails unless every topic is read and exactly `due` get an action.
    fn plan(&self, url: &str, days_ahead: i64, due: u64) -> Result<Usage> {
        let state = tempfile::tempdir().context("creating a temporary directory")?;
        let output = state.path().join("plan.json");
        let now = trimtab_runtime::clock::timestamp(now_ms() + days_ahead * 86_400_000).to_string();
        let mut command = Command::new(&self.binary);
        command.args(["plan", "--from", url, "--broker-rate", "0", "--metadata-rate", "0", "--tenant", "bench"]);
        command.args(["--output", "json", "--now", &now, "--state-dir"]).arg(state.path());
        let usage = measure::run(command.stdout(File::create(&output)?), &[0])?;
        let plan: Value = serde_json::from_slice(&std::fs::read(&output)?)?;
        ensure!(plan["totals"]["proposed"]["acts"] == due, "expected {due} actions: {}", plan["totals"]);
        Ok(usage)
    }

    fn compare_speed(&self) -> Result<()> {
        let names: Vec<String> = (0..self.topics).map(|number| format!("{NAMESPACE}/t{number}")).collect();
        let started = Instant::now();
        let rig = start_seeded_broker(&names)?;
        println!("{} topics seeded after {:.0} s", names.len(), started.elapsed().as_secs_f64());
        let cases = [("nothing due", 0, 0), ("every topic due", RETENTION_DAYS + 1, self.topics)];
        let mut ratios = [Vec::new(), Vec::new()];
        for _ in 0..self.rounds {
            // The loop goes first: loading records the close time of each topic's ledger, which can then become due.
            let started = Instant::now();
            for name in &names {
                rig.rest("GET", &format!("persistent/{name}/internalStats"), None)?.ok()?;
            }
            let baseline = started.elapsed().as_secs_f64();
            let loaded = count_loaded(&rig)?;
            ensure!(loaded == names.len(), "the broker's metrics list only {loaded} topics after the loop");
            println!("  internalStats loop: {baseline:.2} s, {loaded} topics loaded");
            unload_all(&rig, &names)?;
            for ((case, days_ahead, due), ratios) in cases.into_iter().zip(&mut ratios) {
                let seconds = self.plan(&rig.web(), days_ahead, due)?.wall.as_secs_f64();
                let loaded = count_loaded(&rig)?;
                ensure!(loaded == 0, "the plan has loaded {loaded} topics");
                println!("  plan, {case}: {seconds:.2} s, {loaded} topics loaded");
                ratios.push(baseline / seconds);
            }
        }
        for ((case, ..), ratios) in cases.into_iter().zip(&ratios) {
            let what = format!("admin-api, {case}: topics/s of plan to the internalStats loop");
            measure::ratio(&what, ratios, "higher is faster");
        }
        Ok(())
    }

    fn compare_memory(&self) -> Result<()> {
        let sizes = [self.topics, self.topics * 10];
        let mut ratios = Vec::new();
        for _ in 0..self.rounds {
            let (small, large) = (self.peak_on_mock(sizes[0])?, self.peak_on_mock(sizes[1])?);
            println!("FIGURE admin-api: peak memory {:.1} MiB and {:.1} MiB", mib(small), mib(large));
            ratios.push(large as f64 / small as f64);
        }
        let what = format!("admin-api: peak memory, {} topics to {}", sizes[1], sizes[0]);
        measure::ratio(&what, &ratios, "1 if it does not depend on the number of topics");
        Ok(())
    }

    fn peak_on_mock(&self, topics: u64) -> Result<u64> {
        let broker = MockBroker::start()?;
        for number in 0..topics {
            broker.seed_topic(&format!("bench/n{}/t{number}", number / MOCK_TOPICS_PER_NAMESPACE), 4);
        }
        Ok(self.plan(&broker.url(), 0, topics)?.peak)
    }
}

/// Starts a broker with unloaded topics that have one message each.
fn start_seeded_broker(names: &[String]) -> Result<PulsarRig> {
    // Pulsar's default. The rig's interval would add work for each loaded topic, and so slow down the baseline.
    let builder = PulsarRig::builder().setting("retentionCheckIntervalInSeconds", "120");
    let mut rig = builder.heap_mb(Part::Broker, 1536).start()?;
    rig.rest("PUT", "tenants/bench", Some(&json!({ "allowedClusters": [CLUSTER] }).to_string()))?.ok()?;
    let policies = json!({
        "replication_clusters": [CLUSTER],
        "retention_policies": { "retentionTimeInMinutes": RETENTION_DAYS * 24 * 60, "retentionSizeInMB": -1 },
    });
    rig.rest("PUT", &format!("namespaces/{NAMESPACE}"), Some(&policies.to_string()))?.ok()?;
    let produce = |(at, name)| format!("bg {} produce persistent://{name} 1 100", at % SEEDERS);
    let commands: Vec<String> = names.iter().enumerate().map(produce).collect();
    rig.client()?.run_all(commands.iter().map(String::as_str).chain(["join"]))?;
    // The rig's client needs transactions, but they are off by default and make loading slower.
    rig.set("transactionCoordinatorEnabled", "false");
    rig.restart(Part::Broker)?;
    Ok(rig)
}

/// Unloads each topic. After an unload of the namespace, the broker's own clients could preload its topics.
fn unload_all(rig: &PulsarRig, names: &[String]) -> Result<()> {
    let web = rig.web();
    let unload = |name| http::request("PUT", &format!("{web}/admin/v2/persistent/{name}/unload"), None, None)?.ok();
    run_concurrently(names.chunks(names.len().div_ceil(SEEDERS)), |names| {
        names.iter().try_for_each(|name| unload(name).map(drop))
    })?;
    let loaded = count_loaded(rig)?;
    ensure!(loaded == 0, "{loaded} topics are still loaded after the unload");
    Ok(())
}

pub(crate) fn run_concurrently<T: Send>(
    inputs: impl Iterator<Item = T>,
    work: impl Fn(T) -> Result<()> + Sync,
) -> Result<()> {
    let work = &work;
    std::thread::scope(|scope| {
        let threads: Vec<_> = inputs.map(|input| scope.spawn(move || work(input))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().map_err(|_| anyhow!("a thread has panicked"))?)
    })
}

/// The user topics in the broker's metrics, which are current, unlike `broker-stats/topics`.
fn count_loaded(rig: &PulsarRig) -> Result<usize> {
    let metrics = http::request("GET", &format!("{}/metrics/", rig.web()), None, None)?.ok()?.body;
    let label = format!("topic=\"persistent://{NAMESPACE}/t");
    let sizes = metrics.lines().filter(|line| line.starts_with("pulsar_storage_size{"));
    Ok(sizes.filter_map(|line| line.split_once(&label)?.1.split('"').next()).collect::<BTreeSet<_>>().len())
}
