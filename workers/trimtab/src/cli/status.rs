//! `status`: shows the workers, the queues and the last scans, and names what keeps work from advancing.

mod bus;
#[cfg(feature = "nats")]
mod capacity;
#[cfg(feature = "nats")]
mod discovery;
mod print;

use std::collections::BTreeSet;

use serde::Serialize;
use trimtab_state::internal::status::{Kind, Pipeline, Problem, TargetStatus, diagnose, read_target, stopped_targets};
use trimtab_state::internal::{Blocked, Guard};
use trimtab_state::scans::Scans;

pub(super) use self::bus::{Patience, read_pipeline};
use super::args::{StatusArgs, use_context_as_bus};
use super::{Context, Exit};
use crate::config::ProcessConfig;
use crate::process::{guarded_target, open_guard};
use crate::wiring;

/// The output of `status`. A part that could not be read is `None`, and `problems` has the cause.
#[derive(Serialize)]
struct Report {
    /// Where the state is stored.
    store: String,
    #[serde(flatten)]
    pipeline: Pipeline,
    targets: Vec<TargetStatus>,
    dead_letters: Option<u64>,
    problems: Vec<Problem>,
    /// Findings that need no action.
    notes: Vec<Problem>,
}

pub(crate) async fn status(context: &Context, args: StatusArgs) -> anyhow::Result<Exit> {
    let (mut config, selected) = context.global.bus_config()?;
    use_context_as_bus(&mut config);
    args.bus.apply(&mut config);
    let sections = if config.named.is_some() { context.global.configs_without_access()? } else { vec![config.clone()] };
    let report = read_report(&config, &sections, selected).await?;
    if context.json() {
        println!("{}", serde_json::to_string(&report)?);
    } else {
        print::print_report(&report, config.nats.url.is_some());
    }
    Ok(match report.problems.as_slice() {
        [] => Exit::Done,
        problems if problems.iter().any(|problem| matches!(problem.kind, Kind::ScanStopped | Kind::TargetStopped)) => {
            Exit::Stopped
        }
        _ => Exit::Partial,
    })
}

async fn read_report(
    config: &ProcessConfig,
    sections: &[ProcessConfig],
    selected: &[String],
) -> anyhow::Result<Report> {
    let backends = wiring::open_for_reading(config).await?;
    let scans = Scans::new(backends.store.clone());
    let guard = open_guard(config, backends.store.clone(), wiring::StoreAccess::ReadOnly);
    let (mut pipeline, scanned, stopped, full, mut found) = tokio::join!(
        read_pipeline(&backends, Patience::Thorough),
        scans.scanned_targets(),
        stopped_targets(&scans, selected),
        bus::check_capacity(&backends),
        protection_problems(&guard, sections)
    );
    found.extend(stopped.into_iter().chain(full));
    let mut active: BTreeSet<String> = selected.iter().cloned().collect();
    let mut shown = active.clone();
    if selected.is_empty() {
        active.extend(pipeline.targets());
        active.extend(config.section_name().map(str::to_owned));
        active.extend(config.other_targets().iter().map(|other| other.name.clone()));
        shown.clone_from(&active);
        match scanned {
            Ok(scanned) => shown.extend(scanned),
            Err(error) => found.push(Problem::unknown("the list of scanned targets", error)),
        }
    }
    found.extend(diagnose(&pipeline, &active));
    let mut targets = Vec::new();
    for name in shown {
        let (is_former, mut own) = (!active.is_empty() && !active.contains(&name), Vec::new());
        targets.push(read_target(&scans, name, config.nats.url.is_some(), &mut own).await);
        // No worker will do the work of a former target.
        own.retain(|one| !is_former || matches!(one.kind, Kind::ScanStopped | Kind::ScanStalled | Kind::Unknown));
        found.extend(own);
    }
    for target in targets.iter_mut().filter(|target| target.state == "running" && wiring::is_local_store_idle(config)) {
        let message =
            format!("the process that scanned target {} has exited; start `trimtab run --apply`", target.name);
        found.push(Problem::new(Kind::ScanStalled, Some(&target.name), &message));
        target.state = "stalled";
    }
    let dead_letters = bus::count_dead_letters(&backends, &mut found).await;
    pipeline.retain_targets(selected);
    let (notes, problems) = found.into_iter().partition(|problem| problem.kind.is_note());
    Ok(Report { store: wiring::describe_store(config)?, pipeline, targets, dead_letters, problems, notes })
}

/// What would block an action of this state directory. Running workers report their own through their checks.
async fn protection_problems(root: &Guard, targets: &[ProcessConfig]) -> Vec<Problem> {
    let guards: Vec<_> = targets.iter().map(|config| root.for_target(guarded_target(config))).collect();
    let checks = futures::future::join_all(guards.iter().map(|guard| guard.check())).await;
    let problems = checks.into_iter().filter_map(Result::err).map(|blocked| match blocked {
        Blocked::Unreadable(cause) => Problem::unknown("the state of the protections", cause),
        _ => Problem::new(Kind::Protections, None, &format!("no action runs: {blocked}")),
    });
    problems.collect::<BTreeSet<_>>().into_iter().collect()
}
