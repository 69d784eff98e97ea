//! The two spellings of a Pulsar cursor's position between ledgers.

use trimtab_events::{LedgerCandidate, Position};

/// The spelling that a broker gives a position when it loads the topic or starts a ledger: the end of a ledger becomes
/// the start of the next one.
///
/// Source: `ManagedLedgerImpl.maybeUpdateCursorBeforeTrimmingConsumedLedger` and `ManagedCursorImpl.recoveredCursor`.
pub fn respell(topic: &LedgerCandidate, at: Position) -> Position {
    let list = topic.ledgers.present().map_or(&[][..], Vec::as_slice);
    // Pulsar 4.0 keeps the old spelling after it has trimmed that ledger.
    let own = list.iter().find(|info| info.id == at.ledger);
    let is_at_end = own.is_none_or(|info| info.entries.is_some_and(|entries| at.entry.checked_add(1) == Some(entries)));
    let next = list.iter().find(|info| is_at_end && info.id > at.ledger && info.entries != Some(0));
    next.map_or(at, |next| Position { ledger: next.id, entry: -1 })
}
