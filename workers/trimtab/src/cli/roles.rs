//! Runs one worker role as a separate process on the NATS bus.

use trimtab_bus::Role;

use super::args::RoleArgs;
use super::process::{Process, ProcessStatus, stop_on_signals};
use super::{Context, Exit, Usage, runtime};
use crate::config::{FullConfig, RunMode};
use trimtab_runtime::sign::{Signer, Trusted};

/// Loads the signing key of a process whose events are verified by other processes.
pub(super) fn signer(config: &FullConfig, role: &str) -> anyhow::Result<Signer> {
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
    let config = args.config(&context.global)?;
    if !config.has_shared_store() {
        let why = format!(
            "`{}` needs a NATS bus to reach the other workers; give --nats URL, or use `run` for a single process",
            role.name()
        );
        anyhow::bail!(Usage(why));
    }
    if role == Role::Executor && config.mode != RunMode::Apply {
        let why = "an executor requires --apply, because in a dry run it would consume the decisions of other \
                   executors; use `plan` for a dry run";
        anyhow::bail!(Usage(why.to_owned()));
    }
    if role == Role::Scanner && config.follow.enabled && args.exit_when_idle.is_some() {
        let why = "--exit-when-idle cannot be combined with --follow, because a scanner that follows changes is never \
             idle";
        anyhow::bail!(Usage(why.to_owned()));
    }
    let instance = args.name.clone().unwrap_or_else(runtime::instance_name);
    let mut process = Process::open(config, instance).await?;
    process.exit_when_idle = args.exit_when_idle;
    stop_on_signals(&process.stop);
    let config = &process.config.clone();
    // With `nats.create`, connecting has already verified the streams.
    #[cfg(feature = "nats")]
    if let Some(nats) = process.backends.nats.as_ref().filter(|_| !config.nats.create) {
        nats.verify_role(role).await?;
    }
    let clock = process.clock.clone();
    let file = format!("{}-{}", role.name(), args.name.as_deref().unwrap_or("main"));
    let (mut triggers, mut audit_log, mut target, mut follow) = (None, None, None, None);
    match role {
        Role::Scanner => {
            let journal =
                config.pulsar.ask_brokers.then(|| runtime::open_audit_log(config, &file, clock)).transpose()?;
            let live = runtime::connect_target(config, journal).await?;
            process.select_cluster(live.inventory.as_ref(), true).await?;
            // With `ask_brokers`, the scanner also needs a quota for broker calls.
            process.lease_quotas(&live, role.name(), config.pulsar.ask_brokers).await?;
            process.start_scanner(&live)?;
            follow = process.start_follower(&live);
            target = Some(live);
            triggers = Some(process.triggers());
            let timer = process.triggers();
            let (every, scans, stop) = (process.timer_every(), process.scans.clone(), process.stop.clone());
            process.tasks.spawn(async move { timer.timer(every, Default::default(), scans, stop).await });
            #[cfg(feature = "nats")]
            if let Some(nats) = &process.backends.nats {
                process.tasks.spawn(crate::scan_requests::answer_requests(
                    nats.client(),
                    process.triggers(),
                    process.stop.clone(),
                ));
            }
        }
        Role::Decider => process.start_decider(signer(config, "decider")?)?,
        Role::Executor => {
            let signer = signer(config, "executor")?;
            let trusted = trusted_keys(&config.keys.trusted_deciders, "executor", "deciders")?;
            let journal = runtime::open_audit_log(config, &file, clock)?;
            audit_log = Some(journal.clone());
            let live = runtime::connect_target(config, Some(journal.clone())).await?;
            process.select_cluster(live.inventory.as_ref(), true).await?;
            process.lease_quotas(&live, role.name(), true).await?;
            process.start_executor(&live, journal, trusted, signer).await?;
            target = Some(live);
        }
        Role::Recovery | Role::Finisher => {
            anyhow::bail!(Usage(
                "recovery roles cannot be started here; use `trimtab recovery` or `trimtab recover`".to_owned()
            ));
        }
        Role::Audit => {
            let trusted = trusted_keys(&config.keys.trusted_executors, "audit", "executors")?;
            let journal = runtime::open_audit_log(config, &file, clock)?;
            audit_log = Some(journal.clone());
            process.start_audit(journal, true, trusted)?;
        }
    }
    let status =
        ProcessStatus { name: role.name(), queue: role, store: role != Role::Decider, live: target.as_ref(), follow };
    process.start_status_reporting(context.registry.clone(), status, triggers, audit_log, None).await?;
    tracing::info!(role = role.name(), instance = process.instance, "running");
    process.stop.cancelled().await;
    process.shut_down().await;
    Ok(Exit::Done)
}
