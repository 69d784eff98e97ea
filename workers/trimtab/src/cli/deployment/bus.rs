//! Connects the targets of a process to their queues, and to the sources of scan requests.

use trimtab_bus::Role;
use trimtab_events::Scope;

use super::Deployment;
use crate::config::System;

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
            nats.join(role, &names, matches!(role, Role::Scanner | Role::Executor)).await?;
        }
        #[cfg(not(feature = "nats"))]
        let _ = role;
        Ok(())
    }

    /// The targets that a separate decider serves if its configuration has no `[targets]`. It needs no address, so it
    /// may have been started without the `--from` or `--kind` that selects the scanner's system.
    pub(super) fn any_target_names(&self) -> Option<Vec<String>> {
        let config = &self.root.config;
        let names = match (config.is_explicit("system"), config.system) {
            _ if config.named.is_some() || config.is_selected => return None,
            (false, _) => {
                vec![&config.pulsar.name, &config.bookkeeper.name, &config.hedwig.name, &config.jetstream.name]
            }
            (true, System::Pulsar | System::Bookkeeper) => vec![&config.pulsar.name, &config.bookkeeper.name],
            (true, System::Hedwig) => vec![&config.hedwig.name],
            (true, System::JetStream) => vec![&config.jetstream.name],
        };
        Some(names.into_iter().cloned().collect())
    }

    /// Makes a separate decider take the events of all of [`Deployment::any_target_names`].
    pub(crate) fn serve_any_target(&mut self) {
        #[cfg(feature = "nats")]
        if let (Some(names), Some(nats)) = (self.any_target_names(), &self.root.backends.nats) {
            // Pullers are shared, so the bus of the process still closes them.
            self.targets[0].process.backends.bus = nats.for_any_target(self.root.config.target(), &names);
        }
    }

    /// Starts each target's timer once the target runs, and answers scan requests on NATS.
    pub(crate) fn start_triggers(&self, scope: &Scope) {
        for target in self.targets.clone() {
            let (scope, stop) = (scope.clone(), self.root.stop.clone());
            self.root.tasks.spawn(async move {
                let Some(started) = stop.run_until_cancelled(target.started()).await else { return };
                let process = &started.process;
                process.triggers().timer(process.timer_every(), scope, process.scans.clone(), stop).await;
            });
        }
        #[cfg(feature = "nats")]
        self.answer_scan_requests();
    }

    #[cfg(feature = "nats")]
    fn answer_scan_requests(&self) {
        use crate::scan_requests::{REQUEST_SUBJECT, answer_requests_on};

        let Some(nats) = &self.root.backends.nats else { return };
        let answer = |subject: String, triggers| {
            self.root.tasks.spawn(answer_requests_on(nats.client(), subject, triggers, self.root.stop.clone()));
        };
        answer(REQUEST_SUBJECT.to_owned(), self.targets.iter().map(|target| target.process.triggers()).collect());
        for target in self.targets.iter().filter(|target| target.process.config.named.is_some()) {
            answer(format!("{REQUEST_SUBJECT}.{}", target.name()), vec![target.process.triggers()]);
        }
    }
}
