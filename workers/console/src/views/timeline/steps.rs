//! Converts audit records to timeline steps: seen, decided, intended, called, verified, freed.

use std::collections::HashMap;

use trimtab_events::internal::{count, show_freed};
use trimtab_runtime::clock::timestamp;
use trimtab_runtime::internal::audit::{AuditEvent, IntentView, OutcomeView, StateView, compaction_of, received_of};
use trimtab_runtime::journal::{Record, RecordKind};

use super::{Fact, Step};
use crate::terms::Terms;

const UNKNOWN_SIZE: &str = "unknown size";

impl Step {
    fn new(at_ms: i64, name: &str, message: impl Into<String>) -> Step {
        Step { at_ms, step: name.to_owned(), says: message.into(), ..Step::default() }
    }

    /// Adds a fact unless it is empty.
    fn fact(mut self, name: &str, value: &str) -> Step {
        self.facts.extend((!value.is_empty()).then(|| Fact { name: name.to_owned(), value: value.to_owned() }));
        self
    }

    fn optional(self, name: &str, value: Option<impl ToString>) -> Step {
        self.fact(name, &value.map(|value| value.to_string()).unwrap_or_default())
    }
}

/// Formats a list, truncating a long one.
fn list(all: Vec<impl ToString>) -> String {
    const SHOWN: usize = 40;
    let some: Vec<String> = all.iter().take(SHOWN).map(ToString::to_string).collect();
    let more = if all.len() > SHOWN { format!(" and {} more", all.len() - SHOWN) } else { String::new() };
    some.join(", ") + &more
}

/// Formats the number and IDs of ledgers.
fn ledgers(ids: Option<Vec<i64>>) -> String {
    match ids {
        None => "unknown ledgers".to_owned(),
        Some(ids) if ids.is_empty() => "no ledgers".to_owned(),
        Some(ids) => format!("{}: {}", count(ids.len() as u64, "ledger"), list(ids)),
    }
}

/// Formats what a resource stored before or after an action.
fn describe_storage(terms: Terms, state: StateView<'_>) -> String {
    if state.0.is_null() {
        return "not read".to_owned();
    }
    let size = state.bytes().map_or(UNKNOWN_SIZE.to_owned(), |bytes| terms.size(bytes));
    if terms.has_ledgers() { format!("{}, {size}", ledgers(state.ledgers())) } else { size }
}

/// The steps of these records in time order. Each record is paired with the name of its file.
pub(super) fn build(terms: Terms, records: &[(Record, String)]) -> Vec<Step> {
    let (mut all, mut intended) = (Vec::new(), HashMap::new());
    for (record, file) in records {
        let action = (&record.id, AuditEvent::of(record).scan());
        let steps = steps(terms.for_resource(&record.subject), record, intended.get(&action).copied());
        all.extend(steps.into_iter().map(|step| Step { record: format!("{file}, record {}", record.seq), ..step }));
        if record.kind == RecordKind::Intent {
            intended.insert(action, record.at_ms);
        }
    }
    all.sort_by_key(|step| step.at_ms);
    all
}

/// The steps of one record. `intended_ms` is the time of the action's intent record, if known.
fn steps(terms: Terms, record: &Record, intended_ms: Option<i64>) -> Vec<Step> {
    let step = |name: &str, message: &str| Step::new(record.at_ms, name, message);
    let by_user = |name: &str, user: &str, change: &str| step(name, &format!("{user} {change}"));
    let only = match AuditEvent::of(record) {
        AuditEvent::Intent(intent) => return intent_steps(terms, record, intent),
        AuditEvent::Outcome(outcome) => return outcome_steps(terms, record, outcome, intended_ms),
        AuditEvent::Approve(approval) => by_user("approved", approval.by(), "approved the plan")
            .fact("digest of what was shown", approval.digest())
            .optional("acts", approval.acts())
            .optional("would free, bytes", approval.bytes().map(|bytes| terms.size(bytes)))
            .fact("although", approval.confirmed())
            .fact("policy", approval.policy()),
        AuditEvent::Confirm(request) => match request.scan() {
            None => by_user("confirmed", request.by(), &format!("confirmed the unplanned change: {}", request.why())),
            Some(_) => by_user("confirmed", request.by(), "confirmed the stopped scan").fact("scan", &record.id),
        },
        AuditEvent::Stop(request) => {
            by_user("stopped", request.by(), "stopped the scan or plan; no further actions start")
                .fact("scan", &record.id)
        }
        AuditEvent::Protect(request) => {
            let change = match request.resolution() {
                "accept" => "accepted the store",
                "import" => "imported protections",
                _ if request.remove() == Some(true) => "removed the protection",
                _ => "added a protection",
            };
            by_user("protected", request.by(), change).optional("until", request.until_ms().map(timestamp))
        }
        AuditEvent::Notice(notice) => step("announced", notice.says())
            .fact("announced", notice.announced())
            .optional("not acted on before", notice.not_before_ms().map(timestamp))
            .optional("would free, bytes", notice.bytes().map(|bytes| terms.size(bytes))),
        AuditEvent::Undo(request) => step("undone", "undo started").fact("by", request.by()),
        AuditEvent::Undone(result) if result.done() == Some(true) => step("undone", "the action was undone"),
        AuditEvent::Undone(result) if result.done().is_none() => step("undone", "the result of the undo is unknown"),
        AuditEvent::Undone(result) if result.messages().is_some() => step("undone", "the action was partly undone"),
        AuditEvent::Undone(_) => step("undone", "the action was not undone"),
        AuditEvent::Recovery(recovery) => step("recovered", recovery.state())
            .fact("host", recovery.host())
            .fact("log dir", recovery.log_dir())
            .fact("partition", recovery.folder())
            .optional("segments verified", recovery.segments())
            // The sizes of Kafka log directories are known for any target.
            .optional("cut, bytes", recovery.cut_bytes().map(|bytes| Terms::default().size(bytes)))
            .optional("kept in", recovery.cut_folder())
            .optional("warnings", recovery.warnings().map(list))
            .optional("errors", recovery.errors().map(list)),
        AuditEvent::Scan(scan) => step("noted", "the scan finished")
            .fact("target", scan.target())
            .optional("complete", scan.complete())
            .optional("topics", scan.topics())
            .fact("stopped", scan.stopped()),
        AuditEvent::Letter(request) => {
            // These are the values that the audit log stores.
            let change = match request.what() {
                "put back" => "retried",
                "took away" => "discarded",
                other => other,
            };
            by_user("noted", request.by(), &format!("{change} a dead letter")).fact("number", &record.id)
        }
        AuditEvent::Evidence(_) => step("noted", "saved the state before the action, for audit and undo"),
        AuditEvent::Note(note) => step("noted", note.says()),
        AuditEvent::Unknown(_) => step("noted", "the record has an unknown format; see `trimtab audit show`"),
    };
    vec![only.optional("sent by", received_of(record).map(|event| event.source()))]
}

