//! `console`: serves the web console, and creates its login tokens.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use trimtab_console::{Grade, new_token};
use trimtab_events::Scope;
use trimtab_runtime::journal::Journal;
use trimtab_runtime::sign::{Signer, Trusted};

use super::args::{ConsoleArgs, ConsoleCommand};
use super::deployment::{ConsoleOptions, Deployment, PlanSource, ProcessKind, ProcessStatus, Started, watch_start_up};
use super::selection::{Purpose, select_scope, snapshot_target};
use super::{Context, Exit, roles};
use crate::config::{ProcessConfig, RunMode};
use crate::error::Usage;
use crate::process::Process;
use crate::wiring;
use crate::wiring::systems::target_for;

const DEFAULT_ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 8222);

pub(crate) async fn run(context: &Context, args: ConsoleArgs) -> anyhow::Result<Exit> {
    if let Some(ConsoleCommand::Token { name, role }) = &args.command {
        let (token, line) = new_token(name, Grade::of_name(role).map_err(Usage)?).map_err(Usage)?;
        println!(
            "Token for {name} (trimtab does not store it):\n{token}\n\nAdd this line to console.tokens_file:\n{line}"
        );
        return Ok(Exit::Done);
    }
    let watchdog = watch_start_up(&context.stop, Exit::Done, None);
    let (mut configs, scope) = (args.configs(&context.global)?, args.scope.scope());
    configs.iter_mut().for_each(|config| config.http.listen = config.http.listen.or(Some(DEFAULT_ADDRESS)));
    if let Some(file) = &args.snapshot {
        super::detect::detect_snapshot(snapshot_target(&mut configs)?, file)?;
    }
    drop(watchdog);
    let (configs, scope) = select_scope(configs, scope, None, Purpose::Act)?;
    serve(context, configs, scope, args.snapshot).await
}

/// Serves the console until the process is stopped.
pub(crate) async fn serve(
    context: &Context,
    configs: Vec<ProcessConfig>,
    scope: Scope,
    snapshot: Option<PathBuf>,
) -> anyhow::Result<Exit> {
    let start = async |deployment: &mut Deployment| start(context, deployment, scope, snapshot.as_deref()).await;
    Deployment::serve(context, configs, wiring::instance_name(), ProcessKind::Console, start).await
}

async fn start(
    context: &Context,
    deployment: &mut Deployment,
    scope: Scope,
    snapshot: Option<&Path>,
) -> anyhow::Result<()> {
    deployment.exclude(&scope);
    let config = &deployment.root.config;
    let journal = deployment.root.open_forwarded_log("console")?;
    let source = match snapshot {
        Some(file) => open_snapshot(deployment, file).await?,
        None => connect_targets(deployment, journal.clone()).await?,
    };
    let routes = deployment.start_console(ConsoleOptions { scope, journal, source })?;
    // A console without a usable key cannot approve plans, and shows that itself.
    let signer = (config.mode == RunMode::Apply).then(|| roles::signer(config, "console").ok()).flatten();
    let signing_keys = signer.iter().map(Signer::public_key).collect();
    let status = ProcessStatus { connects: snapshot.is_none(), signing_keys, ..ProcessKind::Console.status() };
    deployment.start_status_reporting(context.registry.clone(), status, routes).await
}

async fn open_snapshot(deployment: &Deployment, file: &Path) -> anyhow::Result<PlanSource> {
    let config = &deployment.root.config;
    let (inventory, taken_ms) = target_for(config).open_snapshot(config, file, None)?;
    let source = PlanSource::Snapshot { inventory: inventory.clone(), taken_ms };
    let select = move |mut process: Process| {
        let inventory = inventory.clone();
        async move {
            process.select_cluster(inventory.as_ref(), false).await?;
            Ok(Started { process, live: None, follow: None, executor: None })
        }
    };
    deployment.start_targets(select).await.map(|()| source)
}

/// With `--apply` and no shared bus, each target also gets the same executor as in `trimtab apply`.
async fn connect_targets(deployment: &Deployment, journal: Arc<Journal>) -> anyhow::Result<PlanSource> {
    let root = &deployment.root;
    let standalone = !root.config.has_shared_store();
    let executes = root.config.mode == RunMode::Apply && standalone;
    let signer = Signer::ephemeral();
    let journal = if executes {
        // The executors in this process write to the same audit log as those of `run` and `apply`.
        let log = wiring::open_audit_log(&root.config, "executor", root.clock.clone())?;
        deployment.start_audit_workers(&log, &Trusted::new([signer.public_key()])?)?;
        log
    } else {
        // Reports an unusable signing key now, and not once a target connects.
        root.remote_dispatcher()?;
        journal
    };
    let connect = move |mut process: Process| {
        let (journal, signer) = (journal.clone(), signer.clone());
        async move {
            let live = process.connect(Some(journal.clone()), standalone).await?;
            process.lease_quotas(&live, ProcessKind::Console.name(), executes).await?;
            let executor = match executes {
                true => Some(
                    process.build_executor(&live, journal, Trusted::default(), signer, &process.publisher()).await?,
                ),
                false => None,
            };
            Ok(Started { process, live: Some(live), follow: None, executor })
        }
    };
    deployment.start_targets(connect).await.map(|()| PlanSource::Live)
}
