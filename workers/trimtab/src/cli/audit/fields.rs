//! Selects what `audit show` prints of a record. `--output json` has the rest.

use serde_json::Value;
use trimtab_events::{Verdict, show_ledgers};
use trimtab_runtime::internal::audit::{AuditEvent, DecisionView, compaction_of, received_of};
use trimtab_runtime::internal::systems::Profile;
use trimtab_runtime::journal::Record;

use super::approval::Override;
use super::terms::{RESTORE, describe_freed, describe_messages, show_time, system_of};
use crate::cli::table::size;
use crate::config::show_bytes;

/// Labels and values, none of which is empty.
#[derive(Default)]
pub(super) struct Fields(pub(super) Vec<(String, String)>);

impl Fields {
    pub(super) fn of(record: &Record) -> Fields {
        let (mut fields, system) = (Fields::default(), system_of(&record.subject));
        let join = |names: Vec<&str>| if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        match (AuditEvent::of(record), compaction_of(record)) {
            (AuditEvent::Intent(intent), Some(pass)) => {
                fields.add("action", intent.decision().verdict());
                fields.add_known("request", intent.request());
                fields.add_known("expected", pass.expected().logs().map(join));
                fields.add_known("free space", pass.free_bytes().map(size));
            }
            (AuditEvent::Intent(intent), None) => fields.add_decision(intent.decision(), system),
            (AuditEvent::Outcome(outcome), pass) => {
                fields.add("result", format_args!("{}: {}", outcome.verdict(), outcome.status()));
                if let Some(pass) = pass {
                    fields.add_known("removed", pass.removed().map(join));
                    fields.add_known("remaining", pass.remaining().map(join));
                    fields.add_known("free space", pass.free_bytes_after().map(size));
                    fields.add_known("allowed", pass.allowed_bytes().map(size));
                    fields.add_known("used", pass.used_bytes().map(size));
                } else {
                    fields.add_known("freed", describe_freed(outcome, system));
                    fields.add_ledgers("ledgers", outcome.freed());
                    fields.add_ledgers(
                        "predicted",
                        outcome.predicted().filter(|_| outcome.predicted() != outcome.freed()),
                    );
                    fields.add("segments", show_value("", &record.body["segments"]));
                    fields.add_known("topic", (outcome.unloaded() == Some(true)).then_some("unloaded afterwards"));
                }
                fields.add("executor", outcome.executor());
            }
            (AuditEvent::Approve(approval), _) => {
                fields.add("by", approval.by());
                fields.add_known("actions", approval.acts());
                fields.add_known("size", approval.bytes().filter(|bytes| *bytes > 0).map(show_bytes));
                fields.add_approval(record);
            }
            (AuditEvent::Protect(request), _) => {
                fields.add_known("protection", request.remove().map(|remove| if remove { "removed" } else { "added" }));
                fields.add_others(&record.body, &["remove"]);
            }
            (AuditEvent::Notice(notice), _) => {
                fields.add(notice.announced(), notice.says());
                fields.add_known("not before", notice.not_before_ms().map(show_time));
            }
            (AuditEvent::Scan(scan), _) => {
                fields.add("target", scan.target());
                fields.add("actions", show_value("", &record.body["proposed"]["acts"]));
                for key in ["scope", "complete", "verdicts", "stopped", "problems"] {
                    fields.add(key, show_value(key, &record.body[key]));
                }
                fields.add("backlogs", show_value("", &record.body["subscribers"]));
            }
            (AuditEvent::Undo(request), _) => fields.add("by", request.by()),
            (AuditEvent::Evidence(_), _) => fields.add("saved", "the state before the change; see `--output json`"),
            (AuditEvent::Note(note), _) if !note.says().is_empty() => fields.add("details", note.says()),
            (AuditEvent::Unknown(body), _) => fields.add("details", body),
            _ => fields.add_others(&record.body, &[]),
        }
        fields.add_known("sent by", received_of(record).map(|event| event.source()));
        fields
    }

    pub(super) fn add(&mut self, label: &str, value: impl ToString) {
        self.0.extend(Some((label.to_owned(), value.to_string())).filter(|(_, value)| !value.is_empty()));
    }

    /// The digest of an approved plan, and the limit that it exceeded.
    pub(super) fn add_approval(&mut self, record: &Record) {
        self.add_known("digest", record.body["digest"].as_str());
        self.add_known("over limit", Override::of(record).map(|one| format!("{} (approved {})", one.limit, one.how)));
    }

    fn add_known(&mut self, label: &str, value: Option<impl ToString>) {
        value.into_iter().for_each(|value| self.add(label, value));
    }

    fn add_ledgers(&mut self, label: &str, ids: Option<Vec<i64>>) {
        self.add_known(label, ids.filter(|ids| !ids.is_empty()).map(|ids| show_ledgers(&ids)));
    }

    fn add_decision(&mut self, decision: DecisionView<'_>, system: &Profile) {
        self.add("action", decision.verdict());
        self.add_known("discards", describe_messages(decision, system));
        self.add_ledgers("ledgers", decision.ledgers());
        let bytes = decision.bytes().filter(|_| system.has_sizes() && decision.verdict() != Verdict::Mark.name());
        self.add_known(if decision.verdict() == RESTORE { "to restore" } else { "to free" }, bytes.map(show_bytes));
    }

    fn add_others(&mut self, body: &Value, except: &[&str]) {
        for (key, value) in body.as_object().into_iter().flatten() {
            if !["received", "trace_id", "subject"].iter().chain(except).any(|shown| shown == key) {
                self.add(&label_of(key), show_value(key, value));
            }
        }
    }
}

fn label_of(key: &str) -> String {
    key.trim_end_matches("_ms").trim_end_matches("_bytes").replace('_', " ")
}

/// A JSON value in the unit that its key names.
fn show_value(key: &str, value: &Value) -> String {
    match (value, value.as_i64()) {
        (_, Some(bytes)) if key.ends_with("bytes") => show_bytes(bytes),
        (_, Some(ms)) if key == "duration_ms" => format!("{:.1} s", ms as f64 / 1000.0),
        (_, Some(ms)) if key.ends_with("_ms") => show_time(ms),
        (Value::Null, _) => String::new(),
        (Value::Bool(is_set), _) => if *is_set { "yes" } else { "no" }.to_owned(),
        (Value::Number(number), _) => number.to_string(),
        (Value::String(text), _) => text.clone(),
        (Value::Array(items), _) => Vec::from_iter(items.iter().map(|item| show_value(key, item))).join("; "),
        (Value::Object(fields), _) => {
            let fields = fields.iter().map(|(key, value)| (label_of(key), show_value(key, value)));
            let fields = fields.filter(|(_, value)| !value.is_empty()).map(|(label, value)| format!("{label} {value}"));
            Vec::from_iter(fields).join(", ")
        }
    }
}
