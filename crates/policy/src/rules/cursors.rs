//! Finds the first ledger that must stay because a durable cursor of any kind has not passed it.

use trimtab_events::{Cursor, Holder, Position};

use super::retention::AfterLoad;

/// The cursor that is furthest behind, and the first ledger that it holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Slowest<'a> {
    /// The cursor.
    pub cursor: &'a Cursor,
    /// The cursor's mark-delete position.
    pub position: Position,
    /// The cursor holds the ledgers from this id on.
    pub first_kept: i64,
}

/// Finds the slowest cursor. With `expire_s`, subscriptions are first moved past the ledgers that were closed more than
/// that many seconds ago. This uses the actual close time, because no message in a ledger is younger.
///
/// # Errors
/// The name of a cursor whose position is unknown, and the cause.
pub fn slowest<'a>(
    cursors: &'a [Cursor],
    after: &AfterLoad,
    expire_s: Option<i64>,
    now_ms: i64,
) -> Result<Option<Slowest<'a>>, (&'a str, String)> {
    let mut slowest: Option<Slowest<'a>> = None;
    for cursor in cursors {
        let Some(position) = cursor.mark_delete.present().copied() else {
            let why = cursor.mark_delete.unknown().unwrap_or("the cursor's node has no position");
            return Err((&cursor.name, why.to_owned()));
        };
        let mut first_kept = passed(position, after);
        if let Some(ttl_s) = expire_s.filter(|_| cursor.kind.expires()) {
            first_kept = first_unexpired(first_kept, after, ttl_s, now_ms);
        }
        if slowest.is_none_or(|s| first_kept < s.first_kept) {
            slowest = Some(Slowest { cursor, position, first_kept });
        }
    }
    Ok(slowest)
}

/// A cursor as the holder of these ledgers. Every unload rewrites the cursor, so the data's age counts too.
pub(crate) fn holder(cursor: &Cursor, position: Position, after: &AfterLoad, held: &[i64]) -> Holder {
    let oldest = after.ledgers.iter().find(|ledger| Some(&ledger.id) == held.first());
    let since_ms = oldest.and_then(|ledger| ledger.really_closed_ms).unwrap_or(i64::MAX).min(cursor.modified_ms);
    Holder { cursor: cursor.name.clone(), position, bytes: after.bytes_of(held), since_ms }
}

/// The first ledger that a cursor at this position holds: its own, or the next if it is at the last entry. This also
/// applies to the last ledger of the list, because loading the topic creates a new current ledger.
pub(crate) fn passed(position: Position, after: &AfterLoad) -> i64 {
    let at_end = |ledger: &&super::retention::Ledger| {
        ledger.id == position.ledger && !ledger.open && position.entry.checked_add(1) == Some(ledger.entries)
    };
    if after.ledgers.iter().any(|ledger| at_end(&ledger)) { position.ledger.saturating_add(1) } else { position.ledger }
}

/// The first ledger that a cursor still holds after expiry, if it held those from `first_kept` on. Expiry stops at a
/// ledger that is young or has no known close time, even if later ledgers seem older because a clock was wrong.
fn first_unexpired(first_kept: i64, after: &AfterLoad, ttl_s: i64, now_ms: i64) -> i64 {
    let held = after.ledgers.iter().skip_while(|ledger| ledger.id < first_kept);
    let old = held.take_while(|ledger| !ledger.open && old_enough(ledger.really_closed_ms, ttl_s, now_ms));
    old.last().map_or(first_kept, |ledger| ledger.id.saturating_add(1))
}

/// Whether all messages of a ledger with this close time are older than the TTL.
pub fn old_enough(closed_ms: Option<i64>, ttl_s: i64, now_ms: i64) -> bool {
    closed_ms.is_some_and(|closed| closed > 0 && now_ms.saturating_sub(closed) > ttl_s.saturating_mul(1000))
}
