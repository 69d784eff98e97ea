//! Measures `trimtab run --apply` at the default rate limits on 5 mock brokers against one.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use trimtab_tests::mock_broker::MockBroker;
use trimtab_tests::now_ms;

use crate::{Options, measure};

pub(crate) fn run(options: &Options) -> Result<()> {
    let binary = options.text("binary").map_or_else(measure::trimtab, |path| Ok(path.into()))?;
    let topics = options.number("topics", 1_000)?;
    let (five, one) = (time_cluster(&binary, 5, topics)?, time_cluster(&binary, 1, topics)?);
    measure::ratio("brokers: speed with 5 brokers to that with 1", &[one / five], "5 if their limits add up");
    Ok(())
}

/// The seconds for a namespace in which 30 % of the topics are due.
fn time_cluster(binary: &Path, size: usize, topics: u64) -> Result<f64> {
    let (brokers, is_due) = (MockBroker::start_cluster(size)?, |number: &u64| number % 10 < 3);
    for number in 0..topics {
        let name = format!("bench/data/t{number}");
        brokers[0].seed_topic(&name, 4);
        if let Some(topic) = brokers[0].state().topics.get_mut(&name).filter(|_| !is_due(&number)) {
            topic.modified_ms = now_ms() - 3_600_000;
            topic.ledgers.iter_mut().flat_map(|ledger| &mut ledger.closed_ms).for_each(|ms| *ms = topic.modified_ms);
        }
    }
    let (directory, mut command) = (tempfile::tempdir()?, Command::new(binary));
    command.args(["run", "--apply", "--from", &brokers[0].url(), "--max-acts", &topics.to_string()]);
    let seconds = measure::run(
        command.arg("--state-dir").arg(directory.path()).stdout(Stdio::null()).stderr(Stdio::null()),
        &[0],
    )?
    .wall
    .as_secs_f64();

    let state = brokers[0].state();
    let trimmed = state.topics.values().filter(|topic| topic.ledgers.len() == 2).count();
    ensure!(trimmed == (0..topics).filter(is_due).count(), "{trimmed} of {topics} topics were trimmed");
    let requests = Vec::from_iter(state.arrivals.values().map(Vec::len));
    let peak = state.arrivals.values().map(|times| busiest_second(times)).max().unwrap_or(0);
    println!("FIGURE brokers: {seconds:.1} s with {size}, requests {requests:?}, at most {peak} in one second");
    Ok(seconds)
}

fn busiest_second(times: &[Instant]) -> usize {
    let from = |first: usize| times[first..].partition_point(|at| *at - times[first] < Duration::from_secs(1));
    (0..times.len()).map(from).max().unwrap_or(0)
}
