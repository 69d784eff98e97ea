//! `apply`: executes a saved plan.

mod approval;
mod totals;

use trimtab_events::Decision;
use trimtab_scanner::internal::PlanFile;
use trimtab_scanner::internal::view::Detail;

pub(super) use self::approval::Reviewer;
use self::totals::Totals;
use super::args::ApplyArgs;
use super::deployment::watch_start_up;
use super::disk::kafka::{self, FreePlan};
use super::progress::ApplyProgress;
use super::saved_plan::SavedPlan;
use super::{Context, Exit, table};
use crate::api::Client;

/// `approved` is the value of `--approve`.
pub(crate) async fn apply(context: &Context, args: ApplyArgs, approved: Option<&str>) -> anyhow::Result<Exit> {
    let watchdog = watch_start_up(&context.stop, Exit::Partial, None);
    let file = PlanFile::read(&args.plan)?;
    let Some(reviewer) = Reviewer::new(context, &file, approved) else { return Ok(Exit::Stopped) };
    if let Some(plan) = FreePlan::decode(&file)? {
        drop(watchdog);
        return kafka::apply(context, &args, &plan, reviewer).await;
    }
    let plan = SavedPlan::decode(file)?;
    let mut config = context.global.config_of(&plan.head.plan.target)?;
    args.source.apply(&mut config)?;
    args.caps.apply(&mut config)?;
    config.override_bus(args.nats.as_deref());
    config.select_orphans_if_named(&plan.head.plan.target);
    let (actions, view) = (&plan.items.actions, plan.view(Detail::Brief));
    let mut totals = Totals::new(config.system, actions.count(), context.json());
    let client = Client::of(config, &context.stop);
    let Some(checked) = client.check(&plan.head, &args.plan.display().to_string(), actions).await? else {
        report_empty_plan(context);
        return Ok(Exit::Done);
    };
    let excess = checked.excess();
    if !context.json() {
        let print =
            if reviewer.must_review(excess.as_ref()) { table::print_view } else { table::print_result_and_losses };
        print(&view, excess.as_ref());
        println!();
    }
    let Some(approval) = reviewer.approve(excess).await? else { return Ok(Exit::Stopped) };
    let execution = checked.start(&crate::wiring::user_name(), &approval).await?;
    drop(watchdog);
    let progress = ApplyProgress::new(actions.count());
    let mut report = |decision: &Decision, result| {
        progress.advance(1);
        totals.add(decision, result);
    };
    let ended = execution.run(&mut plan.decisions(), &mut report).await;
    drop(progress);
    let exit = totals.finish(ended.is_ok());
    ended.map(|()| exit)
}

/// JSON output has one line for each action, and nothing else.
pub(super) fn report_empty_plan(context: &Context) {
    let message = "The plan has no actions to execute.";
    if context.json() { eprintln!("{message}") } else { println!("{message}") }
}
