//! Finds what keeps events from passing through the pipeline.

use std::collections::BTreeSet;

use trimtab_bus::Role;
use trimtab_events::internal::count;

use super::pipeline::{Keys, Pipeline, Worker};
use super::problem::{Kind, Problem};

/// The problems that affect `targets`, in the order of [`Kind`].
pub fn diagnose(pipeline: &Pipeline, targets: &BTreeSet<String>) -> Vec<Problem> {
    // A set, because a shared queue or worker has the same problem for every target.
    let mut found: BTreeSet<Problem> = pipeline.failures.iter().cloned().collect();
    if pipeline.queues().any(|queue| queue.retired) {
        let message = "the split of the bus into a queue for each target is unfinished; run `trimtab nats setup`";
        found.insert(Problem::new(Kind::MissingQueue, None, message));
    }
    let named = targets.iter().map(|target| Some(target.as_str()));
    for target in named.chain(targets.is_empty().then_some(None)) {
        for role in Role::ALL {
            let target = target.filter(|_| role != Role::Audit);
            let problems = [queue_problem(pipeline, role, target), missing_role(pipeline, role, target)];
            found.extend(problems.into_iter().flatten().map(|problem| problem.of_role(role)));
            for worker in pipeline.serving(role, target) {
                // `run` has the checks of a scanner, and is reported once.
                if worker.role != "run" || role == Role::Scanner {
                    found.extend(readiness(worker, target).into_iter().map(|problem| problem.of_role(role)));
                }
            }
        }
        if let Some(target) = target {
            found.extend(different_clusters(pipeline, target));
            found.extend(different_rules(pipeline, target));
            found.extend(untrusted_keys(pipeline, target));
        }
    }
    for worker in pipeline.workers().filter(|worker| worker.keys.is_none()) {
        if Role::ALL.into_iter().any(|role| worker.has_role(role) && pipeline.is_split(role)) {
            let message = format!(
                "{} receives no events, because release 0.1.0 cannot use a bus with several targets; upgrade it",
                worker.name()
            );
            found.insert(Problem::new(Kind::OldWorker, None, &message));
        }
    }
    found.into_iter().collect()
}

fn for_target(target: Option<&str>) -> String {
    target.map(|name| format!(" for target {name}")).unwrap_or_default()
}

fn queue_problem(pipeline: &Pipeline, role: Role, target: Option<&str>) -> Option<Problem> {
    pipeline.queues.as_ref()?;
    let Some(queue) = pipeline.queue(role, target) else {
        let message = format!("the bus has no {} queue{}; run `trimtab nats setup`", role.name(), for_target(target));
        return Some(Problem::new(Kind::MissingQueue, target, &message));
    };
    let (until, stream, consumer) = (queue.paused_until?, queue.stream, &queue.consumer);
    let message = format!(
        "consumer {consumer} is paused until {until:.0}; as the NATS admin user, run \
         `nats consumer resume {stream} {consumer} --force`"
    );
    Some(Problem::new(Kind::Paused, queue.target.as_deref(), &message))
}

fn missing_role(pipeline: &Pipeline, role: Role, target: Option<&str>) -> Option<Problem> {
    pipeline.workers.as_ref()?;
    if !pipeline.serving(role, target).is_empty() {
        return None;
    }
    let (noun, command) = if role == Role::Audit { ("audit worker", "audit run") } else { (role.name(), role.name()) };
    let missing = format!("no {noun} is running{}", for_target(target));
    // Another decider may lack only the name of the target.
    let start = format!(
        "start `trimtab {command}`{}",
        if target.is_some() {
            " with the target's --config, or see docs/operations.md to remove a former target"
        } else {
            ""
        }
    );
    let (kind, message) = match pipeline.queue(role, target).map(|queue| queue.depth) {
        // Scanners run the timer, so nothing would scale them up again.
        Some(0) if role != Role::Scanner => {
            (Kind::IdleRole, format!("{missing}, and its queue is empty; unless it is started on demand, {start}"))
        }
        Some(depth @ 1..) if role != Role::Scanner => {
            let waiting = count(depth, "event");
            (Kind::MissingRole, format!("{missing}, with {waiting} queued; unless it is started on demand, {start}"))
        }
        _ => (Kind::MissingRole, format!("{missing}; {start}")),
    };
    Some(Problem::new(kind, target, &message))
}

