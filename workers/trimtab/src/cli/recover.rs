//! `trimtab recover`: recovers the log dirs of a stopped Kafka broker before it starts again.
//!
//! Calls the recovery library in this process; with --nats, workers elsewhere verify segments for it. Progress goes to standard
//! error (bars on a terminal, plain lines otherwise), the result to standard output.

mod output;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::Args;
use futures::{StreamExt, TryStreamExt};
use tokio_util::sync::CancellationToken;
use trimtab_events::{Event, Trace};
use trimtab_recovery::{
    CutPolicy, DirProgress, DirReport, Options, Outcome, PartitionReport, Properties, RunReport, Settings, Stop,
    check_outside_log_dirs,
};

use self::output::{Display, print_report};
use super::runtime::{self, Wires};
use super::{Context as CommandContext, Usage, roles};
use crate::http::{self, Served};
use trimtab_recovery_worker::{
    FOLDER, LogDirLane, OverBus, OverOptions, Place, Run, Segments, Teller, outcomes, this_host,
};
use trimtab_runtime::clock::{Clock, timestamp};
use trimtab_runtime::metrics::RecoveryMetrics;
use trimtab_runtime::sign::{Signer, Trusted};
use trimtab_runtime::values::{Unit, parse_count, parse_duration, parse_moment};
use trimtab_runtime::worker::source;

/// How long reaching NATS may take before the log dirs are recovered without.
const REACH_BUS: Duration = Duration::from_secs(15);
/// How long telling the audit may take: the broker waits.
const TELL: Duration = Duration::from_secs(15);
/// And saying once more how far it is, which nobody needs.
const LAST_WORD: Duration = Duration::from_secs(2);
const TOLD_AT_ONCE: usize = 64;

/// Recover the log dirs of a stopped Kafka broker, in parallel, so that it starts as after a clean stop.
///
/// Exit codes: 0 recovered, or nothing to do (the output says which); 1 failed; 2 wrong usage; 3 stopped by the time
/// limit or a signal; 4 a log dir or partition is refused, because a broker would not start on it either or because one
/// is running. After 1, 3 and 4 the log dirs are still recoverable, by a new run or by the broker itself.
#[derive(Args, Clone, Debug)]
pub struct RecoverArgs {
    /// Log dirs. Without any, those of --properties
    #[arg(value_name = "DIR", required_unless_present = "properties")]
    pub dirs: Vec<PathBuf>,
    /// The broker's server.properties: log dirs, index and producer settings, threads and limit
    #[arg(long, value_name = "FILE")]
    pub properties: Option<PathBuf>,
    /// A topic's setting, if the metadata cannot tell it (index.interval.bytes, segment.index.bytes, remote.storage.enable)
    #[arg(long, value_name = "NAME:key=value")]
    pub topic: Vec<String>,
    /// A setting for all topics, or of the broker (producer.id.expiration.ms, remote.log.storage.system.enable)
    #[arg(long, value_name = "key=value")]
    pub default: Vec<String>,
    /// Threads [default: log.recovery.threads, else the number of cores, or the broker's own number if that is higher]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub threads: Option<u16>,
    /// Give up after this time, such as 10m [default: log.recovery.max.interval.ms, else never]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub max_interval: Option<Duration>,
    /// Read only and tell what recovery would do
    #[arg(long)]
    pub check: bool,
    /// The time that idle producers are judged by [default: now]
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    pub now: Option<jiff::Timestamp>,
    /// Keep cut data in this folder, outside the log dirs [default: DIR.trimtab-cut beside each log dir, else files in it]
    #[arg(long, value_name = "DIR", conflicts_with = "discard")]
    pub cut_dir: Option<PathBuf>,
    /// Drop cut data, as a broker does
    #[arg(long)]
    pub discard: bool,
    /// Treat unreadable checkpoints as absent, and rebuild unreadable leader epochs unless the partition may be tiered
    #[arg(long)]
    pub repair_checkpoints: bool,
    /// Cut a segment at an offset that does not fit it, instead of refusing the partition
    #[arg(long)]
    pub truncate_overflow: bool,
    /// Let workers (`trimtab recovery`) verify segments too, over NATS at this address
    #[arg(long, value_name = "URL", requires = "trust_worker")]
    pub nats: Option<String>,
    /// Serve progress as metrics here while it runs (127.0.0.1:8222)
    #[arg(long, value_name = "ADDRESS")]
    pub http: Option<SocketAddr>,
    /// With --nats: what it shares with workers.
    #[command(flatten)]
    pub shared: SharedArgs,
    /// With --nats: public key of a worker whose reports are believed; may be repeated
    #[arg(long, value_name = "KEY", requires = "nats")]
    pub trust_worker: Vec<String>,
}

