//! The workers and the queues of a bus.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use trimtab_bus::Role;

use super::problem::Problem;

/// Each part is `None` without a bus, or if it could not be read.
#[derive(Default, Serialize)]
pub struct Pipeline {
    pub workers: Option<Vec<Worker>>,
    pub queues: Option<Vec<Queue>>,
    /// What could not be read.
    #[serde(skip)]
    pub failures: Vec<Problem>,
}

/// A running process.
#[derive(Serialize)]
pub struct Worker {
    /// A role, `run`, `console` or `recovery`.
    pub role: String,
    pub instance: String,
    pub version: String,
    /// Its targets, each with the hash of its rules if it publishes one.
    pub targets: BTreeMap<String, Option<String>>,
    /// The result of each readiness check: `ok`, or the cause. `None` if the process did not report them.
    pub checks: Option<BTreeMap<String, String>>,
    /// The number that the store has for the cluster behind each connected target.
    pub clusters: BTreeMap<String, usize>,
    /// `None` for release 0.1.0.
    pub keys: Option<Keys>,
}

/// The public keys of a process.
#[derive(Serialize)]
pub struct Keys {
    pub signing: Vec<String>,
    pub trusted_deciders: Vec<String>,
    pub trusted_executors: Vec<String>,
}

/// One consumer.
#[derive(Serialize)]
pub struct Queue {
    pub role: &'static str,
    pub stream: &'static str,
    pub consumer: String,
    /// `None` if the consumer is shared by all targets.
    pub target: Option<String>,
    pub depth: u64,
    pub paused_until: Option<jiff::Timestamp>,
    /// The shared consumer of an unfinished split.
    #[serde(skip)]
    pub retired: bool,
}

impl Worker {
    pub fn name(&self) -> String {
        format!("{} {}", self.role, self.instance)
    }

    pub(super) fn has_role(&self, role: Role) -> bool {
        self.role == role.name() || self.role == "run"
    }

    /// Whether the process works only for its own targets, even on a shared queue.
    pub fn is_bound_to_targets(&self) -> bool {
        self.has_role(Role::Scanner) || self.has_role(Role::Executor)
    }

    /// The hash of the rules that the process applies to `target`. On a shared queue, a decider applies its rules to
    /// every target.
    pub(super) fn policy(&self, target: &str) -> Option<&str> {
        self.targets.get(target).or(self.targets.values().next())?.as_deref()
    }

    /// The failed readiness checks, with their causes.
    pub fn failed_checks(&self) -> impl Iterator<Item = (&String, &String)> {
        self.checks.iter().flatten().filter(|(_, result)| *result != "ok")
    }
}

impl Pipeline {
    pub(super) fn workers(&self) -> impl Iterator<Item = &Worker> {
        self.workers.iter().flatten()
    }

    pub(super) fn queues(&self) -> impl Iterator<Item = &Queue> {
        self.queues.iter().flatten()
    }

    /// The targets that have a scanner, an executor or a queue.
    pub fn targets(&self) -> BTreeSet<String> {
        let bound = self.workers().filter(|worker| worker.is_bound_to_targets());
        let queued = self.queues().filter_map(|queue| queue.target.as_ref());
        bound.flat_map(|worker| worker.targets.keys()).chain(queued).cloned().collect()
    }

    /// Whether the role has a queue for each target.
    pub fn is_split(&self, role: Role) -> bool {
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

    /// Removes the queues and workers that concern none of `targets`, unless that is empty.
    pub fn retain_targets(&mut self, targets: &[String]) {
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
