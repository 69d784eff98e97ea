//! Reports the status of a process: gauges, HTTP, the NATS micro service and systemd.

use std::sync::Arc;

use axum::Router;
use futures::FutureExt;
use tracing::info;
use trimtab_bus::Role;
use trimtab_runtime::journal::Journal;
use trimtab_state::internal::NameCheck;

use super::{Deployment, ProcessKind, Target};
use crate::config::RunMode;
use crate::gauges::{GaugePoller, poll_disks, poll_stop};
use crate::http::{self, Check, NameChecker, Served, TargetHooks};
use crate::process::Process;

/// Describes a process for its readiness checks, gauges, webhooks and micro service.
#[derive(Clone)]
pub(crate) struct ProcessStatus {
    /// The role or command.
    pub(crate) kind: ProcessKind,
    /// A queue that the process is permitted to inspect, used to check the bus.
    pub(crate) queue: Role,
    /// Whether the process needs the store.
    pub(crate) store: bool,
    /// Whether the process connects to its targets.
    pub(crate) connects: bool,
    /// Whether the process runs scanners, and so accepts scan requests.
    pub(crate) scans: bool,
    /// The audit log for the protection webhook. `None` disables that webhook.
    pub(crate) journal: Option<Arc<Journal>>,
    /// The public keys that the process signs with.
    pub(crate) signing_keys: Vec<String>,
}

fn name_checker(process: &Process) -> NameChecker {
    // One check at a time, because each has its own connection and rate limiter.
    let process = Arc::new(tokio::sync::Mutex::new(process.clone()));
    Arc::new(move |subject| {
        let process = process.clone();
        NameCheck::within_time_limit(async move { process.lock().await.check_protected_name(&subject).await }).boxed()
    })
}

impl Deployment {
    /// Starts the gauges, the NATS micro service, the systemd notifications and, if it is configured, the HTTP server.
    pub(crate) async fn start_status_reporting(
        &self,
        registry: prometheus::Registry,
        status: ProcessStatus,
        console: Option<Router>,
    ) -> anyhow::Result<()> {
        let root = &self.root;
        trimtab_runtime::metrics::BUILD.gauge().set(1.0, &[env!("CARGO_PKG_VERSION"), status.kind.name()]);
        let mut checks = self.shared_checks(&status);
        self.spawn_until_ended(GaugePoller::of_checks(root.backends.bus.clone(), checks.clone()).run());
        for target in &self.targets {
            let mut own = target.checks(&status);
            // A console that only plans stays ready, so that operators can still add protections there.
            if status.connects && (status.scans || target.process.config.mode == RunMode::Apply) {
                own.push(target.process.protections_check());
            }
            self.poll_gauges(target, &status, own.clone());
            checks.extend(own.into_iter().map(|check| match self.has_several() {
                true => check.for_target(target.name()),
                false => check,
            }));
        }
        #[cfg(feature = "nats")]
        root.stop.run_until_cancelled(self.start_micro_service(&status, checks.clone())).await;
        // Spawned only after the server listens, because a client may connect as soon as systemd reports readiness.
        let systemd = crate::systemd::report_status(root.stop.clone(), root.ended.clone());
        if let Some(address) = root.config.http.listen {
            self.start_http_server(address, &status, registry, checks, console).await?;
        }
        root.status_tasks.spawn(systemd.boxed());
        Ok(())
    }

    fn spawn_until_ended(&self, task: impl Future<Output = ()> + Send + 'static) {
        let ended = self.root.ended.clone();
        self.root.status_tasks.spawn(async move { ended.run_until_cancelled(task).await }.boxed());
    }

    fn poll_gauges(&self, target: &Target, status: &ProcessStatus, checks: Vec<Check>) {
        let (bus, label) = (target.process.backends.bus.clone(), target.process.config.section_name().map(Into::into));
        // `run` contains all workers and consumes every queue.
        let queues = if status.kind == ProcessKind::Run { Role::ALL.to_vec() } else { vec![status.queue] };
        let poller = GaugePoller { queues, label: label.clone(), ..GaugePoller::of_checks(bus.clone(), checks) };
        self.spawn_until_ended(poller.run());
        if !status.store {
            return;
        }
        if status.connects {
            self.spawn_until_ended(poll_stop(target.process.scans.clone(), target.name().to_owned(), label.clone()));
        }
        let (target, connects, scans) = (target.clone(), status.connects, status.scans);
        self.spawn_until_ended(async move {
            // The scans of a cluster can be read only once the cluster is known.
            let process = if connects { target.started().await.process.clone() } else { target.process.clone() };
            let follows = scans && process.config.follow.enabled;
            let scans = Some((process.scans, target.name().to_owned()));
            GaugePoller { scans, follows, label, ..GaugePoller::of_checks(bus, Vec::new()) }.run().await;
        });
    }

