//! The findings of a survey of all ledgers, besides candidates: missing ledgers, missing namespaces, and what a simple
//! set difference would have deleted.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The findings of a survey of all ledgers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SurveyReport {
    /// The number of existing ledgers.
    pub ledgers: u64,
    /// The number of topics that were read.
    pub topics: u64,
    /// The number of references to ledgers, by kind.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub references: BTreeMap<String, u64>,
    /// The number of unreferenced ledgers.
    pub lonely: u64,
    /// The error that prevents all decisions, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broken: Option<String>,
    /// The namespaces that were not read completely, each with the cause. None of their ledgers is a candidate.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub incomplete: BTreeMap<String, String>,
    /// The id ranges that could not be listed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unread: Vec<Unread>,
    /// The number of nodes below BookKeeper's root that are not ledgers, or are ledgers outside the layout.
    pub strays: u64,
    /// Examples of stray nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stray_examples: Vec<String>,
    /// The number of references to ledgers that do not exist.
    pub missing: u64,
    /// Examples of references to ledgers that do not exist.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_examples: Vec<Missing>,
    /// The number of namespaces that have topics but no policies.
    pub namespaces_missing: u64,
    /// Examples of namespaces without policies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub namespaces_missing_examples: Vec<String>,
    /// What a simple set difference against the topics' ledger lists would have deleted.
    pub comparison: Comparison,
}

/// A range of ledger ids that could not be listed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Unread {
    /// The first id.
    pub from: i64,
    /// The last id.
    pub to: i64,
    /// The cause.
    pub why: String,
}

/// A reference to a ledger that does not exist.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Missing {
    /// The path of the node that has the reference.
    pub by: String,
    /// The ledger id.
    pub ledger: i64,
    /// The kind of reference.
    pub kind: String,
}

/// The ledgers that no topic lists, which a simple set difference would delete, and why some of them are kept.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Comparison {
    /// The number of ledgers that no topic lists.
    pub naive: u64,
    /// Those that other metadata references, by kind of reference.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub named: BTreeMap<String, Kept>,
    /// Those that are unreferenced but kept, by reason code.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub kept: BTreeMap<String, Kept>,
}

impl Comparison {
    /// Counts an unreferenced ledger that is kept.
    pub fn keep(&mut self, rule: &str, ledger: i64) {
        match self.kept.get_mut(rule) {
            Some(kept) => kept.add(ledger),
            None => self.kept.entry(rule.to_owned()).or_default().add(ledger),
        }
    }
}

impl Kept {
    /// Counts a ledger, and records it as an example if there are fewer than 5.
    pub fn add(&mut self, ledger: i64) {
        self.ledgers += 1;
        if self.examples.len() < 5 {
            self.examples.push(ledger);
        }
    }
}

/// The ledgers that are kept for one reason.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Kept {
    /// The number of ledgers.
    pub ledgers: u64,
    /// The ids of the first few.
    pub examples: Vec<i64>,
}
