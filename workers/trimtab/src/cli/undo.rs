//! `undo`: reverses an action.

use trimtab_executor::internal::{NoAction, PastAction};

use super::args::UndoArgs;
use super::deployment::watch_start_up;
use super::{Context, Exit, audit};
use crate::api::Client;

pub(crate) async fn undo(context: &Context, args: UndoArgs) -> anyhow::Result<Exit> {
    let watchdog = watch_start_up(&context.stop, Exit::Partial, None);
    let files = audit::find_files(context, &args.file)?;
    let action = PastAction::find(&files, args.decision)?;
    if let Err(NoAction::NotFound(_) | NoAction::OnlyOutcome(..)) = action {
        audit::report_archived(&files);
    }
    let action = action?;
    let mut config = context.global.config_of(&action.undo.decision.target)?;
    args.source.apply(&mut config)?;
    config.select_orphans_if_named(&action.undo.decision.target);
    let undone = Client::of(config, &context.stop).reverse(&action, &args.by, Some(watchdog)).await?;
    match undone.report.as_ref().filter(|_| context.json()) {
        Some(report) => println!("{}", serde_json::to_value(report)?),
        None => print_wrapped!("{undone}"),
    }
    // A restored position exits with 0 even without its messages, which scripts rely on.
    Ok(if undone.report.is_some_and(|report| report.skipped.is_some()) { Exit::Partial } else { Exit::Done })
}
