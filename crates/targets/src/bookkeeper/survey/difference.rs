//! Computes the unreferenced and the missing ledgers of a survey, and records what a second read finds about them.

use rusqlite::params;
use trimtab_events::{Comparison, LedgerReference, ReferenceKind, Unread};
use trimtab_target_api::Result;

use super::{LONG_FROM, Survey, db_error, kind_to_number, number_to_kind};
use crate::zk::Stat;

const LEDGERS_PER_DIRECTORY: i64 = 10_000;

/// A row of `reference`: the ledger, the kind, the owner and the size.
type Reference = (i64, u8, i64, Option<i64>);

impl Survey {
    /// Finds the unreferenced ledgers and the references to missing ledgers, by merging the two sorted lists.
    pub(crate) fn compute_difference(&mut self) -> Result<()> {
        self.unread.sort_by_key(|unread| unread.from);
        self.order = self.timeline.bounds();
        let mut ledgers = self.db.prepare("SELECT id FROM ledger ORDER BY id").map_err(db_error)?;
        let mut references_query =
            self.db.prepare("SELECT id, kind, owner, bytes FROM reference ORDER BY id").map_err(db_error)?;
        let mut unreferenced = self.db.prepare("INSERT OR IGNORE INTO lonely VALUES(?, ?)").map_err(db_error)?;
        let mut missing =
            self.db.prepare("INSERT INTO missing SELECT path, ?, ?, ? FROM owner WHERE row = ?").map_err(db_error)?;
        let mut ledgers = ledgers.query([]).map_err(db_error)?;
        let mut references_query = references_query.query([]).map_err(db_error)?;
        let mut next_ledger = || -> Result<Option<i64>> {
            ledgers.next().map_err(db_error)?.map(|row| row.get(0).map_err(db_error)).transpose()
        };
        let mut next_reference = || -> Result<Option<Reference>> {
            let read = |row: &rusqlite::Row<'_>| Ok((row.get(0)?, row.get(1)?, row.get(2)?, row.get(3)?));
            references_query.next().map_err(db_error)?.map(|row| read(row).map_err(db_error)).transpose()
        };
        let mut record_missing = |id: i64, kind: u8, owner: i64| -> Result<()> {
            let known = !self.unread.iter().any(|unread| unread.from <= id && id <= unread.to);
            missing.execute(params![id, kind, known, owner]).map(drop).map_err(db_error)
        };
        let tiered = kind_to_number(ReferenceKind::Tiered);
        // A ledger that was allocated after the listing began is not missing.
        let allocated = self.allocated.present().copied().unwrap_or(0);
        let wanted = |id: i64, kind: u8| kind != tiered && (id < allocated || id >= LONG_FROM);
        let mut reference = next_reference()?;
        while let Some(id) = next_ledger()? {
            while let Some((at, kind, owner, _)) = reference.filter(|(at, ..)| *at < id) {
                if wanted(at, kind) {
                    record_missing(at, kind, owner)?;
                }
                reference = next_reference()?;
            }
            let (mut kinds, mut referrer, mut size) = (0_u32, None, 0);
            while let Some((_, kind, owner, bytes)) = reference.filter(|(at, ..)| *at == id) {
                kinds |= 1 << kind;
                referrer = Some(owner);
                // A shadow topic lists the ledgers of its source, which count once.
                size = bytes.unwrap_or(0).max(size);
                reference = next_reference()?;
            }
            self.referenced_bytes = self.referenced_bytes.saturating_add(size.unsigned_abs());
            // A topic that records the BookKeeper copy as deleted no longer uses it, and never deletes it again.
            kinds &= !(1 << tiered);
            if kinds == 0 {
                self.report.lonely += 1;
                unreferenced.execute(params![id, referrer]).map_err(db_error)?;
            }
            count_comparison(&mut self.report.comparison, id, kinds);
        }
        while let Some((at, kind, owner, _)) = reference {
            if wanted(at, kind) {
                record_missing(at, kind, owner)?;
            }
            reference = next_reference()?;
        }
        Ok(())
    }

