//! `protect`: adds, removes and lists protections.

mod secured;
mod store;

use std::collections::BTreeSet;

use futures::future::join_all;
use trimtab_events::Protection;
use trimtab_events::names::Pattern;
use trimtab_runtime::clock::timestamp;
use trimtab_runtime::internal::systems::KAFKA;
use trimtab_state::activity::DEFAULT_TARGETS;
use trimtab_state::internal::NameCheck;
use trimtab_state::protections::apply_to_all;

pub(crate) use self::store::protect_store;
use super::args::ProtectArgs;
use super::deployment::Deployment;
use super::selection::{clusters_of_name, only_target};
use super::table::{print, printable, table};
use super::{Context, Exit};
use crate::config::ProcessConfig;
use crate::config::kafka::is_kafka;
use crate::error::describe_error;
use crate::process::{Process, guarded_target};
use crate::wiring::{self, StoreAccess};

pub(crate) async fn protect(context: &Context, args: ProtectArgs) -> anyhow::Result<Exit> {
    let name = args.subject.as_deref().unwrap_or_default();
    let selected =
        if is_kafka(name) { vec![context.global.kafka_config()?] } else { context.global.configs_without_access()? };
    let mut configs = if is_kafka(name) { selected.clone() } else { clusters_of_name(selected.clone(), name)? };
    let clusters = configs.clone();
    configs.iter_mut().for_each(|config| args.bus.apply(config));
    if args.subject.as_ref().is_some_and(|name| !name.contains("://")) {
        // One entry is enough, because a name without a scheme applies to all targets.
        configs.truncate(1);
    }
    // Adding a protection to every cluster that may have the name is safe. Removing it from all is not.
    if args.remove {
        configs = vec![only_target(configs)?];
    }
    let deployment = Deployment::open_store(configs, StoreAccess::Shared).await?;
    let root = &deployment.root;
    // A renamed target is recognised only if the guards know its address.
    selected.iter().for_each(|config| drop(root.guard.for_target(guarded_target(config))));
    let mut checks = Vec::new();
    match (args.subject.clone(), args.by) {
        (Some(subject), Some(by)) => {
            let protection = Protection { subject, by, until_ms: args.until.map(|until| until.0) };
            let journal = root.open_forwarded_log("protect")?;
            let services = deployment.targets.iter().map(|target| target.process.protections(journal.clone()));
            apply_to_all(&services.collect::<Vec<_>>(), &protection, args.remove).await?;
            print_change(&deployment, &protection, args.remove)?;
            if !args.remove && is_kafka(&protection.subject) {
                print_wrapped!(
                    "The name was not checked; `trimtab disk free` lists the partitions that it protects. The broker's \
                     own retention still applies."
                );
            } else if !args.remove {
                checks = report_match(context, root, &clusters, &protection.subject).await;
            }
            if protection.until_ms.is_some_and(|until| until <= root.clock.now_ms()) {
                checks.clear();
            }
        }
        _ => list_protections(context, root).await?,
    }
    warn_if_blocked(&deployment).await;
    deployment.shut_down().await?;
    if checks.iter().any(|(config, _)| config.wakes_namespaces()) {
        super::signals::stop_on_signals(context.stop.clone())?;
    }
    for (mut config, name) in checks {
        args.bus.apply(&mut config);
        secured::report(context, config, args.subject.as_deref().unwrap_or_default(), &name).await;
    }
    Ok(Exit::Done)
}

/// Prints whether a name matches anything on these targets, and returns the result for each.
async fn report_match(
    context: &Context,
    root: &Process,
    targets: &[ProcessConfig],
    subject: &str,
) -> Vec<(ProcessConfig, NameCheck)> {
    // The credentials are read only now, so that a user without them can still store a protection.
    let check = async |target: &ProcessConfig| match context.global.config_of(target.target()) {
        Ok(mut config) => {
            config.select_system_of(subject);
            (config.clone(), root.for_target(config).check_protected_name(subject).await)
        }
        Err(e) => {
            (target.clone(), NameCheck::NotChecked(format!("target {}: {}", target.target(), describe_error(&e))))
        }
    };
    let checks = join_all(targets.iter().map(check)).await;
    let Some(result) = checks.iter().map(|(_, result)| result).min() else { return checks };
    match result.warning(subject) {
        None => print_wrapped!("The name matches a resource in the cluster."),
        Some(warning) if *result == NameCheck::NoMatch => eprintln!("warning: {}", printable(&warning)),
        Some(note) => print_wrapped!("{}.", printable(&note)),
    }
    checks
}

