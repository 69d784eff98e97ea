//! The workers and the queues of a bus.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use trimtab_bus::Role;

use super::problems::Problem;
use crate::wiring::Backends;

/// Each part is `None` without a bus, or if it could not be read.
#[derive(Default, Serialize)]
pub(crate) struct Pipeline {
    pub(super) workers: Option<Vec<Worker>>,
    pub(super) queues: Option<Vec<Queue>>,
    /// What could not be read.
    #[serde(skip)]
    pub(super) failures: Vec<Problem>,
}

/// How long to wait for further processes of a role after one has replied.
#[derive(Clone, Copy)]
pub(crate) enum Patience {
    /// For a list of the processes.
    Thorough,
    /// For warnings beside another result, which should not wait for them.
    Brief,
}

/// A running process.
#[derive(Serialize)]
pub(super) struct Worker {
    /// A role, `run`, `console` or `recovery`.
    pub(super) role: String,
    pub(super) instance: String,
    pub(super) version: String,
    /// Its targets, each with the hash of its rules if it publishes one.
    pub(super) targets: BTreeMap<String, Option<String>>,
    /// The result of each readiness check: `ok`, or the cause. `None` if the process did not report them.
    pub(super) checks: Option<BTreeMap<String, String>>,
    /// `None` for release 0.1.0.
    pub(super) keys: Option<Keys>,
}

/// The public keys of a process.
#[derive(Serialize)]
pub(super) struct Keys {
    pub(super) signing: Vec<String>,
    pub(super) trusted_deciders: Vec<String>,
    pub(super) trusted_executors: Vec<String>,
}

/// One consumer.
#[derive(Serialize)]
pub(super) struct Queue {
    pub(super) role: &'static str,
    pub(super) stream: &'static str,
    pub(super) consumer: String,
    /// `None` if the consumer is shared by all targets.
    pub(super) target: Option<String>,
    pub(super) depth: u64,
    pub(super) paused_until: Option<jiff::Timestamp>,
    /// The shared consumer of an unfinished split.
    #[serde(skip)]
    pub(super) retired: bool,
}

impl Worker {
    pub(super) fn name(&self) -> String {
        format!("{} {}", self.role, self.instance)
    }

    pub(super) fn has_role(&self, role: Role) -> bool {
        self.role == role.name() || self.role == "run"
    }

    /// Whether the process works only for its own targets, even on a shared queue.
    pub(super) fn is_bound_to_targets(&self) -> bool {
        self.has_role(Role::Scanner) || self.has_role(Role::Executor)
    }

    /// The hash of the rules that the process applies to `target`. On a shared queue, a decider applies its rules to
    /// every target.
    pub(super) fn policy(&self, target: &str) -> Option<&str> {
        self.targets.get(target).or(self.targets.values().next())?.as_deref()
    }

    /// The failed readiness checks, with their causes.
    pub(super) fn failed_checks(&self) -> impl Iterator<Item = (&String, &String)> {
        self.checks.iter().flatten().filter(|(_, result)| *result != "ok")
    }
}

impl Pipeline {
    pub(crate) async fn read(backends: &Backends, patience: Patience) -> Pipeline {
        #[cfg(feature = "nats")]
        if let Some(nats) = &backends.nats {
            let client = nats.client();
            let (workers, queues) = tokio::join!(super::discovery::find_workers(&client, patience), read_queues(nats));
            let mut failures = Vec::new();
            let workers = workers.map_err(|why| failures.push(Problem::unknown("the list of workers", why))).ok();
            let queues = queues.map_err(|why| failures.push(Problem::unknown("the state of the queues", why))).ok();
            return Pipeline { workers, queues, failures };
        }
        let _ = (backends, patience);
        Pipeline::default()
    }

    pub(super) fn workers(&self) -> impl Iterator<Item = &Worker> {
        self.workers.iter().flatten()
    }

    pub(super) fn queues(&self) -> impl Iterator<Item = &Queue> {
        self.queues.iter().flatten()
    }

