//! What the index takes from a record. A missing or malformed field counts as absent, so that a record from another
//! version is still recognised by its ids.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use trimtab_target_api::internal::is_same_cluster;

use crate::journal::views::{AuditEvent, OutcomeView, is_reversible, key_of_action};
use crate::journal::{RecordKind, RecordPosition, key_of_recovery};

/// The key that identifies a record among those that must be written only once. Each part ends with a newline, so the
/// leading parts select a group. Outcomes are grouped by scan, which keeps a scan's writes and lookups on few pages.
pub(super) fn key_of_record(kind: RecordKind, id: &str, body: &Value) -> Option<String> {
    match kind {
        RecordKind::Outcome => {
            let outcome = OutcomeView(body);
            let (scan, started_ms) = (outcome.scan().id().unwrap_or_default(), Value::from(outcome.started_ms()));
            Some(format!("{}{}\n{}\n{started_ms}\n", prefix_of_scan(scan), outcome.decision(), outcome.executor()))
        }
        RecordKind::Scan => Some(format!("scan\n{id}\n")),
        RecordKind::Notice => Some(format!("notice\n{id}\n")),
        RecordKind::Recovery => Some(format!("recovery\n{}\n", key_of_recovery(body))),
        _ => {
            // An unsigned record must not pass for the duplicate of a signed one.
            let is_signed = kind == RecordKind::Note && body.get("action").is_some();
            Some(format!("received\n{is_signed}\n{}\n", body["received"]["event"].as_str()?))
        }
    }
}

/// The key of a record that an undo may need. An action can have several.
pub(super) fn key_for_undo(event: AuditEvent<'_>, decision: &str, position: RecordPosition) -> Option<String> {
    let is_needed = match event {
        AuditEvent::Intent(intent) => is_reversible(intent.decision().verdict()),
        other => matches!(other, AuditEvent::Evidence(_)),
    };
    let scan = event.scan().filter(|_| is_needed)?;
    Some(format!("{}{}\n", prefix_for_undo(decision, scan), position.at))
}

pub(super) fn prefix_for_undo(decision: &str, scan: &str) -> String {
    format!("undo\n{scan}\n{decision}\n")
}

pub(super) fn prefix_of_scan(scan: &str) -> String {
    format!("outcome\n{scan}\n")
}

/// Selects the outcomes of the action `DECISION/SCAN`.
pub(super) fn prefix_of_action(action: &str) -> String {
    let (decision, scan) = action.split_once('/').unwrap_or((action, ""));
    format!("{}{decision}\n", prefix_of_scan(scan))
}

/// The action that the key of an outcome belongs to.
pub(super) fn action_of_key(key: &str) -> Option<String> {
    let mut parts = key.split('\n').skip(1);
    let (scan, decision) = (parts.next()?, parts.next()?);
    Some(key_of_action(decision, scan))
}

/// An intent that no outcome follows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenIntent {
    /// Identifies the action: `DECISION/SCAN`.
    pub key: String,
    target: Option<String>,
    cluster: Option<String>,
    pub(in crate::journal) at: u64,
    length: u64,
}

impl OpenIntent {
    /// False only if the intent is known to be for another target or cluster. Release 0.1.0 recorded no cluster.
    pub fn belongs_to(&self, target: &str, cluster: Option<&str>) -> bool {
        self.target.as_deref().is_none_or(|recorded| recorded == target)
            && self.cluster.as_deref().zip(cluster).is_none_or(|(recorded, own)| is_same_cluster(recorded, own))
    }

    pub(super) fn position(&self) -> RecordPosition {
        RecordPosition { at: self.at, length: self.length }
    }
}

/// The open intents of a log, by action.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(in crate::journal) struct OpenIntents(BTreeMap<String, OpenIntent>);

impl OpenIntents {
    /// Applies the next record of the log, and returns the intent that it closes. An intent after an outcome is a retry.
    pub(in crate::journal) fn add(&mut self, event: AuditEvent<'_>, position: RecordPosition) -> Option<OpenIntent> {
        let (RecordPosition { at, length }, scan) = (position, event.scan().unwrap_or_default());
        match event {
            AuditEvent::Intent(intent) => {
                let key = key_of_action(intent.decision().id(), scan);
                let [target, cluster] = [intent.decision().target(), intent.cluster()].map(|name| name.map(Into::into));
                self.0.insert(key.clone(), OpenIntent { key, target, cluster, at, length });
                None
            }
            AuditEvent::Outcome(outcome) => self.0.remove(&key_of_action(outcome.decision(), scan)),
            _ => None,
        }
    }

    pub(super) fn get(&self, action: &str) -> Option<&OpenIntent> {
        self.0.get(action)
    }

    pub(in crate::journal) fn iter(&self) -> impl Iterator<Item = &OpenIntent> {
        self.0.values()
    }
}
