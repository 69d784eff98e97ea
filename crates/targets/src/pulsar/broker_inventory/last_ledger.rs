//! Derives the state of an unloaded topic's last ledger, which the ledger list does not record.

use trimtab_events::LastLedger;
use trimtab_events::internal::v1::{Gap, LedgerTime};

use super::stored::StoredTopic;
use crate::pulsar::admin::inventory::OfflineTotals;

/// Totals that are this much older than the metadata still count as newer, because two clocks are compared.
const CLOCK_TOLERANCE_MS: i64 = 1_000;

pub(super) fn unknown(why: &str) -> LastLedger {
    LastLedger::Unknown { why: Gap::NotReported(why).to_string() }
}

/// The state, if the metadata alone determines it.
pub(super) fn from_metadata(topic: &StoredTopic) -> Option<LastLedger> {
    let last = topic.list.ledgers.last()?;
    if let (Some(entries), Some(bytes), 1..) = (last.entries, last.bytes, last.closed_ms) {
        return Some(LastLedger::Closed { entries, bytes, closed_ms: last.closed_ms });
    }
    // A broker that unloads a topic closes its cursor ledgers. One that fails leaves them open, like the last ledger.
    let has_failed = topic.cursors.values().any(|cursor| cursor.info.lower_bound());
    has_failed.then_some(LastLedger::Open)
}

/// Subtracts the earlier ledgers from the topic's totals. The close time is unknown unless a cursor shows it.
pub(super) fn from_totals(topic: &StoredTopic, totals: &OfflineTotals) -> LastLedger {
    let Some((last, before)) = topic.list.ledgers.split_last() else { return LastLedger::Missing };
    if totals.stat_generated_at.saturating_add(CLOCK_TOLERANCE_MS) < topic.modified_ms() {
        return unknown("the broker has cached a size from before the topic's last change; scan again in 10 minutes");
    }
    let rest = |total: i64, parts: &mut dyn Iterator<Item = i64>| parts.fold(total, i64::saturating_sub);
    let entries = rest(totals.total_messages, &mut before.iter().filter_map(|info| info.entries));
    let bytes = rest(totals.storage_size, &mut before.iter().filter_map(|info| info.bytes));
    let mut positions = topic.cursors.values().map(|cursor| cursor.info.mark_delete);
    if entries < 0 || bytes < 0 || positions.any(|at| at.ledger == last.id && at.entry >= entries) {
        return unknown("the broker reports a size that contradicts the topic's metadata; scan again");
    }
    // A broker that fails to open the ledger may report it as empty too, so the rules must not rely on that.
    let closed_ms = topic.unloaded_ms().filter(|_| entries > 0).map_or(LedgerTime::Omitted, LedgerTime::At).stored();
    LastLedger::Closed { entries, bytes, closed_ms }
}
