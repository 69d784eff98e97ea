//! `console`: serves the web console, and creates its login tokens.

mod several;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[cfg(feature = "nats")]
use futures::FutureExt;
use trimtab_bus::Role;
use trimtab_console::{Console, Grade, PlanDispatcher, new_token};
use trimtab_events::Scope;
use trimtab_runtime::sign::{Signer, Trusted};

use super::args::{ConsoleArgs, ConsoleCommand};
use super::deployment::{Deployment, ProcessStatus, Started};
use super::process::{PlanSource, Process};
use super::selection::{snapshot_target, targets_in_scope};
use super::signals::unless_stopped;
use super::{Context, Exit, Usage, roles, runtime, snapshot};
use crate::config::{FullConfig, RunMode};

const DEFAULT_ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 8222);

pub(crate) async fn run(context: &Context, args: ConsoleArgs) -> anyhow::Result<Exit> {
    if let Some(ConsoleCommand::Token { name, role }) = &args.command {
        let (token, line) = new_token(name, Grade::of_name(role).map_err(Usage)?).map_err(Usage)?;
        println!(
            "Token for {name} (trimtab does not store it):\n{token}\n\nAdd this line to console.tokens_file:\n{line}"
        );
        return Ok(Exit::Done);
    }
    let (mut configs, scope) = (args.configs(&context.global)?, args.scope.scope());
    configs.iter_mut().for_each(|config| config.http.listen = config.http.listen.or(Some(DEFAULT_ADDRESS)));
    if let Some(file) = &args.snapshot {
        super::detect::detect_snapshot(snapshot_target(&mut configs)?, file)?;
    }
    serve(context, targets_in_scope(configs, &scope)?, scope, args.snapshot).await
}

/// Serves the console until the process is stopped.
pub(crate) async fn serve(
    context: &Context,
    configs: Vec<FullConfig>,
    scope: Scope,
    snapshot: Option<PathBuf>,
) -> anyhow::Result<Exit> {
    if configs.len() > 1 {
        return several::serve(context, configs, scope).await;
    }
    let deployment = Deployment::open(context, configs, runtime::instance_name()).await?;
    let mut process = deployment.targets[0].process.clone();
    let config = process.config.clone();
    let standalone = !config.has_shared_store();
    let journal = runtime::open_audit_log(&config, "console", process.clock.clone())?;
    let (source, hands, live) = match snapshot.as_deref() {
        Some(file) => {
            let (inventory, now_ms) = snapshot::open_snapshot(&config, file, None)?;
            process.select_cluster(inventory.as_ref(), false).await?;
            let source = PlanSource { planner: Some(process.planner(inventory, false)?), now_ms, every: None };
            (
                source,
                PlanDispatcher::None(
                    "a plan from a snapshot cannot be approved; start the console with --from".to_owned(),
                ),
                None,
            )
        }
        None => {
            let executes = config.mode == RunMode::Apply && standalone;
            // The executor in this process writes to the same audit log as that of `run` and `apply`.
            let executor_log =
                executes.then(|| runtime::open_audit_log(&config, "executor", process.clock.clone())).transpose()?;
            process.exclusions.clone_from(&scope.exclude);
            let connecting = process.connect(Some(executor_log.clone().unwrap_or_else(|| journal.clone())), standalone);
            let live = unless_stopped(&context.stop, connecting).await?;
            process.lease_quotas(&live, "console", executes).await?;
            let hands = match executor_log {
                Some(log) => start_local_executor(&process, &live, log).await?,
                None => connect_remote_executors(&process, standalone)?,
            };
            let planner = process.planner(live.inventory.clone(), standalone)?;
            (PlanSource { planner: Some(planner), now_ms: None, every: config.every }, hands, Some(live))
        }
    };
    let console = process.start_console(source, scope, journal.clone(), hands)?;
    console.iter().try_for_each(|console| subscribe_to_outcomes(&process, console))?;
    let status = status(&config, live.is_some());
    let started = Started { process: process.clone(), live, follow: None, executor: None };
    drop(deployment.targets[0].state.send_replace(Ok(Arc::new(started))));
    deployment.start_status_reporting(context.registry.clone(), status, console.map(trimtab_console::routes)).await?;
    tracing::info!(role = "console", instance = process.instance, "running");
    process.stop.cancelled().await;
    deployment.shut_down().await?;
    Ok(Exit::Done)
}

fn status(config: &FullConfig, connects: bool) -> ProcessStatus {
    // A console without a usable key cannot approve plans, and shows that itself.
    let signer = (config.mode == RunMode::Apply).then(|| roles::signer(config, "console").ok()).flatten();
    let signing_keys = signer.iter().map(Signer::public_key).collect();
    ProcessStatus {
        name: "console",
        queue: Role::Audit,
        store: true,
        connects,
        scans: false,
        journal: None,
        signing_keys,
    }
}

/// Executes approved plans in this process, with the same executor as `trimtab apply`.
async fn start_local_executor(
    process: &Process,
    live: &runtime::ConnectedTarget,
    journal: Arc<trimtab_runtime::journal::Journal>,
) -> anyhow::Result<PlanDispatcher> {
    let config = &process.config;
    let signer = Signer::ephemeral();
    // The audit worker consumes and counts the outcomes, and notifies owners of announced actions.
    process.start_audit(journal.clone(), false, Trusted::new([signer.public_key()])?)?;
    let out = process.publisher();
    let executor = process.build_executor(live, journal, Trusted::default(), signer, &out).await?;
    Ok(PlanDispatcher::Executor { executor, out, at_once: config.limits.acts_at_once })
}

/// Sends approved plans to executors over NATS, or returns the reason why plans cannot be approved.
fn connect_remote_executors(process: &Process, standalone: bool) -> anyhow::Result<PlanDispatcher> {
    let config = &process.config;
    if standalone {
        let why = "this console is in dry-run mode; restart it with --apply to approve plans here, or stop it (it \
                   locks the state directory) and run `trimtab apply` with the plan file";
        return Ok(PlanDispatcher::None(why.to_owned()));
    }
    if config.mode != RunMode::Apply
        || config.keys.seed_file.as_deref().is_none_or(|file: &Path| file.as_os_str().is_empty())
    {
        let why = "this console has no signing key that executors trust; start it with --apply and --seed-file, or run \
                   `trimtab apply` with the plan file on the host that has the state directory";
        return Ok(PlanDispatcher::None(why.to_owned()));
    }
    let signer = Box::new(roles::signer(config, "console")?);
    Ok(PlanDispatcher::Signed { signer, out: process.publisher(), instance: process.instance.clone() })
}

/// Feeds the console with the outcomes on NATS that a trusted executor signed.
#[cfg(feature = "nats")]
fn subscribe_to_outcomes(process: &Process, console: &Arc<Console>) -> anyhow::Result<()> {
    let Some(nats) = &process.backends.nats else { return Ok(()) };
    let keys = &process.config.keys.trusted_executors;
    if keys.is_empty() {
        console.set_feed_error("no executor is trusted; start the console with --trust-executor KEY for each executor");
        return Ok(());
    }
    let trusted = Trusted::new(keys.iter().cloned()).map_err(|e| Usage(e.to_string()))?;
    let (stop, feed) = (process.stop.clone(), console.clone().follow_outcomes(nats.clone(), trusted));
    process.status_tasks.spawn(async move { stop.run_until_cancelled(feed).await }.boxed());
    Ok(())
}

#[cfg(not(feature = "nats"))]
fn subscribe_to_outcomes(_: &Process, _: &Arc<Console>) -> anyhow::Result<()> {
    Ok(())
}
