//! `plan` for several targets: a section and a file for each, and their total.

use std::ffi::{OsStr, OsString};
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use futures::stream::{FuturesUnordered, StreamExt};
use serde_json::json;
use trimtab_events::Scope;

use super::print_unsaved;
use super::target_plan::{PlanInput, TargetPlan};
use crate::cli::apply::command_line;
use crate::cli::args::PlanArgs;
use crate::cli::planning::{PlanSession, TargetRow, Total, open_evidence_log, print_target_heading, print_totals};
use crate::cli::{Context, Exit, Usage};
use crate::config::FullConfig;

/// Plans the targets concurrently. Each plan is saved and printed as soon as it is ready.
pub(super) async fn plan_all(
    context: &Context,
    args: &PlanArgs,
    configs: &[FullConfig],
    scope: &Scope,
) -> anyhow::Result<Exit> {
    for config in configs {
        config.check().with_context(|| format!("target {}", config.target()))?;
    }
    let files: Vec<_> = configs
        .iter()
        .map(|config| args.out.as_deref().map(|out| file_of(out, config.target())).transpose())
        .collect::<Result<_, _>>()?;
    let opened =
        async { anyhow::Ok((open_evidence_log(configs)?, PlanSession::open(&configs[0], args.remember).await?)) };
    let (evidence_log, session) = opened.await.inspect_err(|_| files.iter().flatten().for_each(|file| retire(file)))?;
    let create = async |index: usize| {
        let input = PlanInput::connect(&configs[index], evidence_log.as_ref()).await?;
        let mut plan = TargetPlan::create(&session, &configs[index], &input, args, scope, false).await?;
        files[index].iter().try_for_each(|file| plan.save(file))?;
        anyhow::Ok(plan)
    };
    let mut running: FuturesUnordered<_> = (0..configs.len()).map(async |index| (index, create(index).await)).collect();
    let mut ended = Vec::new();
    while let Some((index, plan)) = running.next().await {
        let config = &configs[index];
        match plan.and_then(|plan| print_section(context, args, config, plan)) {
            Ok(plan) => ended.push((index, TargetRow::planned(config, &plan.findings, plan.exit(args)), Some(plan))),
            Err(e) => {
                ended.push((index, TargetRow::failed(config, &e), None));
                files[index].iter().for_each(|file| retire(file));
            }
        }
    }
    drop(running);
    session.close().await;
    ended.sort_by_key(|(index, ..)| *index);
    let (rows, mut plans): (Vec<_>, Vec<_>) = ended.into_iter().map(|(_, row, plan)| (row, plan)).unzip();
    let total = Total::of(&rows);
    if context.json() {
        write_json(&rows, &mut plans, &files, &total).context("cannot write the plans")?;
        return Ok(total.exit);
    }
    print_totals(&rows, &total);
    if total.exit == Exit::Failed {
        return Ok(total.exit);
    }
    println!();
    if args.out.is_none() {
        print_unsaved(plans.iter().flatten().any(|plan| plan.findings.groups.has_actions()), args);
    }
    for ((config, plan), file) in configs.iter().zip(&plans).zip(&files) {
        if let (Some(_), Some(file)) = (plan, file) {
            println!("Saved the plan for {}. To execute it: {}", config.target(), command_line(file, config)?);
        }
    }
    Ok(total.exit)
}

fn print_section(
    context: &Context,
    args: &PlanArgs,
    config: &FullConfig,
    mut plan: TargetPlan,
) -> anyhow::Result<TargetPlan> {
    let prefix = format!("target {}: ", config.target());
    plan.findings.print_warnings(&prefix);
    if !context.json() {
        print_target_heading(config);
        plan.print(args, config, &prefix)?;
    }
    Ok(plan)
}

/// Inserts the target's name before the extension: `plan.json` becomes `plan.east.json`.
fn file_of(out: &Path, target: &str) -> Result<PathBuf, Usage> {
    let Some(stem) = out.file_stem().filter(|_| !out.is_dir()) else {
        return Err(Usage(format!("-o {} is not a file name; give one such as plan.json", out.display())));
    };
    let parts: Vec<OsString> = [stem, target.as_ref()].into_iter().chain(out.extension()).map(Into::into).collect();
    Ok(out.with_file_name(parts.join(OsStr::new("."))))
}

/// Renames the earlier plan of a target that has no new one, so that it is not applied together with the new plans.
fn retire(file: &Path) {
    if !file.is_file() {
        return;
    }
    let mut old = file.as_os_str().to_owned();
    old.push(".old");
    match std::fs::rename(file, &old) {
        Ok(()) => eprintln!("warning: {} is not from this run, and was renamed to {}", file.display(), old.display()),
        Err(e) => eprintln!("warning: {} is not from this run, and cannot be renamed: {e}; remove it", file.display()),
    }
}

/// Writes one document. The items of each plan are streamed from its spool.
fn write_json(
    rows: &[TargetRow],
    plans: &mut [Option<TargetPlan>],
    files: &[Option<PathBuf>],
    total: &Total,
) -> std::io::Result<()> {
    let mut out = BufWriter::new(std::io::stdout().lock());
    write!(out, r#"{{"total":{},"targets":["#, json!(total))?;
    for (index, ((row, plan), file)) in rows.iter().zip(plans).zip(files).enumerate() {
        let separator = if index == 0 { "" } else { "," };
        write!(out, "{separator}\n{{\"target\":{},\"system\":{}", json!(row.name), json!(row.system))?;
        if let Err(cause) = &row.result {
            write!(out, r#","error":{}"#, json!(cause))?;
        }
        if let Some(plan) = plan {
            if let Some(file) = file {
                write!(out, r#","file":{}"#, json!(file.to_string_lossy()))?;
            }
            write!(out, r#","plan":"#)?;
            plan.write(&mut out)?;
        }
        write!(out, "}}")?;
    }
    writeln!(out, "\n]}}")?;
    out.flush()
}
