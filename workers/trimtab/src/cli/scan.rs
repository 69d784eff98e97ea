//! `scan`: requests a scan from the running scanners.

mod wait;

use trimtab_events::{Scope, Trigger};

use super::args::ScanArgs;
use super::deployment::{Deployment, Target};
use super::selection::{Purpose, combined_exit, select_scope};
use super::{Context, Exit};
use crate::config::ProcessConfig;
use crate::config::sections::find_system;
use crate::error::{Usage, describe_error};
use crate::wiring;

pub(crate) async fn scan(context: &Context, args: ScanArgs) -> anyhow::Result<Exit> {
    let scope = args.scope.scope();
    let configs = select_targets(context.global.configs_without_access()?, &args, &scope)?;
    let (configs, scope) = select_scope(configs, scope, None, Purpose::Act)?;
    if !configs[0].has_shared_store() {
        anyhow::bail!(Usage(
            "`scan` needs running scanners: give --nats URL, or use `run` to scan in this process".to_owned()
        ));
    }
    let deployment = Deployment::open(context, configs, wiring::instance_name()).await?;
    let exit = match deployment.targets.as_slice() {
        [only] => scan_target(context, only, &scope, args.wait).await?,
        several => {
            let exits = several.iter().map(async |target| {
                scan_target(context, target, &scope, args.wait).await.unwrap_or_else(|e| {
                    eprintln!("trimtab: target {}: {}", target.name(), describe_error(&e));
                    Exit::Failed
                })
            });
            combined_exit(&futures::future::join_all(exits).await)
        }
    };
    deployment.shut_down().await?;
    Ok(exit)
}

/// With `[targets]`, `--system` narrows the targets. Otherwise it or the scope chooses the system.
fn select_targets(
    mut configs: Vec<ProcessConfig>,
    args: &ScanArgs,
    scope: &Scope,
) -> anyhow::Result<Vec<ProcessConfig>> {
    let system = args.system.as_deref().and_then(find_system);
    for config in &mut configs {
        args.bus.apply(config);
        match (system, [&scope.topic, &scope.namespace, &scope.tenant].into_iter().flatten().next()) {
            (Some(system), _) if !config.has_fixed_system() => config.system = system,
            (None, Some(name)) => config.select_system_of(name),
            _ => {}
        }
    }
    configs.retain(|config| system.is_none_or(|system| system == config.system));
    if configs.is_empty() {
        anyhow::bail!(Usage("no selected target has the system that --system names; remove the flag".to_owned()));
    }
    Ok(configs)
}

async fn scan_target(context: &Context, target: &Target, scope: &Scope, wait: bool) -> anyhow::Result<Exit> {
    #[cfg(feature = "nats")]
    if let Some(nats) = &target.process.backends.nats {
        nats.require_queue(target.name()).await?;
    }
    if wait {
        return wait::scan_and_wait(context, &target.process, scope.clone()).await;
    }
    let scan = target.process.triggers().scan(scope.clone(), Trigger::Cli).await?;
    match (context.json(), target.process.config.section_name()) {
        (true, None) => println!("{}", serde_json::json!({ "scan": scan })),
        (true, Some(name)) => println!("{}", serde_json::json!({ "scan": scan, "target": name })),
        (false, None) => println!("scan {scan}"),
        (false, Some(name)) => println!("scan {scan} of target {name}"),
    }
    Ok(Exit::Done)
}
