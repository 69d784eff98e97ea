//! `scan`: requests a scan from the running scanners.

#[cfg(feature = "nats")]
mod policy_check;
mod wait;

use trimtab_events::Trigger;

use super::args::ScanArgs;
use super::process::{Process, stop_on_signals};
use super::{Context, Exit, Usage, runtime};

pub(crate) async fn scan(context: &Context, args: ScanArgs) -> anyhow::Result<Exit> {
    let mut config = context.global.config()?;
    args.bus.apply(&mut config);
    let scope = args.scope.scope();
    if let Some(system) = args.system {
        config.system = serde_json::from_value(system.into())?;
    } else if let Some(name) = [&scope.topic, &scope.namespace, &scope.tenant].into_iter().flatten().next() {
        config.select_system_of(name);
    }
    if !config.has_shared_store() {
        anyhow::bail!(Usage(
            "`scan` needs running scanners: give --nats URL, or use `run` to scan in this process".to_owned()
        ));
    }
    let process = Process::open(config, runtime::instance_name()).await?;
    stop_on_signals(&process.stop);
    let exit = if args.wait {
        wait::scan_and_wait(context, &process, scope).await?
    } else {
        let scan = process.triggers().scan(scope, Trigger::Cli).await?;
        println!(
            "{}",
            if context.json() { serde_json::json!({ "scan": scan }).to_string() } else { format!("scan {scan}") }
        );
        Exit::Done
    };
    process.shut_down().await;
    Ok(exit)
}
