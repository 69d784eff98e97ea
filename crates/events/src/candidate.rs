//! Candidates of every kind, and the pages that carry them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{LedgerCandidate, Log, OrphanCandidate, ScanRef, SubscriberCandidate};

/// The maximum number of candidates in a page.
pub const MAX_PAGE: usize = 64;

/// A resource whose storage may be reclaimed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Candidate {
    /// The ledgers of a topic.
    Ledger(Box<LedgerCandidate>),
    /// The subscribers of a log.
    Subscriber(Box<SubscriberCandidate>),
    /// A ledger that appears to be unreferenced.
    Orphan(Box<OrphanCandidate>),
}

impl Candidate {
    /// The canonical name of the resource.
    pub fn subject(&self) -> &str {
        match self {
            Candidate::Ledger(topic) => &topic.subject,
            Candidate::Subscriber(log) => &log.subject,
            Candidate::Orphan(ledger) => &ledger.subject,
        }
    }

    /// The Pulsar topic of a ledger or subscriber candidate.
    pub fn topic(&self) -> Option<&LedgerCandidate> {
        match self {
            Candidate::Ledger(topic) => Some(topic),
            Candidate::Subscriber(log) => match &log.log {
                Log::Pulsar(topic) => Some(topic),
                Log::Hedwig(_) | Log::JetStream(_) => None,
            },
            Candidate::Orphan(_) => None,
        }
    }

    /// The approximate size of its JSON.
    pub fn about_bytes(&self) -> usize {
        match self {
            Candidate::Ledger(topic) => topic.about_bytes(),
            Candidate::Subscriber(log) => log.about_bytes(),
            Candidate::Orphan(ledger) => ledger.about_bytes(),
        }
    }

    /// The kind of candidate, as it appears in the event type.
    pub fn kind(&self) -> &'static str {
        match self {
            Candidate::Ledger(_) => "ledger",
            Candidate::Subscriber(_) => "subscriber",
            Candidate::Orphan(_) => "orphan",
        }
    }
}

/// Up to [`MAX_PAGE`] candidates of one kind and shard, in one event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "PageOf{C}")]
pub struct Page<C> {
    /// The scan that found the candidates.
    pub scan: ScanRef,
    /// The shard of the scan (for Pulsar a namespace, `tenant/namespace`).
    pub shard: String,
    /// The index of the page within the shard, from 0.
    pub page: u32,
    /// The candidates.
    #[schemars(length(max = 64))]
    pub candidates: Vec<C>,
    /// The W3C `traceparent` of each candidate, in the same order. Empty if tracing is off.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub traces: Vec<String>,
}

/// A page of topics whose ledgers may be reclaimed.
pub type LedgerPage = Page<LedgerCandidate>;
/// A page of logs with subscribers that may be stale.
pub type SubscriberPage = Page<SubscriberCandidate>;
/// A page of ledgers that appear to be unreferenced.
pub type OrphanPage = Page<OrphanCandidate>;
