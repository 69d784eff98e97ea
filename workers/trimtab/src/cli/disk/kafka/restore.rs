//! `disk restore`: copies moved segments back to a broker that has not run since.

use serde_json::json;
use trimtab_events::internal::count;
use trimtab_events::{Reason, Status};
use trimtab_recovery::internal::{Access, Kept, Missing, Removal, Restore};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::JournalError;

use super::records::{Change, LOG, RESTORE, Records};
use super::{check_state_volume, text, usage_unless_busy};
use crate::cli::args::RestoreArgs;
use crate::cli::table::size;
use crate::cli::{Context, Exit};
use crate::wiring;

pub(crate) async fn restore(context: &Context, args: RestoreArgs) -> anyhow::Result<Exit> {
    let access = if args.apply { Access::Locked } else { Access::Stopped };
    let restore = Restore::open(&args.directory, access).map_err(usage_unless_busy)?;
    let mut records = None;
    if args.apply {
        let config = context.global.kafka_config()?;
        check_state_volume(&config, restore.broker())?;
        let journal = wiring::open_audit_log(&config, LOG, Clock::system())?;
        let opened = Records { journal, broker: restore.broker(), run: uuid::Uuid::now_v7(), verdict: RESTORE };
        opened.conclude_interrupted().await?;
        records = Some(opened);
    }
    let partitions = restore.find_missing()?;
    if let Some(records) = records.as_ref().filter(|_| !partitions.is_empty()) {
        let bytes = partitions.iter().flat_map(|(_, missing)| missing).map(Missing::bytes).sum();
        records.approve(partitions.len(), bytes, &Default::default()).await?;
    }
    let (mut bytes, mut incomplete, mut recorded) = (0, Vec::new(), Ok(()));
    for (removal, missing) in partitions {
        let change;
        (change, recorded) = match recorded {
            Ok(()) => restore_partition(&args, records.as_ref(), removal, missing).await,
            Err(error) => (skip_unaudited(removal), Err(error)),
        };
        change.print(context.json(), if args.apply { "restored" } else { "would get back" })?;
        bytes += change.bytes;
        if change.reason.is_some() {
            incomplete.push(&removal.directory);
        }
    }
    if !context.json() {
        let directory = text::quoted(&args.directory);
        match (bytes, args.apply) {
            (0, _) if incomplete.is_empty() => print_wrapped!("The broker has all the segments in {directory}."),
            (0, _) => print_wrapped!("\nNothing was restored."),
            (_, false) => print_wrapped!("\nNothing was changed. Add --apply to restore {}.", size(bytes)),
            (_, true) => print_wrapped!(
                "\nRestored {}. The broker deletes expired segments soon after it starts, unless their retention is \
                 raised, so the copies in {directory} stay until you delete them.",
                size(bytes)
            ),
        }
        let log_dirs = Vec::from_iter(restore.broker().paths().iter().map(|dir| text::quoted(dir))).join(" ");
        print_wrapped!(
            "{} The broker needs some to start; `trimtab recover --check {log_dirs}` warns if it is too little.",
            text::free_space(restore.broker())
        );
    }
    if !incomplete.is_empty() {
        eprintln!(
            "warning: the restore is incomplete for {}. Correct the causes and run it again before the broker starts, \
             because no restore is possible afterwards",
            text::names(&incomplete)
        );
    }
    recorded?;
    Ok(if incomplete.is_empty() { Exit::Done } else { Exit::Partial })
}

fn skip_unaudited(removal: &Removal) -> Change {
    let mut change = Change::of(removal);
    change.end_with(Status::Skipped, Kept::new("error", "the audit log cannot be written"));
    change
}

/// Returns the change and whether its audit records were written. A dry run has no `records`.
async fn restore_partition(
    args: &RestoreArgs,
    records: Option<&Records<'_>>,
    removal: &Removal,
    missing: Result<Missing<'_>, Kept>,
) -> (Change, Result<(), JournalError>) {
    let mut change = Change::of(removal);
    match (missing, records) {
        (Err(kept), _) => change.end_with(Status::Skipped, kept),
        (Ok(missing), None) => {
            (change.status, change.reason) = (Status::Pending, missing.blocked().cloned());
            change.count(&missing.segments());
        }
        (Ok(missing), Some(records)) => {
            let undone = Removal { segments: missing.segments(), ..removal.clone() };
            let says = format!("{} from {}", count(undone.segments.len(), "segment"), args.directory.display());
            let why = Reason { rule: "restore".into(), says, inputs: Default::default() };
            if let Err(error) = records.intend(&change, missing.bytes(), why, json!({ "removal": undone })).await {
                return (skip_unaudited(removal), Err(error));
            }
            let mut restored = 0;
            let error = missing.execute(&mut restored).err().map(|error| Kept::new("error", error.to_string()));
            change.reason = error.or_else(|| missing.blocked().cloned());
            change.status = if change.reason.is_some() { Status::Failed } else { Status::Done };
            change.count(&undone.segments[undone.segments.len() - restored..]);
        }
    }
    let Some(records) = records else { return (change, Ok(())) };
    let recorded = records.conclude(&change, Some(0)).await.map(drop);
    (change, recorded)
}
