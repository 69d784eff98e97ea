//! `run --apply`: starts all workers, and scans once or on a schedule.

use tracing::warn;
use trimtab_events::Scope;

use super::once::run_once;
use crate::cli::deployment::{ConsoleOptions, Deployment, LocalWorkers, PlanSource, ProcessKind};
use crate::cli::{Context, Exit};
use crate::config::ProcessConfig;
use crate::error::unless_stopped;
use crate::wiring;

/// Runs the workers until they are stopped or, unless `repeats`, for one scan.
pub(super) async fn run_workers(
    context: &Context,
    configs: Vec<ProcessConfig>,
    scope: Scope,
    repeats: bool,
) -> anyhow::Result<Exit> {
    let instance = wiring::instance_name();
    let start = async |deployment: &mut Deployment| start(context, deployment, &scope, repeats).await;
    if repeats {
        let start =
            async |deployment: &mut Deployment| start(deployment).await.map(|_| deployment.start_triggers(&scope));
        return Deployment::serve(context, configs, instance, ProcessKind::Run, start).await;
    }
    let scan = async |deployment: &Deployment, workers| run_once(context, deployment, workers, &scope).await;
    Deployment::run(context, configs, instance, Exit::Partial, start, scan).await
}

async fn start(
    context: &Context,
    deployment: &mut Deployment,
    scope: &Scope,
    repeats: bool,
) -> anyhow::Result<LocalWorkers> {
    deployment.exclude(scope);
    let workers = LocalWorkers::prepare(deployment).await?;
    let mut console = None;
    // A single scan of several targets neither retries one nor waits for it: each connects when it is scanned.
    if repeats || !deployment.has_several() {
        let shared = workers.clone();
        let connect = move |process| shared.clone().connect(process);
        if repeats {
            deployment.start_targets(connect).await?;
        } else {
            unless_stopped(&deployment.root.stop, deployment.targets[0].start(connect)).await?;
        }
        let options = ConsoleOptions {
            scope: scope.clone(),
            journal: workers.journal.clone(),
            source: PlanSource::BesideScanner,
        };
        let routes = deployment.start_console(options);
        console = routes.inspect_err(|e| warn!("the console is disabled: {e}")).ok().flatten();
    }
    deployment.start_status_reporting(context.registry.clone(), workers.status(), console).await?;
    Ok(workers)
}
