//! What each system reports about a backlog. `Backlog` and `Idle` are released as items of `trimtab_scanner::plan`.

use trimtab_events::{Decision, Verdict};

/// The time since a subscriber's last activity, in milliseconds.
#[derive(Debug, Clone, Copy)]
pub enum Idle {
    /// A client is connected or waiting for messages.
    Connected,
    /// The time of the last activity is known.
    For(i64),
    /// No activity was observed since the history began.
    AtLeast(i64),
    /// Only the age of the subscriber is known.
    AtMost(i64),
    /// The metadata does not show it, or the holder is not a subscriber.
    Unknown,
}

/// The messages that one subscriber holds, or that a stream keeps by itself.
#[derive(Debug, Clone)]
pub struct Backlog {
    /// The canonical name of the stream or topic.
    pub log: String,
    /// The subscriber's name, or the stream's retention policy.
    pub holder: String,
    /// For Hedwig, only those in closed ledgers.
    pub messages: u64,
    /// An estimate for a consumer. Hedwig's metadata has no sizes.
    pub bytes: Option<u64>,
    /// The time since the holder's last activity.
    pub idle: Idle,
    /// The verdict and its first reason code.
    pub verdict: Option<(Verdict, String)>,
    /// No rule or protection applies, and a rule could free the messages.
    pub needs_rule: bool,
}

/// Messages, bytes and idle time.
pub(super) type Held = (u64, Option<u64>, Idle);

pub(super) fn verdict_of(decision: &Decision) -> (Verdict, String) {
    (decision.verdict, decision.reasons.first().map(|reason| reason.rule.to_string()).unwrap_or_default())
}

/// How to describe what an action discards in one system.
pub struct Terms {
    /// What a backlog is counted in.
    pub unit: &'static str,
    pub(super) unit_note: &'static str,
    pub(super) subscriber: &'static str,
    /// Whether the last ledger, which a mark does not count, can be discarded after the grace period.
    pub reaches_last_ledger: bool,
    /// What can be undone, as a code and as text.
    pub(super) undo: (&'static str, &'static str),
}

pub(super) const NO_UNDO: (&str, &str) = ("no", "this cannot be undone");
