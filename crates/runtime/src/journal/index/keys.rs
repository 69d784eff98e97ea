//! What the index takes from a record. A missing or malformed field counts as absent, so that a record from another
//! version is still recognised by its ids.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use trimtab_target_api::internal::is_same_cluster;

use crate::journal::{RecordKind, RecordPosition, key_of_recovery};

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The key that identifies a record among those that must be written only once. Each part ends with a newline, so the
/// leading parts select a group. Outcomes are grouped by scan, which keeps a scan's writes and lookups on few pages.
pub(super) fn key_of_record(kind: RecordKind, id: &str, body: &Value) -> Option<String> {
    match kind {
        RecordKind::Outcome => {
            let (scan, decision) = (text(&body["scan"]["id"]), text(&body["decision"]));
            Some(format!("{}{decision}\n{}\n{}\n", prefix_of_scan(scan), text(&body["executor"]), body["started_ms"]))
        }
        RecordKind::Scan => Some(format!("scan\n{id}\n")),
        RecordKind::Notice => Some(format!("notice\n{id}\n")),
        RecordKind::Recovery => Some(format!("recovery\n{}\n", key_of_recovery(body))),
        _ => None,
    }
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
    Some(format!("{decision}/{scan}"))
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
    pub(in crate::journal) fn add(
        &mut self,
        kind: RecordKind,
        body: &Value,
        RecordPosition { at, length }: RecordPosition,
    ) -> Option<OpenIntent> {
        let decision = &body["decision"];
        match kind {
            RecordKind::Intent => {
                let key = format!("{}/{}", text(&decision["id"]), text(&decision["scan"]["id"]));
                let [target, cluster] =
                    [&decision["target"], &body["cluster"]].map(|name| name.as_str().map(Into::into));
                self.0.insert(key.clone(), OpenIntent { key, target, cluster, at, length });
                None
            }
            RecordKind::Outcome => self.0.remove(&format!("{}/{}", text(decision), text(&body["scan"]["id"]))),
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