/// What the two sides of a recovery over NATS must agree on, and their keys.
#[derive(Args, Clone, Debug, Default)]
pub struct SharedArgs {
    /// File with this process's signing seed
    #[arg(long, value_name = "FILE")]
    pub seed_file: Option<PathBuf>,
    /// Folder for what workers build; the same for `recover` and its workers [default: DIR.trimtab-images beside each log dir]
    #[arg(long, value_name = "DIR")]
    pub side_dir: Option<PathBuf>,
    /// Name of the host, the same for `recover` and its workers [default: the kernel's boot id]
    #[arg(long, value_name = "NAME")]
    pub host: Option<String>,
}

impl SharedArgs {
    pub(super) fn check_side_dir(&self, log_dirs: &[PathBuf]) -> trimtab_recovery::Result<()> {
        self.side_dir.as_ref().map_or(Ok(()), |folder| check_outside_log_dirs("--side-dir", folder, log_dirs))
    }

    /// The lanes of log dirs that a broker has used.
    pub(super) fn lanes<'a>(&self, dirs: impl IntoIterator<Item = &'a PathBuf>) -> Result<Vec<LogDirLane>> {
        let host = self.host.clone().map_or_else(this_host, Ok)?;
        let lanes = dirs.into_iter().map(|dir| LogDirLane::of(dir, &host, self.side_dir.as_deref()));
        Ok(lanes.collect::<Result<Vec<_>>>()?.into_iter().flatten().collect())
    }
}

/// Runs the command and returns its exit code. With `--output json` the report is one JSON document on standard output.
///
/// # Errors
/// When flags or the properties file cannot be used (wrong usage, exit code 2). What happens to the log dirs is in the
/// output and the exit code.
pub(crate) async fn run(context: &CommandContext, args: RecoverArgs) -> Result<u8> {
    let usage = |e: anyhow::Error| anyhow::Error::from(Usage(format!("{e:#}")));
    let (options, limit) = options(&args).map_err(usage)?;
    let log_dirs = [&options.dirs[..], &options.optional_dirs].concat();
    args.shared.check_side_dir(&log_dirs).map_err(|e| usage(e.into()))?;
    if let Some(Place::Folder(folder)) = folder(context) {
        check_outside_log_dirs("the state directory (--state-dir)", &folder, &log_dirs).map_err(|e| usage(e.into()))?;
    }
    let stop = Stop::at(limit.map(|limit| Instant::now() + limit));
    stop_on_signals(&stop);
    let metrics = Arc::new(RecoveryMetrics::new());
    trimtab_runtime::metrics::BUILD.level().set(1.0, &[env!("CARGO_PKG_VERSION"), "recover"]);
    let ended = CancellationToken::new();
    let _ended = ended.clone().drop_guard();
    if let Some(address) = args.http {
        let (listener, got) = http::listen(address).await.map_err(|e| usage(e.into()))?;
        tracing::info!(address = %got, "health and metrics");
        let served = Served {
            registry: context.registry.clone(),
            checks: Vec::new(),
            triggers: None,
            wishes: None,
            token: None,
            console: None,
        };
        tokio::spawn(http::serve(listener, served, ended.clone()));
    }
    let workers = match &args.nats {
        Some(url) => workers(context, &args, &options, url).await?,
        None => None,
    };
    let over = workers.as_ref().map(Workers::over_bus);
    let segments = Arc::new(Segments::new(options.threads, over, metrics.clone()));
    let listening = tokio::spawn(segments.clone().listen(ended.clone()));
    let this = Run {
        id: uuid::Uuid::now_v7(),
        host: runtime::host(),
        finisher: workers.as_ref().map_or_else(runtime::instance, |workers| workers.instance.clone()),
        check: args.check,
        started_ms: Clock::system().now_ms(),
    };
    let place = match &workers {
        Some(workers) => Some(Place::Store(workers.wires.store.clone())),
        None => folder(context),
    };
    let lanes = workers.as_ref().map_or_else(Vec::new, |workers| workers.lanes.clone());
    let teller = place.map(|place| Arc::new(Teller::start(this.clone(), place, lanes, Clock::system())));
    let json = context.json();
    // Blocking work from its first to its last byte: a thread of its own, not one of the runtime's.
    let report = {
        let (segments, metrics, teller) = (segments.clone(), metrics.clone(), teller.clone());
        tokio::task::spawn_blocking(move || {
            let display = Display::new();
            let observer = |progress: &[DirProgress]| {
                metrics.progress(progress);
                if let Some(teller) = &teller {
                    teller.progress(progress);
                }
                display.show(progress);
            };
            let report = trimtab_recovery::recover_with(&options, &stop, &observer, segments.as_ref());
            display.finish();
            report.context("recovery was not started")
        })
        .await?
        .map_err(usage)?
    };
    metrics.ended(outcome_name(report.outcome));
    ended.cancel();
    let _ = listening.await;
    if json {
        println!("{}", serde_json::to_string_pretty(&report).context("the report could not be written as JSON")?);
    } else {
        print_report(&report);
    }
    // Together: the broker waits.
    let progress = async {
        if let Some(teller) = teller.and_then(Arc::into_inner) {
            teller.end(&report, LAST_WORD).await;
        }
    };
    let outcomes = async {
        if let Some(workers) = workers {
            if !json {
                println!("{} segments were verified by workers", segments.elsewhere());
            }
            workers.finish(&report, &this, &segments).await;
        }
    };
    tokio::join!(progress, outcomes);
    Ok(exit_code(report.outcome))
}

