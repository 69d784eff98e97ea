//! The readiness checks: the process is not shutting down, and its dependencies are reachable.

use std::sync::{Arc, OnceLock};

use futures::future::OptionFuture;
use trimtab_bus::Role;

use super::credentials_check::CredentialsCheck;
use super::{Deployment, ProcessStatus, Target};
use crate::config::RunMode;
use crate::http::Check;

impl Deployment {
    /// The checks that do not depend on a target.
    pub(super) fn shared_checks(&self, status: &ProcessStatus) -> Vec<Check> {
        let (stop, first) = (self.root.stop.clone(), &self.targets[0].process);
        let stopping = || anyhow::anyhow!("the process is shutting down and accepts no more work");
        let work =
            Check::new("work", move || std::future::ready(if stop.is_cancelled() { Err(stopping()) } else { Ok(()) }));
        let (buses, queue): (Vec<_>, _) =
            (self.targets.iter().map(|target| target.process.backends.bus.clone()).collect(), status.queue);
        let bus = Check::new("bus", move || {
            let buses = buses.clone();
            async move {
                let depths = futures::future::try_join_all(buses.iter().map(|bus| bus.depth(queue)));
                Ok(depths.await.map(drop)?)
            }
        });
        let (scans, target) = (first.scans.clone(), first.config.target().to_owned());
        let store = Check::new("store", move || {
            let (scans, target) = (scans.clone(), target.clone());
            async move { Ok(scans.leader(&target).await.map(drop)?) }
        });
        [work, bus].into_iter().chain(status.store.then_some(store)).collect()
    }
}

impl Target {
    /// The checks `target` and `follow`, where they apply.
    pub(super) fn checks(&self, status: &ProcessStatus) -> Vec<Check> {
        let follows = status.scans && self.process.config.follow.enabled;
        let mut checks = Vec::from_iter(status.connects.then(|| self.connection_check(status.queue)));
        checks.extend(follows.then(|| self.follow_check()));
        checks
    }

    fn connection_check(&self, queue: Role) -> Check {
        let config = &self.process.config;
        let needs_credentials =
            (config.mode == RunMode::Apply && queue != Role::Scanner) || config.pulsar.scan_calls_brokers();
        let (state, credentials) = (self.state.subscribe(), Arc::new(OnceLock::new()));
        Check::new("target", move || {
            let (state, credentials) = (state.borrow().clone(), credentials.clone());
            async move {
                let started = state?;
                let Some(live) = &started.live else { return Ok(()) };
                let check = || credentials.get_or_init(|| CredentialsCheck::new(live.act.clone())).clone().run();
                let accepted = OptionFuture::from(needs_credentials.then(check));
                let (reachable, accepted) = tokio::join!(live.inventory.reachable(), accepted);
                Ok(reachable.and(accepted.unwrap_or(Ok(())))?)
            }
        })
    }

    fn follow_check(&self) -> Check {
        let state = self.state.subscribe();
        Check::new("follow", move || {
            let state = state.borrow().clone();
            async move { state?.follow.as_ref().map_or(Ok(()), |follow| follow.check().map_err(anyhow::Error::msg)) }
        })
    }
}
