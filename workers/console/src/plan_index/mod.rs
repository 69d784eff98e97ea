//! A SQLite index of one plan. It provides totals and paged lists whose cost does not depend on the page, the filter or
//! the size of the plan. The index is disposable.
//!
//! Items fall into a few categories (the `sort` column): a verdict, whether the item is executed, and the rule of its
//! first reason. A filter selects some categories, optionally within one namespace. Each category has an index ordered
//! by size, and a page merges the heads of those lists.

mod build;
mod exclusions;
mod export;
mod paging;
mod selection;
mod storage;
#[cfg(test)]
mod tests;
mod totals;

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use maud::Markup;
use parking_lot::Mutex;
use rusqlite::{Connection, OpenFlags, OptionalExtension};
use schemars::JsonSchema;
use serde::Serialize;
use trimtab_events::internal::FromJson;
use trimtab_events::{Plan, PlanItem, PlanNotes, ScanRef, StorageTotals, Verdict};
use trimtab_runtime::worker::Failure;
use trimtab_scanner::internal::view::ItemSummary;
use trimtab_scanner::plan::Backlogs;
use trimtab_target_api::Class;

pub(crate) use paging::{Filter, Page, PageCursor, PagePosition};
pub(crate) use selection::{SelectedItems, Selection};
pub(crate) use totals::{Summary, Totals};

/// The columns that `read_item` reads, in order.
const COLUMNS: &str = "items.id, subject, namespace, kind, verdict, acts, reason, says, ledgers, bytes, held, holder, \
                       left_out.id IS NOT NULL, left_out.cause, load_effects";

/// The maximum number of idle connections.
const MAX_IDLE_CONNECTIONS: usize = 8;

/// A summary of one plan item.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "ItemView")]
pub(crate) struct Item {
    /// The item's number in the plan.
    pub(crate) id: i64,
    /// The canonical name of the resource.
    pub(crate) subject: String,
    /// The item's group: a Pulsar tenant and namespace, a Hedwig region, or a JetStream account and stream.
    pub(crate) namespace: String,
    /// `topic`, `log`, `subscriber` or `ledger`.
    pub(crate) kind: String,
    /// The verdict, such as `trim` or `blocked`.
    pub(crate) verdict: String,
    /// Whether approving the plan executes this item.
    pub(crate) acts: bool,
    /// The rule of the first reason.
    pub(crate) reason: String,
    /// The message of the first reason.
    pub(crate) says: String,
    /// The number of ledgers that would be deleted.
    pub(crate) ledgers: u64,
    /// Bytes that would be freed, for one replica. 0 for Hedwig, whose sizes are unknown.
    pub(crate) bytes: i64,
    /// Bytes that a cursor or consumer retains.
    pub(crate) held_bytes: i64,
    /// The name of that cursor or consumer; empty if there is none.
    pub(crate) holder: String,
    /// Whether a user excluded the item from the plan.
    pub(crate) left_out: bool,
    /// The excluded resource that this action would affect, if that is why it is left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) left_out_with: Option<String>,
    /// What a broker may remove by itself while the action has the topic loaded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) load_effects: Option<String>,
}

/// A combination of the filterable properties other than the namespace. A plan of any size has few of them.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Category {
    verdict: String,
    acts: bool,
    reason: String,
    sum: Totals,
}

/// The index of one plan. Dropping it removes its files.
pub(crate) struct PlanIndex {
    path: PathBuf,
    /// The plan without its items.
    pub(crate) head: Plan,
    /// Its warnings and other optional fields.
    pub(crate) notes: PlanNotes,
    /// The scan reference that the plan's decisions carry.
    pub(crate) scan: ScanRef,
    pub(crate) summary: Summary,
    pub(crate) items: ItemSummary,
    pub(crate) backlogs: Backlogs,
    /// The rendered summary, cached on first use.
    pub(crate) shown: OnceLock<Markup>,
    /// What the selection frees, once a user has changed it.
    selected_storage: Mutex<Option<StorageTotals>>,
    categories: Vec<Category>,
    pool: Mutex<Vec<Connection>>,
}

fn index_failure(e: impl std::fmt::Display) -> Failure {
    Failure::new(Class::Transient, format!("cannot use the plan index: {e}"))
}

