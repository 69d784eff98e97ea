//! Benchmarks that print ratios to a baseline measured on the same machine in the same minutes. `docs/benchmarks.md`
//! describes each one and lists its results. They are not tests: no figure makes a run fail.

mod admin_api;
mod attach;
mod audit_log;
mod brokers;
mod console;
mod consumers;
mod disk;
mod history;
mod limiter;
mod measure;
mod orphans;
mod paint;
mod pipeline;
mod plan_file;
mod readers;
mod rules;
mod sample_page;
mod scan;
mod snapshot;
mod snapshot_file;
mod starts;
mod whole_job;

use anyhow::{Result, bail};

const USAGE: &str = "usage: bench COMMAND [NAME=VALUE...]

  scan      topics=20000 rounds=5   a scan of a real ZooKeeper against sequential reads
  admin-api binary=FILE topics=2000 rounds=1 parts=speed,memory
                                    a plan through a real broker against a loop over internalStats, and its memory
                                    with 10 times the topics on a mock broker
  whole-job binary=FILE topics=2000 rounds=3 folder=DIR
                                    `run --apply` on a real broker against a script that trims and unloads every topic
  brokers   binary=FILE topics=1000 `run --apply` at the default limits on 5 mock brokers against one
  limiter   seconds=60 limit=200    operations counted at ZooKeeper, with one scanner process and with two
  snapshot  rounds=3 small=100000 large=1000000 folder=DIR
                                    a plan from a generated snapshot against gzip -dc
  plan-file binary=FILE actions=100000 rounds=3
                                    the memory and time of `show` and `apply` for a plan, against Python's json.load
  history   rounds=3 small=100000 large=1000000 folder=DIR
                                    a plan that records subscriber activity against one that does not
            live=20000 limit=0      the same on a real ZooKeeper with `live` topics, at `limit` operations/s
  audit-log rounds=7 small=100000 large=1000000 folder=DIR
                                    an executor's start time and memory with a large audit log against a small one
  attach    topics=60 rate=20       actions on the subscribers of one Hedwig hub against two
  orphans   rounds=3 small=100000 large=1000000 folder=DIR
                                    a plan of unreferenced ledgers from a generated snapshot against gzip -dc
  rules     binary=FILE topics=10000 few=10 many=1000 rounds=5
                                    the CPU time of a plan with many rules against one with few
  disk      rounds=5 small=1000 large=10000 folder=DIR
                                    a disk report on generated entry logs against readlogmetadata
  consumers rounds=5 each=1000 small=5000 large=50000
                                    the JetStream inventory against raw lists and one request per consumer
  window    acts=20                 the time between the last read of a JetStream consumer and its reset
  pipeline  baseline=FILE binary=FILE parts=scale,release,release4,outage rounds=3 actions=1600 latency=50
                                    actions/s of the real workers on a mock Pulsar: 4 executors against 1, this
                                    build against the release in `baseline`, and with another target down
  starts    rounds=25               a decider's start to its first page, against a request of the nats CLI
  console   rounds=5 loads=200 small=10000 large=100000 readers=100 browser=1 folder=DIR
                                    console pages against static files, first against last page, and memory
  readers   rounds=4 topics=8000 readers=100 think=1000
                                    the action rate with console readers against the rate without
  generate  topics=N file=FILE due=few|held|all
                                    only writes a snapshot file";

/// The `NAME=VALUE` arguments of the command line.
pub(crate) struct Options(Vec<(String, String)>);

impl Options {
    fn parse(args: impl Iterator<Item = String>) -> Result<Options> {
        let pair = |word: String| match word.split_once('=') {
            Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
            None => bail!("{word:?} is not NAME=VALUE\n{USAGE}"),
        };
        Ok(Options(args.map(pair).collect::<Result<_>>()?))
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    fn number(&self, name: &str, default: u64) -> Result<u64> {
        self.text(name).map_or(Ok(default), |text| Ok(text.parse()?))
    }
}

fn main() -> Result<()> {
    let mut args = std::env::args().skip(1);
    let command = args.next().unwrap_or_default();
    let options = Options::parse(args)?;
    measure::print_environment();
    match command.as_str() {
        "scan" => scan::run(&options),
        "admin-api" => admin_api::run(&options),
        "whole-job" => whole_job::run(&options),
        "brokers" => brokers::run(&options),
        "limiter" => limiter::run(&options),
        "snapshot" => snapshot::run(&options),
        "plan-file" => plan_file::run(&options),
        "audit-log" => audit_log::run(&options),
        "attach" => attach::run(&options),
        "history" => history::run(&options),
        "rules" => rules::run(&options),
        "orphans" => orphans::run(&options),
        "disk" => disk::run(&options),
        "consumers" => consumers::run(&options),
        "window" => consumers::run_window(&options),
        "pipeline" => pipeline::run(&options),
        "starts" => starts::run(&options),
        "console" => console::run(&options),
        "readers" => readers::run(&options),
        "generate" => snapshot::generate(&options),
        "reader" => limiter::run_reader(&options),
        _ => bail!("{USAGE}"),
    }
}
