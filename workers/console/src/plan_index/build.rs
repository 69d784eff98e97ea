//! Creates the index of a plan.

use std::path::Path;
use std::sync::OnceLock;

use parking_lot::Mutex;
use rusqlite::{Connection, params};
use trimtab_events::internal::FromJson;
use trimtab_events::internal::load::LOAD_EFFECTS;
use trimtab_events::{Plan, PlanItem, PlanNotes, ScanRef};
use trimtab_runtime::worker::Failure;
use trimtab_scanner::internal::view::ItemSummary;
use trimtab_scanner::plan::group_of_item;

use super::selection::hash_decision;
use super::totals::{SUMS, Totals, summary, sums};
use super::{Category, PlanIndex, index_failure, storage};

const TABLES: &str = "
    PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF;
    CREATE TABLE items (
        id INTEGER PRIMARY KEY, subject TEXT NOT NULL, namespace TEXT NOT NULL, kind TEXT NOT NULL, verdict TEXT NOT NULL,
        acts INTEGER NOT NULL, reason TEXT NOT NULL, says TEXT NOT NULL, ledgers INTEGER NOT NULL, bytes INTEGER NOT NULL,
        held INTEGER NOT NULL, holder TEXT NOT NULL, hash BLOB, sort INTEGER NOT NULL,
        -- The list order: largest first, then by item number. `place` repeats `id` because SQLite cannot seek to a
        -- pair that includes the rowid: among many items of one size, each page would read all earlier pages.
        sink INTEGER NOT NULL, place INTEGER NOT NULL, load_effects TEXT
    );
    CREATE TABLE bodies (id INTEGER PRIMARY KEY, json TEXT NOT NULL);
    CREATE TABLE storage (id INTEGER PRIMARY KEY, alone TEXT NOT NULL, after_trim TEXT, topic TEXT);
    CREATE TABLE left_out (id INTEGER PRIMARY KEY, cause TEXT);
";

const INDEXES: &str = "
    -- The indexes include the name, so a substring search reads only an index.
    CREATE INDEX by_size ON items (sink, place, subject);
    CREATE INDEX by_sort ON items (sort, sink, place, subject);
    CREATE INDEX by_namespace ON items (namespace, sort, sink, place, subject);
    CREATE INDEX by_subject ON items (subject);
    CREATE TABLE parts (
        namespace TEXT NOT NULL, sort INTEGER NOT NULL, acting INTEGER NOT NULL, items INTEGER NOT NULL, ledgers INTEGER NOT NULL,
        bytes INTEGER NOT NULL, held INTEGER NOT NULL, PRIMARY KEY (namespace, sort)
    ) WITHOUT ROWID;
    -- What a move frees together with the trim of its topic, under which it is counted. Both start at the first ledger.
    CREATE TABLE overlaps (id INTEGER PRIMARY KEY, trim_id INTEGER, common_ledgers INTEGER, common_bytes INTEGER);
    INSERT OR IGNORE INTO overlaps
        SELECT own.id, other.id, min(own.ledgers, other.ledgers), min(own.bytes, other.bytes)
        FROM storage JOIN items own USING (id) JOIN items other ON other.subject = topic AND other.acts WHERE after_trim IS NOT NULL;
    INSERT INTO parts
        SELECT namespace, sort, sum(acts), count(*), sum(ledgers * acts - coalesce(common_ledgers, 0)),
            sum(bytes - coalesce(common_bytes, 0)), sum(held)
        FROM items LEFT JOIN overlaps USING (id) GROUP BY namespace, sort;
    PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;
";

impl PlanIndex {
    /// Builds the index from the plan's items, one line of JSON each. Blocks.
    ///
    /// # Errors
    /// When the index cannot be written or a line is not a plan item.
    pub(crate) fn build(
        path: &Path,
        head: Plan,
        scan: ScanRef,
        lines: impl Iterator<Item = std::io::Result<String>>,
    ) -> Result<PlanIndex, Failure> {
        let _ = std::fs::remove_file(path);
        let mut db = Connection::open(path).map_err(index_failure)?;
        db.execute_batch(TABLES).map_err(index_failure)?;
        let all = db.transaction().map_err(index_failure)?;
        let mut categories = Vec::new();
        let mut items = ItemSummary::default();
        {
            let mut row = all
                .prepare(
                    "INSERT INTO items VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, ?13, ?14, ?15, ?1, ?16)",
                )
                .map_err(index_failure)?;
            let mut body = all.prepare("INSERT INTO bodies VALUES (?1, ?2)").map_err(index_failure)?;
            for (id, line) in (1_i64..).zip(lines) {
                let line = line.map_err(index_failure)?;
                let item = PlanItem::from_json(&line).map_err(index_failure)?;
                let hash = item.decision.as_ref().map(hash_decision).transpose()?;
                let (held, holder) =
                    item.holder.as_ref().map_or((0, ""), |holder| (holder.bytes, holder.cursor.as_str()));
                let acts = item.decision.is_some();
                let first = item.reasons.first();
                let size = if acts { item.bytes } else { held };
                let reason = first.map_or("", |reason| reason.rule.as_ref());
                let category = intern_category(&mut categories, item.verdict.name(), acts, reason);
                let load_effects = item.reasons.iter().find(|reason| reason.rule == LOAD_EFFECTS);
                items.add(&item);
                row.execute(params![
                    id,
                    item.subject,
                    group_of_item(&item),
                    item.kind,
                    item.verdict.name(),
                    acts,
                    reason,
                    first.map_or("", |reason| reason.says.as_str()),
                    item.ledgers.len() as i64,
                    if acts { item.bytes } else { 0 },
                    held,
                    holder,
                    hash,
                    category,
                    size.saturating_neg(),
                    load_effects.map(|reason| &reason.says),
                ])
                .map_err(index_failure)?;
                storage::insert(&all, id, &item)?;
                body.execute(params![id, line]).map_err(index_failure)?;
            }
        }
        all.commit().map_err(index_failure)?;
        db.execute_batch(INDEXES).map_err(index_failure)?;
        let sums = sums(&db, &format!("SELECT sort, {SUMS} FROM parts GROUP BY sort"), &[]).map_err(index_failure)?;
        for sum in sums {
            if let Some(category) = sum.name.parse().ok().and_then(|category: usize| categories.get_mut(category)) {
                category.sum = sum;
            }
        }
        let summary = summary(&db, &categories).map_err(index_failure)?;
        let (shown, pool) = (OnceLock::new(), Mutex::new(vec![db]));
        Ok(PlanIndex {
            path: path.to_owned(),
            head,
            notes: PlanNotes::default(),
            scan,
            summary,
            items,
            backlogs: Default::default(),
            shown,
            selected_storage: Mutex::default(),
            categories,
            pool,
        })
    }
}

/// Returns the number of a category, adding the category if it is new.
fn intern_category(categories: &mut Vec<Category>, verdict: &str, acts: bool, reason: &str) -> i64 {
    let known = categories
        .iter()
        .position(|category| category.acts == acts && category.verdict == verdict && category.reason == reason);
    let category = known.unwrap_or_else(|| {
        let (verdict, reason) = (verdict.to_owned(), reason.to_owned());
        categories.push(Category { verdict, acts, reason, sum: Totals::default() });
        categories.len() - 1
    });
    category as i64
}
