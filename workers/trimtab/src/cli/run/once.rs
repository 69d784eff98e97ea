//! `run --apply` without an interval: one scan of each target, and its result.

use trimtab_events::{Scope, StorageTotals};
use trimtab_scanner::once::{RunResult, RunStatus};

use super::{WithStorage, with_notes};
use crate::cli::deployment::{Deployment, Started, Target};
use crate::cli::process::Process;
use crate::cli::progress::show_stored_during;
use crate::cli::selection::combined_exit;
use crate::cli::text::{count, describe_error};
use crate::cli::{Context, Exit, describe_exceeded_limit, is_usage_error, table};
use crate::config::System;

/// Runs one scan, waits for its actions and prints their outcomes.
pub(super) async fn run_once(context: &Context, process: &Process, scope: Scope) -> anyhow::Result<Exit> {
    let once = process.single_scan();
    let ran = show_stored_during(once.run(scope), &process.scans, &process.config, None).await?;
    print_result(context, process, &ran, None).await
}

/// Starts and scans all targets concurrently, and prints the result of each as it ends.
pub(super) async fn run_each_once<Fut: Future<Output = anyhow::Result<Started>>>(
    context: &Context,
    deployment: &Deployment,
    start: impl Fn(Process) -> Fut,
    scope: &Scope,
) -> anyhow::Result<Exit> {
    let output = tokio::sync::Mutex::new(());
    let run = async |target: &Target| {
        let starting = deployment.root.stop.run_until_cancelled(target.start(&start));
        let (process, ran) = match starting.await.transpose()? {
            Some(started) => (started.process.clone(), started.process.single_scan().run(scope.clone()).await?),
            None => (target.process.clone(), RunResult::Interrupted),
        };
        let _output = output.lock().await;
        print_result(context, &process, &ran, Some(target.name())).await
    };
    let exits = deployment.targets.iter().map(async |target| {
        run(target).await.unwrap_or_else(|e: anyhow::Error| {
            let (name, error) = (target.name(), describe_error(&e));
            eprintln!("trimtab: target {name}: {error}");
            if context.json() {
                println!("{}", serde_json::json!({ "target": name, "error": error }));
            }
            if is_usage_error(&e) { Exit::Usage } else { Exit::Failed }
        })
    });
    Ok(combined_exit(&futures::future::join_all(exits).await))
}

/// `target` is set if the command has several.
async fn print_result(
    context: &Context,
    process: &Process,
    ran: &RunResult,
    target: Option<&str>,
) -> anyhow::Result<Exit> {
    let prefix = target.map(|name| format!("target {name}: ")).unwrap_or_default();
    if let Some(name) = target.filter(|_| !context.json()) {
        println!("\nTarget {name}");
    }
    match ran {
        RunResult::Interrupted => {
            println!("Interrupted before the scan finished. No action was executed; the next run starts a new scan.");
        }
        RunResult::Stopped { scan, why } => {
            eprintln!("{prefix}{}", describe_exceeded_limit(why));
            if let Some(name) = target.filter(|_| context.json()) {
                println!("{}", serde_json::json!({ "target": name, "scan": scan, "stopped": why }));
            }
        }
        RunResult::Through { scan, gate, tally } => {
            let summary = process.scans.summary(process.config.target(), *scan).await?;
            let accounting = summary.as_ref().map(|summary| &summary.accounting);
            let skipped = process.scans.skipped(*scan).await?;
            let missing = gate.proposed.acts.saturating_sub(tally.outcomes());
            let mut storage = match process.config.system {
                System::JetStream => None,
                System::Pulsar | System::Bookkeeper | System::Hedwig => Some(process.scans.freed_storage(*scan).await?),
            };
            if let Some(storage) = storage.as_mut().filter(|_| missing > 0) {
                storage.merge(&StorageTotals::unknown());
            }
            if context.json() {
                let warnings = process.scans.warnings(process.config.target(), *scan).await?;
                let mut result =
                    serde_json::json!({ "scan": scan, "proposed": gate.proposed, "tally": tally, "skipped": skipped });
                if let Some(name) = target {
                    result["target"] = name.into();
                }
                println!("{}", with_notes(&WithStorage { result: &result, storage }, &warnings, accounting)?);
            } else {
                let evaluated_all = !gate.incomplete && accounting.is_some_and(|all| all.not_evaluated.is_empty());
                println!("{}", table::tally(tally, &skipped, evaluated_all, process.config.system));
                table::print_freed_storage(storage.as_ref());
                accounting.into_iter().for_each(|all| table::print_accounting(all, process.config.system));
            }
            for problem in summary.iter().flat_map(|summary| &summary.problems) {
                eprintln!("{prefix}incomplete: {problem}");
            }
            if missing > 0 {
                let proposed = count(gate.proposed.acts, "proposed action");
                eprintln!("{prefix}no outcome was recorded for {missing} of {proposed}; see the log for the cause");
            }
        }
    }
    Ok(match ran.status() {
        RunStatus::Done => Exit::Done,
        RunStatus::Failed => Exit::Failed,
        RunStatus::Stopped => Exit::Stopped,
        RunStatus::Partial => Exit::Partial,
    })
}
