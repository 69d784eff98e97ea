//! `plan`: scans a cluster or a snapshot, and prints or saves the proposed actions.

mod several;
mod target_plan;

use std::io::BufWriter;

use anyhow::Context as _;
use trimtab_events::Scope;

use self::target_plan::{PlanInput, TargetPlan};
use super::args::PlanArgs;
use super::planning::{self, PlanSession};
use super::selection::{snapshot_target, targets_in_scope};
use super::snapshot::open_snapshot;
use super::{Context, Exit};
use crate::config::{FullConfig, System};

pub(crate) async fn plan(context: &Context, args: PlanArgs) -> anyhow::Result<Exit> {
    let mut configs = context.global.configs()?;
    args.source.apply_all(&mut configs)?;
    for config in &mut configs {
        config.nats.url = args.nats.clone().or(config.nats.url.take());
    }
    if let Some(file) = &args.snapshot {
        super::detect::detect_snapshot(snapshot_target(&mut configs)?, file)?;
    }
    let mut scope = args.scope.scope();
    if let Some(topic) = args.explain.as_deref().filter(|topic| !topic.is_empty()) {
        scope.topic = Some(topic.to_owned());
    }
    match targets_in_scope(configs, &scope)?.as_slice() {
        [config] => plan_one(context, &args, config, &scope).await,
        configs => several::plan_all(context, &args, configs, &scope).await,
    }
}

async fn plan_one(context: &Context, args: &PlanArgs, config: &FullConfig, scope: &Scope) -> anyhow::Result<Exit> {
    config.check()?;
    let input = match &args.snapshot {
        Some(file) => {
            let (inventory, taken_ms) = open_snapshot(config, file, args.now.map(|now| now.0))?;
            PlanInput::snapshot(inventory, taken_ms).await?
        }
        None => PlanInput::connect(config, planning::open_evidence_log(std::slice::from_ref(config))?.as_ref()).await?,
    };
    let session = PlanSession::open(config, args.remember).await?;
    let plan = TargetPlan::create(&session, config, &input, args, scope, true).await;
    session.close().await;
    let mut plan = plan?;
    plan.findings.print_warnings("");
    if let Some(file) = &args.out {
        plan.save(file)?;
    }
    if context.json() {
        plan.write(&mut BufWriter::new(std::io::stdout().lock())).context("cannot write the plan")?;
    } else {
        plan.print(args, config, "")?;
        print_next_step(&plan, args, config)?;
    }
    Ok(plan.exit(args))
}

fn print_next_step(plan: &TargetPlan, args: &PlanArgs, config: &FullConfig) -> anyhow::Result<()> {
    match (&args.out, &args.snapshot) {
        (Some(file), _) => println!("Saved the plan. To execute it: {}", super::apply::command_line(file, config)?),
        (None, Some(_)) => {
            let scheme = if config.system == System::Hedwig { "hedwig+zk" } else { "zk" };
            print_unsaved(false, args);
            println!("To plan on a live cluster (reads metadata only): trimtab plan --from {scheme}://HOST:2181");
        }
        (None, None) => print_unsaved(plan.findings.groups.has_actions(), args),
    }
    Ok(())
}

fn print_unsaved(has_actions: bool, args: &PlanArgs) {
    if has_actions {
        println!("Nothing was changed. Save the plan with -o FILE, then execute it with `trimtab apply FILE`.");
    } else if args.explain.is_none() {
        println!("Nothing was changed. To see the reasons, add --explain.");
    } else {
        println!("Nothing was changed.");
    }
}
