//! Builds and starts the scanner, decider, executor and audit worker.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use futures::FutureExt;
use tokio_util::sync::CancellationToken;
use tracing::warn;
use trimtab_audit::Audit;
use trimtab_audit::notify::Notifier;
use trimtab_bus::{Bus, Role};
use trimtab_decider::Decider;
use trimtab_executor::internal::{cancelled_by, namespaces_of, with_fingerprint};
use trimtab_executor::{Executor, ExecutorParts};
use trimtab_runtime::journal::Journal;
use trimtab_runtime::metrics::FollowMetrics;
use trimtab_runtime::sign::{Signer, Trusted};
use trimtab_runtime::worker::{self, LoopOptions, Publisher};
use trimtab_scanner::follow::{FollowState, Follower, FollowerParts};
use trimtab_scanner::internal::{Rescans, ScanSettings, delete_old_scans, with_settings};
use trimtab_scanner::{Scanner, ScannerParts};
use trimtab_state::quota::QuotaWorker;

use super::Process;
use crate::config::{ConfigError, secret};
use crate::wiring::{self, ConnectedTarget};

/// The number of pages that a decider handles concurrently. It mostly waits for the bus.
const DECIDER_CONCURRENCY: usize = 16;

/// The number of shards and scan requests that a scanner handles concurrently. They share its metadata quota.
const SCANNER_CONCURRENCY: usize = 4;

/// Most of these events wait for a batched write of the tally.
const AUDIT_CONCURRENCY: usize = 512;

impl Process {
    pub(crate) fn start(&self, worker: Arc<dyn worker::Worker>, at_once: usize) {
        self.start_until(worker, at_once, self.stop.clone());
    }

    fn start_until(&self, worker: Arc<dyn worker::Worker>, at_once: usize, stop: CancellationToken) {
        let options = LoopOptions { at_once, exit_when_idle: self.exit_when_idle, ..LoopOptions::default() };
        let bus: Arc<dyn Bus> = self.backends.bus.clone();
        let executing = (worker.role() == Role::Executor).then(|| self.executors.token());
        self.tasks
            .spawn(worker::run(worker, bus, options, self.metrics.clone(), stop).map(|()| drop(executing)).boxed());
    }

    pub(crate) fn start_scanner(&self, live: &ConnectedTarget) -> anyhow::Result<()> {
        let name = self.config.target();
        let cluster = self.config.cluster();
        let parts = ScannerParts {
            target: name.to_owned(),
            cluster: cluster.to_owned(),
            inventory: live.inventory.clone(),
            policy: self.config.policy()?,
            caps: self.config.caps,
            follow: self.config.follow.enabled.then(|| self.config.follow_every()),
            store: self.store_for_scans(),
            clock: self.clock.clone(),
            instance: self.instance.clone(),
            metrics: self.metrics.clone(),
        };
        let every = if self.config.follow.enabled { Some(self.config.follow_every()) } else { self.config.every };
        self.metrics.set_scan_interval(every);
        let settings = ScanSettings { cluster: self.cluster_number, every, rescans: true };
        let scanner = Arc::new(with_settings(Scanner::new(parts), settings));
        let default_valid = Duration::from_secs(trimtab_policy::PolicyConfig::default().valid_s.unsigned_abs());
        self.spawn_until_stopped(delete_old_scans(
            scanner.clone(),
            self.config.decision_valid.unwrap_or(default_valid),
        ));
        let mut scanner: Arc<dyn worker::Worker> = scanner;
        if self.config.wakes_namespaces() {
            scanner = self.guarded(scanner);
            self.watch_protections(false);
        }
        self.start(scanner, SCANNER_CONCURRENCY);
        Ok(())
    }

