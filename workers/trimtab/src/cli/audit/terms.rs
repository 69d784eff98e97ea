//! Describes recorded actions in the terms of their system.

use serde::Deserialize;
use trimtab_events::internal::{count, show_freed};
use trimtab_events::{Consume, Verdict};
use trimtab_runtime::clock::timestamp;
use trimtab_runtime::internal::audit::{DecisionView, OutcomeView};
use trimtab_runtime::internal::systems::{PULSAR, Profile};
use trimtab_scanner::internal::view::count_unacknowledged;

use crate::config::show_bytes;

/// The verdict of `disk restore`, which adds data.
pub(super) const RESTORE: &str = "restore-segments";

/// Unreferenced ledgers belong to Pulsar too.
pub(crate) fn system_of(subject: &str) -> &'static Profile {
    Profile::of_subject(subject).unwrap_or(PULSAR)
}

pub(super) fn show_time(at_ms: i64) -> String {
    timestamp(at_ms).strftime("%Y-%m-%d %H:%M:%SZ").to_string()
}

/// The messages that an action discards. The recorded number is an upper bound.
pub(crate) fn describe_messages(decision: DecisionView<'_>, system: &Profile) -> Option<String> {
    let messages = Consume::deserialize(&decision.0["consume"]).ok()?.messages;
    let unacknowledged = count_unacknowledged(messages.try_into().ok()?, system);
    match Verdict::deserialize(&decision.0["verdict"]).ok()? {
        Verdict::Purge => Some(format!("up to {}", count(messages, "message"))),
        Verdict::Consume => Some(format!("up to {unacknowledged}")),
        Verdict::DeleteSubscription => Some(format!("up to {unacknowledged} and any newer ones")),
        _ => None,
    }
}

/// What an action freed. `None` for one that is not meant to free anything.
pub(crate) fn describe_freed(outcome: OutcomeView<'_>, system: &Profile) -> Option<String> {
    if [RESTORE, Verdict::Mark.name()].contains(&outcome.verdict()) {
        return None;
    }
    let reasons = outcome.reasons();
    let bytes = outcome.measured_bytes(&reasons).filter(|_| system.has_sizes());
    let size = bytes.and_then(|bytes| show_freed(bytes, &reasons, show_bytes));
    let size = size.unwrap_or_else(|| "size unknown".to_owned());
    Some(match outcome.freed_count() {
        0 => size,
        ledgers => format!("{}, {size}", count(ledgers, "ledger")),
    })
}
