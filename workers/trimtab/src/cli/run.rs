//! `run`, `scan` and `confirm`.

#[cfg(feature = "nats")]
mod policy_check;
mod wait;

use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use trimtab_bus::Role;
use trimtab_events::{Accounting, ScanRef, Scope, Trigger};
use uuid::Uuid;

use super::args::{ConfirmArgs, RunArgs, ScanArgs};
use super::planning::PlanSession;
use super::process::{Process, Source, Told, stop_on_signals};
use super::runtime::{self};
use super::table::{self, Groups};
use super::{Context, Exit, Usage};
use crate::config::{FullConfig, RunMode};
use trimtab_console::Hands;
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::{Entry, RecordKind};
use trimtab_runtime::sign::{Signer, Trusted};
use trimtab_scanner::has_read_errors;
use trimtab_scanner::once::{Judgement, Ran};

/// `run`
pub(crate) async fn run(context: &Context, args: RunArgs) -> anyhow::Result<Exit> {
    let config = args.config(&context.global)?;
    let scope = args.scope.scope();
    if config.follow.enabled && config.mode != RunMode::Apply {
        anyhow::bail!(Usage(
            "--follow asks for scans of what has changed, and is for `run --apply` and scanners; who only looks, looks at everything: \
             leave it out, or give --apply"
                .to_owned()
        ));
    }
    if config.follow.enabled && !scope.is_all() {
        anyhow::bail!(Usage("--follow looks after everything; leave out the scope, or leave out --follow".to_owned()));
    }
    match config.mode {
        // With a page to look at there is nothing to print.
        RunMode::DryRun if config.every.is_some() && config.http.listen.is_some() => {
            super::console::serve(context, config, scope, None).await
        }
        RunMode::DryRun => look(context, &config, &scope).await,
        RunMode::Apply => act(context, config, scope).await,
    }
}

/// Only looks: no event leaves this process, so no executor elsewhere acts on it.
async fn look(context: &Context, config: &FullConfig, scope: &Scope) -> anyhow::Result<Exit> {
    let stop = CancellationToken::new();
    stop_on_signals(&stop);
    let clock = Clock::system();
    let journal = config.pulsar.ask_brokers.then(|| runtime::journal(config, "plan", clock.clone())).transpose()?;
    let live = runtime::live(config, journal).await?;
    loop {
        let mut groups = Groups::default();
        let scan = ScanRef { id: Uuid::now_v7(), fence: 0 };
        // Opened for each scan, so that other commands can use the state directory in between.
        let session = PlanSession::open(config, live.inventory.clone(), Some(&live), true).await?;
        let mut each = |item| groups.add(&item);
        let plan = session.planner.plan_with_notes(scan, scope, clock.now_ms(), false, &mut each);
        let result = session.process.while_store_answers(plan).await;
        session.process.finish().await;
        let (planned, notes, backlogs) = result??;
        super::print_warnings(&notes.warnings);
        planned.problems.iter().for_each(|problem| eprintln!("incomplete: {problem}"));
        let accounting = notes.accounting.unwrap_or_default();
        if context.json() {
            println!("{}", with_notes(&planned.report, &notes.warnings, Some(&accounting))?);
        } else {
            groups.print(config.system);
            groups.print_protected();
            groups.print_purge_warning();
            table::print_backlogs(&backlogs, config.system);
            table::print_accounting(&accounting, config.system);
            println!("\n{}", table::totals(&planned.report, config.system));
            if let Some(survey) = &planned.report.survey {
                println!("\n{}", table::survey(survey, planned.report.proposed.acts));
            }
            println!("Only looked. Act with --apply.");
        }
        let exit = if has_read_errors(&planned.report, &accounting) { Exit::Partial } else { Exit::Done };
        let Some(every) = config.every else { return Ok(exit) };
        tokio::select! { () = stop.cancelled() => return Ok(exit), () = tokio::time::sleep(every) => {} }
    }
}