fn readiness(worker: &Worker, target: Option<&str>) -> Vec<Problem> {
    if worker.checks.is_none() {
        return vec![Problem::unknown(&format!("the readiness of {}", worker.name()), "it did not reply")];
    }
    let problem = |(name, cause): (&String, &String)| {
        let (check, of) = match name.split_once(':') {
            Some((check, of)) => (check, Some(of)),
            None => (name.as_str(), target.filter(|_| ["target", "follow", "protections"].contains(&name.as_str()))),
        };
        let message = format!("{} is not ready{}: check {check} failed: {cause}", worker.name(), for_target(of));
        (of.is_none() || of == target).then(|| Problem::new(Kind::NotReady, of, &message))
    };
    worker.failed_checks().filter_map(problem).collect()
}

fn different_clusters(pipeline: &Pipeline, target: &str) -> Vec<Problem> {
    let connected = || pipeline.workers().filter_map(|worker| Some((worker, worker.clusters.get(target)?)));
    let Some((first, wanted)) = connected().min_by_key(|(worker, _)| !worker.has_role(Role::Scanner)) else {
        return Vec::new();
    };
    let problem = |(worker, _): (&Worker, _)| {
        let message = format!(
            "{} and {} see different clusters behind target {target}, so proposed actions may not run; compare their \
             addresses with `trimtab config check`, and restart both with the same --config",
            worker.name(),
            first.name()
        );
        Problem::new(Kind::DifferentClusters, Some(target), &message)
    };
    connected().filter(|(_, number)| *number != wanted).map(problem).collect()
}

fn different_rules(pipeline: &Pipeline, target: &str) -> Vec<Problem> {
    let policies = |role| {
        let workers = pipeline.serving(role, Some(target)).into_iter();
        workers.filter_map(move |worker| Some((worker, worker.policy(target)?)))
    };
    let compare = |(worker, policy): (&Worker, &str)| {
        let (scanner, wanted) = policies(Role::Scanner).find(|(_, wanted)| *wanted != policy)?;
        let message = format!(
            "{} has other rules than {} for target {target} (policy {policy} instead of {wanted}), so proposed actions \
             may not run; start both with the same --config",
            worker.name(),
            scanner.name()
        );
        Some(Problem::new(Kind::DifferentRules, Some(target), &message))
    };
    policies(Role::Decider).chain(policies(Role::Executor)).filter_map(compare).collect()
}

fn untrusted_keys(pipeline: &Pipeline, target: &str) -> Vec<Problem> {
    let serving = |role| pipeline.serving(role, Some(target));
    let consoles = pipeline.workers().filter(|worker| worker.role == "console" && worker.targets.contains_key(target));
    let mut found = Vec::new();
    for signer in serving(Role::Decider).into_iter().chain(consoles) {
        let executors = serving(Role::Executor).into_iter();
        found.extend(executors.filter_map(|executor| untrusted_key(signer, executor, Role::Decider)));
    }
    for signer in serving(Role::Executor) {
        found.extend(serving(Role::Audit).into_iter().filter_map(|audit| untrusted_key(signer, audit, Role::Executor)));
    }
    found
}

/// Checks that `receiver` trusts what `signer` signs in `role`.
fn untrusted_key(signer: &Worker, receiver: &Worker, role: Role) -> Option<Problem> {
    let (Keys { signing, .. }, keys) = (signer.keys.as_ref()?, receiver.keys.as_ref()?);
    let (trusted, events) = match role {
        Role::Decider => (&keys.trusted_deciders, "decisions"),
        _ => (&keys.trusted_executors, "outcomes"),
    };
    if std::ptr::eq(signer, receiver) || signing.iter().any(|key| trusted.contains(key)) {
        return None;
    }
    let remedy = match signing.as_slice() {
        [] => return None,
        [key] if receiver.role != "run" => format!("if the key is yours, add --trust-{} {key}", role.name()),
        _ => "`run` signs with temporary keys and should not share a bus with other workers".to_owned(),
    };
    let (signer, receiver) = (signer.name(), receiver.name());
    let message = format!("{receiver} does not trust the key of {signer}, and dead-letters its {events}; {remedy}");
    Some(Problem::new(Kind::UntrustedKey, None, &message))
}
