//! The ledgers of a mock broker's topic.

use std::ops::Range;

use serde_json::{Value, json};

use crate::now_ms;

const AGE_MS: i64 = 60 * 86_400_000;
const ENTRY_BYTES: i64 = 100;

/// A ledger in a topic's list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MockLedger {
    /// Its id.
    pub id: i64,
    /// The number of entries in BookKeeper.
    pub entries: i64,
    /// The stored close time, which may be 0. `None` for the ledger that was opened last, whose size is not listed.
    pub closed_ms: Option<i64>,
}

/// A topic without subscriptions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MockTopic {
    /// In the order of their ids.
    pub ledgers: Vec<MockLedger>,
    /// Whether the broker has it loaded.
    pub is_loaded: bool,
    /// When the broker cached the answer to `backlog`. `None` if it computes the answer for each request.
    pub backlog_cached_ms: Option<i64>,
    /// When the ledger list was last written.
    pub modified_ms: i64,
    created_ms: i64,
    version: i64,
}

impl MockTopic {
    pub(super) fn old(ids: Range<i64>) -> MockTopic {
        let (written_ms, last) = (now_ms() - AGE_MS, ids.end - 1);
        MockTopic {
            ledgers: ids
                .map(|id| MockLedger { id, entries: 10, closed_ms: (id < last).then_some(written_ms) })
                .collect(),
            is_loaded: false,
            backlog_cached_ms: None,
            modified_ms: written_ms,
            created_ms: written_ms,
            version: 0,
        }
    }

    /// The ids of its ledgers.
    pub fn ledger_ids(&self) -> Vec<i64> {
        self.ledgers.iter().map(|ledger| ledger.id).collect()
    }

    /// Closes the last ledger, drops empty ones and opens the next.
    pub(super) fn load(&mut self, next_id: &mut i64) {
        if std::mem::replace(&mut self.is_loaded, true) {
            return;
        }
        self.ledgers.retain(|ledger| ledger.entries > 0);
        for ledger in &mut self.ledgers {
            ledger.closed_ms.get_or_insert_with(now_ms);
        }
        self.ledgers.push(MockLedger { id: *next_id, entries: 0, closed_ms: None });
        self.ledgers.sort_by_key(|ledger| ledger.id);
        *next_id += 1;
        self.backlog_cached_ms = None;
        self.record_write();
    }

    /// Removes closed ledgers up to the first that is retained, or whose close time is unknown.
    pub(super) fn trim(&mut self, retention_minutes: i64) {
        let (due, mut is_prefix) = (1..now_ms() - retention_minutes * 60_000, true);
        self.ledgers.retain(|ledger| {
            let Some(closed_ms) = ledger.closed_ms else { return true };
            is_prefix &= due.contains(&closed_ms);
            !is_prefix
        });
        self.record_write();
    }

    fn record_write(&mut self) {
        (self.version, self.modified_ms) = (self.version + 1, now_ms());
    }

    /// As a real broker does, this prints the current time for a stored time of 0.
    pub(super) fn internal_info(&self) -> Value {
        let now = now_ms();
        let ledger = |&MockLedger { id, entries, closed_ms }: &MockLedger| match closed_ms {
            None => json!({ "ledgerId": id, "timestamp": now, "isOffloaded": false }),
            Some(ms) => json!({
                "ledgerId": id,
                "entries": entries,
                "size": entries * ENTRY_BYTES,
                "timestamp": if ms == 0 { now } else { ms },
                "isOffloaded": false,
            }),
        };
        let date = |ms| jiff::Timestamp::from_millisecond(ms).unwrap_or_default().to_string();
        json!({
            "version": self.version,
            "creationDate": date(self.created_ms),
            "modificationDate": date(self.modified_ms),
            "ledgers": self.ledgers.iter().map(ledger).collect::<Vec<_>>(),
            "cursors": {},
        })
    }

    pub(super) fn backlog(&self) -> Value {
        let entries: i64 = self.ledgers.iter().map(|ledger| ledger.entries).sum();
        json!({
            "storageSize": entries * ENTRY_BYTES,
            "totalMessages": entries,
            "statGeneratedAt": self.backlog_cached_ms.unwrap_or_else(now_ms),
        })
    }
}
