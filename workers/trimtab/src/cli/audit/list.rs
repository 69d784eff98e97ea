//! `audit list`: one row for each action, and the approvals that overrode a safety limit.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use trimtab_audit::internal::{Action, IN_PROGRESS, Released, list_actions_inspecting, remove_copies};
use trimtab_events::Status;
use trimtab_events::internal::show_freed;
use trimtab_runtime::internal::audit::received_of;
use trimtab_runtime::journal::Record;

use super::approval::Override;
use super::terms::{RESTORE, show_time, system_of};
use super::{find_files, report_archived};
use crate::cli::args::AuditListArgs;
use crate::cli::table::{print, printable, table};
use crate::cli::{Context, Exit};
use crate::config::show_bytes;

const RECOVER: &str = "recover";

pub(super) fn list(context: &Context, args: &AuditListArgs) -> anyhow::Result<Exit> {
    let files = find_files(context, &args.file)?;
    report_archived(&files);
    let mut overrides = Vec::new();
    let keep_override = |record: &Record| overrides.extend(Override::of(record).map(|_| record.clone()));
    let actions = list_actions_inspecting(&files, args.subject.as_deref().unwrap_or_default(), keep_override)?;
    if context.json() {
        for action in &actions {
            let mut line = json!({
                "decision": action.decision, "scan": action.scan, "at_ms": action.at_ms, "subject": action.subject,
                "verdict": action.verdict, "status": action.status, "freed": action.freed, "freed_bytes": action.bytes,
                "trace_id": action.trace_id, "executor": action.executor, "target": action.target,
            });
            match action.released {
                Some(Released::Ledgers(ledgers)) => line["released"] = json!(ledgers),
                Some(Released::Unknown) => line["released"] = Value::Null,
                None => {}
            }
            println!("{line}");
        }
        return Ok(Exit::Done);
    }
    match (actions.is_empty(), &args.subject) {
        (true, Some(text)) => print_wrapped!("No recorded action has {text:?} in its subject."),
        (true, None) => println!("No action is recorded."),
        (false, _) => print_actions(&actions),
    }
    let scans = BTreeSet::from_iter(actions.iter().map(|action| &action.scan));
    overrides.retain(|record| args.subject.is_none() || scans.contains(&record.id));
    print_overrides(overrides);
    Ok(Exit::Done)
}

fn print_actions(actions: &[Action]) {
    let mut targets = actions.iter().map(|action| &action.target).filter(|target| !target.is_empty());
    let has_several_targets = targets.next().is_some_and(|first| targets.any(|other| other != first));
    let has_ledgers = actions.iter().any(|action| describe_ledgers(action).is_some());
    let mut header = vec!["TIME", "STATUS", "VERDICT"];
    header.extend(has_ledgers.then_some("LEDGERS"));
    header.extend(["BYTES", "SUBJECT", "DECISION"]);
    header.extend(has_several_targets.then_some("TARGET"));
    let mut rows = table(&header, if has_ledgers { &[3, 4] } else { &[3] });
    for action in actions {
        let status = if action.status == IN_PROGRESS { "in progress" } else { &action.status };
        let mut cells = vec![show_time(action.at_ms), status.to_owned(), action.verdict.clone()];
        cells.extend(has_ledgers.then(|| describe_ledgers(action).unwrap_or_else(|| "-".to_owned())));
        cells.push(describe_bytes(action).unwrap_or_else(|| "unknown".to_owned()));
        cells.extend([action.subject.clone(), action.decision.clone()]);
        cells.extend(has_several_targets.then(|| action.target.clone()));
        rows.add_row(cells);
    }
    print(&rows);
}

/// `None` if the action does not concern ledgers.
fn describe_ledgers(action: &Action) -> Option<String> {
    let applies = !action.is_compaction && action.verdict != RECOVER && system_of(&action.subject).has_ledgers();
    applies.then(|| match action.released {
        Some(Released::Ledgers(ledgers)) => format!("{ledgers} released"),
        None if action.status != IN_PROGRESS => action.freed.to_string(),
        _ => "unknown".to_owned(),
    })
}

/// `None` if the amount is unknown.
fn describe_bytes(action: &Action) -> Option<String> {
    match action.verdict.as_str() {
        RESTORE => {
            let bytes = action.intended_bytes.filter(|_| action.status == Status::Done.name())?;
            Some(format!("{} restored", show_bytes(bytes)))
        }
        RECOVER => Some(format!("{} cut", show_bytes(action.bytes?))),
        _ if !system_of(&action.subject).has_sizes() => None,
        _ => show_freed(action.bytes?, action.storage.as_slice(), show_bytes),
    }
}

fn print_overrides(mut records: Vec<Record>) {
    records.sort_by_key(|record| record.at_ms);
    remove_copies(&mut records, |record| record);
    if !records.is_empty() {
        println!("\nApproved over a safety limit:");
    }
    for record in &records {
        let Some(Override { by, how, limit }) = Override::of(record) else { continue };
        let digest = record.body["digest"].as_str().map(|digest| format!(" (digest {digest:.16})")).unwrap_or_default();
        let sender = received_of(record).map(|event| format!(" (unsigned record from {})", event.source()));
        let text = format!("{by}{} approved {}{digest} {how}: {limit}", sender.unwrap_or_default(), record.id);
        print_wrapped!(" {}  {}", show_time(record.at_ms), printable(&text));
    }
}
