//! `run`: scans in this process, as a dry run or with all workers.

use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use trimtab_bus::Role;
use trimtab_console::PlanDispatcher;
use trimtab_events::{Accounting, ScanRef, Scope, StorageTotals};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::sign::{Signer, Trusted};
use trimtab_scanner::has_read_errors;
use trimtab_scanner::once::{RunResult, RunStatus};
use uuid::Uuid;

use super::args::RunArgs;
use super::plan::Findings;
use super::planning::PlanSession;
use super::process::{PlanSource, Process, ProcessStatus, stop_on_signals};
use super::progress::{PlanProgress, show_stored_during};
use super::table::{self, Groups};
use super::text::count;
use super::{Context, Exit, Usage, runtime};
use crate::config::{FullConfig, RunMode, System};

pub(crate) async fn run(context: &Context, args: RunArgs) -> anyhow::Result<Exit> {
    let config = args.config(&context.global)?;
    let scope = args.scope.scope();
    if config.follow.enabled && config.mode != RunMode::Apply {
        anyhow::bail!(Usage("--follow requires --apply; a dry run always performs a full scan".to_owned()));
    }
    if config.follow.enabled && !scope.is_all() {
        anyhow::bail!(Usage("--follow covers the whole cluster; remove the scope flags or --follow".to_owned()));
    }
    match config.mode {
        // The console shows the results instead of standard output.
        RunMode::DryRun if config.every.is_some() && config.http.listen.is_some() => {
            super::console::serve(context, config, scope, None).await
        }
        RunMode::DryRun => dry_run(context, &config, &scope).await,
        RunMode::Apply => run_workers(context, config, scope).await,
    }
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

/// Runs the scanner, decider, executor and audit worker, for one scan or until stopped.
async fn run_workers(context: &Context, config: FullConfig, scope: Scope) -> anyhow::Result<Exit> {
    let mut process = Process::open(config, runtime::instance_name()).await?;
    stop_on_signals(&process.stop);
    if process.config.nats.url.is_none()
        && let Some(scan) = process.scans.abandon(process.config.target()).await?
    {
        info!(%scan, "the previous process exited during a scan; every action that it executed is in the audit log");
    }
    let journal = runtime::open_audit_log(&process.config, "executor", process.clock.clone())?;
    let live = runtime::connect_target(&process.config, Some(journal.clone())).await?;
    let (decider, executor) = (Signer::ephemeral(), Signer::ephemeral());
    let trust = |own: &Signer, more: &[String]| Trusted::new(more.iter().cloned().chain([own.public_key()]));
    let deciders = trust(&decider, &process.config.keys.trusted_deciders)?;
    let executors = trust(&executor, &process.config.keys.trusted_executors)?;
    process.exclusions.clone_from(&scope.exclude);
    process.select_cluster(live.inventory.as_ref(), true).await?;
    process.lease_quotas(&live, "run", true).await?;
    process.start_scanner(&live)?;
    process.start_decider(decider)?;
    let executor = process.start_executor(&live, journal.clone(), deciders, executor).await?;
    process.start_audit(journal.clone(), false, executors)?;
    let hands =
        PlanDispatcher::Executor { executor, out: process.publisher(), at_once: process.config.limits.acts_at_once };
    let source = PlanSource {
        planner: Some(process.planner(live.inventory.clone(), false)?),
        now_ms: None,
        every: process.config.every,
    };
    let console = process.start_console(source, scope.clone(), journal.clone(), hands).unwrap_or_else(|e| {
        warn!("the console is disabled: {e}");
        None
    });
    let follow = process.start_follower(&live);
    let status = ProcessStatus { name: "run", queue: Role::Audit, store: true, live: Some(&live), follow };
    process
        .start_status_reporting(context.registry.clone(), status, Some(process.triggers()), Some(journal), console)
        .await?;
    let exit = match process.config.every {
        None if !process.config.follow.enabled => run_once(context, &process, scope).await,
        _ => {
            #[cfg(feature = "nats")]
            if let Some(nats) = &process.backends.nats {
                process.tasks.spawn(crate::scan_requests::answer_requests(
                    nats.client(),
                    process.triggers(),
                    process.stop.clone(),
                ));
            }
            let (every, scans, stop) = (process.timer_every(), process.scans.clone(), process.stop.clone());
            process.triggers().timer(every, scope, scans, stop).await;
            Ok(Exit::Done)
        }
    };
    // Also after an error: actions in flight must finish and be recorded.
    process.shut_down().await;
    exit
}

/// Runs one scan, waits for its actions and prints their outcomes.
async fn run_once(context: &Context, process: &Process, scope: Scope) -> anyhow::Result<Exit> {
    let once = process.single_scan();
    let ran = show_stored_during(once.run(scope), &process.scans, &process.config, None).await?;
    match &ran {
        RunResult::Interrupted => {
            println!("Interrupted before the scan finished. No action was executed; the next run starts a new scan.");
        }
        RunResult::Stopped { why, .. } => eprintln!("{}", super::describe_exceeded_limit(why)),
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
                let result =
                    serde_json::json!({ "scan": scan, "proposed": gate.proposed, "tally": tally, "skipped": skipped });
                println!("{}", with_notes(&WithStorage { result: &result, storage }, &warnings, accounting)?);
            } else {
                let evaluated_all = !gate.incomplete && accounting.is_some_and(|all| all.not_evaluated.is_empty());
                println!("{}", table::tally(tally, &skipped, evaluated_all, process.config.system));
                table::print_freed_storage(storage.as_ref());
                accounting.into_iter().for_each(|all| table::print_accounting(all, process.config.system));
            }
            for problem in summary.iter().flat_map(|summary| &summary.problems) {
                eprintln!("incomplete: {problem}");
            }
            if missing > 0 {
                let proposed = count(gate.proposed.acts, "proposed action");
                eprintln!("no outcome was recorded for {missing} of {proposed}; see the log for the cause");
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