/// Returns whether the guard of any target blocks.
async fn warn_if_blocked(deployment: &Deployment) -> bool {
    let checks = join_all(deployment.targets.iter().map(|target| target.process.guard.check())).await;
    let causes: BTreeSet<String> = checks.into_iter().filter_map(|check| Some(check.err()?.to_string())).collect();
    causes.iter().for_each(|cause| eprintln!("warning: no action runs: {}", printable(cause)));
    !causes.is_empty()
}

fn print_change(deployment: &Deployment, protection: &Protection, remove: bool) -> anyhow::Result<()> {
    let process = &deployment.root;
    let clusters: Vec<_> = deployment.targets.iter().map(|target| target.process.config.cluster()).collect();
    let (subject, now_ms) = (printable(&protection.subject), process.clock.now_ms());
    match protection.until_ms {
        _ if remove => print_wrapped!("Removed the protection of {subject}."),
        Some(until) if until <= now_ms => {
            eprintln!(
                "warning: the protection of {subject} ended at {} and has no effect; give a later --until",
                timestamp(until)
            );
        }
        Some(until) => print_wrapped!("Protected {subject} and everything below it until {}.", timestamp(until)),
        None => print_wrapped!("Protected {subject} and everything below it."),
    }
    let has_default_name = clusters.iter().any(|name| DEFAULT_TARGETS.contains(name));
    let all = if !protection.subject.contains("://") {
        " (a name without a scheme applies to all targets)"
    } else if has_default_name && process.config.has_other_targets() {
        " (the protections of a target with a default name apply to all targets)"
    } else {
        ""
    };
    let target =
        if is_kafka(&protection.subject) { "every Kafka broker".to_owned() } else { clusters.join(", ") + all };
    println!("Target: {target}\nStore:  {}", wiring::describe_store(&process.config)?);
    if !remove && process.config.state_dir.is_none() && process.config.nats.url.is_none() {
        print_wrapped!(
            "This is the default store. If your workers use another, repeat the command with their --config."
        );
    }
    Ok(())
}

async fn list_protections(context: &Context, process: &Process) -> anyhow::Result<()> {
    let activity = process.activity();
    let (mut all, marks) = (activity.all_protections().await?, activity.all_marks().await?);
    all.sort_by(|one, other| one.protection.subject.cmp(&other.protection.subject));
    if context.json() {
        let protections: Vec<_> = all.iter().map(|stored| &stored.protection).collect();
        println!("{}", serde_json::json!({ "protected": protections, "marked": marks }));
        return Ok(());
    }
    let mut rows = table(&["STATE", "SUBJECT", "BY", "UNTIL OR SINCE", "TARGET"], &[]);
    for stored in all {
        let Protection { subject, by, until_ms } = stored.protection;
        let state = match until_ms {
            Some(until) if until <= process.clock.now_ms() => "expired",
            _ if Pattern::parse(&subject).is_err() => "malformed",
            _ => "protected",
        };
        let until = until_ms.map_or("no expiry".to_owned(), |until| timestamp(until).to_string());
        let target = match subject.contains("://") {
            true if is_kafka(&subject) => KAFKA.name,
            true => &stored.target,
            false => "all",
        };
        rows.add_row([state, &subject, &by, &until, target].map(printable));
    }
    for mark in marks {
        rows.add_row(["marked", &mark.subject, "", &timestamp(mark.marked_ms).to_string(), ""].map(printable));
    }
    print(&rows);
    println!("\nStore: {}", wiring::describe_store(&process.config)?);
    Ok(())
}