/// Where progress goes without a bus: into the state folder, if there is one or somebody named it. An init container has none, and needs none.
fn folder(context: &CommandContext) -> Option<Place> {
    let config = context.global.config().ok()?;
    let (named, state) = (config.state_dir.is_some(), config.state_dir().ok()?);
    (named || state.is_dir()).then(|| Place::Folder(state.join(FOLDER)))
}

/// The way to workers, and what is told over it in the end.
struct Workers {
    wires: Wires,
    lanes: Vec<LogDirLane>,
    trusted: Trusted,
    signer: Signer,
    instance: String,
}

/// Reaches the bus. Whatever it lacks, the log dirs can be recovered without it: the broker's start must not depend on NATS.
async fn workers(
    context: &CommandContext,
    args: &RecoverArgs,
    options: &Options,
    url: &str,
) -> Result<Option<Workers>> {
    let mut config = context.global.config()?;
    config.nats.url = Some(url.to_owned());
    config.keys.seed_file = args.shared.seed_file.clone().or(config.keys.seed_file.take());
    let signer = roles::signer(&config, "finisher")?;
    let trusted = Trusted::new(args.trust_worker.iter().cloned()).map_err(|e| Usage(e.to_string()))?;
    let lanes = match args.shared.lanes(options.dirs.iter().chain(&options.optional_dirs)) {
        Ok(lanes) => lanes,
        Err(error) => {
            tracing::warn!(error = format!("{error:#}"), "no worker can be asked; recovering without them");
            return Ok(None);
        }
    };
    let instance = runtime::instance();
    let reached = tokio::time::timeout(REACH_BUS, runtime::wires(&config, &instance)).await;
    match reached {
        Ok(Ok(wires)) => Ok(Some(Workers { wires, lanes, trusted, signer, instance })),
        Ok(Err(error)) if error.downcast_ref::<Usage>().is_some() => Err(error),
        Ok(Err(error)) => {
            tracing::warn!(url, error = format!("{error:#}"), "NATS cannot be used; recovering without workers");
            Ok(None)
        }
        Err(_) => {
            tracing::warn!(url, "NATS does not answer; recovering without workers");
            Ok(None)
        }
    }
}

impl Workers {
    fn over_bus(&self) -> OverBus {
        OverBus {
            bus: self.wires.bus.clone(),
            runtime: tokio::runtime::Handle::current(),
            lanes: self.lanes.clone(),
            trusted: self.trusted.clone(),
            instance: self.instance.clone(),
            clock: Clock::system(),
            options: OverOptions::default(),
        }
    }

    /// Tells the audit what came of it and clears up. The log dirs are done: nothing here changes how the run ended.
    async fn finish(self, report: &RunReport, run: &Run, segments: &Segments) {
        for lane in &self.lanes {
            lane.clean();
        }
        if !report.check
            && let Err(error) = self.tell(report, run, segments).await
        {
            tracing::warn!(error = format!("{error:#}"), "what came of the recovery was not told to the audit");
        }
        #[cfg(feature = "nats")]
        if let Some(nats) = &self.wires.nats {
            let _ = nats.flush().await;
        }
    }

