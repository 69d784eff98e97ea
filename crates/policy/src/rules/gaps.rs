//! Reports topics as not evaluated where the decision depends on a fact that a broker's admin API omits.

use trimtab_events::internal::v1::LedgerTime;
use trimtab_events::{Cursor, LastLedger, LedgerInfo, LedgerSet, Reason, Retention, Verdict};

use super::cursors::old_enough;
use super::exclude::{Ruled, reason};
use super::retention::Ledger;
use crate::rules::exclude::skip;
use crate::unevaluated::NEEDS_METADATA;

/// Fails if `ledger` may be older than `limit_s`, and its close time is unknown. The last ledger was closed no earlier
/// than the list was written, at `listed_ms`.
pub(crate) fn require_close_time(ledger: &Ledger, listed_ms: i64, limit_s: i64, now_ms: i64) -> Result<(), Ruled> {
    let is_omitted = ledger.really_closed_ms.map(LedgerTime::parse) == Some(LedgerTime::Omitted);
    if ledger.last && is_omitted && old_enough(Some(listed_ms), limit_s, now_ms) {
        let message = format!("the close time of the last ledger, {}, is unknown, and it may be due", ledger.id);
        return skip(NEEDS_METADATA, message);
    }
    Ok(())
}

/// Fails if the last ledger was reported as empty, and the trim would free more if that were wrong.
pub(crate) fn require_last_size(last: &LastLedger, retention: Retention) -> Result<(), Ruled> {
    let is_unverified = matches!(last, LastLedger::Closed { entries: 0, closed_ms, .. }
        if LedgerTime::parse(*closed_ms) == LedgerTime::Omitted);
    if is_unverified && (retention.minutes == 0 || retention.mib >= 0) {
        let message = "a rule keeps data, and the broker reports an unreadable last ledger like an empty one";
        return skip(NEEDS_METADATA, message);
    }
    Ok(())
}

/// The reason for a topic that keeps an offloaded ledger whose copy on the bookies may be due.
pub(crate) fn unknown_offload(list: &[LedgerInfo], freed: &[i64], lag_ms: i64) -> Option<Reason> {
    let is_unknown = |info: &&LedgerInfo| {
        info.offload.is_some_and(|copy| LedgerTime::parse(copy.offloaded_ms) == LedgerTime::Omitted)
    };
    let mut unknown = list.iter().filter(is_unknown).filter(|_| lag_ms >= 0).peekable();
    unknown.peek()?;
    let freed = LedgerSet::new(freed);
    let id = unknown.find(|info| !freed.contains(info.id))?.id;
    Some(reason(
        NEEDS_METADATA,
        format!("ledger {id} is offloaded, and the state of its copy on the bookies is unknown"),
    ))
}

/// The verdict for a subscription that would be moved or expired unless it has delayed messages.
pub(crate) fn unknown_delayed_messages(cursor: &Cursor) -> Option<Ruled> {
    let message = || {
        format!(
            "subscription {:?} may have delayed messages: the brokers use the bucket tracker, or the role is not a \
             superuser and cannot read that setting",
            cursor.name
        )
    };
    cursor.are_delayed_messages_unknown().then(|| (Verdict::Skip, reason(NEEDS_METADATA, message())))
}

/// A size that a topic's last ledger is unlikely to exceed. A stock broker closes a ledger after 2 GiB.
pub(crate) fn plausible_last_bytes(list: &[LedgerInfo]) -> i64 {
    list.iter().filter_map(|info| info.bytes).fold(2 << 30, i64::max).saturating_mul(2).min(ANY_SIZE)
}

/// Exceeds every size limit, and leaves room for the other ledgers in a sum.
pub(crate) const ANY_SIZE: i64 = i64::MAX / 2;
