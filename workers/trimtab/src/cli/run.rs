//! `run`: scans in this process, as a dry run or with all workers.

mod once;
mod workers;

use tokio_util::sync::CancellationToken;
use trimtab_events::{Accounting, ScanRef, Scope, StorageTotals};
use trimtab_runtime::clock::Clock;
use trimtab_scanner::has_read_errors;
use uuid::Uuid;

use super::args::RunArgs;
use super::plan::Findings;
use super::planning::PlanSession;
use super::process::stop_on_signals;
use super::progress::PlanProgress;
use super::selection::{only_target, targets_in_scope};
use super::table::Groups;
use super::{Context, Exit, Usage, runtime};
use crate::config::{FullConfig, RunMode};

pub(crate) async fn run(context: &Context, args: RunArgs) -> anyhow::Result<Exit> {
    let scope = args.scope.scope();
    let configs = targets_in_scope(args.configs(&context.global)?, &scope)?;
    let (mode, follows) = (configs[0].mode, configs.iter().any(|config| config.follow.enabled));
    if follows && mode != RunMode::Apply {
        anyhow::bail!(Usage("--follow requires --apply; a dry run always performs a full scan".to_owned()));
    }
    if follows && !scope.is_all() {
        anyhow::bail!(Usage("--follow covers the whole cluster; remove the scope flags or --follow".to_owned()));
    }
    let repeats = configs.iter().any(is_scheduled);
    if let Some(config) = configs.iter().find(|config| repeats && !is_scheduled(config)) {
        anyhow::bail!(Usage(format!(
            "target {} has no scan interval, but other targets have one; set every for it, or give --every",
            config.target()
        )));
    }
    match mode {
        // The console shows the results instead of standard output.
        RunMode::DryRun if repeats && configs[0].http.listen.is_some() => {
            super::console::serve(context, only_target(configs)?, scope, None).await
        }
        RunMode::DryRun => dry_run(context, &only_target(configs)?, &scope).await,
        RunMode::Apply => workers::run_workers(context, configs, scope, repeats).await,
    }
}

fn is_scheduled(config: &FullConfig) -> bool {
    config.every.is_some() || config.follow.enabled
}

/// Scans without publishing events, so that no executor elsewhere can act on the result.
async fn dry_run(context: &Context, config: &FullConfig, scope: &Scope) -> anyhow::Result<Exit> {
    let stop = CancellationToken::new();
    stop_on_signals(&stop);
    let clock = Clock::system();
    let journal =
        config.pulsar.ask_brokers.then(|| runtime::open_audit_log(config, "plan", clock.clone())).transpose()?;
    let live = runtime::connect_target(config, journal).await?;
    loop {
        let mut groups = Groups::default();
        let scan = ScanRef { id: Uuid::now_v7(), fence: 0 };
        // Opened for each scan, so that other commands can use the state directory in between.
        let mut session = PlanSession::open(config, live.inventory.clone(), Some(&live), true).await?;
        let progress = PlanProgress::attach(&mut session.planner, config.system);
        let mut each = |item| groups.add(&item);
        let plan = session.planner.plan_with_notes(scan, scope, clock.now_ms(), false, &mut each);
        let result = progress.show_during(session.process.while_store_answers(plan)).await;
        session.process.shut_down().await;
        let (planned, notes, backlogs) = result??;
        super::print_warnings(&notes.warnings);
        planned.problems.iter().for_each(|problem| eprintln!("incomplete: {problem}"));
        let accounting = notes.accounting.unwrap_or_default();
        if context.json() {
            let result = WithStorage { result: &planned.report, storage: notes.storage };
            println!("{}", with_notes(&result, &notes.warnings, Some(&accounting))?);
        } else {
            let findings = Findings {
                planned: &planned,
                groups: &groups,
                backlogs: &backlogs,
                accounting: &accounting,
                storage: notes.storage,
            };
            findings.print_result(config);
            findings.print_groups(config.system);
            findings.print_totals(config.system);
            findings.print_limit_warning(config);
            println!("Dry run: nothing was changed. To execute actions, add --apply.");
        }
        let exit = if has_read_errors(&planned.report, &accounting) { Exit::Partial } else { Exit::Done };
        let Some(every) = config.every else { return Ok(exit) };
        tokio::select! { () = stop.cancelled() => return Ok(exit), () = tokio::time::sleep(every) => {} }
    }
}

/// A JSON object with the additional field `storage`, for a target with bookies.
#[derive(serde::Serialize)]
struct WithStorage<'a, T> {
    #[serde(flatten)]
    result: &'a T,
    #[serde(skip_serializing_if = "Option::is_none")]
    storage: Option<StorageTotals>,
}

/// A JSON object with the additional fields `warnings` and `accounting`, where they exist.
pub(super) fn with_notes(
    result: &impl serde::Serialize,
    warnings: &[String],
    accounting: Option<&Accounting>,
) -> serde_json::Result<String> {
    #[derive(serde::Serialize)]
    struct Annotated<'a, T> {
        #[serde(flatten)]
        result: &'a T,
        #[serde(skip_serializing_if = "<[String]>::is_empty")]
        warnings: &'a [String],
        #[serde(skip_serializing_if = "Option::is_none")]
        accounting: Option<&'a Accounting>,
    }
    serde_json::to_string(&Annotated { result, warnings, accounting })
}
