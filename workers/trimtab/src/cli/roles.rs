//! Runs one worker role as a separate process on the NATS bus.

use std::sync::Arc;

use trimtab_bus::Role;
use trimtab_events::Scope;
use trimtab_runtime::journal::Journal;
use trimtab_runtime::sign::{Signer, Trusted};

use super::args::RoleArgs;
use super::deployment::{Deployment, ProcessKind, Started, watch_start_up};
use super::{Context, Exit};
use crate::config::{ProcessConfig, RunMode};
use crate::error::Usage;
use crate::process::Process;
use crate::wiring;

/// Loads the signing key of a process whose events are verified by other processes.
pub(super) fn signer(config: &ProcessConfig, role: &str) -> anyhow::Result<Signer> {
    let file = config.keys.seed_file.as_deref().ok_or_else(|| {
        Usage(format!(
            "the {role} needs a signing key; create one with `trimtab keys new FILE`, give --seed-file FILE, \
             and give its public key to the other workers"
        ))
    })?;
    Ok(Signer::from_file(file).map_err(|e| Usage(e.to_string()))?)
}

/// Parses the public keys of the `signers` (a plural role name) whose events `role` accepts.
fn trusted_keys(keys: &[String], role: &str, signers: &str) -> anyhow::Result<Trusted> {
    if keys.is_empty() {
        let flag = signers.trim_end_matches('s');
        anyhow::bail!(Usage(format!("the {role} role has no trusted {signers}; give --trust-{flag} PUBLIC_KEY")));
    }
    Ok(Trusted::new(keys.iter().cloned()).map_err(|e| Usage(e.to_string()))?)
}

/// Runs a role until it receives a stop signal.
pub(crate) async fn run(context: &Context, args: RoleArgs, role: Role) -> anyhow::Result<Exit> {
    let watchdog = watch_start_up(&context.stop, Exit::Done, None);
    let configs = args.configs(&context.global, role)?;
    drop(watchdog);
    check_arguments(&configs, &args, role)?;
    let instance = args.name.clone().unwrap_or_else(wiring::instance_name);
    let start = async |deployment: &mut Deployment| {
        deployment.targets.iter_mut().for_each(|target| target.process.exit_when_idle = args.exit_when_idle);
        deployment.root.exit_when_idle = args.exit_when_idle;
        if role == Role::Decider {
            deployment.serve_any_target();
        }
        start_role(context, deployment, &args, role).await
    };
    Deployment::serve(context, configs, instance, ProcessKind::Worker(role), start).await
}

async fn start_role(context: &Context, deployment: &Deployment, args: &RoleArgs, role: Role) -> anyhow::Result<()> {
    let file = format!("{}-{}", role.name(), args.name.as_deref().unwrap_or("main"));
    let mut status = ProcessKind::Worker(role).status();
    let root = &deployment.root;
    let open_audit_log = || wiring::open_audit_log(&root.config, &file, root.clock.clone());
    match role {
        Role::Scanner => {
            deployment.join_bus(role).await?;
            let asks_brokers = deployment.targets.iter().any(|target| target.process.config.pulsar.ask_brokers);
            let journal = asks_brokers.then(open_audit_log).transpose()?;
            deployment.start_targets(move |process| start_scanner(process, journal.clone())).await?;
            deployment.start_triggers(&Scope::default());
        }
        Role::Decider => {
            deployment.join_bus(role).await?;
            let signer = signer(&root.config, "decider")?;
            status.signing_keys.push(signer.public_key());
            for target in &deployment.targets {
                target.process.start_decider(signer.clone())?;
            }
        }
        Role::Executor => {
            let signer = signer(&root.config, "executor")?;
            let trusted = trusted_keys(&root.config.keys.trusted_deciders, "executor", "deciders")?;
            // Joining can change the bus, so an executor without its keys must fail first.
            deployment.join_bus(role).await?;
            let journal = root.open_forwarded_log(&file)?;
            status.signing_keys.push(signer.public_key());
            status.journal = Some(journal.clone());
            let start = move |process| start_executor(process, journal.clone(), trusted.clone(), signer.clone());
            deployment.start_targets(start).await?;
        }
        Role::Recovery | Role::Finisher => {
            anyhow::bail!(Usage(
                "recovery roles cannot be started here; use `trimtab recovery` or `trimtab recover`".to_owned()
            ));
        }
        Role::Audit => {
            deployment.join_bus(role).await?;
            let trusted = trusted_keys(&root.config.keys.trusted_executors, "audit", "executors")?;
            let journal = open_audit_log()?;
            status.journal = Some(journal.clone());
            root.start_audit(journal, true, trusted)?;
        }
    }
    deployment.start_status_reporting(context.registry.clone(), status, None).await
}

fn check_arguments(configs: &[ProcessConfig], args: &RoleArgs, role: Role) -> Result<(), Usage> {
    let why = if !configs.iter().all(|config| config.has_shared_store()) {
        &format!(
            "`{}` needs a NATS bus to reach the other workers; give --nats URL, or use `run` for a single process",
            role.name()
        )
    } else if role == Role::Executor && configs.iter().any(|config| config.mode != RunMode::Apply) {
        "an executor requires --apply, because in a dry run it would consume the decisions of other executors; use \
         `plan` for a dry run"
    } else if args.exit_when_idle.is_none() {
        return Ok(());
    } else if role == Role::Scanner && configs.iter().any(|config| config.follow.enabled) {
        "--exit-when-idle cannot be combined with --follow, because a scanner that follows changes is never idle"
    } else if role != Role::Audit && configs.len() > 1 {
        "--exit-when-idle watches one queue, and each target has its own; add --target NAME"
    } else {
        return Ok(());
    };
    Err(Usage(why.to_owned()))
}

async fn start_scanner(mut process: Process, journal: Option<Arc<Journal>>) -> anyhow::Result<Started> {
    let asks_brokers = process.config.pulsar.ask_brokers;
    let live = process.connect(journal.filter(|_| asks_brokers), true).await?;
    let calls_brokers = process.config.pulsar.scan_calls_brokers();
    process.lease_quotas(&live, Role::Scanner.name(), calls_brokers).await?;
    process.start_scanner(&live)?;
    let follow = process.start_follower(&live);
    Ok(Started { process, live: Some(live), follow, executor: None })
}

async fn start_executor(
    mut process: Process,
    journal: Arc<Journal>,
    trusted: Trusted,
    signer: Signer,
) -> anyhow::Result<Started> {
    let live = process.connect(Some(journal.clone()), true).await?;
    process.lease_quotas(&live, Role::Executor.name(), true).await?;
    let executor = Some(process.start_executor(&live, journal, trusted, signer).await?);
    Ok(Started { process, live: Some(live), follow: None, executor })
}