async fn act(context: &Context, config: FullConfig, scope: Scope) -> anyhow::Result<Exit> {
    let mut process = Process::open(config, runtime::instance()).await?;
    stop_on_signals(&process.stop);
    if process.config.nats.url.is_none()
        && let Some(scan) = process.scans.abandon(process.config.target()).await?
    {
        info!(%scan, "the process before this one ended in the middle of a scan; nothing of it was carried out that is not recorded");
    }
    let journal = runtime::journal(&process.config, "executor", process.clock.clone())?;
    let live = runtime::live(&process.config, Some(journal.clone())).await?;
    let (decider, executor) = (Signer::ephemeral(), Signer::ephemeral());
    let trust = |own: &Signer, more: &[String]| Trusted::new(more.iter().cloned().chain([own.public_key()]));
    let deciders = trust(&decider, &process.config.keys.trusted_deciders)?;
    let executors = trust(&executor, &process.config.keys.trusted_executors)?;
    process.exclusions.clone_from(&scope.exclude);
    process.select_cluster(live.inventory.as_ref(), true).await?;
    process.share(&live, "run", true).await?;
    process.start_scanner(&live)?;
    process.start_decider(decider)?;
    let executor = process.start_executor(&live, journal.clone(), deciders, executor).await?;
    process.start_audit(journal.clone(), false, executors)?;
    let hands = Hands::Executor { executor, out: process.out(), at_once: process.config.limits.acts_at_once };
    let source = Source {
        planner: Some(process.planner(live.inventory.clone(), false)?),
        now_ms: None,
        every: process.config.every,
    };
    let console = process.console(source, scope.clone(), journal.clone(), hands).unwrap_or_else(|e| {
        warn!("no console: {e}");
        None
    });
    let follow = process.start_follower(&live);
    let told = Told { name: "run", queue: Role::Audit, store: true, live: Some(&live), follow };
    process.tell(context.registry.clone(), told, Some(process.triggers()), Some(journal), console).await?;
    let exit = match process.config.every {
        None if !process.config.follow.enabled => once(context, &process, scope).await,
        _ => {
            #[cfg(feature = "nats")]
            if let Some(nats) = &process.wires.nats {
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
    // However it ended: an act that is under way comes to its end, and is recorded.
    process.finish().await;
    exit
}

/// One scan, and everything that comes of it.
async fn once(context: &Context, process: &Process, scope: Scope) -> anyhow::Result<Exit> {
    let ran = process.once().run(scope).await?;
    match &ran {
        Ran::Interrupted => {
            println!("Stopped before the scan's end. What was decided is not carried out; the next run begins anew.");
        }
        Ran::Stopped { why, .. } => eprintln!("{}", super::over_a_limit(why)),
        Ran::Through { scan, gate, tally } => {
            let summary = process.scans.summary(process.config.target(), *scan).await?;
            let accounting = summary.as_ref().map(|summary| &summary.accounting);
            let skipped = process.scans.skipped(*scan).await?;
            if context.json() {
                let warnings = process.scans.warnings(process.config.target(), *scan).await?;
                let result =
                    serde_json::json!({ "scan": scan, "proposed": gate.proposed, "tally": tally, "skipped": skipped });
                println!("{}", with_notes(&result, &warnings, accounting)?);
            } else {
                let evaluated_all = !gate.incomplete && accounting.is_some_and(|all| all.not_evaluated.is_empty());
                println!("{}", table::tally(tally, &skipped, evaluated_all, process.config.system));
                accounting.into_iter().for_each(|all| table::print_accounting(all, process.config.system));
            }
            for problem in summary.iter().flat_map(|summary| &summary.problems) {
                eprintln!("incomplete: {problem}");
            }
            let missing = gate.proposed.acts.saturating_sub(tally.outcomes());
            if missing > 0 {
                eprintln!("{missing} of {} proposed acts have no outcome; the log says why", gate.proposed.acts);
            }
        }
    }
    Ok(match ran.judgement() {
        Judgement::Done => Exit::Done,
        Judgement::Failed => Exit::Failed,
        Judgement::Stopped => Exit::Stopped,
        Judgement::Partial => Exit::Partial,
    })
}

/// A JSON object with the additional fields `warnings` and `accounting`, where they exist.
fn with_notes(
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

/// `scan`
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
            "`scan` asks running scanners over NATS: give --nats URL. In one process, use `run`".to_owned()
        ));
    }
    let process = Process::open(config, runtime::instance()).await?;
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
    process.finish().await;
    Ok(exit)
}

/// `confirm`
pub(crate) async fn confirm(context: &Context, args: ConfirmArgs) -> anyhow::Result<Exit> {
    let mut config = context.global.config()?;
    args.bus.apply(&mut config);
    let process = Process::open(config, runtime::instance()).await?;
    let journal = runtime::journal(&process.config, "confirm", process.clock.clone())?;
    let Some(seen) = process.scans.gate(args.scan).await? else {
        anyhow::bail!("no scan {} has ended here, so there is nothing to confirm", args.scan);
    };
    let body = serde_json::json!({ "scan": args.scan, "by": args.by, "why": seen.stopped });
    let entry = Entry {
        kind: RecordKind::Confirm,
        id: args.scan.to_string(),
        subject: String::new(),
        trace_id: String::new(),
        body,
    };
    journal.write(entry).await?;
    let gate = process.scans.confirm(&seen, &args.by).await?;
    println!("Confirmed: {} acts of scan {} may be carried out.", gate.proposed.acts, args.scan);
    process.finish().await;
    Ok(Exit::Done)
}
