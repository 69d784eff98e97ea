//! `run --apply` without an interval: one scan of each target, and its result.

use trimtab_bus::Role;
use trimtab_events::internal::count;
use trimtab_events::{Scope, StorageTotals};
use trimtab_runtime::journal::Journal;
use trimtab_scanner::once::{RunResult, RunStatus};
use trimtab_state::internal::Stops;
use trimtab_target_api::internal::last_check::CANCELLED;

use super::{WithStorage, executed, with_notes};
use crate::cli::deployment::{Deployment, LocalWorkers, Target, watch_start_up};
use crate::cli::progress::show_stored_during;
use crate::cli::selection::combined_exit;
use crate::cli::{Context, Exit, table};
use crate::error::{LimitExceeded, describe_error, is_usage_error};
use crate::process::Process;

/// Scans the targets concurrently, waits for their actions, and prints the result of each as it ends.
pub(super) async fn run_once(
    context: &Context,
    deployment: &Deployment,
    workers: LocalWorkers,
    scope: &Scope,
) -> anyhow::Result<Exit> {
    let (output, several) = (tokio::sync::Mutex::new(()), deployment.has_several());
    let run = async |target: &Target| {
        let watchdog = watch_start_up(&context.stop, Exit::Partial, Some(&deployment.root));
        let starting = target.start(|process| workers.clone().connect(process));
        let started = deployment.root.stop.run_until_cancelled(starting).await.transpose()?;
        drop(watchdog);
        let process = started.as_ref().map_or(&target.process, |started| &started.process);
        let once = process.single_scan();
        let mut ran = match started {
            None => RunResult::Interrupted,
            Some(_) => show_stored_during(once.run(scope.clone()), &process.scans, &process.config, None).await?,
        };
        let mut rest_not_started = false;
        if let RunResult::Through { scan, tally, .. } = &mut ran
            && process.stop.is_cancelled()
        {
            process.stop_after_outcomes().cancelled().await;
            // On NATS, other executors can take the remaining decisions.
            rest_not_started = process.config.nats.url.is_none()
                && process.backends.bus.depth(Role::Audit).await? == 0
                && !workers
                    .journal
                    .open_intents()?
                    .iter()
                    .any(|intent| intent.belongs_to(process.config.target(), None));
            *tally = process.scans.tally(*scan).await?;
        }
        let _output = output.lock().await;
        print_result(context, process, &workers.journal, &ran, rest_not_started, several.then(|| target.name())).await
    };
    let exits = deployment.targets.iter().map(async |target| match run(target).await {
        Err(e) if several => Ok(print_failure(context, target.name(), &e)),
        exit => exit,
    });
    Ok(combined_exit(&futures::future::try_join_all(exits).await?))
}

fn print_failure(context: &Context, target: &str, error: &anyhow::Error) -> Exit {
    let cause = describe_error(error);
    eprintln!("trimtab: target {target}: {cause}");
    if context.json() {
        println!("{}", serde_json::json!({ "target": target, "error": cause }));
    }
    if is_usage_error(error) { Exit::Usage } else { Exit::Failed }
}

/// `rest_not_started` is set if no action without an outcome has started. `target` is set if the command has several.
async fn print_result(
    context: &Context,
    process: &Process,
    journal: &Journal,
    ran: &RunResult,
    rest_not_started: bool,
    target: Option<&str>,
) -> anyhow::Result<Exit> {
    let prefix = target.map(|name| format!("target {name}: ")).unwrap_or_default();
    if let Some(name) = target.filter(|_| !context.json()) {
        print_wrapped!("\nTarget {name}");
    }
    match ran {
        RunResult::Interrupted => {
            print_wrapped!(
                "Interrupted before the scan finished. No action was executed; the next run starts a new scan."
            );
        }
        RunResult::Stopped { scan, why } => {
            let tally = process.scans.tally(*scan).await?;
            if tally.outcomes() == 0 {
                eprintln!("{prefix}{}", LimitExceeded(why.clone()));
            } else {
                if !context.json() {
                    executed::print_actions(journal, *scan, &tally, process.config.system).await;
                }
                let totals = table::tally(&tally, &process.scans.skipped(*scan).await?, false, process.config.system);
                eprintln!("{prefix}A safety limit stopped the scan: {why}.\nThe approved actions: {totals}");
            }
            eprintln!("{prefix}To review and approve the stopped actions:\n  trimtab confirm {scan} --list");
            if let Some(name) = target.filter(|_| context.json()) {
                println!("{}", serde_json::json!({ "target": name, "scan": scan, "stopped": why }));
            }
        }
        RunResult::Through { scan, gate, tally } => {
            let summary = process.scans.summary(process.config.target(), *scan).await?;
            let accounting = summary.as_ref().map(|summary| &summary.accounting);
            let skipped = process.scans.skipped(*scan).await?;
            let missing = gate.proposed.acts.saturating_sub(tally.outcomes());
            let mut storage = match process.config.system.has_ledgers() {
                false => None,
                true => Some(process.scans.freed_storage(*scan).await?),
            };
            if let Some(storage) = storage.as_mut().filter(|_| missing > 0 && !rest_not_started) {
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
                executed::print_actions(journal, *scan, tally, process.config.system).await;
                let evaluated_all = !gate.incomplete && accounting.is_some_and(|all| all.not_evaluated.is_empty());
                let totals = table::tally(tally, &skipped, evaluated_all && missing == 0, process.config.system);
                match (missing > 0 && !rest_not_started, tally.outcomes()) {
                    (false, _) => print_wrapped!("{totals}"),
                    (true, 0) => {
                        print_wrapped!("The totals are unknown; `trimtab audit list` shows the actions that started.")
                    }
                    (true, _) => {
                        print_wrapped!("{totals}\nThese totals are incomplete; `trimtab audit list` shows each action.")
                    }
                }
                table::print_freed_storage(storage.as_ref());
                accounting.into_iter().for_each(|all| table::print_accounting(all, process.config.system));
            }
            for problem in summary.iter().flat_map(|summary| &summary.problems) {
                eprintln!("{prefix}incomplete: {}", table::printable(problem));
            }
            let proposed = count(gate.proposed.acts, "proposed action");
            let left = missing + skipped.get(CANCELLED).unwrap_or(&0);
            if rest_not_started && left > 0 {
                eprintln!("{prefix}interrupted: {left} of {proposed} did not run; run the command again");
            } else if missing > 0 {
                eprintln!("{prefix}no outcome was recorded for {missing} of {proposed}; see the log for the cause");
            }
        }
    }
    if !matches!(ran, RunResult::Interrupted)
        && let Some(stop) = Stops(&process.scans).latest(process.config.target()).await?
    {
        eprintln!("{}", table::printable(&stop.to_string()));
        return Ok(Exit::Stopped);
    }
    Ok(match ran.status() {
        RunStatus::Done => Exit::Done,
        RunStatus::Failed => Exit::Failed,
        RunStatus::Stopped => Exit::Stopped,
        RunStatus::Partial => Exit::Partial,
    })
}
