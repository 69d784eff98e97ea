//! Converts audit records to timeline steps: seen, decided, intended, called, verified, freed.

use std::collections::HashMap;

use serde_json::Value;
use trimtab_events::Reason;
use trimtab_events::internal::show_freed;

use super::terms::{Terms, count};
use super::views::{Fact, Step};
use trimtab_runtime::clock::timestamp;
use trimtab_runtime::journal::{Record, RecordKind};

/// The ID of the scan or plan that produced a record's decision.
pub(super) fn scan_of(record: &Record) -> Option<String> {
    let scan = match record.kind {
        RecordKind::Intent => &record.body["decision"]["scan"]["id"],
        RecordKind::Outcome => &record.body["scan"]["id"],
        _ => return None,
    };
    scan.as_str().map(str::to_owned)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn reasons(of: &Value) -> Vec<Reason> {
    serde_json::from_value(of["reasons"].clone()).unwrap_or_default()
}

fn fact(name: &str, value: impl Into<String>) -> Fact {
    Fact { name: name.to_owned(), value: value.into() }
}

/// The non-empty fields of an object as facts. `names` pairs each field with its label.
fn facts(terms: Terms, of: &Value, names: &[(&str, &str)]) -> Vec<Fact> {
    let shown = |field: &str, value: &Value| match value {
        Value::String(text) => text.clone(),
        Value::Number(_) if field.ends_with("bytes") => terms.size(value.as_i64().unwrap_or(0)),
        Value::Number(_) if field.ends_with("_ms") => timestamp(value.as_i64().unwrap_or(0)).to_string(),
        Value::Array(all) => list(all),
        other => other.to_string(),
    };
    let present = names.iter().filter(|(field, _)| match &of[field] {
        Value::Null => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(all) => !all.is_empty(),
        _ => true,
    });
    present.map(|(field, name)| fact(name, shown(field, &of[field]))).collect()
}

/// Formats a list, truncating a long one.
fn list(all: &[Value]) -> String {
    const SHOWN: usize = 40;
    let some: Vec<String> =
        all.iter().take(SHOWN).map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned)).collect();
    let more = if all.len() > SHOWN { format!(" and {} more", all.len() - SHOWN) } else { String::new() };
    some.join(", ") + &more
}

/// Formats the number and IDs of ledgers.
fn ledgers(of: &Value) -> String {
    match of.as_array().map(Vec::as_slice) {
        None | Some([]) => "no ledgers".to_owned(),
        Some(all) => format!("{}: {}", count(all.len() as u64, "ledger", "ledgers"), list(all)),
    }
}

/// Formats what a resource stored before or after an action.
fn describe_storage(terms: Terms, of: &Value) -> String {
    if of.is_null() {
        return "not read".to_owned();
    }
    let size = terms.size(of["bytes"].as_i64().unwrap_or(0));
    if terms.has_ledgers() { format!("{}, {size}", ledgers(&of["ledgers"])) } else { size }
}

/// The steps of these records in time order. Each record is paired with the name of its file.
pub(super) fn build(terms: Terms, records: &[(Record, String)]) -> Vec<Step> {
    let (mut all, mut intended) = (Vec::new(), HashMap::new());
    for (record, file) in records {
        let act = (&record.id, scan_of(record));
        all.extend(steps(terms, record, file, intended.get(&act).copied()));
        if record.kind == RecordKind::Intent {
            intended.insert(act, record.at_ms);
        }
    }
    all.sort_by_key(|step| step.at_ms);
    all
}

