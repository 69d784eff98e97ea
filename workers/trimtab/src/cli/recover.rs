//! `recover`: recovers the log directories of a stopped Kafka broker before it restarts.
//!
//! Recovery runs in this process; with --nats, workers also verify segments. Progress goes to standard error (bars on a
//! terminal, plain lines otherwise), and the result to standard output.

mod connection;
mod copy_binary;
mod options;
mod output;
mod workers;
pub(super) mod wrapper;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use futures::FutureExt;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use trimtab_events::internal::count;
use trimtab_recovery::{DirProgress, Outcome, Stop, check_outside_log_dirs};
use trimtab_recovery_worker::{FOLDER, ProgressReporter, ProgressStore, Run, SegmentVerifier};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::metrics::RecoveryMetrics;
use trimtab_target_api::internal::response_timeout;

pub(super) use self::copy_binary::copy_binary;
use self::options::resolve_options;
use self::output::{ProgressDisplay, print_report};
use self::workers::Workers;
use super::args::RecoverArgs;
use super::{Context, Exit};
use crate::error::{Usage, describe_error};
use crate::http::{self, Served};
use crate::wiring;

/// Short, because the final progress update is optional and the broker is waiting to start.
const FINAL_PROGRESS_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs the recovery. With `--output json` the report is one JSON document on standard output.
///
/// # Errors
/// If the flags or the properties file are invalid (exit code 2). Problems in the log directories are reported in the
/// output and the exit code instead.
pub(crate) async fn run(context: &Context, args: RecoverArgs) -> Result<Exit> {
    let usage = |e: anyhow::Error| anyhow::Error::from(Usage(describe_error(&e)));
    let (options, limit) = resolve_options(&args).map_err(usage)?;
    let log_dirs = [&options.dirs[..], &options.optional_dirs].concat();
    args.shared.check_side_dir(&log_dirs).map_err(|e| usage(e.into()))?;
    if let Some(ProgressStore::Folder(directory)) = progress_directory(context) {
        check_outside_log_dirs("the state directory (--state-dir)", &directory, &log_dirs)
            .map_err(|e| usage(e.into()))?;
    }
    let stop = Stop::at(limit.map(|limit| Instant::now() + limit));
    stop_on_signals(&stop);
    let metrics = Arc::new(RecoveryMetrics::new());
    trimtab_runtime::metrics::BUILD.gauge().set(1.0, &[env!("CARGO_PKG_VERSION"), "recover"]);
    let ended = CancellationToken::new();
    let _ended = ended.clone().drop_guard();
    if let Some(address) = args.http {
        let (listener, bound) = http::listen(address).await.map_err(|e| usage(e.into()))?;
        tracing::info!(address = %bound, "serving health and metrics");
        let served = Served {
            registry: context.registry.clone(),
            checks: Vec::new(),
            triggers: None,
            wishes: None,
            token: None,
            console: None,
        };
        tokio::spawn(http::serve(listener, served, ended.clone()).boxed());
    }
    let workers = match &args.nats {
        Some(url) => Workers::connect(context, &args, &options, url).await?,
        None => None,
    };
    let over = workers.as_ref().map(Workers::over_bus);
    let segments = Arc::new(SegmentVerifier::new(options.threads, over, metrics.clone()));
    let listening = tokio::spawn(segments.clone().listen(ended.clone()).boxed());
    if let Some(workers) = &workers {
        tokio::spawn(ended.clone().run_until_cancelled_owned(workers.watch_connection(segments.clone())).boxed());
    }
    let run = Run {
        id: uuid::Uuid::now_v7(),
        host: wiring::host_name(),
        finisher: workers.as_ref().map_or_else(wiring::instance_name, |workers| workers.instance.clone()),
        check: args.check,
        started_ms: Clock::system().now_ms(),
    };
    let place = match &workers {
        Some(workers) => Some(ProgressStore::Store(workers.backends.store.clone())),
        None => progress_directory(context),
    };
    let lanes = workers.as_ref().map_or_else(Vec::new, |workers| workers.lanes.clone());
    let reporter = place.map(|place| Arc::new(ProgressReporter::start(run.clone(), place, lanes, Clock::system())));
    let json = context.json();
    // Recovery blocks throughout, so it must not run on a worker thread of the runtime.
    let report = {
        let (segments, metrics, reporter) = (segments.clone(), metrics.clone(), reporter.clone());
        tokio::task::spawn_blocking(move || {
            let display = ProgressDisplay::new();
            let observer = |progress: &[DirProgress]| {
                metrics.progress(progress);
                if let Some(reporter) = &reporter {
                    reporter.progress(progress);
                }
                display.show(progress);
            };
            let report = trimtab_recovery::recover_with(&options, &stop, &observer, segments.as_ref());
            display.finish();
            report.context("cannot start recovery")
        })
        .await?
        .map_err(usage)?
    };
    metrics.ended(outcome_name(report.outcome));
    ended.cancel();
    let _ = listening.await;
    if json {
        println!("{}", serde_json::to_string_pretty(&report).context("cannot write the report as JSON")?);
    } else {
        print_report(&report, args.properties.as_deref());
    }
    let progress = async {
        if let Some(reporter) = reporter.and_then(Arc::into_inner) {
            reporter.end(&report, response_timeout(FINAL_PROGRESS_TIMEOUT)).await;
        }
    };
    match workers {
        Some(workers) => {
            if !json {
                println!("{} verified by workers", count(segments.verified_by_workers(), "segment"));
            }
            workers.finish(&report, &run, &segments, progress).await;
        }
        None => progress.await,
    }
    Ok(exit_code(report.outcome))
}

/// Where progress is stored without NATS: the state directory, if it exists or is configured. An init container has
/// none and needs none.
fn progress_directory(context: &Context) -> Option<ProgressStore> {
    let config = context.global.process_config().ok()?;
    let (named, state) = (config.state_dir.is_some(), config.state_dir().ok()?);
    (named || state.is_dir()).then(|| ProgressStore::Folder(state.join(FOLDER)))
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

fn exit_code(outcome: Outcome) -> Exit {
    match outcome {
        Outcome::NothingToDo | Outcome::Recovered => Exit::Done,
        Outcome::Failed => Exit::Failed,
        Outcome::Stopped => Exit::Stopped,
        Outcome::Refused => Exit::Partial,
    }
}

/// SIGTERM and SIGINT stop recovery at its next read, with a report. If the handlers cannot be installed, the signals
/// kill the process, which also leaves the log directories recoverable.
fn stop_on_signals(stop: &Stop) {
    let (Ok(mut term), Ok(mut int)) = (signal(SignalKind::terminate()), signal(SignalKind::interrupt())) else {
        return;
    };
    let stop = stop.clone();
    tokio::spawn(
        async move {
            tokio::select! {
                _ = term.recv() => {}
                _ = int.recv() => {}
            }
            stop.cancel();
            tracing::warn!("received a signal; recovery stops at its next read");
        }
        .boxed(),
    );
}
