//! `run` without `--apply`: scans without publishing events, so that no executor elsewhere can act on the result.

use std::sync::Arc;

use futures::future::join_all;
use serde_json::json;
use tokio::time::Instant;
use trimtab_events::Scope;
use trimtab_runtime::journal::Journal;
use trimtab_scanner::internal::view::Detail;

use super::{WithStorage, interrupted_exit, with_notes};
use crate::api::planning::{History, PlanInput, PlanSession, ScanRequest, open_evidence_log};
use crate::cli::deployment::{RECONNECT, watch_start_up};
use crate::cli::plan::NextCommand;
use crate::cli::planning::{self, Findings, TargetRow, Total};
use crate::cli::{Context, Exit, table};
use crate::config::ProcessConfig;
use crate::error::{describe_error, is_outage, unless_stopped};

/// A target and its schedule.
struct Scheduled<'a> {
    config: &'a ProcessConfig,
    /// `None` until a connection succeeds.
    live: Option<PlanInput>,
    /// When the next scan starts; `None` if there is none.
    due: Option<Instant>,
}

/// Scans the targets that are due concurrently, and then prints the latest result of every target.
pub(super) async fn dry_run(context: &Context, configs: &[ProcessConfig], scope: &Scope) -> anyhow::Result<Exit> {
    let (stop, several) = (&context.stop, configs.len() > 1);
    let _watchdog = watch_start_up(stop, interrupted_exit(configs[0].every.is_some()), None);
    let evidence_log = open_evidence_log(configs)?;
    let start = Instant::now();
    let mut targets: Vec<_> = configs.iter().map(|config| Scheduled { config, live: None, due: Some(start) }).collect();
    let mut rows: Vec<TargetRow> = Vec::new();
    let mut outages = 0;
    loop {
        // Opened for each round, so that other commands can use the state directory in between.
        let session = unless_stopped(stop, PlanSession::open(configs, History::RecordIfPossible, stop)).await?;
        let now = Instant::now();
        let mut due: Vec<_> = targets.iter_mut().filter(|target| target.due.is_some_and(|due| due <= now)).collect();
        let scans = due.iter_mut().map(async |target| {
            let findings = target.scan(&session, evidence_log.as_ref(), scope, !several).await;
            match findings.and_then(|findings| print_findings(context, target.config, &findings, several)) {
                Err(e) if several && !stop.is_cancelled() => Ok(TargetRow::failed(target.config, e)),
                row => row,
            }
        });
        // A scan that is stopped first releases what it has woken.
        let scanned = join_all(scans).await.into_iter().collect::<anyhow::Result<Vec<_>>>();
        session.close().await;
        if let Some(e) = scanned.as_ref().err().filter(|e| configs[0].every.is_some() && is_outage(e)) {
            tracing::warn!(error = describe_error(e), "cannot scan the target; retrying");
            outages += 1;
            stop.run_until_cancelled(tokio::time::sleep(RECONNECT.after(outages))).await;
            continue;
        }
        outages = 0;
        // From one instant, so that targets with the same interval stay in the same round.
        let ended = Instant::now();
        due.iter_mut().for_each(|target| target.due = target.config.every.map(|every| ended + every));
        for row in scanned? {
            if let (Err(cause), true) = (&row.result, context.json()) {
                println!("{}", json!({ "target": row.name, "error": describe_error(cause) }));
            }
            match rows.iter_mut().find(|known| known.name == row.name) {
                Some(known) => *known = row,
                None => rows.push(row),
            }
        }
        let total = Total::of(&rows);
        match (context.json(), several) {
            (true, true) => println!("{}", json!({ "total": total })),
            (true, false) => {}
            (false, true) => {
                planning::print_totals(&rows, &total);
                println!();
                print_next_step(configs, &rows)?;
            }
            (false, false) => print_next_step(configs, &rows)?,
        }
        let Some(next) = targets.iter().filter_map(|target| target.due).min() else { return Ok(total.exit) };
        tokio::select! { () = stop.cancelled() => return Ok(total.exit), () = tokio::time::sleep_until(next) => {} }
    }
}

fn print_next_step(configs: &[ProcessConfig], rows: &[TargetRow]) -> anyhow::Result<()> {
    let changes = planning::describe_changes(configs).to_lowercase();
    if rows.iter().any(TargetRow::is_over_limit) {
        return NextCommand::saving_plan().print(&format!("Dry run: {changes} To save a plan that you can approve:"));
    }
    table::print_text(&format!("Dry run: {changes} To execute actions, add --apply."));
    Ok(())
}

impl Scheduled<'_> {
    async fn scan(
        &mut self,
        session: &PlanSession,
        evidence_log: Option<&Arc<Journal>>,
        scope: &Scope,
        shows_progress: bool,
    ) -> anyhow::Result<Findings> {
        let config = self.config;
        let live = match &mut self.live {
            Some(live) => live,
            none => none.insert(unless_stopped(&session.stop, PlanInput::connect(config, evidence_log)).await?),
        };
        Findings::scan(session, ScanRequest::new(config, live, scope), None, shows_progress).await
    }
}

#[derive(serde::Serialize)]
struct WithAnnotations<'a> {
    #[serde(flatten)]
    report: &'a trimtab_events::ScanReport,
    #[serde(skip_serializing_if = "serde_json::Map::is_empty")]
    annotations: &'a serde_json::Map<String, serde_json::Value>,
}

/// Prints the result of one scan, with the target's name if there are `several`.
fn print_findings(
    context: &Context,
    config: &ProcessConfig,
    findings: &Findings,
    several: bool,
) -> anyhow::Result<TargetRow> {
    if several && !context.json() {
        planning::print_target_heading(config);
    }
    let prefix = if several { format!("target {}: ", config.target()) } else { String::new() };
    findings.print_warnings(&prefix);
    findings.print_problems(&prefix);
    if context.json() {
        let notes = &findings.scanned.head.notes;
        let report = WithAnnotations { report: &findings.scanned.planned.report, annotations: &notes.annotations };
        let result = WithStorage { result: &report, storage: notes.storage };
        println!("{}", with_notes(&result, &notes.warnings, notes.accounting.as_ref())?);
    } else {
        findings.print_view(config, Detail::Brief);
        println!();
    }
    Ok(TargetRow::planned(
        config,
        findings,
        if findings.scanned.has_read_errors() { Exit::Partial } else { Exit::Done },
    ))
}