fn intent_steps(terms: Terms, record: &Record, intent: IntentView<'_>) -> Vec<Step> {
    if compaction_of(record).is_some() {
        let message = "the bookie was checked, and the request was written to the audit log before it was sent";
        return vec![Step::new(record.at_ms, "intended", message).optional("request", intent.request())];
    }
    let (decision, evidence) = (intent.decision(), intent.evidence());
    let decided_ms = decision.decided_ms().unwrap_or(record.at_ms);
    let seen = Step::new(decided_ms, "seen", "the metadata was read")
        .fact("before", &describe_storage(terms, intent.before()))
        .optional("version of the metadata", decision.seen().version())
        .optional("last written", decision.seen().modified_ms().map(timestamp))
        .fact("kind", evidence.kind())
        .fact("class", evidence.class())
        .fact("name", evidence.subject());
    let ids = if terms.has_ledgers() { format!(": {}", ledgers(decision.ledgers())) } else { String::new() };
    let decided = Step::new(decided_ms, "decided", format!("{}{ids}", decision.verdict()))
        .fact("decision", decision.id())
        .fact("policy", decision.policy())
        .optional("would free, bytes", decision.bytes().map(|bytes| terms.size(bytes)))
        .optional("not before", decision.not_before_ms().map(timestamp))
        .optional("not after", decision.expires_ms().map(timestamp));
    let message = "the decision was revalidated and written to the audit log before any call to the target";
    let intended = Step::new(record.at_ms, "intended", message).optional("scan or plan", decision.scan().id());
    vec![seen, Step { reasons: decision.reasons(), ..decided }, intended]
}

fn outcome_steps(terms: Terms, record: &Record, outcome: OutcomeView<'_>, intended_ms: Option<i64>) -> Vec<Step> {
    let reasons = outcome.reasons();
    if let Some(pass) = compaction_of(record) {
        let verified = Step { reasons, ..Step::new(record.at_ms, "verified", outcome.status()) }
            .optional("entry logs removed", pass.removed().map(list))
            .optional("entry logs left", pass.remaining().map(list));
        return vec![verified];
    }
    let ended_ms = outcome.ended_ms().unwrap_or(record.at_ms);
    let message = match outcome.status() {
        "done" => "done: the metadata confirms the change",
        "pending" => "accepted; the metadata does not show it yet",
        "skipped" => "not executed",
        _ => "failed",
    };
    let verified = Step { reasons, ..Step::new(ended_ms, "verified", message) }
        .fact("before", &describe_storage(terms, outcome.before()))
        .fact("after", &describe_storage(terms, outcome.after()));
    if outcome.status() == "skipped" {
        return vec![verified];
    }
    // An outcome's start time is that of revalidation. The call came later, right after the intent.
    let called_ms = outcome.started_ms().max(intended_ms).unwrap_or(record.at_ms);
    let called = Step::new(called_ms, "called", format!("the executor requested {}", outcome.verdict()))
        .fact("executor", outcome.executor())
        .optional("closed again", outcome.unloaded());
    let size = |bytes| terms.size(bytes);
    let predicted = outcome.predicted_bytes().map_or(UNKNOWN_SIZE.to_owned(), size);
    let message = match outcome.freed_bytes().and_then(|bytes| show_freed(bytes, &verified.reasons, size)) {
        Some(freed) if terms.has_sizes() => format!("{freed} of the predicted {predicted}"),
        _ => UNKNOWN_SIZE.to_owned(),
    };
    let freed = Step::new(ended_ms, "freed", message)
        .fact("gone", &ledgers(outcome.freed()))
        .fact("predicted", &ledgers(outcome.predicted()));
    vec![called, verified, freed]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn missing_or_malformed_size_is_unknown() {
        let body = json!({ "status": "done", "before": { "ledgers": [1] }, "freed_bytes": "7", "freed": [1] });
        let (id, subject, trace_id) = Default::default();
        let record = Record { seq: 0, at_ms: 0, kind: RecordKind::Outcome, id, subject, trace_id, body };
        let steps = build(Terms::default(), &[(record, String::new())]);
        assert_eq!(steps[1].facts[0].value, "1 ledger: 1, unknown size");
        assert_eq!(steps[2].says, "unknown size");
        assert_eq!(steps[2].facts[0].value, "1 ledger: 1");
    }
}
