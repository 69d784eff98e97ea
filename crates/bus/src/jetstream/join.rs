//! Prepares the bus for a worker that starts.

use std::collections::BTreeSet;

use super::bus::JetStream;
use super::differences::compare_consumer;
use super::queues;
use super::streams::{self, WORK_ROLES, lane_consumer};
use super::{registry, split};
use crate::{BusError, Result, Role, validate};

impl JetStream {
    /// Checks that the workers of `role` can receive the events of `targets`. Needs only the permissions of that role.
    ///
    /// With `register`, the targets are recorded on the bus, which needs the store. If the bus then has several targets
    /// and `create` is set, each gets its own queues. A decider may name targets that have no queue, unless they are
    /// in [`super::NatsSettings::targets`].
    ///
    /// # Errors
    /// [`BusError::Refused`] if a consumer is missing or differs, or if the queues must be split and `create` is not
    /// set.
    pub async fn join(&self, role: Role, targets: &[String], register: bool) -> Result<()> {
        let (link, settings) = (&self.link, &self.settings);
        if !WORK_ROLES.contains(&role) {
            return self.verify_role(role).await;
        }
        streams::check(&settings.options)?;
        targets.iter().try_for_each(|target| validate::target(target))?;
        let registered = if register { registry::register(&self.store(), targets).await? } else { Vec::new() };
        let known: BTreeSet<String> = settings.targets.iter().chain(&registered).cloned().collect();
        if !settings.options.create {
            // The first target keeps the shared consumer, so that a worker that was refused cannot stop it restarting.
            let is_first = settings.targets.len() <= 1 && targets.iter().all(|one| Some(one) == registered.first());
            if known.len() > 1 && !is_first && queues::shared(link, role).await?.is_some() {
                return Err(split::not_split(&known));
            }
            return self.verify_queues(role, targets).await;
        }
        if known.len() > 1 {
            split::split(link, settings, false).await?;
        }
        match self.verify_queues(role, targets).await {
            // Another process is splitting the bus, or this is the only registered target of a split bus.
            Err(BusError::Refused { .. }) if split::has_begun(link).await? => {
                split::split(link, settings, false).await?;
                self.verify_queues(role, targets).await
            }
            verified => verified,
        }
    }

    /// Whether a worker can run without a queue for `target`. A decider that has no list of targets tries the names of
    /// all systems.
    pub(super) fn is_optional(&self, role: Role, target: &str) -> bool {
        role == Role::Decider && !self.settings.targets.iter().any(|name| name == target)
    }

    async fn verify_queues(&self, role: Role, targets: &[String]) -> Result<()> {
        let (link, settings) = (&self.link, &self.settings);
        if let Some(shared) = queues::shared(link, role).await? {
            let wanted = streams::consumer_of(settings, role, None);
            return compare_consumer(streams::stream_of(role), &shared.parsed_config()?, &wanted, false);
        }
        let mut has_queue = false;
        for target in targets {
            match queues::find(link, role, &lane_consumer(role, target)).await? {
                Some(consumer) => {
                    split::verify_consumer(settings, role, &consumer)?;
                    has_queue = true;
                }
                None if self.is_optional(role, target) => {}
                None => return Err(queues::missing(role, target)),
            }
        }
        if !has_queue {
            // Fails if the bus is not set up at all.
            self.verify_role(role).await?;
            let (role, targets) = (role.name(), targets.join(", "));
            tracing::warn!(role, targets, "the bus has no queue for these targets yet; check this worker's --config");
        }
        Ok(())
    }
}