/// The steps of one record. `intended_ms` is the time of the action's intent record, if known.
fn steps(terms: Terms, record: &Record, file: &str, intended_ms: Option<i64>) -> Vec<Step> {
    let Record { seq, at_ms, kind, body, id, subject, .. } = record;
    // Recovery records describe Kafka log directories, whose sizes are known for any target.
    let terms = if *kind == RecordKind::Recovery { Terms::default() } else { terms.for_resource(subject) };
    let facts = |of: &Value, names: &[(&str, &str)]| facts(terms, of, names);
    let state = |of: &Value| describe_storage(terms, of);
    let step = |at_ms: i64, step: &str, says: String, facts: Vec<Fact>, reasons: Vec<Reason>| Step {
        at_ms,
        step: step.to_owned(),
        says,
        facts,
        reasons,
        record: format!("{file}, record {seq}"),
    };
    let compaction = &body["compaction"];
    match kind {
        RecordKind::Intent if compaction.is_object() => {
            let says = "the bookie was checked, and the request was written to the audit log before it was sent";
            vec![step(*at_ms, "intended", says.to_owned(), facts(body, &[("request", "request")]), Vec::new())]
        }
        RecordKind::Outcome if compaction.is_object() => {
            let logs = facts(compaction, &[("removed", "entry logs removed"), ("remaining", "entry logs left")]);
            vec![step(*at_ms, "verified", text(&body["status"]).to_owned(), logs, reasons(body))]
        }
        RecordKind::Intent => {
            let decision = &body["decision"];
            let decided_ms = decision["decided_ms"].as_i64().unwrap_or(*at_ms);
            let seen = facts(&body["evidence"], &[("kind", "kind"), ("class", "class"), ("subject", "name")]);
            let mut seen_facts = vec![fact("before", state(&body["before"]))];
            seen_facts.extend(facts(
                &decision["seen"],
                &[("version", "version of the metadata"), ("modified_ms", "last written")],
            ));
            seen_facts.extend(seen);
            let decided = facts(
                decision,
                &[
                    ("id", "decision"),
                    ("policy", "policy"),
                    ("bytes", "would free, bytes"),
                    ("not_before_ms", "not before"),
                    ("expires_ms", "not after"),
                ],
            );
            vec![
                step(decided_ms, "seen", "the metadata was read".to_owned(), seen_facts, Vec::new()),
                step(
                    decided_ms,
                    "decided",
                    match (text(&decision["verdict"]), terms.has_ledgers()) {
                        (verdict, true) => format!("{verdict}: {}", ledgers(&decision["ledgers"])),
                        (verdict, false) => verdict.to_owned(),
                    },
                    decided,
                    reasons(decision),
                ),
                step(
                    *at_ms,
                    "intended",
                    "the decision was revalidated and written to the audit log before any call to the target"
                        .to_owned(),
                    facts(&decision["scan"], &[("id", "scan or plan")]),
                    Vec::new(),
                ),
            ]
        }
        RecordKind::Outcome => {
            let calls: Vec<Reason> = reasons(body);
            let status = text(&body["status"]);
            let acted = status != "skipped";
            let mut all = Vec::new();
            if acted {
                let called = facts(body, &[("executor", "executor"), ("unloaded", "closed again")]);
                let says = format!("the executor requested {}", text(&body["verdict"]));
                // An outcome's start time is that of revalidation. The call came later, right after the intent.
                let called_ms = body["started_ms"].as_i64().max(intended_ms).unwrap_or(*at_ms);
                all.push(step(called_ms, "called", says, called, Vec::new()));
            }
            let ended_ms = body["ended_ms"].as_i64().unwrap_or(*at_ms);
            let shown = vec![fact("before", state(&body["before"])), fact("after", state(&body["after"]))];
            let says = match status {
                "done" => "done: the metadata confirms the change",
                "pending" => "accepted; the metadata does not show it yet",
                "skipped" => "not executed",
                _ => "failed",
            };
            all.push(step(ended_ms, "verified", says.to_owned(), shown, calls));
            if acted {
                let predicted = terms.size(body["predicted_bytes"].as_i64().unwrap_or(0));
                let freed =
                    show_freed(body["freed_bytes"].as_i64().unwrap_or(0), &reasons(body), |bytes| terms.size(bytes));
                let says = match freed.filter(|_| terms.has_sizes()) {
                    Some(freed) => format!("{freed} of the predicted {predicted}"),
                    None => "unknown size".to_owned(),
                };
                let lists = vec![fact("gone", ledgers(&body["freed"])), fact("predicted", ledgers(&body["predicted"]))];
                all.push(step(ended_ms, "freed", says, lists, Vec::new()));
            }
            all
        }
        RecordKind::Approve => {
            let says = format!("{} approved the plan", text(&body["by"]));
            let more = [
                ("digest", "digest of what was shown"),
                ("acts", "acts"),
                ("bytes", "would free, bytes"),
                ("confirmed", "although"),
                ("policy", "policy"),
            ];
            vec![step(*at_ms, "approved", says, facts(body, &more), Vec::new())]
        }
        RecordKind::Confirm if body["scan"].is_null() => {
            let says = format!("{} confirmed the unplanned change: {}", text(&body["by"]), text(&body["why"]));
            vec![step(*at_ms, "confirmed", says, Vec::new(), Vec::new())]
        }
        RecordKind::Confirm => vec![step(
            *at_ms,
            "confirmed",
            format!("{} confirmed the stopped scan", text(&body["by"])),
            vec![fact("scan", id.clone())],
            Vec::new(),
        )],
        RecordKind::Stop => vec![step(
            *at_ms,
            "stopped",
            format!("{} stopped the scan or plan; no further actions start", text(&body["by"])),
            vec![fact("scan", id.clone())],
            Vec::new(),
        )],
        RecordKind::Protect => {
            let change = match body["resolution"].as_str() {
                Some("accept") => "accepted the store",
                Some("import") => "imported protections",
                _ if body["remove"] == true => "removed the protection",
                _ => "added a protection",
            };
            let says = format!("{} {change}", text(&body["by"]));
            vec![step(*at_ms, "protected", says, facts(body, &[("until_ms", "until")]), Vec::new())]
        }
        RecordKind::Notice => {
            let more =
                [("announced", "announced"), ("not_before_ms", "not acted on before"), ("bytes", "would free, bytes")];
            vec![step(*at_ms, "announced", text(&body["says"]).to_owned(), facts(body, &more), Vec::new())]
        }
        RecordKind::Undo | RecordKind::Undone => {
            let says = match kind {
                RecordKind::Undo => "undo started",
                _ if body["done"] != false => "the action was undone",
                _ if body["messages"].is_string() => "the action was partly undone",
                _ => "the action was not undone",
            };
            vec![step(*at_ms, "undone", says.to_owned(), facts(body, &[("by", "by"), ("says", "says")]), Vec::new())]
        }
        RecordKind::Recovery => {
            let more = [
                ("host", "host"),
                ("log_dir", "log dir"),
                ("folder", "partition"),
                ("segments", "segments verified"),
                ("cut_bytes", "cut, bytes"),
                ("cut_folder", "kept in"),
                ("warnings", "warnings"),
                ("errors", "errors"),
            ];
            vec![step(*at_ms, "recovered", text(&body["state"]).to_owned(), facts(body, &more), Vec::new())]
        }
        RecordKind::Scan => {
            let more = [("target", "target"), ("complete", "complete"), ("topics", "topics"), ("stopped", "stopped")];
            vec![step(*at_ms, "noted", "the scan finished".to_owned(), facts(body, &more), Vec::new())]
        }
        RecordKind::Letter => {
            // These are the values that the audit log stores.
            let change = match text(&body["what"]) {
                "put back" => "retried",
                "took away" => "discarded",
                other => other,
            };
            let says = format!("{} {change} a dead letter", text(&body["by"]));
            vec![step(*at_ms, "noted", says, vec![fact("number", id.clone())], Vec::new())]
        }
        RecordKind::Evidence => {
            vec![step(
                *at_ms,
                "noted",
                "saved the state before the action, for audit and undo".to_owned(),
                Vec::new(),
                Vec::new(),
            )]
        }
        RecordKind::Note => vec![step(*at_ms, "noted", text(&body["says"]).to_owned(), Vec::new(), Vec::new())],
    }
}
