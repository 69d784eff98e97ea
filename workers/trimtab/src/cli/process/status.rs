//! Reports the status of a process: readiness checks, gauges, HTTP, the NATS micro service and systemd.

use std::sync::Arc;

use futures::future::OptionFuture;
use tracing::info;
use trimtab_bus::Role;
use trimtab_console::Console;
use trimtab_runtime::journal::Journal;
use trimtab_scanner::follow::FollowState;
use trimtab_scanner::triggers::Triggers;
use trimtab_state::protections::ProtectionService;

use super::Process;
use crate::cli::credentials_check::CredentialsCheck;
use crate::cli::runtime::ConnectedTarget;
use crate::config::RunMode;
use crate::gauges::{GaugePoller, poll_disks};
use crate::http::{self, Check, Served};

/// Describes a process for its readiness checks, gauges and micro service.
pub(crate) struct ProcessStatus<'a> {
    /// The role or command.
    pub(crate) name: &'static str,
    /// A queue that the process is permitted to inspect, used to check the bus.
    pub(crate) queue: Role,
    /// Whether the process needs the store.
    pub(crate) store: bool,
    /// The target, if the process uses one.
    pub(crate) live: Option<&'a ConnectedTarget>,
    /// The state of the change follower, if one runs.
    pub(crate) follow: Option<FollowState>,
}

impl Process {
    /// Starts the gauges, the NATS micro service, the systemd notifications and, if it is configured, the HTTP server.
    pub(crate) async fn start_status_reporting(
        &self,
        registry: prometheus::Registry,
        status: ProcessStatus<'_>,
        triggers: Option<Triggers>,
        journal: Option<Arc<Journal>>,
        console: Option<Arc<Console>>,
    ) -> anyhow::Result<()> {
        let checks = self.readiness_checks(&status);
        trimtab_runtime::metrics::BUILD.gauge().set(1.0, &[env!("CARGO_PKG_VERSION"), status.name]);
        let poller = GaugePoller {
            bus: self.backends.bus.clone(),
            // `run` contains all workers and consumes every queue.
            queues: if status.name == "run" { Role::ALL.to_vec() } else { vec![status.queue] },
            scans: status.store.then(|| (self.scans.clone(), self.config.target().to_owned())),
            follows: status.follow.is_some(),
            checks: checks.clone(),
        };
        let ended = self.ended.clone();
        self.status_tasks.spawn(async move { ended.run_until_cancelled(poller.run()).await });
        #[cfg(feature = "nats")]
        if let Some(nats) = &self.backends.nats {
            let service = crate::micro::Status {
                role: status.name,
                instance: self.instance.clone(),
                target: self.config.target().to_owned(),
                checks: checks.clone(),
            };
            let policy = self.config.policy().ok().map(|policy| policy.hash().to_owned());
            let advertised =
                crate::micro::Advertised { targets: vec![(service.target.clone(), policy)], ..Default::default() };
            self.status_tasks.spawn(crate::micro::serve_advertised(
                nats.client(),
                service,
                advertised,
                self.ended.clone(),
            ));
        }
        // Spawned only after the server listens, because a client may connect as soon as systemd reports readiness.
        let systemd = crate::systemd::report_status(self.stop.clone(), self.ended.clone());
        let Some(address) = self.config.http.listen else {
            self.status_tasks.spawn(systemd);
            return Ok(());
        };
        if let Some(disks) = self.disks().filter(|_| ["console", "run"].contains(&status.name)) {
            let (ended, polling) = (self.ended.clone(), poll_disks(disks, self.clock.clone()));
            self.status_tasks.spawn(async move { ended.run_until_cancelled(polling).await });
        }
        let (listener, bound) = http::listen(address).await?;
        let token = self.config.http.token()?;
        // If the console requires authentication, loopback is not trusted: a reverse proxy connects from there.
        let open = token.is_some() || (bound.ip().is_loopback() && !self.config.console.requires_authentication());
        let endpoints = match (triggers.is_some() || journal.is_some(), open) {
            (true, true) => "health, metrics and webhooks",
            (true, false) => "health and metrics (no webhooks without http.token_file)",
            (false, _) => "health and metrics",
        };
        match &console {
            Some(_) => info!(address = %bound, "the console is at http://{bound}/, which also serves {endpoints}"),
            None => info!(address = %bound, "serving {endpoints}"),
        }
        let wishes = journal.filter(|_| open).map(|journal| ProtectionService::new(self.activity(), journal));
        let served = Served { registry, checks, triggers: triggers.filter(|_| open), wishes, token, console };
        self.status_tasks.spawn(http::serve(listener, served, self.ended.clone()));
        self.status_tasks.spawn(systemd);
        Ok(())
    }

    /// The readiness checks: the process is not shutting down, and its dependencies are reachable.
    fn readiness_checks(&self, status: &ProcessStatus<'_>) -> Vec<Check> {
        let mut checks = vec![self.drain_check(), self.bus_check(status.queue)];
        if status.store {
            checks.push(self.store_check());
        }
        if let Some(live) = status.live {
            let inventory = live.inventory.clone();
            let acts = self.config.mode == RunMode::Apply && status.queue != Role::Scanner;
            let credentials = (acts || self.config.pulsar.ask_brokers).then(|| CredentialsCheck::new(live.act.clone()));
            checks.push(new_check("target", move || {
                let inventory = inventory.clone();
                let accepted = OptionFuture::from(credentials.clone().map(CredentialsCheck::run));
                async move {
                    let (reachable, accepted) = tokio::join!(inventory.reachable(), accepted);
                    reachable.map_err(|e| e.to_string()).and(accepted.unwrap_or(Ok(())))
                }
            }));
        }
        if let Some(follow) = status.follow.clone() {
            checks.push(new_check("follow", move || futures::future::ready(follow.check())));
        }
        checks
    }

    fn drain_check(&self) -> Check {
        let stop = self.stop.clone();
        new_check("work", move || {
            let is_stopping = stop.is_cancelled();
            async move {
                if is_stopping {
                    Err("the process is shutting down and accepts no more work".to_owned())
                } else {
                    Ok(())
                }
            }
        })
    }

    fn bus_check(&self, queue: Role) -> Check {
        let bus = self.backends.bus.clone();
        new_check("bus", move || {
            let bus = bus.clone();
            async move { bus.depth(queue).await.map(|_| ()).map_err(|e| e.to_string()) }
        })
    }

    fn store_check(&self) -> Check {
        let scans = self.scans.clone();
        let target = self.config.target().to_owned();
        new_check("store", move || {
            let (scans, target) = (scans.clone(), target.clone());
            async move { scans.leader(&target).await.map(|_| ()).map_err(|e| e.to_string()) }
        })
    }
}

fn new_check<F>(name: &'static str, find: impl Fn() -> F + Send + Sync + 'static) -> Check
where
    F: Future<Output = Result<(), String>> + Send + 'static,
{
    Check { name, find: Arc::new(move || Box::pin(find())) }
}
