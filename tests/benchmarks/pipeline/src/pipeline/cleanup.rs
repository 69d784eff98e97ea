//! Times one scan's actions, and checks that each happened exactly once.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::Value;
use trimtab_bus::{KvStore, NatsOptions};
use trimtab_state::scans::Scans;
use trimtab_tests::{http, now_ms};
use uuid::Uuid;

use super::deployment::Deployment;
use super::mock_pulsar::MockPulsar;

/// How long a count may stay unchanged before the run fails.
const STALL_TIMEOUT: Duration = Duration::from_secs(40);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The actions per second of one cleanup.
#[derive(Clone, Copy)]
pub(super) struct Rates {
    /// From the first intent until the audit worker has logged and counted the last outcome.
    pub(super) actions: f64,
    /// From the scan request until the same moment.
    pub(super) with_scan: f64,
}

/// Waits until `count` returns at least `wanted`.
pub(super) fn wait_for_count(what: &str, wanted: u64, mut count: impl FnMut() -> Result<u64>) -> Result<()> {
    let (mut last, mut changed) = (0, Instant::now());
    loop {
        let now = count()?;
        if now >= wanted {
            return Ok(());
        }
        if now != last {
            (last, changed) = (now, Instant::now());
        }
        ensure!(changed.elapsed() < STALL_TIMEOUT, "the number of {what} stays at {now} of {wanted}");
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Waits until the decider has no candidates left.
pub(super) fn wait_until_decided(deployment: &Deployment) -> Result<()> {
    wait_for_count("empty candidate queues", 1, || Ok(u64::from(ServerCounts::read(deployment)?.candidate_pages == 0)))
}

/// Scans `cluster`, waits for all actions, and prints their rate and cost.
pub(super) fn run(
    label: &str,
    deployment: &mut Deployment,
    cluster: &MockPulsar,
    target: Option<&str>,
) -> Result<Rates> {
    let (runtime, actions) = (tokio::runtime::Runtime::new()?, cluster.topics());
    let options = NatsOptions { servers: vec![deployment.nats.url()], create: false, ..NatsOptions::default() };
    let scans = Scans::new(Arc::new(runtime.block_on(KvStore::connect(&options))?));
    let (cpu_before, server_before) = (deployment.cpu_times()?, ServerCounts::read(deployment)?);

    let requested_ms = now_ms();
    let scan = deployment.request_scan(target)?;
    // Reading the tally loads the server, so it starts only after the last trim.
    wait_for_count("trimmed topics", actions, || Ok(cluster.trimmed_topics()))
        .and_then(|()| wait_for_count("outcomes", actions, || Ok(runtime.block_on(scans.tally(scan))?.outcomes())))
        .map_err(|e| anyhow!("{e:#}\n{}", deployment.log_tails()))?;
    let ended_ms = now_ms();
    let (cpu, server) = (deployment.cpu_times()?, ServerCounts::read(deployment)?);

    cluster.check_trimmed_once()?;
    ensure!(server.dead_letters == 0, "{} events were dead-lettered", server.dead_letters);
    let (tally, budget) = (runtime.block_on(scans.tally(scan))?, runtime.block_on(scans.budget(scan))?);
    ensure!(tally.outcomes() == actions && budget.acts == actions, "{actions} actions, but {tally:?} and {budget:?}");
    let first_intent_ms = check_audit_logs(deployment, scan, actions)?;

    let rate_since = |start_ms: i64| actions as f64 * 1e3 / (ended_ms - start_ms) as f64;
    let rates = Rates { actions: rate_since(first_intent_ms), with_scan: rate_since(requested_ms) };
    let each = |total: u64| total as f64 / actions as f64;
    let cpu =
        cpu.iter().map(|(name, time)| format!("{name} {:.0}", each((*time - cpu_before[name]).as_micros() as u64)));
    println!("  {label}: {:.0} actions/s, {:.0} with the scan", rates.actions, rates.with_scan);
    println!(
        "    per action: {:.1} metadata requests, {:.1} messages to NATS, {:.2} store writes; CPU µs: {}",
        each(cluster.metadata_requests()),
        each(server.messages - server_before.messages),
        each(server.store_writes - server_before.store_writes),
        cpu.collect::<Vec<_>>().join(", ")
    );
    Ok(rates)
}

/// Checks that each action has one intent and one successful outcome in the executors' logs, and that outcome in the
/// audit worker's log. Returns the time of the first intent.
fn check_audit_logs(deployment: &Deployment, scan: Uuid, actions: u64) -> Result<i64> {
    let (executors, audit) = (deployment.audit_records("executor")?, deployment.audit_records("audit")?);
    let scan = scan.to_string();
    let is_intent = |record: &&Value| record["kind"] == "intent" && record["body"]["decision"]["scan"]["id"] == scan;
    let is_outcome = |record: &&Value| record["kind"] == "outcome" && record["body"]["scan"]["id"] == scan;
    let intents: Vec<&Value> = executors.iter().filter(is_intent).collect();
    let subjects =
        |records: &[&Value]| -> BTreeSet<String> { records.iter().map(|r| r["subject"].to_string()).collect() };
    let intended = subjects(&intents);
    ensure!(
        intents.len() as u64 == actions && intended.len() == intents.len(),
        "{actions} actions have {} intents for {} topics",
        intents.len(),
        intended.len()
    );
    for (role, records) in [("executor", &executors), ("audit", &audit)] {
        let outcomes: Vec<&Value> = records.iter().filter(is_outcome).collect();
        if let Some(other) = outcomes.iter().find(|record| record["body"]["status"] != "done") {
            return Err(anyhow!("an action did not succeed: {other}"));
        }
        ensure!(
            outcomes.len() == intents.len() && subjects(&outcomes) == intended,
            "the {} outcomes in the {role} logs do not match the {actions} intents",
            outcomes.len()
        );
    }
    intents.iter().filter_map(|record| record["at_ms"].as_i64()).min().context("no intent has a time")
}

/// The counters of nats-server.
struct ServerCounts {
    messages: u64,
    /// A bucket's sequence advances with each write.
    store_writes: u64,
    dead_letters: u64,
    candidate_pages: u64,
}

impl ServerCounts {
    fn read(deployment: &Deployment) -> Result<ServerCounts> {
        let get = |path: &str| http::request("GET", &(deployment.nats.monitor(0) + path), None, None)?.ok()?.json();
        let (general, jetstream) = (get("/varz")?, get("/jsz?streams=true")?);
        let streams = jetstream["account_details"][0]["stream_detail"].as_array().context("/jsz lists no streams")?;
        let state = |name: &str, field: &str| {
            let stream = streams.iter().find(|stream| stream["name"] == name);
            stream.and_then(|stream| stream["state"][field].as_u64()).with_context(|| format!("/jsz lacks {name}"))
        };
        Ok(ServerCounts {
            messages: general["in_msgs"].as_u64().context("/varz has no message count")?,
            store_writes: state("KV_tt_scans", "last_seq")?,
            dead_letters: state("TT_DLQ", "messages")?,
            candidate_pages: state("TT_CAND", "messages")?,
        })
    }
}