    fn spawn_until_stopped(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(task).boxed());
    }

    /// Lets confirmations start scans.
    pub(crate) fn start_rescans(&self) {
        let (scans, clock, interval) = (self.scans.clone(), self.clock.clone(), Duration::from_secs(1));
        self.spawn_until_stopped(Rescans { scans, triggers: self.triggers(), clock, interval }.run());
    }

    /// Starts the change follower, if `follow.enabled` is set.
    pub(crate) fn start_follower(&self, live: &ConnectedTarget) -> Option<FollowState> {
        if !self.config.follow.enabled {
            return None;
        }
        let parts = FollowerParts {
            target: self.config.target().to_owned(),
            inventory: live.inventory.clone(),
            triggers: self.triggers(),
            store: self.backends.store.clone(),
            clock: self.clock.clone(),
            instance: self.instance.clone(),
            interval: self.config.follow.interval,
            every: self.config.follow_every(),
        };
        let follower = Follower::with_metrics(parts, FollowMetrics::for_target(self.config.section_name()));
        let state = follower.state();
        self.tasks.spawn(follower.run(self.stop.clone()).boxed());
        Some(state)
    }

    /// The interval of the full scan timer. `None` with `follow.enabled`, because the follower requests full scans
    /// itself.
    pub(crate) fn timer_every(&self) -> Option<Duration> {
        self.config.every.filter(|_| !self.config.follow.enabled)
    }

    pub(crate) fn start_decider(&self, signer: Signer) -> anyhow::Result<()> {
        let policy = self.config.policy()?;
        let decider = Decider::new(policy, signer, self.clock.clone(), &self.instance, self.metrics.clone());
        self.start(Arc::new(decider), DECIDER_CONCURRENCY);
        Ok(())
    }

    /// Builds the executor of a command that has no queue to wait on. Fails if the guard blocks.
    pub(crate) async fn build_executor(
        &self,
        live: &ConnectedTarget,
        journal: Arc<Journal>,
        trusted: Trusted,
        signer: Signer,
        out: &Publisher,
    ) -> anyhow::Result<Arc<Executor>> {
        let executor = self.new_executor(live, journal, trusted, signer, out).await?;
        self.guard.last_check().context("no action runs")?;
        self.watch_protections(true);
        Ok(executor)
    }

    /// Builds an executor, and verifies the actions that a crash left open.
    async fn new_executor(
        &self,
        live: &ConnectedTarget,
        journal: Arc<Journal>,
        trusted: Trusted,
        signer: Signer,
        out: &Publisher,
    ) -> anyhow::Result<Arc<Executor>> {
        self.guard
            .register()
            .await
            .context("cannot read the protections or record their cluster, so no action runs")?;
        if self.config.nats.url.is_some() {
            self.require_protections_of(&self.config.state_dir()?).await?;
        }
        let exclusions = [self.exclusions.clone(), self.stray_protections().await].concat();
        let parts = ExecutorParts {
            target: self.config.target().to_owned(),
            inventory: live.inventory.clone(),
            act: live.act.clone(),
            policy: self.config.policy()?.with_exclusions(&exclusions)?,
            caps: self.config.caps,
            mode: self.config.mode.into(),
            scans: self.scans.clone(),
            activity: self.activity(),
            journal,
            trusted,
            signer,
            clock: self.clock.clone(),
            instance: self.instance.clone(),
        };
        let executor = Executor::for_cluster(parts, wiring::unique_identity(&self.config, &self.fingerprint))?;
        let executor = with_fingerprint(executor, &self.fingerprint);
        self.release_at_shutdown(namespaces_of(&executor));
        let closed = executor.close_open_intents(out).await?;
        if closed > 0 {
            warn!(acts = closed, "verified the actions that were in flight when the previous executor stopped");
        }
        Ok(Arc::new(cancelled_by(executor, self.stop.clone())))
    }

    /// Starts an executor that takes decisions from the bus.
    pub(crate) async fn start_executor(
        &self,
        live: &ConnectedTarget,
        journal: Arc<Journal>,
        trusted: Trusted,
        signer: Signer,
    ) -> anyhow::Result<Arc<Executor>> {
        let executor = self.new_executor(live, journal, trusted, signer, &self.publisher()).await?;
        let worker = Arc::new(QuotaWorker { worker: executor.clone(), shares: self.quotas.clone() });
        if self.guard.last_check().is_err() {
            self.guard.report_loss().await?;
        }
        self.watch_protections(true);
        self.start(self.guarded(worker), self.config.limits.acts_at_once.max(1));
        Ok(executor)
    }

    pub(crate) fn start_audit(&self, journal: Arc<Journal>, outcomes: bool, trusted: Trusted) -> anyhow::Result<()> {
        let audit = Arc::new(self.build_audit(journal, outcomes, trusted)?);
        // A worker that does not log the outcomes runs beside the executor that does.
        let stop = if outcomes { self.stop.clone() } else { self.stop_after_outcomes() };
        self.start_until(audit, AUDIT_CONCURRENCY, stop);
        Ok(())
    }

    /// Builds the worker that records notices and sends them to the configured webhook.
    pub(crate) fn build_audit(&self, journal: Arc<Journal>, outcomes: bool, trusted: Trusted) -> anyhow::Result<Audit> {
        let notify = self.config.notify.webhook.as_deref().map(|webhook| {
            let token = self.config.notify.token_file.as_deref().map(secret).transpose()?;
            Notifier::new(webhook, token).map_err(ConfigError)
        });
        let audit =
            Audit::new(journal, outcomes, trusted, self.scans.clone(), self.metrics.clone(), notify.transpose()?)?;
        Ok(audit)
    }
}