    /// Up to `limit` unreferenced ledger IDs greater than `after`, in order.
    pub(crate) fn unreferenced_page(&self, after: i64, limit: usize) -> Result<Vec<i64>> {
        let mut select =
            self.db.prepare_cached("SELECT id FROM lonely WHERE id > ? ORDER BY id LIMIT ?").map_err(db_error)?;
        let rows = select.query_map(params![after, limit as i64], |row| row.get(0)).map_err(db_error)?;
        rows.collect::<rusqlite::Result<_>>().map_err(db_error)
    }

    pub(crate) fn is_unreferenced(&self, id: i64) -> Result<bool> {
        let mut select = self.db.prepare_cached("SELECT 1 FROM lonely WHERE id = ?").map_err(db_error)?;
        select.exists(params![id]).map_err(db_error)
    }

    /// All references to a ledger.
    pub(crate) fn references_to(&self, id: i64) -> Result<Vec<LedgerReference>> {
        let select = "SELECT kind, path FROM reference JOIN owner ON owner.row = reference.owner WHERE id = ?";
        let mut select = self.db.prepare(select).map_err(db_error)?;
        let row = |row: &rusqlite::Row<'_>| Ok(LedgerReference { kind: number_to_kind(row.get(0)?), by: row.get(1)? });
        let rows = select.query_map(params![id], row).map_err(db_error)?;
        rows.collect::<rusqlite::Result<_>>().map_err(db_error)
    }

    /// Up to `limit` IDs greater than `after` that are referenced but were not listed, in order.
    pub(crate) fn missing_page(&self, after: i64, limit: usize) -> Result<Vec<i64>> {
        let select = "SELECT DISTINCT id FROM missing WHERE known AND id > ? ORDER BY id LIMIT ?";
        let mut select = self.db.prepare_cached(select).map_err(db_error)?;
        let rows = select.query_map(params![after, limit as i64], |row| row.get(0)).map_err(db_error)?;
        rows.collect::<rusqlite::Result<_>>().map_err(db_error)
    }

    /// Records that a seemingly missing ledger exists or could not be checked. The listing of its whole directory is
    /// then unreliable.
    pub(crate) fn mark_listing_unreliable(&mut self, id: i64, why: &str) -> Result<()> {
        let from = id - id % LEDGERS_PER_DIRECTORY;
        let unread = Unread { from, to: from + LEDGERS_PER_DIRECTORY - 1, why: why.to_owned() };
        let update = "UPDATE missing SET known = 0 WHERE id BETWEEN ? AND ?";
        self.db.execute(update, params![unread.from, unread.to]).map_err(db_error)?;
        self.unread.push(unread);
        Ok(())
    }

    /// Records the metadata of an unreferenced ledger, or the read error that leaves it unknown.
    pub(crate) fn record_metadata(&mut self, id: i64, read: Result<(&[u8], Stat)>) -> Result<()> {
        let ((value, stat), why) = match read {
            Ok(read) => (read, None),
            Err(why) => ((&[][..], Stat::default()), Some(why.to_string())),
        };
        let mut insert =
            self.db.prepare_cached("INSERT INTO detail VALUES(?, ?, ?, ?, ?, ?, ?, ?)").map_err(db_error)?;
        let Stat { version, created_zxid, modified_zxid, created_ms, modified_ms, .. } = stat;
        let row = params![id, value, version, created_zxid, modified_zxid, created_ms, modified_ms, why];
        insert.execute(row).map(drop).map_err(db_error)
    }
}

/// Counts a ledger that no topic lists, and the first other kind of reference to it. `kinds` is a bit set.
fn count_comparison(comparison: &mut Comparison, id: i64, kinds: u32) {
    if kinds & (1 << kind_to_number(ReferenceKind::Topic)) != 0 {
        return;
    }
    comparison.naive += 1;
    let Some(kind) = (0..8).find(|kind| kinds & (1 << kind) != 0) else { return };
    comparison.named.entry(number_to_kind(kind).name().to_owned()).or_default().add(id);
}
