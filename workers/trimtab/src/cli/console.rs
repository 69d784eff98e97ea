//! `console`: the page, as a process of its own.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use trimtab_bus::Role;
use trimtab_events::Scope;

use super::args::{ConsoleArgs, ConsoleCommand};
use super::process::{Process, Source, Told, stop_on_signals};
use super::{Context, Exit, Usage, plan, roles, runtime};
use crate::config::{FullConfig, RunMode};
use trimtab_console::{Grade, Hands, new_token};
use trimtab_runtime::sign::{Signer, Trusted};

/// Where it listens unless told otherwise.
const LISTEN: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 8222);

/// `console`
pub(crate) async fn run(context: &Context, args: ConsoleArgs) -> anyhow::Result<Exit> {
    if let Some(ConsoleCommand::Token { name, role }) = &args.command {
        let (token, line) = new_token(name, Grade::of_name(role).map_err(Usage)?).map_err(Usage)?;
        println!(
            "token, to be given to {name} and kept nowhere else:\n{token}\n\nline for the file named by console.tokens_file:\n{line}"
        );
        return Ok(Exit::Done);
    }
    let mut config = args.config(&context.global)?;
    config.http.listen.get_or_insert(LISTEN);
    if let Some(file) = &args.snapshot {
        super::detect::detect_snapshot(&mut config, file)?;
    }
    serve(context, config, args.scope.scope(), args.snapshot).await
}

/// Serves it until it is told to stop.
pub(crate) async fn serve(
    context: &Context,
    config: FullConfig,
    scope: Scope,
    snapshot: Option<PathBuf>,
) -> anyhow::Result<Exit> {
    let mut process = Process::open(config, runtime::instance()).await?;
    stop_on_signals(&process.stop);
    let config = process.config.clone();
    let alone = !config.has_shared_store();
    let journal = runtime::journal(&config, "console", process.clock.clone())?;
    let (source, hands, live) = match snapshot.as_deref() {
        Some(file) => {
            let (inventory, now_ms) = plan::from_file(&config, file, None)?;
            process.select_cluster(inventory.as_ref(), false).await?;
            let source = Source { planner: Some(process.planner(inventory, false)?), now_ms, every: None };
            (source, Hands::None("this plan is from a snapshot; approve one of the cluster itself".to_owned()), None)
        }
        None => {
            let acts = config.mode == RunMode::Apply && alone;
            // Executors of this process keep their record where those of `run` and `apply` do.
            let record = acts.then(|| runtime::journal(&config, "executor", process.clock.clone())).transpose()?;
            let live = runtime::live(&config, Some(record.clone().unwrap_or_else(|| journal.clone()))).await?;
            process.exclusions.clone_from(&scope.exclude);
            process.select_cluster(live.inventory.as_ref(), alone).await?;
            process.share(&live, "console", acts).await?;
            let hands = match record {
                Some(record) => own_executor(&process, &live, record).await?,
                None => hands(&process, alone)?,
            };
            let planner = process.planner(live.inventory.clone(), alone)?;
            (Source { planner: Some(planner), now_ms: None, every: config.every }, hands, Some(live))
        }
    };
    let console = process.console(source, scope, journal.clone(), hands)?;
    #[cfg(feature = "nats")]
    if let (Some(nats), Some(console)) = (&process.wires.nats, &console) {
        hear(&process, nats, console)?;
    }
    let told = Told { name: "console", queue: Role::Audit, store: true, live: live.as_ref(), follow: None };
    process.tell(context.registry.clone(), told, None, None, console).await?;
    tracing::info!(role = "console", instance = process.instance, "running");
    process.stop.cancelled().await;
    process.finish().await;
    Ok(Exit::Done)
}

/// What carries out approved plans in this process: the same executor as that of `trimtab apply`.
async fn own_executor(
    process: &Process,
    live: &runtime::Live,
    journal: Arc<trimtab_runtime::journal::Journal>,
) -> anyhow::Result<Hands> {
    let config = &process.config;
    let signer = Signer::ephemeral();
    // Takes outcomes from the bus, counts them, and tells owners what is announced.
    process.start_audit(journal.clone(), false, Trusted::new([signer.public_key()])?)?;
    let out = process.out();
    let executor = process.executor(live, journal, Trusted::default(), signer, &out).await?;
    Ok(Hands::Executor { executor, out, at_once: config.limits.acts_at_once })
}

/// What carries out approved plans elsewhere, if anything.
fn hands(process: &Process, alone: bool) -> anyhow::Result<Hands> {
    let config = &process.config;
    if alone {
        let why = "this console only looks. Start it with --apply to approve here; or stop it, since it holds the state folder, and run \
                   `trimtab apply` with the plan's file";
        return Ok(Hands::None(why.to_owned()));
    }
    if config.mode != RunMode::Apply
        || config.keys.seed_file.as_deref().is_none_or(|file: &Path| file.as_os_str().is_empty())
    {
        let why = "this console has no key that executors obey: start it with --apply and --seed-file, or run `trimtab apply` with the \
                   plan's file where the state folder is";
        return Ok(Hands::None(why.to_owned()));
    }
    let signer = Box::new(roles::signer(config, "console")?);
    Ok(Hands::Signed { signer, out: process.out(), instance: process.instance.clone() })
}

/// Shows what executors say over NATS, and believes only what one signed that is trusted.
#[cfg(feature = "nats")]
fn hear(
    process: &Process,
    nats: &Arc<trimtab_bus::JetStream>,
    console: &Arc<trimtab_console::Console>,
) -> anyhow::Result<()> {
    let keys = &process.config.keys.trusted_executors;
    if keys.is_empty() {
        console.is_deaf("no executor is trusted: start it with --trust-executor and the public key of each");
        return Ok(());
    }
    let trusted = Trusted::new(keys.iter().cloned()).map_err(|e| Usage(e.to_string()))?;
    let (stop, heard) = (process.stop.clone(), console.clone().hear(nats.clone(), trusted));
    process.tellers.spawn(async move { stop.run_until_cancelled(heard).await });
    Ok(())
}