    /// The targets that have a scanner, an executor or a queue.
    pub(super) fn targets(&self) -> BTreeSet<String> {
        let bound = self.workers().filter(|worker| worker.is_bound_to_targets());
        let queued = self.queues().filter_map(|queue| queue.target.as_ref());
        bound.flat_map(|worker| worker.targets.keys()).chain(queued).cloned().collect()
    }

    /// Whether the role has a queue for each target.
    pub(super) fn is_split(&self, role: Role) -> bool {
        self.queues().any(|queue| queue.role == role.name() && queue.target.is_some())
    }

    /// The queue in which `role` receives the events of `target`.
    pub(super) fn queue(&self, role: Role, target: Option<&str>) -> Option<&Queue> {
        let mut queues = self.queues().filter(|queue| queue.role == role.name() && !queue.retired);
        queues.find(|queue| queue.target.is_none() || queue.target.as_deref() == target)
    }

    /// The processes that handle the events of `target` in `role`.
    pub(super) fn serving(&self, role: Role, target: Option<&str>) -> Vec<&Worker> {
        let is_split = self.is_split(role);
        let serves = |worker: &&Worker| {
            let is_named = target.is_none_or(|target| worker.targets.contains_key(target));
            match role {
                Role::Audit => true,
                Role::Decider if !is_split => true,
                // Release 0.1.0 knows only the shared consumers.
                _ => is_named && (!is_split || worker.keys.is_some()),
            }
        };
        self.workers().filter(|worker| worker.has_role(role)).filter(serves).collect()
    }

    /// Whether a scanner of `target` follows changes.
    pub(super) fn follows(&self, target: &str) -> bool {
        let mut checks =
            self.serving(Role::Scanner, Some(target)).into_iter().flat_map(|one| one.checks.iter().flatten());
        checks.any(|(name, _)| name == "follow" || name.strip_prefix("follow:") == Some(target))
    }

    /// Removes the queues and workers that concern none of `targets`, unless that is empty.
    pub(super) fn retain_targets(&mut self, targets: &[String]) {
        if targets.is_empty() {
            return;
        }
        let deciders_are_shared = !self.is_split(Role::Decider);
        if let Some(workers) = &mut self.workers {
            workers.retain(|worker| {
                let is_shared = worker.role == "audit" || (worker.role == "decider" && deciders_are_shared);
                is_shared || targets.iter().any(|target| worker.targets.contains_key(target))
            });
        }
        if let Some(queues) = &mut self.queues {
            queues.retain(|queue| queue.target.as_ref().is_none_or(|target| targets.contains(target)));
        }
    }
}

#[cfg(feature = "nats")]
async fn read_queues(nats: &trimtab_bus::JetStream) -> trimtab_bus::Result<Vec<Queue>> {
    let mut queues = Vec::new();
    for role in Role::ALL {
        queues.extend(nats.queues(role).await?.into_iter().map(|queue| Queue {
            role: role.name(),
            stream: queue.stream,
            consumer: queue.consumer,
            target: queue.target,
            depth: queue.depth,
            paused_until: queue.paused_until,
            retired: queue.retired,
        }));
    }
    Ok(queues)
}

/// The number of dead letters of all targets. Adds a problem if there are any, or if they cannot be counted.
pub(super) async fn count_dead_letters(backends: &Backends, problems: &mut Vec<Problem>) -> Option<u64> {
    #[cfg(feature = "nats")]
    if let Some(nats) = &backends.nats {
        let stats = nats.dead_letter_stats().await;
        let dead = stats.map_err(|why| problems.push(Problem::unknown("the number of dead letters", why))).ok()?.dead;
        if dead > 0 {
            let letters = trimtab_events::internal::count(dead, "dead letter");
            let message = format!("the bus has {letters}; see the causes with `trimtab dead list`");
            problems.push(Problem::new(super::Kind::DeadLetters, None, &message));
        }
        return Some(dead);
    }
    let _ = (backends, problems);
    None
}
