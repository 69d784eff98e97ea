//! `audit show`: who did what to a resource, when and why.

use std::collections::BTreeSet;

use trimtab_audit::internal::{Found, find_records, is_cause};
use trimtab_events::{Reason, STORAGE, StorageTotals};
use trimtab_runtime::internal::audit::{AuditEvent, compaction_of, kind_name};
use trimtab_runtime::journal::{Record, RecordKind};

use super::fields::Fields;
use super::terms::show_time;
use super::{find_files, report_archived};
use crate::cli::args::AuditShowArgs;
use crate::cli::table::printable;
use crate::cli::text::strip_code;
use crate::cli::{Context, Exit};
use crate::config::show_bytes;
use crate::error::Usage;
use crate::terminal::layout::Width;

pub(super) fn show(context: &Context, args: &AuditShowArgs) -> anyhow::Result<Exit> {
    let files = find_files(context, &args.file)?;
    report_archived(&files);
    let found = find_records(&files, &args.what)?;
    if found.records.is_empty() {
        anyhow::bail!(Usage(format!(
            "the audit log has no record of {:?}; give a decision ID, scan ID, trace ID, or a subject as \
             `trimtab audit list` shows it",
            args.what
        )));
    }
    if context.json() {
        return print_json(&found, &args.what);
    }
    let trace_link = context.global.process_config()?.telemetry.trace_link;
    print_text(&found, trace_link.as_deref());
    Ok(Exit::Done)
}

/// Scripts poll with the id of a scan until the command succeeds, and take the first line as its report.
fn print_json(found: &Found, name: &str) -> anyhow::Result<Exit> {
    if found.records.iter().all(|record| record.kind == RecordKind::Note && is_cause(record)) {
        anyhow::bail!(Usage(format!("the scan of {name} was requested, but has no report yet; see `trimtab status`")));
    }
    let mut records = Vec::from_iter(&found.records);
    records.sort_by_key(|record| record.kind != RecordKind::Scan);
    for record in records {
        let is_outcome = record.kind == RecordKind::Outcome;
        let triggers = is_outcome.then(|| found.triggers_of(record));
        let line = JsonRecord { record, triggers, approvers: is_outcome.then(|| found.approvers_of(record)) };
        println!("{}", serde_json::to_string(&line)?);
    }
    Ok(Exit::Done)
}

#[derive(serde::Serialize)]
struct JsonRecord<'a> {
    #[serde(flatten)]
    record: &'a Record,
    #[serde(skip_serializing_if = "Option::is_none")]
    triggers: Option<BTreeSet<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    approvers: Option<BTreeSet<String>>,
}

/// Consecutive records of one action share a heading. Every value is escaped, because a line break in a received record
/// could imitate another record.
fn print_text(found: &Found, trace_link: Option<&str>) {
    let mut approvals = BTreeSet::new();
    for (index, records) in found.records.chunk_by(|a, b| (&a.id, &a.subject) == (&b.id, &b.subject)).enumerate() {
        if index > 0 {
            println!();
        }
        for (label, value) in [("Subject:", &records[0].subject), ("ID:", &records[0].id)] {
            if !value.is_empty() {
                println!("{label:<8} {}", printable(value));
            }
        }
        let (mut intended, mut trace) = (Vec::new(), "");
        for record in records {
            let mut fields = Fields::of(record);
            match AuditEvent::of(record) {
                AuditEvent::Approve(_) => approvals.extend([(&record.id, record.at_ms)]),
                AuditEvent::Intent(intent) => {
                    intended = intent.decision().reasons();
                    intended.iter().for_each(|reason| add_reason(&mut fields, reason));
                }
                AuditEvent::Outcome(outcome) => {
                    let intended = std::mem::take(&mut intended);
                    for reason in outcome.reasons().iter().filter(|reason| !intended.contains(reason)) {
                        add_reason(&mut fields, reason);
                    }
                    if compaction_of(record).is_none() {
                        add_causes(&mut fields, record, found);
                    }
                    let unseen = found.plan_approval_of(record).filter(|one| approvals.insert((&one.id, one.at_ms)));
                    unseen.into_iter().for_each(|approval| fields.add_approval(approval));
                }
                _ => {}
            }
            if !record.trace_id.is_empty() && trace != record.trace_id {
                trace = &record.trace_id;
                fields.add("trace", trace_link.unwrap_or("{trace_id}").replace("{trace_id}", trace));
            }
            print_record(record, &fields);
        }
    }
}

fn print_record(record: &Record, fields: &Fields) {
    let width = Width::of_stdout();
    println!("  {}  {}", show_time(record.at_ms), kind_name(record.kind));
    for (label, value) in &fields.0 {
        println!("{}", width.wrap(&format!("    {:<10} ", printable(label)), &printable(value)));
    }
}

fn add_reason(fields: &mut Fields, reason: &Reason) {
    match StorageTotals::from_reasons(std::slice::from_ref(reason), STORAGE) {
        Some(totals) => fields.add("storage", totals.describe(&show_bytes)),
        None => fields.add("why", format_args!("{}: {}", reason.rule, strip_code(&reason.rule, &reason.says))),
    }
}

/// Adds who triggered and who approved the action of an outcome.
fn add_causes(fields: &mut Fields, outcome: &Record, found: &Found) {
    let triggers = found.triggers_of(outcome);
    if triggers.is_empty() {
        fields.add("trigger", "unknown: these logs have no record of the request");
    }
    triggers.iter().for_each(|trigger| fields.add("trigger", trigger));
    found.approvers_of(outcome).iter().for_each(|approver| fields.add("approver", approver));
}
