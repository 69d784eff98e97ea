//! Part 1 of the demo: the scanner, decider, executor and audit worker run in dry-run mode on a bundled snapshot.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context as _, bail};
use futures::future::{self, BoxFuture, FutureExt};
use tokio_util::sync::CancellationToken;
use trimtab_events::internal::FromJson;
use trimtab_events::{Candidate, Decision, Outcome, Scope};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::{self, Journal, RecordKind};
use trimtab_runtime::values::show_bytes;
use trimtab_scanner::internal::view::Detail;
use trimtab_scanner::once::RunResult;
use trimtab_state::caps::Caps;
use trimtab_target_api::{Act, Class, Effect, Permit, RateLimiter, Record, TargetError};
use trimtab_targets::pulsar::snapshot::Snapshot;

use super::print_step;
use crate::api::planning::{History, PlanInput, PlanSession, ScanRequest};
use crate::cli::deployment::{Deployment, LocalWorkers};
use crate::cli::planning::Findings;
use crate::config::{ProcessConfig, RunMode};
use crate::process::Process;
use crate::wiring::{self, ConnectedTarget};

/// The ZooKeeper tree of a Pulsar 4.2.4 test cluster.
const METADATA: &[u8] = include_bytes!("pulsar-metadata.jsonl.gz");
/// That cluster's topic policies, which Pulsar does not keep in ZooKeeper.
const TOPIC_POLICIES: &[u8] = include_bytes!("pulsar-topic-policies.json");
/// When the snapshot was taken. The workers' clock starts here, so the result does not depend on today's date.
const TAKEN_MS: i64 = 1_795_986_124_974;
const METADATA_FILE: &str = "metadata.jsonl.gz";

/// A snapshot has no brokers. A dry-run executor never gets the permit that a call requires.
struct NoBrokers;

impl Act for NoBrokers {
    fn act<'a>(
        &'a self,
        decision: &'a Decision,
        _: &'a Candidate,
        _: &'a dyn Record,
        _: &'a Permit,
    ) -> BoxFuture<'a, Result<Effect, TargetError>> {
        future::err(TargetError::new(Class::Bug, &decision.subject, "a snapshot cannot be changed")).boxed()
    }
}

pub(super) async fn run(directory: &Path) -> anyhow::Result<()> {
    print_step("Part 1: a dry run on a bundled Pulsar snapshot. No server is contacted.");
    println!("  The real workers exchange events on the embedded bus.\n");
    let (mut config, live) = unpack(directory)?;
    let mut process = Process::open(config.clone(), "demo".to_owned()).await?;
    let started = Instant::now();
    process.clock = Clock::from_fn(move || TAKEN_MS + i64::try_from(started.elapsed().as_millis()).unwrap_or(0));
    let deployment = Deployment::new(process, vec![config.clone()]);
    let result = run_pipeline(&deployment, live).await;
    deployment.shut_down().await?;
    let (result, journal) = result?;
    let gate = match result {
        RunResult::Through { gate, .. } => gate,
        RunResult::Stopped { why, .. } => bail!("a safety limit stopped the demo scan: {why}"),
        RunResult::Interrupted => bail!("the demo scan was interrupted"),
    };

    let outcomes = read_outcomes(&journal)?;
    let proposed = gate.proposed;
    let bytes = show_bytes(i64::try_from(proposed.bytes).unwrap_or(i64::MAX));
    println!("  scanner   found {} topics with {} expired ledgers ({bytes})", proposed.acts, proposed.ledgers);
    println!("  decider   applied the retention and TTL rules and signed {} decisions", outcomes.len());
    println!("  executor  verified the signatures and skipped every action (dry run)");
    println!("  audit     recorded {} outcomes in a hash-chained audit log", outcomes.len());

    print_step("What `trimtab plan` shows for this cluster:\n");
    config.caps = Caps::default();
    print_plan(&config, &directory.join(METADATA_FILE)).await
}

async fn print_plan(config: &ProcessConfig, snapshot: &Path) -> anyhow::Result<()> {
    let mut input = PlanInput::snapshot(config, snapshot, None).await?;
    input.now_ms = Some(TAKEN_MS);
    let session = PlanSession::open(std::slice::from_ref(config), History::Read, &CancellationToken::new()).await?;
    let findings = Findings::scan(&session, ScanRequest::new(config, &input, &Scope::default()), None, false).await;
    session.close().await;
    findings.map(|findings| findings.print_view(config, Detail::Brief))
}

/// Writes the bundled files into `directory` and opens them as a target.
fn unpack(directory: &Path) -> anyhow::Result<(ProcessConfig, ConnectedTarget)> {
    let (metadata, policies) = (directory.join(METADATA_FILE), directory.join("topic-policies.json"));
    for (file, bytes) in [(&metadata, METADATA), (&policies, TOPIC_POLICIES)] {
        std::fs::write(file, bytes).with_context(|| format!("cannot write {}", file.display()))?;
    }
    let mut config = ProcessConfig::default();
    config.mode = RunMode::DryRun;
    config.state_dir = Some(directory.join("snapshot-state"));
    config.pulsar.topic_policies_file = Some(policies.into());
    // The test cluster was filled with expired data, so the default share would stop the scan.
    config.caps.max_share = 1.0;
    let inventory = Arc::new(Snapshot::open(&metadata, wiring::pulsar_settings(&config)?)?);
    let live = ConnectedTarget {
        inventory,
        act: Arc::new(NoBrokers),
        limiter: Arc::new(RateLimiter::new(0.0)?),
        calls: Vec::new(),
    };
    Ok((config, live))
}

async fn run_pipeline(deployment: &Deployment, live: ConnectedTarget) -> anyhow::Result<(RunResult, Arc<Journal>)> {
    let workers = LocalWorkers::prepare(deployment).await?;
    let started = workers.clone().start(deployment.targets[0].process.clone(), live).await?;
    Ok((started.process.single_scan().run(Scope::default()).await?, workers.journal))
}

/// Reading the audit log also verifies its hash chain.
fn read_outcomes(journal: &Journal) -> anyhow::Result<Vec<Outcome>> {
    let mut outcomes = Vec::new();
    journal::read(journal.path(), |record| {
        if record.kind == RecordKind::Outcome {
            outcomes.push(Outcome::from_json_value(&record.body));
        }
    })?;
    outcomes.into_iter().collect::<Result<_, _>>().context("the demo's audit log has an invalid outcome")
}
