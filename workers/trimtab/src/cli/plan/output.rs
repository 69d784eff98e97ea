//! The output of `plan`: one plan, or a section for each target and their total.

use std::io::{BufWriter, Write};

use anyhow::Context as _;
use serde_json::json;

use super::command::NextCommand;
use super::target_plan::TargetPlan;
use crate::cli::args::PlanArgs;
use crate::cli::planning::{TargetRow, Total, describe_changes, print_target_heading, print_totals};
use crate::cli::selection::{Purpose, select_scope};
use crate::cli::table::print_text;
use crate::cli::{Context, Exit};
use crate::config::ProcessConfig;
use crate::error::describe_error;

/// Prints the plan of the only target, or the total of several. The lists have an entry for each target.
pub(super) fn print_result(
    context: &Context,
    args: &PlanArgs,
    configs: &[ProcessConfig],
    ended: Vec<(TargetRow, Option<TargetPlan>)>,
) -> anyhow::Result<Exit> {
    let (rows, mut plans): (Vec<_>, Vec<_>) = ended.into_iter().unzip();
    let total = Total::of(&rows);
    if let [Some(plan)] = plans.as_mut_slice() {
        return print_only_plan(context, args, &configs[0], plan).map(|()| total.exit);
    }
    if context.json() {
        write_json(&rows, &mut plans, &total).context("cannot write the plans")?;
        return Ok(total.exit);
    }
    print_totals(&rows, &total);
    if total.exit == Exit::Failed {
        return Ok(total.exit);
    }
    println!();
    if args.out.is_none() {
        print_unsaved(plans.iter().flatten().any(|plan| plan.findings.has_actions()), args, configs)?;
    }
    for (config, plan) in configs.iter().zip(&plans) {
        plan.iter().try_for_each(|plan| print_saved(plan, config, &format!("the plan for {}", config.target())))?;
    }
    Ok(total.exit)
}

fn print_only_plan(
    context: &Context,
    args: &PlanArgs,
    config: &ProcessConfig,
    plan: &mut TargetPlan,
) -> anyhow::Result<()> {
    plan.findings.print_warnings("");
    if context.json() {
        return plan.write(&mut BufWriter::new(std::io::stdout().lock())).context("cannot write the plan");
    }
    plan.print(args, config, "")?;
    let configs = std::slice::from_ref(config);
    if args.out.is_none() {
        return print_unsaved(plan.findings.has_actions(), args, configs);
    }
    if args.snapshot.is_none() && config.wakes_namespaces() {
        print_text(describe_changes(configs));
    }
    print_saved(plan, config, "the plan")
}

fn print_saved(plan: &TargetPlan, config: &ProcessConfig, name: &str) -> anyhow::Result<()> {
    let Some((file, digest)) = &plan.saved else { return Ok(()) };
    let (show, actions) = (NextCommand::new(&["show"]).with_file(file), &plan.findings.items.actions);
    if actions.count() == 0 {
        print_text(&format!("Saved {name}. It has no actions."));
        return Ok(());
    }
    if config.address_of(config.system).is_none() {
        return show.print(&format!("Saved {name}. To list every action:"));
    }
    let status = match actions.count() > actions.largest.len() as u64 {
        true => format!("Saved {name}; `{}` lists every action.", show.line()?),
        false => format!("Saved {name}."),
    };
    NextCommand::as_typed(&["apply"]).with_file(file).print_apply(
        &status,
        digest,
        plan.findings.excess(config).as_ref(),
    )
}

fn print_unsaved(has_actions: bool, args: &PlanArgs, configs: &[ProcessConfig]) -> anyhow::Result<()> {
    let changes = describe_changes(if args.snapshot.is_none() { configs } else { &[] });
    // The name of a subscriber shows its whole topic, but cannot be the scope of a saved plan.
    if has_actions && select_scope(configs.to_vec(), args.scope.scope(), args.explain.as_deref(), Purpose::Act).is_ok()
    {
        NextCommand::saving_plan().print(&format!("{changes} To save the plan for `show` and `apply`:"))
    } else if args.explain.is_none() {
        NextCommand::as_typed(&["plan"]).with("--explain", None).print(&format!("{changes} To see the reasons:"))
    } else {
        print_text(changes);
        Ok(())
    }
}

/// Prints the plan of one of several targets.
pub(super) fn print_section(
    context: &Context,
    args: &PlanArgs,
    config: &ProcessConfig,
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

/// Writes one document. The items of each plan are streamed from its spool.
fn write_json(rows: &[TargetRow], plans: &mut [Option<TargetPlan>], total: &Total) -> std::io::Result<()> {
    let mut out = BufWriter::new(std::io::stdout().lock());
    write!(out, r#"{{"total":{},"targets":["#, json!(total))?;
    for (index, (row, plan)) in rows.iter().zip(plans).enumerate() {
        let separator = if index == 0 { "" } else { "," };
        write!(out, "{separator}\n{{\"target\":{},\"system\":{}", json!(row.name), json!(row.system))?;
        if let Err(cause) = &row.result {
            write!(out, r#","error":{}"#, json!(describe_error(cause)))?;
        }
        if let Some(plan) = plan {
            if let Some((file, _)) = &plan.saved {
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
