//! Names the actions that `run --apply` has executed.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::Deserialize;
use trimtab_audit::internal::SharedActions;
use trimtab_events::internal::count;
use trimtab_events::{Status, Verdict};
use trimtab_runtime::internal::audit::{AuditEvent, OutcomeView, key_of_action, search_active_segment};
use trimtab_runtime::internal::systems::Profile;
use trimtab_runtime::journal::{Journal, JournalError, Record};
use trimtab_state::scans::Tally;
use uuid::Uuid;

use crate::cli::audit::terms::{describe_freed, describe_messages};
use crate::cli::table::printable;
use crate::terminal::layout::Width;

const LISTED: usize = 10;

/// Prints the largest actions that are done. The tally names those that are not.
pub(super) async fn print_actions(journal: &Journal, scan: Uuid, tally: &Tally, system: &Profile) {
    let lines = describe_largest(journal, &scan.to_string(), system).await.unwrap_or_else(|e| {
        // The actions have run, so their totals and the exit code must still follow.
        crate::terminal::warn(format_args!("cannot list the executed actions: {e}"));
        Vec::new()
    });
    lines.iter().for_each(|line| println!("{line}"));
    let done = tally.statuses.get(Status::Done.name()).unwrap_or(&0) + tally.announced;
    if let more @ 1.. = done.saturating_sub(lines.len() as u64) {
        print_wrapped!("{} not shown; see `trimtab audit list`.", count(more, "action"));
    }
}

async fn describe_largest(journal: &Journal, scan: &str, system: &Profile) -> Result<Vec<String>, JournalError> {
    let (mut largest, mut shared) = (Vec::new(), SharedActions::default());
    for action in journal.list_finished_actions(scan).await? {
        let outcome = journal.read_last_outcome(&action).await?;
        for decision in outcome.as_ref().map(|record| shared.add(record)).unwrap_or_default() {
            largest.extend(journal.read_last_outcome(&key_of_action(decision, scan)).await?);
        }
        largest.extend(outcome.filter(|record| OutcomeView(&record.body).status() == Status::Done.name()));
        largest.sort_by_cached_key(|record| (Reverse(OutcomeView(&record.body).freed_bytes()), record.subject.clone()));
        largest.truncate(LISTED);
    }
    // Only an intent has the number of messages. It is left out rather than searched for in the sealed segments.
    let mut messages = BTreeMap::new();
    if !largest.is_empty() {
        search_active_segment(journal, scan, |record| {
            if let AuditEvent::Intent(intent) = AuditEvent::of(&record)
                && intent.decision().scan().id() == Some(scan)
                && largest.iter().any(|outcome| outcome.id == record.id)
            {
                messages.insert(record.id.clone(), describe_messages(intent.decision(), system));
            }
        })?;
    }
    Ok(largest.iter().map(|outcome| describe(outcome, messages.remove(&outcome.id).flatten(), system)).collect())
}

fn describe(outcome: &Record, messages: Option<String>, system: &Profile) -> String {
    let verb = match Verdict::deserialize(&outcome.body["verdict"]) {
        Ok(Verdict::Trim) => "Trimmed",
        Ok(Verdict::ExpireThenTrim) => "Expired and trimmed",
        Ok(Verdict::StartClock) => "Started the retention time of",
        Ok(Verdict::Mark) => "Marked",
        Ok(Verdict::Consume) => "Released the backlog of",
        Ok(Verdict::DeleteSubscription | Verdict::DeleteOrphan) => "Deleted",
        Ok(Verdict::Purge) => "Purged",
        _ => "Changed",
    };
    let (action, width) = (format!("{verb} {}", printable(&outcome.subject)), Width::of_stdout());
    let amounts =
        Vec::from_iter(messages.into_iter().chain(describe_freed(OutcomeView(&outcome.body), system))).join(", ");
    match format!("{action}: {amounts}") {
        _ if amounts.is_empty() => action,
        line if width.fits(&line) => line,
        _ => format!("{action}:\n{}", width.wrap("  ", &amounts)),
    }
}