    /// Returns when `trimtab status` can find this process, unless the bus does not respond.
    #[cfg(feature = "nats")]
    async fn start_micro_service(&self, status: &ProcessStatus, checks: Vec<Check>) {
        let root = &self.root;
        let Some(nats) = &root.backends.nats else { return };
        let policy_of =
            |config: &crate::config::ProcessConfig| config.policy().ok().map(|policy| policy.hash().to_owned());
        let any_target = self.any_target_names().filter(|_| status.kind == ProcessKind::Worker(Role::Decider));
        let targets = match &any_target {
            Some(names) => names.iter().map(|name| (name.clone(), policy_of(&root.config))).collect(),
            None => self.targets.iter().map(|one| (one.name().to_owned(), policy_of(&one.process.config))).collect(),
        };
        // `run` trusts the keys that it has created.
        let own_keys = if status.kind == ProcessKind::Run { status.signing_keys.as_slice() } else { &[] };
        let trusted = |keys: &[String]| [keys, own_keys].concat();
        let advertised = crate::micro::Advertised {
            targets,
            signing_keys: status.signing_keys.clone(),
            trusted_deciders: trusted(&root.config.keys.trusted_deciders),
            trusted_executors: trusted(&root.config.keys.trusted_executors),
            any_target: any_target.is_some(),
        };
        let (instance, target) = (root.instance.clone(), self.names().join(","));
        let bus_check = Vec::from_iter(checks.iter().find(|check| check.name == "bus").cloned());
        let service = crate::micro::Status { role: status.kind.name(), instance, target, checks };
        let targets = self.targets.clone();
        let cluster_of = |target: &Target| {
            let started = target.state.borrow().clone().ok()?;
            started.live.is_some().then(|| (target.name().to_owned(), started.process.cluster_number))
        };
        let clusters = Box::new(move || targets.iter().filter_map(cluster_of).collect());
        let serving =
            crate::micro::register(nats.client(), service, Some(advertised), clusters, root.ended.clone()).await;
        root.status_tasks.spawn(serving.boxed());
        // The server does not confirm subscriptions, but it has processed them when it answers a later request.
        http::judge(&bus_check).await;
    }

    async fn start_http_server(
        &self,
        address: std::net::SocketAddr,
        status: &ProcessStatus,
        registry: prometheus::Registry,
        checks: Vec<Check>,
        console: Option<Router>,
    ) -> anyhow::Result<()> {
        let root = &self.root;
        if let Some(disks) = root.disks().filter(|_| matches!(status.kind, ProcessKind::Console | ProcessKind::Run)) {
            self.spawn_until_ended(poll_disks(disks, root.clock.clone()));
        }
        let (listener, bound) = http::listen(address).await?;
        let token = root.config.http.token()?;
        // If the console requires authentication, loopback is not trusted: a reverse proxy connects from there.
        let open = token.is_some() || (bound.ip().is_loopback() && !root.config.console.requires_authentication());
        let endpoints = match (status.scans || status.journal.is_some(), open) {
            (true, true) => "health, metrics and webhooks",
            (true, false) => "health and metrics (no webhooks without http.token_file)",
            (false, _) => "health and metrics",
        };
        match &console {
            Some(_) => info!(address = %bound, "the console is at http://{bound}/, which also serves {endpoints}"),
            None => info!(address = %bound, "serving {endpoints}"),
        }
        let hooks = self.targets.iter().filter(|_| open).map(|Target { process, .. }| TargetHooks {
            name: process.config.target().to_owned(),
            cluster: process.config.cluster().to_owned(),
            system: process.config.system,
            is_named: process.config.named.is_some(),
            triggers: status.scans.then(|| process.triggers()),
            protections: status.journal.clone().map(|journal| process.protections(journal)),
            check_name: status.connects.then(|| name_checker(process)),
        });
        let served = Served { registry, checks, token, triggers: None, wishes: None, console: None };
        let router = http::routes_for_targets(served, hooks.collect());
        let router = console.into_iter().fold(router, Router::merge);
        root.status_tasks.spawn(http::serve_router(listener, router, root.ended.clone()).boxed());
        Ok(())
    }
}
