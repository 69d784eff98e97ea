//! `plan`: scans a cluster or a snapshot, and prints or saves the proposed actions.

mod command;
mod files;
mod origin;
mod output;
mod target_plan;

use std::path::PathBuf;

use anyhow::Context as _;
use trimtab_events::Scope;

pub(super) use self::command::NextCommand;
use self::files::{file_of, retire};
pub(super) use self::origin::{ApplyHint, ConsoleOrigin};
use self::target_plan::TargetPlan;
use super::args::PlanArgs;
use super::planning::TargetRow;
use super::selection::{Purpose, select_scope, snapshot_target};
use super::{Context, Exit};
use crate::api::planning::{History, PlanInput, PlanSession, open_evidence_log};
use crate::config::ProcessConfig;
use crate::error::unless_stopped;

pub(crate) async fn plan(context: &Context, args: PlanArgs) -> anyhow::Result<Exit> {
    let mut configs = context.global.configs()?;
    args.source.apply_all(&mut configs)?;
    for config in &mut configs {
        config.override_bus(args.nats.as_deref());
        args.caps.apply_unchecked(config)?;
    }
    if let Some(file) = &args.snapshot {
        super::detect::detect_snapshot(snapshot_target(&mut configs)?, file)?;
    }
    let purpose = if args.out.is_some() { Purpose::Act } else { Purpose::Show };
    let (configs, scope) = select_scope(configs, args.scope.scope(), args.explain.as_deref(), purpose)?;
    plan_targets(context, &args, &configs, &scope).await
}

/// Plans the targets concurrently. One of several is printed as soon as it is ready, and its failure stops no other.
async fn plan_targets(
    context: &Context,
    args: &PlanArgs,
    configs: &[ProcessConfig],
    scope: &Scope,
) -> anyhow::Result<Exit> {
    let several = configs.len() > 1;
    let mut files = Vec::new();
    for config in configs {
        if several {
            config.check().with_context(|| format!("target {}", config.target()))?;
            files.push(args.out.as_deref().map(|out| file_of(out, config.target())).transpose()?);
        } else {
            config.check()?;
            files.push(args.out.clone());
        }
    }
    let opened = async {
        let evidence_log = if args.snapshot.is_none() { open_evidence_log(configs)? } else { None };
        let history = if args.remember { History::RecordIfPossible } else { History::Read };
        anyhow::Ok((evidence_log, PlanSession::open(configs, history, &context.stop).await?))
    };
    let retire_all = |_: &_| files.iter().flatten().filter(|_| several).for_each(|file| retire(file));
    let (evidence_log, session) = opened.await.inspect_err(retire_all)?;
    if args.snapshot.is_none() && configs.iter().any(ProcessConfig::wakes_namespaces) {
        super::signals::stop_on_signals(context.stop.clone())?;
    }
    let create = async |config: &ProcessConfig, file: &Option<PathBuf>| {
        let now_ms = args.now.map(|now| now.0);
        let mut input = match &args.snapshot {
            Some(file) => PlanInput::snapshot(config, file, now_ms).await,
            None => unless_stopped(&context.stop, PlanInput::connect(config, evidence_log.as_ref())).await,
        }?;
        input.now_ms = now_ms.or(input.now_ms);
        if args.snapshot.is_some() && input.now_ms.is_none() {
            eprintln!("note: the snapshot has no time, so ages count from the present; see --now");
        }
        let mut plan = TargetPlan::create(&session, config, &input, args, scope, !several).await?;
        file.iter().try_for_each(|file| plan.save(file, config))?;
        if several { output::print_section(context, args, config, plan) } else { Ok(plan) }
    };
    let plans = configs.iter().zip(&files).map(async |(config, file)| match create(config, file).await {
        Ok(plan) => Ok((TargetRow::planned(config, &plan.findings, plan.exit(args)), Some(plan))),
        Err(e) if several => {
            let row = TargetRow::failed(config, e);
            file.iter().for_each(|file| retire(file));
            Ok((row, None))
        }
        Err(e) => Err(e),
    });
    let ended = futures::future::try_join_all(plans).await;
    session.close().await;
    output::print_result(context, args, configs, ended?)
}
