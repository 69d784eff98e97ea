//! What the selected items free logically, on the bookies and in tiered storage.

use rusqlite::{Connection, params};
use trimtab_events::{PlanItem, STORAGE, STORAGE_AFTER_TRIM, StorageTotals};
use trimtab_runtime::worker::Failure;

use super::{PlanIndex, index_failure};

/// The figures of each selected item. A subscriber's are reduced only while the trim of its topic is selected too.
const SELECTED: &str = "
    SELECT CASE WHEN after_trim IS NOT NULL AND EXISTS (
        SELECT 1 FROM items WHERE subject = storage.topic AND acts AND items.id NOT IN (SELECT id FROM left_out)
    ) THEN after_trim ELSE alone END
    FROM storage WHERE storage.id NOT IN (SELECT id FROM left_out)
";

/// Stores the figures of an item, if it has any.
pub(super) fn insert(db: &Connection, id: i64, item: &PlanItem) -> Result<(), Failure> {
    let json = |code| {
        let totals = StorageTotals::from_reasons(&item.reasons, code);
        totals.map(|totals| serde_json::to_string(&totals)).transpose().map_err(index_failure)
    };
    let Some(alone) = json(STORAGE)? else { return Ok(()) };
    let topic = item.decision.as_ref().and_then(|decision| Some(&decision.consume.as_ref()?.log));
    let mut insert = db.prepare_cached("INSERT INTO storage VALUES (?1, ?2, ?3, ?4)").map_err(index_failure)?;
    insert.execute(params![id, alone, json(STORAGE_AFTER_TRIM)?, topic]).map(|_| ()).map_err(index_failure)
}

pub(super) fn sum_selected(db: &Connection) -> Result<StorageTotals, Failure> {
    let mut total = StorageTotals::default();
    let mut query = db.prepare_cached(SELECTED).map_err(index_failure)?;
    for json in query.query_map([], |row| row.get::<_, String>(0)).map_err(index_failure)? {
        total.merge(&serde_json::from_str(&json.map_err(index_failure)?).map_err(index_failure)?);
    }
    Ok(total)
}

impl PlanIndex {
    /// What the items that are not excluded would free. `None` for a target without bookies.
    pub(crate) fn selected_storage(&self) -> Option<StorageTotals> {
        let changed = *self.selected_storage.lock();
        self.notes.storage.map(|all| changed.unwrap_or(all))
    }
}
