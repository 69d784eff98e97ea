//! Connects `recover` to the recovery workers and the audit worker, over NATS.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use futures::{StreamExt, TryStreamExt};
use trimtab_bus::Role;
use trimtab_events::{Event, Trace};
use trimtab_recovery::{DirReport, Options, PartitionReport, RunReport, check_outside_log_dirs};
use trimtab_recovery_worker::internal::take_back_offers;
use trimtab_recovery_worker::{LogDirLane, RemoteOptions, RemoteWorkers, Run, SegmentVerifier, outcomes, this_host};
use trimtab_runtime::clock::{Clock, timestamp};
use trimtab_runtime::sign::{Signer, Trusted};
use trimtab_runtime::worker::source;
use trimtab_target_api::internal::response_timeout;

use super::connection;
use crate::cli::args::{RecoverArgs, SharedArgs};
use crate::cli::{Context, roles};
use crate::config::types::apply_flag;
use crate::error::{Usage, describe_error};
use crate::wiring::{self, Backends};

/// After this time, recovery continues without NATS.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// Limits the time for publishing outcomes, because the broker is waiting to start.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(15);
const PUBLISH_CONCURRENCY: usize = 64;

impl SharedArgs {
    pub(crate) fn check_side_dir(&self, log_dirs: &[PathBuf]) -> trimtab_recovery::Result<()> {
        self.side_dir.as_ref().map_or(Ok(()), |directory| check_outside_log_dirs("--side-dir", directory, log_dirs))
    }

    /// The lanes (work queues) of the log directories that a broker has used.
    pub(crate) fn lanes<'a>(&self, dirs: impl IntoIterator<Item = &'a PathBuf>) -> Result<Vec<LogDirLane>> {
        let host = self.host.clone().map_or_else(this_host, Ok)?;
        let lanes = dirs.into_iter().map(|dir| LogDirLane::of(dir, &host, self.side_dir.as_deref()));
        Ok(lanes.collect::<Result<Vec<_>>>()?.into_iter().flatten().collect())
    }
}

/// The connection to the workers, which also carries the outcomes to the audit worker.
pub(super) struct Workers {
    pub(super) backends: Backends,
    pub(super) lanes: Vec<LogDirLane>,
    pub(super) instance: String,
    trusted: Trusted,
    signer: Signer,
}

impl Workers {
    /// Returns `None` if NATS is unavailable: the broker's start must not depend on it.
    pub(super) async fn connect(
        context: &Context,
        args: &RecoverArgs,
        options: &Options,
        url: &str,
    ) -> Result<Option<Workers>> {
        let mut config = context.global.process_config()?;
        config.override_bus(Some(url));
        apply_flag(&mut config.keys.seed_file, &args.shared.seed_file);
        let signer = roles::signer(&config, "finisher")?;
        let trusted = Trusted::new(args.trust_worker.iter().cloned()).map_err(|e| Usage(e.to_string()))?;
        let lanes = match args.shared.lanes(options.dirs.iter().chain(&options.optional_dirs)) {
            Ok(lanes) => lanes,
            Err(error) => {
                tracing::warn!(
                    error = describe_error(&error),
                    "cannot identify the log directories to workers; recovering without workers"
                );
                return Ok(None);
            }
        };
        let instance = wiring::instance_name();
        let create = std::mem::take(&mut config.nats.create);
        let connect = async {
            let backends = wiring::open_backends(&config, &instance).await?;
            backends.prepare_recovery(Role::Finisher, create).await?;
            anyhow::Ok(backends)
        };
        match tokio::time::timeout(response_timeout(CONNECT_TIMEOUT), connect).await {
            Ok(Ok(backends)) => Ok(Some(Workers { backends, lanes, trusted, signer, instance })),
            Ok(Err(error)) if error.downcast_ref::<Usage>().is_some() => Err(error),
            Ok(Err(error)) => {
                tracing::warn!(url, error = describe_error(&error), "cannot use NATS; recovering without workers");
                Ok(None)
            }
            Err(_) => {
                tracing::warn!(url, "connecting to NATS timed out; recovering without workers");
                Ok(None)
            }
        }
    }

    pub(super) fn over_bus(&self) -> RemoteWorkers {
        RemoteWorkers {
            bus: self.backends.bus.clone(),
            runtime: tokio::runtime::Handle::current(),
            lanes: self.lanes.clone(),
            trusted: self.trusted.clone(),
            instance: self.instance.clone(),
            clock: Clock::system(),
            options: RemoteOptions::default(),
        }
    }

    /// Keeps the verifier from waiting for workers while NATS is gone. Never returns.
    pub(super) fn watch_connection(&self, segments: Arc<SegmentVerifier>) -> impl Future<Output = ()> + use<> {
        let backends = self.backends.clone();
        async move {
            loop {
                connection::lost(&backends).await;
                take_back_offers(&segments);
            }
        }
    }

    /// Removes temporary files, and publishes the outcomes concurrently with `progress`, because the broker is waiting
    /// to start. Recovery is over, so nothing here changes its result.
    pub(super) async fn finish(
        self,
        report: &RunReport,
        run: &Run,
        segments: &SegmentVerifier,
        progress: impl Future<Output = ()>,
    ) {
        for lane in &self.lanes {
            lane.clean();
        }
        let outcomes = async {
            if !report.check {
                self.publish_outcomes(report, run, segments).await?;
            }
            #[cfg(feature = "nats")]
            if let Some(nats) = &self.backends.nats {
                let _ = nats.flush().await;
            }
            anyhow::Ok(())
        };
        let published = tokio::select! {
            (published, ()) = futures::future::join(outcomes, progress) => published,
            () = connection::lost(&self.backends) => Err(anyhow::anyhow!("the connection to NATS is lost")),
        };
        if let Err(error) = published
            && !report.check
        {
            tracing::warn!(error = describe_error(&error), "cannot send the recovery outcomes to the audit log");
        }
    }

    async fn publish_outcomes(&self, report: &RunReport, run: &Run, segments: &SegmentVerifier) -> Result<()> {
        let now_ms = Clock::system().now_ms();
        let trace_of = |dir: &DirReport, partition: &PartitionReport| segments.trace_of(&dir.path, &partition.folder);
        let publications = outcomes(run, now_ms, report, &self.lanes, trace_of).into_iter().map(|outcome| async {
            let (source, at) = (source("finisher", &self.instance), timestamp(now_ms));
            let id = format!("{}/{}/{}", run.id, outcome.lane, outcome.folder.as_deref().unwrap_or_default());
            let lane = outcome.lane.clone();
            let mut event = Event::new(id, &source, &lane, at, Trace::default(), outcome)?;
            self.signer.sign(&mut event)?;
            self.backends.bus.publish(&event).await?;
            anyhow::Ok(())
        });
        let all = futures::stream::iter(publications).buffer_unordered(PUBLISH_CONCURRENCY).try_collect::<Vec<()>>();
        tokio::time::timeout(response_timeout(PUBLISH_TIMEOUT), all).await.context("publishing timed out")?.map(drop)
    }
}