impl PlanIndex {
    /// Removes an index's files, but not the plan file.
    pub(crate) fn remove(path: &Path) {
        for end in ["", "-wal", "-shm"] {
            let mut name = path.as_os_str().to_owned();
            name.push(end);
            let _ = std::fs::remove_file(name);
        }
    }

    /// The number of report-only items for each reason code.
    pub(crate) fn reported(&self) -> impl Iterator<Item = (&str, u64)> {
        let reported = self.categories.iter().filter(|category| category.verdict == Verdict::Report.name());
        reported.map(|category| (category.reason.as_str(), category.sum.items))
    }

    fn with_connection<T>(&self, work: impl FnOnce(&Connection) -> Result<T, Failure>) -> Result<T, Failure> {
        let kept = self.pool.lock().pop();
        let db = match kept {
            Some(db) => db,
            None => {
                let db = Connection::open_with_flags(&self.path, OpenFlags::SQLITE_OPEN_READ_WRITE)
                    .map_err(index_failure)?;
                db.busy_timeout(std::time::Duration::from_secs(5)).map_err(index_failure)?;
                // Bound memory use regardless of the plan's size.
                db.execute_batch("PRAGMA cache_size = -2048; PRAGMA mmap_size = 0;").map_err(index_failure)?;
                db
            }
        };
        let result = work(&db);
        let mut pool = self.pool.lock();
        if pool.len() < MAX_IDLE_CONNECTIONS {
            pool.push(db);
        }
        result
    }

    /// Reads one item with its evidence.
    ///
    /// # Errors
    /// When the index cannot be read.
    pub(crate) fn item(&self, id: i64) -> Result<Option<(Item, PlanItem)>, Failure> {
        let sql = format!(
            "SELECT {COLUMNS}, json FROM items JOIN bodies USING (id) LEFT JOIN left_out ON left_out.id = items.id WHERE items.id = ?1"
        );
        let found = self.with_connection(|db| {
            let mut query = db.prepare_cached(&sql).map_err(index_failure)?;
            query
                .query_row([id], |row| Ok((read_item(row)?, row.get::<_, String>(15)?)))
                .optional()
                .map_err(index_failure)
        })?;
        let Some((item, json)) = found else { return Ok(None) };
        Ok(Some((item, PlanItem::from_json(&json).map_err(index_failure)?)))
    }

    /// Finds the number of the item for a resource.
    ///
    /// # Errors
    /// When the index cannot be read.
    pub(crate) fn find_item(&self, subject: &str) -> Result<Option<i64>, Failure> {
        self.with_connection(|db| {
            let mut query =
                db.prepare_cached("SELECT id FROM items WHERE subject = ?1 LIMIT 1").map_err(index_failure)?;
            query.query_row([subject], |row| row.get(0)).optional().map_err(index_failure)
        })
    }
}

fn read_item(row: &rusqlite::Row<'_>) -> rusqlite::Result<Item> {
    Ok(Item {
        id: row.get(0)?,
        subject: row.get(1)?,
        namespace: row.get(2)?,
        kind: row.get(3)?,
        verdict: row.get(4)?,
        acts: row.get(5)?,
        reason: row.get(6)?,
        says: row.get(7)?,
        ledgers: u64::try_from(row.get::<_, i64>(8)?).unwrap_or(0),
        bytes: row.get(9)?,
        held_bytes: row.get(10)?,
        holder: row.get(11)?,
        left_out: row.get(12)?,
        left_out_with: row.get(13)?,
        load_effects: row.get(14)?,
    })
}

impl Drop for PlanIndex {
    fn drop(&mut self) {
        PlanIndex::remove(&self.path);
    }
}

/// In tests, counts SQLite VM steps on this thread: a measure of page cost that does not depend on machine load.
#[cfg(test)]
fn count_work(query: &rusqlite::Statement<'_>) {
    let steps = query.reset_status(rusqlite::StatementStatus::VmStep);
    tests::STEPS.with(|all| all.set(all.get() + steps));
}

#[cfg(not(test))]
fn count_work(_: &rusqlite::Statement<'_>) {}
