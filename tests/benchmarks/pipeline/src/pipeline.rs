//! Measures the actions per second of trimtab's workers, each in its own process, on a mock Pulsar cluster.

mod cleanup;
mod deployment;
mod mock_pulsar;
mod mock_zookeeper;
mod nats_bench;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use self::cleanup::Rates;
use self::deployment::Deployment;
use self::mock_pulsar::MockPulsar;
use crate::{Options, measure};

const PARTS: [&str; 4] = ["scale", "release", "release4", "outage"];

struct Benchmark {
    binary: PathBuf,
    rounds: u64,
    actions: u64,
    latency: Duration,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let parts: Vec<&str> = options.text("parts").map_or(PARTS.to_vec(), |parts| parts.split(',').collect());
    ensure!(parts.iter().all(|part| PARTS.contains(part)), "parts must be a list of {}", PARTS.join(","));
    let baseline = || {
        let path = options.text("baseline").map(Path::new);
        path.context("the parts release and release4 need baseline=FILE, the trimtab binary of an earlier release")
    };
    if parts.iter().any(|part| part.starts_with("release")) {
        baseline()?;
    }
    let benchmark = Benchmark {
        binary: options.text("binary").map_or_else(measure::trimtab, |path| Ok(path.into()))?,
        rounds: options.number("rounds", 3)?,
        actions: options.number("actions", 1_600)?,
        latency: Duration::from_millis(options.number("latency", 50)?),
    };
    ensure!(benchmark.actions >= 100, "actions must be at least 100");
    for part in parts {
        match part {
            "scale" => benchmark.compare_executor_counts()?,
            "release" => benchmark.compare_with_release(baseline()?, 1)?,
            "release4" => benchmark.compare_with_release(baseline()?, 4)?,
            _ => benchmark.compare_with_outage()?,
        }
    }
    Ok(())
}

impl Benchmark {
    /// Measures a case and its baseline in each round, in alternating order, and prints their ratios. `sample` measures
    /// the baseline if its argument is true.
    fn compare(&self, what: &str, goal: &str, mut sample: impl FnMut(bool) -> Result<Rates>) -> Result<()> {
        let mut pairs = Vec::new();
        for round in 0..self.rounds {
            let baseline_first = round % 2 == 0;
            let (first, second) = (sample(baseline_first)?, sample(!baseline_first)?);
            pairs.push(if baseline_first { (second, first) } else { (first, second) });
        }
        let each = |value: fn(&(Rates, Rates)) -> f64| pairs.iter().map(value).collect::<Vec<_>>();
        let [case, baseline] =
            [each(|pair| pair.0.actions), each(|pair| pair.1.actions)].map(|all| measure::median(&all));
        println!("FIGURE pipeline, {what}: {case:.0} against {baseline:.0} actions/s");
        measure::ratio(&format!("pipeline, {what}"), &each(|pair| pair.0.actions / pair.1.actions), goal);
        let with_scan = each(|pair| pair.0.with_scan / pair.1.with_scan);
        measure::ratio(&format!("pipeline, {what}, with the scan"), &with_scan, "for comparison");
        Ok(())
    }

    fn compare_executor_counts(&self) -> Result<()> {
        let what = format!("4 executors to 1, {} ms per trim", self.latency.as_millis());
        self.compare(&what, "must be at least 3", |is_baseline| {
            let executors = if is_baseline { 1 } else { 4 };
            // Each executor gets the same number of actions, so that both cases take about as long.
            let cluster = MockPulsar::start(self.actions / 4 * executors as u64, self.latency)?;
            let mut deployment = Deployment::start(&self.binary, executors, &cluster.config(), cluster.topics())?;
            cleanup::run(&format!("executors={executors}"), &mut deployment, &cluster, None)
        })
    }

    fn compare_with_release(&self, release: &Path, executors: usize) -> Result<()> {
        let mut to_server = Vec::new();
        let goal = if executors == 1 { "must be at least 2" } else { "for comparison" };
        self.compare(&format!("this build to the release, executors={executors}"), goal, |is_baseline| {
            let (label, binary) = if is_baseline { ("release", release) } else { ("this build", &*self.binary) };
            let cluster = MockPulsar::start(self.actions, Duration::ZERO)?;
            let mut deployment = Deployment::start(binary, executors, &cluster.config(), self.actions)?;
            let rates = cleanup::run(label, &mut deployment, &cluster, None)?;
            if !is_baseline {
                to_server
                    .push(rates.actions / nats_bench::measure_message_pairs(&deployment.nats.url(), self.actions)?);
            }
            Ok(rates)
        })?;
        let what = format!("pipeline, this build to nats bench, executors={executors}");
        measure::ratio(&what, &to_server, "for comparison");
        Ok(())
    }

    /// In the baseline, the other target is up and idle.
    fn compare_with_outage(&self) -> Result<()> {
        self.compare("another target down to up", "must be at least 0.9", |is_baseline| {
            let healthy = MockPulsar::start(self.actions, Duration::ZERO)?;
            let mut other = MockPulsar::start(self.actions, Duration::from_millis(50))?;
            let targets = format!("[targets.healthy]\n{}[targets.other]\n{}", healthy.config(), other.config());
            let mut deployment = Deployment::start(&self.binary, 1, &targets, self.actions)?;
            if is_baseline {
                return cleanup::run("other target up", &mut deployment, &healthy, Some("healthy"));
            }
            deployment.request_scan(Some("other"))?;
            cleanup::wait_for_count("trimmed topics", 1, || Ok(other.trimmed_topics()))?;
            // Otherwise the decider's work for this target would count against the healthy one.
            cleanup::wait_until_decided(&deployment)?;
            other.stop();
            let left = other.topics() - other.trimmed_topics();
            ensure!(left > 0, "the other target has no decisions left; raise actions");
            let label = format!("other target down with {left} decisions left");
            cleanup::run(&label, &mut deployment, &healthy, Some("healthy"))
        })
    }
}
