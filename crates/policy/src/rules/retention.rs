//! Predicts which ledgers the broker's trim frees.
//!
//! Source: `internalTrimLedgers` in `ManagedLedgerImpl` (Pulsar 4.2). The broker starts at the oldest ledger and stops
//! at the first one that must stay. Retention is measured from a ledger's close time.

use trimtab_events::{LastLedger, LedgerCandidate, LedgerInfo, LedgerSet, Retention};

const MIB: i64 = 1024 * 1024;

/// A ledger as the broker sees it after loading the topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ledger {
    /// The ledger id.
    pub id: i64,
    /// The number of entries, above 0.
    pub entries: i64,
    /// The size of one replica, in bytes.
    pub bytes: i64,
    /// The close time that the broker measures retention from. `None` if it uses the time of loading.
    pub closed_ms: Option<i64>,
    /// The actual close time, if known. Message ages are based on it.
    pub really_closed_ms: Option<i64>,
    /// Whether this is the last ledger of the list.
    pub last: bool,
    /// Whether the ledger is open, and so cannot be freed.
    pub open: bool,
}

/// The ledger list as the broker sees it after loading the topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AfterLoad {
    /// The ledgers that stay in the list, in order.
    pub ledgers: Vec<Ledger>,
    /// The ledgers that loading alone removes: empty ones, and a last ledger that BookKeeper has lost.
    pub dropped: Vec<i64>,
}

impl AfterLoad {
    /// Simulates loading: the last ledger gets the load time as its close time, and empty ledgers are removed.
    pub fn of(list: &[LedgerInfo], last: &LastLedger) -> AfterLoad {
        let mut after = AfterLoad { ledgers: Vec::with_capacity(list.len()), dropped: Vec::new() };
        for (index, info) in list.iter().enumerate() {
            let is_last = index + 1 == list.len();
            let ledger = if is_last { last_ledger(info, last) } else { earlier_ledger(info) };
            match ledger {
                Some(ledger) => after.ledgers.push(ledger),
                None => after.dropped.push(info.id),
            }
        }
        after
    }

    /// The total size of the ledgers.
    pub fn bytes(&self) -> i64 {
        self.ledgers.iter().fold(0, |sum: i64, ledger| sum.saturating_add(ledger.bytes))
    }

    /// The total size of the ledgers with these ids.
    pub fn bytes_of(&self, ids: &[i64]) -> i64 {
        let ids = LedgerSet::new(ids);
        let named = self.ledgers.iter().filter(|ledger| ids.contains(ledger.id));
        named.fold(0, |sum: i64, ledger| sum.saturating_add(ledger.bytes))
    }
}

fn earlier_ledger(info: &LedgerInfo) -> Option<Ledger> {
    // A ledger without an entry count is treated as non-empty here. `exclude::unknown_entries` prevents any action.
    let entries = info.entries.unwrap_or(i64::MAX);
    let closed_ms = (info.closed_ms > 0 || mutant!(ZeroTimeInRules)).then_some(info.closed_ms);
    (entries > 0).then(|| Ledger {
        id: info.id,
        entries,
        bytes: info.bytes.unwrap_or(0).max(0),
        closed_ms,
        really_closed_ms: closed_ms,
        last: false,
        open: false,
    })
}

fn last_ledger(info: &LedgerInfo, last: &LastLedger) -> Option<Ledger> {
    let base = Ledger {
        id: info.id,
        entries: 0,
        bytes: 0,
        closed_ms: None,
        really_closed_ms: (info.closed_ms > 0).then_some(info.closed_ms),
        last: true,
        open: false,
    };
    match (last, info.closed_ms > 0) {
        (LastLedger::Missing, _) => None,
        (LastLedger::Closed { entries, bytes, closed_ms }, false) => (*entries > 0).then_some(Ledger {
            entries: *entries,
            bytes: (*bytes).max(0),
            really_closed_ms: Some(*closed_ms),
            ..base
        }),
        (LastLedger::Open, _) | (LastLedger::Unknown { .. }, false) => {
            Some(Ledger { open: true, entries: i64::MAX, ..base })
        }
        // The list marks the ledger as closed, so its figures apply, unless BookKeeper reports it as open.
        (_, true) => {
            let entries = info.entries.unwrap_or(i64::MAX);
            (entries > 0).then(|| Ledger { entries, bytes: info.bytes.unwrap_or(0).max(0), ..base })
        }
    }
}

/// Whether a ledger with this close time is past the time limit. A time in the future never is.
pub fn past_time(retention: Retention, closed_ms: Option<i64>, now_ms: i64) -> bool {
    match (retention.minutes, closed_ms) {
        (..0, _) => false,
        (0, None) => true,
        (0, Some(closed)) => closed <= now_ms,
        (_, None) => false,
        (minutes, Some(closed)) => now_ms.saturating_sub(closed) > minutes.saturating_mul(60_000),
    }
}

/// The ledgers that a trim frees: a prefix of the list that ends before `first_kept`.
pub fn freed(
    topic: &LedgerCandidate,
    after: &AfterLoad,
    retention: Retention,
    first_kept: Option<i64>,
    now_ms: i64,
) -> Vec<i64> {
    let total = after.bytes();
    let mut to_delete: i64 = 0;
    let mut ids = Vec::new();
    for ledger in &after.ledgers {
        let held = first_kept.is_some_and(|first| ledger.id >= first);
        // A terminated topic gets no new ledger, so its last one stays current, even if loading drops it as empty.
        if held || ledger.open || (topic.terminated && ledger.last) {
            break;
        }
        to_delete = to_delete.saturating_add(ledger.bytes);
        let over_size = retention.mib >= 0 && (total - to_delete) / MIB >= retention.mib;
        if !past_time(retention, ledger.closed_ms, now_ms) && !over_size {
            break;
        }
        ids.push(ledger.id);
    }
    ids
}

/// The ledgers whose BookKeeper copy the broker deletes because a complete copy in tiered storage is older than the
/// lag. Cursor positions do not matter.
pub fn offloaded_copies(list: &[LedgerInfo], lag_ms: i64, freed: &[i64], now_ms: i64) -> Vec<i64> {
    let freed = LedgerSet::new(freed);
    let due = |info: &&LedgerInfo| {
        let offload = info.offload.filter(|o| o.complete && !o.bookkeeper_deleted && o.offloaded_ms > 0);
        lag_ms >= 0
            && !freed.contains(info.id)
            && offload.is_some_and(|o| now_ms.saturating_sub(o.offloaded_ms) > lag_ms)
    };
    list.iter().filter(due).map(|info| info.id).collect()
}