    async fn tell(&self, report: &RunReport, run: &Run, segments: &Segments) -> Result<()> {
        let now_ms = Clock::system().now_ms();
        let trace_of = |dir: &DirReport, partition: &PartitionReport| segments.trace_of(&dir.path, &partition.folder);
        let told = outcomes(run, now_ms, report, &self.lanes, trace_of).into_iter().map(|outcome| async {
            let (source, at) = (source("finisher", &self.instance), timestamp(now_ms));
            let id = format!("{}/{}/{}", run.id, outcome.lane, outcome.folder.as_deref().unwrap_or_default());
            let lane = outcome.lane.clone();
            let mut event = Event::new(id, &source, &lane, at, Trace::default(), outcome)?;
            self.signer.sign(&mut event)?;
            self.wires.bus.publish(&event).await?;
            anyhow::Ok(())
        });
        let all = futures::stream::iter(told).buffer_unordered(TOLD_AT_ONCE).try_collect::<Vec<()>>();
        tokio::time::timeout(TELL, all).await.context("not within the time for it")?.map(drop)
    }
}

fn outcome_name(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::NothingToDo => "nothing-to-do",
        Outcome::Recovered => "recovered",
        Outcome::Failed => "failed",
        Outcome::Stopped => "stopped",
        Outcome::Refused => "refused",
    }
}

fn exit_code(outcome: Outcome) -> u8 {
    match outcome {
        Outcome::NothingToDo | Outcome::Recovered => 0,
        Outcome::Failed => 1,
        Outcome::Stopped => 3,
        Outcome::Refused => 4,
    }
}

/// Flags first, then the broker's properties, then defaults.
fn options(args: &RecoverArgs) -> Result<(Options, Option<Duration>)> {
    let mut properties = match &args.properties {
        Some(path) => Properties::read(path)?,
        None => Properties::default(),
    };
    let configured = if args.dirs.is_empty() { properties.resolved_log_dirs()? } else { Vec::new() };
    if args.dirs.is_empty() && configured.is_empty() {
        bail!("the properties file names no log.dirs; give the log dirs as arguments");
    }
    let mut positive = |key| properties.resolve(&[key]).and_then(|()| properties.positive(key));
    let threads = match args.threads {
        Some(threads) => u64::from(threads),
        None => match positive("log.recovery.threads")? {
            Some(threads) => threads,
            None => {
                let cores = std::thread::available_parallelism().map_or(1, usize::from) as u64;
                let dirs = args.dirs.iter().chain(&configured).filter(|dir| dir.is_dir()).count() as u64;
                cores.max(positive("num.recovery.threads.per.data.dir")?.unwrap_or(0).saturating_mul(dirs))
            }
        },
    };
    let limit = match args.max_interval {
        Some(limit) => Some(limit),
        None => positive("log.recovery.max.interval.ms")?.map(Duration::from_millis),
    };
    properties.resolve(&["metadata.log.dir"])?;
    let metadata_dir = properties.metadata_log_dir();
    let mut settings = Settings::new(properties);
    for text in &args.topic {
        settings.add_topic(&convert_unit("--topic", text)?)?;
    }
    for text in &args.default {
        settings.add_default(&convert_unit("--default", text)?)?;
    }
    let cut = match (&args.cut_dir, args.discard) {
        (Some(folder), _) => CutPolicy::Into(folder.clone()),
        (None, true) => CutPolicy::Discard,
        (None, false) => CutPolicy::Beside,
    };
    let options = Options {
        optional_dirs: configured,
        dirs: args.dirs.clone(),
        metadata_dir,
        settings,
        threads: threads.min(1024) as usize,
        check: args.check,
        now_ms: args.now.map(jiff::Timestamp::as_millisecond),
        cut,
        repair_checkpoints: args.repair_checkpoints,
        truncate_overflow: args.truncate_overflow,
    };
    Ok((options, limit))
}

/// Rewrites a size or duration in `key=value` as the plain number that Kafka uses.
fn convert_unit(flag: &str, setting: &str) -> Result<String> {
    let (key, value, unit) = match setting.split_once('=') {
        Some((key, value)) if key.ends_with(".bytes") => (key, value, Unit::Bytes),
        Some((key, value)) if key.ends_with(".ms") => (key, value, Unit::Milliseconds),
        _ => return Ok(setting.to_owned()),
    };
    let count = parse_count(value, unit).map_err(|why| Usage(format!("{flag} {key}: {why}")))?;
    Ok(format!("{key}={count}"))
}

/// SIGTERM and SIGINT end the run at its next read, with a report. Where signals cannot be watched they end the process,
/// which leaves the log dirs recoverable as well.
fn stop_on_signals(stop: &Stop) {
    let stop = stop.clone();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build();
        let Ok(runtime) = runtime else { return };
        runtime.block_on(async {
            use tokio::signal::unix::{SignalKind, signal};
            let (Ok(mut term), Ok(mut int)) = (signal(SignalKind::terminate()), signal(SignalKind::interrupt())) else {
                return;
            };
            tokio::select! {
                _ = term.recv() => stop.cancel(),
                _ = int.recv() => stop.cancel(),
            }
        });
    });
}
