//! Decodes `internal-info`, a broker's view of a topic's metadata nodes.
//!
//! Source: `ManagedLedgerFactoryImpl.asyncGetManagedLedgerInfo` of Pulsar 4.2 and 5.0.

use std::collections::BTreeMap;

use serde::Deserialize;
use trimtab_events::internal::v1::LedgerTime;
use trimtab_events::{LedgerInfo, Offload, Position, Seen};

use crate::Undecodable;
use crate::managed_ledger::{CursorInfo, Hole, ManagedLedger, SHADOW_SOURCE, digest_of};
use crate::pulsar::inventory::CursorNode;
use crate::pulsar::names;

/// How far the clocks of a broker and its metadata store may differ.
pub(in crate::pulsar) const CLOCK_TOLERANCE_MS: i64 = 60_000;

/// The metadata of a topic and its cursors.
#[derive(Debug, Deserialize)]
#[serde(try_from = "RawTopic")]
pub(in crate::pulsar) struct StoredTopic {
    pub(in crate::pulsar) seen: Seen,
    pub(in crate::pulsar) list: ManagedLedger,
    /// By decoded name.
    pub(in crate::pulsar) cursors: BTreeMap<String, CursorNode>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawNode {
    version: i64,
    creation_date: String,
    modification_date: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawTopic {
    #[serde(flatten)]
    node: RawNode,
    ledgers: Vec<RawLedger>,
    cursors: BTreeMap<String, RawCursor>,
    terminated_position: Option<RawPosition>,
    properties: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawLedger {
    ledger_id: i64,
    entries: Option<i64>,
    size: Option<i64>,
    timestamp: Option<i64>,
    #[serde(default)]
    is_offloaded: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawCursor {
    #[serde(flatten)]
    node: RawNode,
    cursors_ledger_id: i64,
    mark_delete: RawPosition,
    individual_deleted_messages: Option<Vec<RawRange>>,
    properties: Option<BTreeMap<String, i64>>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawPosition {
    ledger_id: i64,
    entry_id: i64,
}

#[derive(Deserialize)]
struct RawRange {
    from: RawPosition,
    to: RawPosition,
}

impl From<RawPosition> for Position {
    fn from(raw: RawPosition) -> Position {
        Position { ledger: raw.ledger_id, entry: raw.entry_id }
    }
}

impl RawNode {
    /// The API has no transaction ids, so the creation time identifies the node and its version orders the changes.
    fn seen(&self) -> Result<Seen, Undecodable> {
        let parse = |date: &str| match date.parse::<jiff::Timestamp>().map(jiff::Timestamp::as_millisecond) {
            Ok(ms) if ms > 0 => Ok(ms),
            _ => Err(Undecodable(format!("{date:?} is not a valid time of a metadata node"))),
        };
        Ok(Seen {
            // Oxia counts versions in 64 bits. They are only compared for equality.
            version: i32::try_from(self.version & i64::from(i32::MAX)).unwrap_or_default(),
            created_zxid: parse(&self.creation_date)?,
            modified_zxid: self.version,
            modified_ms: parse(&self.modification_date)?,
        })
    }
}

impl TryFrom<RawTopic> for StoredTopic {
    type Error = Undecodable;

    fn try_from(mut raw: RawTopic) -> Result<StoredTopic, Undecodable> {
        let seen = raw.node.seen()?;
        raw.ledgers.sort_by_key(|ledger| ledger.ledger_id);
        // The broker prints its current time for a stored 0, and a ledger without an entry count has a stored 0.
        let uncounted = raw.ledgers.iter().rfind(|ledger| ledger.entries.is_none());
        let printed_now = uncounted.and_then(|ledger| ledger.timestamp);
        let latest_ms = seen.modified_ms.saturating_add(CLOCK_TOLERANCE_MS);
        let ledger = |raw: &RawLedger| LedgerInfo {
            id: raw.ledger_id,
            entries: raw.entries,
            bytes: raw.size,
            closed_ms: raw
                .timestamp
                .filter(|ms| raw.entries.is_some() && Some(*ms) != printed_now && *ms <= latest_ms)
                .unwrap_or(0),
            offload: raw.is_offloaded.then_some(Offload {
                complete: false,
                bookkeeper_deleted: false,
                offloaded_ms: LedgerTime::Omitted.stored(),
            }),
        };
        let list = ManagedLedger {
            ledgers: raw.ledgers.iter().map(ledger).collect(),
            terminated: raw.terminated_position.is_some(),
            shadow: raw.properties.is_some_and(|properties| properties.contains_key(SHADOW_SOURCE)),
        };
        let cursor =
            |(encoded, raw): (String, RawCursor)| Ok((names::decode(&encoded).unwrap_or(encoded), raw.node()?));
        let cursors = raw.cursors.into_iter().map(cursor).collect::<Result<_, Undecodable>>()?;
        Ok(StoredTopic { seen, list, cursors })
    }
}

impl RawCursor {
    fn node(self) -> Result<CursorNode, Undecodable> {
        let (seen, mark_delete) = (self.node.seen()?, self.mark_delete.into());
        let ranges = self.individual_deleted_messages.into_iter().flatten();
        let holes: Vec<_> = ranges.map(|range| Hole { after: range.from.into(), last: range.to.into() }).collect();
        let info = CursorInfo {
            mark_delete,
            cursor_ledger: Some(self.cursors_ledger_id).filter(|id| *id >= 0),
            digest: digest_of(mark_delete, &holes),
            holes,
            parts_of_batches: 0,
            properties: self.properties.into_iter().flatten().collect(),
            cursor_properties: Vec::new(),
            // The API omits the last activity. The last write is no substitute, because every unload is one.
            last_active_ms: 0,
            idle_since_ms: 0,
        };
        Ok(CursorNode { seen, info })
    }
}

impl StoredTopic {
    /// The time of the latest write to any of the nodes.
    pub(super) fn modified_ms(&self) -> i64 {
        self.cursors.values().map(|cursor| cursor.seen.modified_ms).fold(self.seen.modified_ms, i64::max)
    }

    /// When the topic was unloaded, which rewrites every cursor without its cursor ledger. Only for an unloaded topic.
    pub(super) fn unloaded_ms(&self) -> Option<i64> {
        let rewritten = |cursor: &CursorNode| {
            let Seen { created_zxid: created_ms, modified_ms, .. } = cursor.seen;
            !cursor.info.lower_bound() && modified_ms > created_ms && modified_ms >= self.seen.modified_ms
        };
        self.cursors.values().all(rewritten).then(|| self.modified_ms()).filter(|_| !self.cursors.is_empty())
    }

    /// The size of the ledgers that a later list lacks, if there are any and this list records all their sizes. The
    /// totals of the two lists would not show it, because loading adds the size of the last ledger.
    pub(in crate::pulsar) fn freed_bytes(&self, later: &StoredTopic) -> Option<i64> {
        let is_gone = |info: &&LedgerInfo| later.list.ledgers.binary_search_by_key(&info.id, |kept| kept.id).is_err();
        let bytes: Option<i64> = self.list.ledgers.iter().filter(is_gone).map(|info| info.bytes).sum();
        bytes.filter(|bytes| *bytes > 0)
    }

    /// The highest ledger id.
    pub(in crate::pulsar) fn highest_id(&self) -> Option<i64> {
        self.list.ledgers.last().map(|info| info.id)
    }

    /// The ledger that a broker opened last, if a closed ledger has a higher id.
    pub(in crate::pulsar) fn misplaced_id(&self) -> Option<i64> {
        let (last, before) = self.list.ledgers.split_last()?;
        last.entries.and(before.iter().rfind(|info| info.entries.is_none())).map(|info| info.id)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const WRITTEN_MS: i64 = 1_798_356_968_332;

    fn decode(ledgers: Value, cursors: Value) -> Result<StoredTopic, serde_json::Error> {
        serde_json::from_value(json!({
            "version": (1_i64 << 40) + 4,
            "creationDate": "2026-12-27T08:36:07.817+01:00",
            "modificationDate": "2026-12-27T07:36:08.332Z",
            "ledgers": ledgers,
            "cursors": cursors,
        }))
    }

    fn closed(id: i64, timestamp: i64) -> Value {
        json!({ "ledgerId": id, "entries": 2, "size": 80, "timestamp": timestamp })
    }

    #[test]
    fn printed_current_time_is_not_a_close_time() {
        let times = |ledgers| {
            let topic = decode(ledgers, json!({})).unwrap();
            topic.list.ledgers.iter().map(|info| info.closed_ms).collect::<Vec<_>>()
        };
        let (old, now) = (WRITTEN_MS - 5, WRITTEN_MS + 5);
        assert_eq!(times(json!([closed(2, now), closed(1, old), { "ledgerId": 3, "timestamp": now }])), [old, 0, 0]);
        assert_eq!(times(json!([closed(1, WRITTEN_MS + 3_600_000), closed(2, old)])), [0, old]);
    }

    #[test]
    fn only_a_rewritten_cursor_shows_the_time_of_the_unload() {
        let unloaded_ms = |created: &str, modified: &str, ledger: i64| {
            let cursor = json!({
                "version": 2,
                "creationDate": format!("2026-12-27T{created}Z"),
                "modificationDate": format!("2026-12-27T{modified}Z"),
                "cursorsLedgerId": ledger,
                "markDelete": { "ledgerId": 1, "entryId": -1 },
            });
            let topic = decode(json!([]), json!({ "x%2Fy+z": cursor })).unwrap();
            assert!(topic.cursors.contains_key("x/y z"));
            topic.unloaded_ms()
        };
        assert_eq!(unloaded_ms("07:36:08", "07:36:09.332", -1), Some(WRITTEN_MS + 1000));
        assert_eq!(unloaded_ms("07:36:08", "07:36:09.332", 7), None);
        assert_eq!(unloaded_ms("07:36:09", "07:36:09", -1), None);
        assert_eq!(unloaded_ms("07:36:07", "07:36:08", -1), None);
    }

    #[test]
    fn open_ledger_below_a_closed_one_is_misplaced() {
        let misplaced = |ledgers| decode(ledgers, json!({})).unwrap().misplaced_id();
        assert_eq!(misplaced(json!([{ "ledgerId": 5 }, closed(38, 1), closed(45, 2)])), Some(5));
        assert_eq!(misplaced(json!([{ "ledgerId": 5 }, closed(38, 1), { "ledgerId": 60 }])), None);
        assert_eq!(misplaced(json!([closed(38, 1), closed(45, 2)])), None);
    }

    #[test]
    fn missing_cursors_and_positions_are_errors() {
        assert!(decode(json!([]), Value::Null).is_err());
        assert!(decode(json!([]), json!({ "s": { "version": 0, "cursorsLedgerId": -1 } })).is_err());
    }
}
