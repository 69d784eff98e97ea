//! `disk rescue`: returns bookies with full disks to service.

mod actions;
mod output;
mod text;

use std::cell::RefCell;
use std::sync::Arc;

use tokio::signal::unix::{SignalKind, signal};
use trimtab_executor::compaction::{CompactionOptions, CompactionParts, Selection};
use trimtab_executor::internal::rescue::{self, LocalBookie, RescueParts};
use trimtab_runtime::internal::systems::PULSAR;

use self::actions::PlanActions;
use self::output::Output;
use super::local_files::LocalFiles;
use super::passes::with_parts;
use crate::cli::args::RescueArgs;
use crate::cli::plan::NextCommand;
use crate::cli::selection::{Purpose, select_scope};
use crate::cli::signals::stop_on_signals;
use crate::cli::{Context, Exit};
use crate::process::Process;

pub(super) async fn rescue(context: &Context, args: RescueArgs) -> anyhow::Result<Exit> {
    let (mut config, scope) = (args.passes.config(context)?, args.scope.scope());
    args.caps.apply(&mut config)?;
    // A pass would end the undo of an orphan's deletion at once, so only topics are planned.
    if config.system.cluster() == PULSAR {
        config.system = PULSAR;
    }
    let (_, scope) = select_scope(vec![config.clone()], scope, None, Purpose::Act)?;
    let options = CompactionOptions { resume: true, ..args.passes.options(&config, args.apply) };
    let mut choices = args.passes.choices(context);
    // A dry run shows the steps of the command that it prints, which has this override if it is needed.
    choices.allow_under_replicated |= !args.apply;
    let files = LocalFiles::open(&config, args.passes.files)?.map(Arc::new);
    let selection = match &files {
        Some(files) => Selection::Local { bookie: files.bookie().to_owned(), files: files.clone() },
        None => Selection::Remote(Vec::new()),
    };
    stop_on_signals(context.stop.clone())?;
    // A dropped terminal must not end the watch of an open window.
    let _hangups = signal(SignalKind::hangup())?;
    let actions = PlanActions::new(&config, scope, &context.stop);
    let output = RefCell::new(Output::new(context.json(), args.apply));
    let work = async |compaction: &CompactionParts, process: &Process| {
        let parts = RescueParts {
            compaction,
            choices,
            bookies: args.bookie,
            local: files.as_deref().map(|files| files as &dyn LocalBookie),
            actions: &actions,
            scans: process.scans.clone(),
            target: config.target(),
            concurrency: config.limits.acts_at_once,
            allows_window: args.writable_window,
            fill_rate: args.fill_rate,
        };
        rescue::rescue(&parts, &|event| output.borrow_mut().print(&event)).await
    };
    let summary = Box::pin(with_parts(&config, selection, options, work)).await;
    let needed = actions.finish().await;
    let again = NextCommand::as_typed(&["disk", "rescue"]).with_caps(&config.caps, &needed);
    output.into_inner().finish(&summary?, again)
}
