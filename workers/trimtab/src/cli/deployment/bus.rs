//! Connects the targets of a process to their queues, and to the sources of scan requests.

use std::sync::Arc;

use futures::FutureExt;
use trimtab_bus::Role;
use trimtab_events::Scope;
#[cfg(feature = "nats")]
use trimtab_runtime::internal::systems::Profile;
use trimtab_runtime::journal::Journal;
use trimtab_runtime::sign::Trusted;

use super::Deployment;
#[cfg(feature = "nats")]
use crate::config::ProcessConfig;

/// How long joining the bus continues after a signal. It can split the bus, which should not be left unfinished.
#[cfg(feature = "nats")]
const JOIN_GRACE: std::time::Duration = std::time::Duration::from_secs(3);

impl Deployment {
    /// Prepares and verifies the queues that `role` takes events from. Does nothing without NATS.
    pub(crate) async fn join_bus(&self, role: Role) -> anyhow::Result<()> {
        #[cfg(feature = "nats")]
        if let Some(nats) = &self.root.backends.nats {
            let names = match role {
                // With `nats.create`, connecting has already verified the shared queue of outcomes.
                Role::Audit if self.root.config.nats.create => return Ok(()),
                Role::Decider => self.any_target_names().unwrap_or_else(|| self.names()),
                _ => self.names(),
            };
            // Deciders have no access to the store.
            let registers = matches!(role, Role::Scanner | Role::Executor);
            // A worker that lacks its --config fails to connect next. Its default name must not split the bus.
            let has_address = |config: &ProcessConfig| config.is_configured(config.system);
            if !registers || self.targets.iter().all(|target| has_address(&target.process.config)) {
                let abandoned = async {
                    self.root.stop.cancelled().await;
                    tokio::time::sleep(JOIN_GRACE).await;
                };
                tokio::select! {
                    joined = nats.join(role, &names, registers) => joined?,
                    () = abandoned => anyhow::bail!(crate::error::Interrupted),
                }
            }
        }
        #[cfg(not(feature = "nats"))]
        let _ = role;
        Ok(())
    }

    /// Starts the audit workers of a process that has its own executors.
    pub(crate) fn start_audit_workers(&self, journal: &Arc<Journal>, executors: &Trusted) -> anyhow::Result<()> {
        // On NATS, all targets share the queue of outcomes.
        if self.root.config.nats.url.is_some() {
            return self.root.start_audit(journal.clone(), false, executors.clone());
        }
        self.targets.iter().try_for_each(|target| target.process.start_audit(journal.clone(), false, executors.clone()))
    }

    /// The targets that a separate decider serves if its configuration has no `[targets]`. It needs no address, so it
    /// may have been started without the `--from` or `--kind` that selects the scanner's system.
    #[cfg(feature = "nats")]
    pub(super) fn any_target_names(&self) -> Option<Vec<String>> {
        let config = &self.root.config;
        if config.has_fixed_system() {
            return None;
        }
        let is_chosen = |system: &Profile| {
            config.address_of(system).is_some()
                || (config.is_explicit("system") && system.cluster() == config.system.cluster())
        };
        let is_open = !config.sections().any(|section| is_chosen(section.system()));
        let served = config.sections().filter(|section| is_open || is_chosen(section.system()));
        Some(served.map(|section| section.name().to_owned()).collect())
    }

    /// Makes a separate decider take the events of all of `any_target_names`.
    pub(crate) fn serve_any_target(&mut self) {
        #[cfg(feature = "nats")]
        if let (Some([first, more @ ..]), Some(nats)) = (self.any_target_names().as_deref(), &self.root.backends.nats) {
            // Pullers are shared, so the bus of the process still closes them.
            self.targets[0].process.backends.bus = nats.for_any_target(first, more);
        }
    }

    /// Starts each target's timer once the target runs, and answers scan requests on NATS.
    pub(crate) fn start_triggers(&self, scope: &Scope) {
        for target in self.targets.clone() {
            let (scope, stop) = (scope.clone(), self.root.stop.clone());
            self.root.tasks.spawn(
                async move {
                    let Some(started) = stop.run_until_cancelled(target.started()).await else { return };
                    let process = &started.process;
                    process.start_rescans();
                    process.triggers().timer(process.timer_every(), scope, process.scans.clone(), stop).await;
                }
                .boxed(),
            );
        }
        #[cfg(feature = "nats")]
        self.answer_scan_requests();
    }

    #[cfg(feature = "nats")]
    fn answer_scan_requests(&self) {
        use crate::scan_requests::{REQUEST_SUBJECT, answer_requests_on};

        let Some(nats) = &self.root.backends.nats else { return };
        let answer = |subject: String, triggers| {
            self.root.tasks.spawn(answer_requests_on(nats.client(), subject, triggers, self.root.stop.clone()).boxed());
        };
        answer(REQUEST_SUBJECT.to_owned(), self.targets.iter().map(|target| target.process.triggers()).collect());
        for target in self.targets.iter().filter(|target| target.process.config.named.is_some()) {
            answer(format!("{REQUEST_SUBJECT}.{}", target.name()), vec![target.process.triggers()]);
        }
    }
}
