//! Tells which of a bookie's ledgers exist, according to a survey's listing.

use trimtab_events::DiskCause;
use trimtab_target_api::ledger_table::LedgerTable;
use trimtab_target_api::{Class, Result, TargetError};

use super::{LONG_FROM, Survey, db_error};

impl Survey {
    /// Marks the listed ledgers as retained, and the others as deleted unless the listing could have missed them.
    /// `is_current` says that the listing was made after the bookie's files were read.
    ///
    /// # Errors
    /// If the listing is not valid at all.
    pub(crate) fn mark_existence(&self, table: &mut LedgerTable, is_current: bool) -> Result<()> {
        if let Some(why) = &self.listing_invalid {
            return Err(TargetError::new(Class::Invalid, "listing the ledgers", why));
        }
        let mut highest = -1;
        let mut select = self.db.prepare("SELECT id FROM ledger").map_err(db_error)?;
        for id in select.query_map([], |row| row.get(0)).map_err(db_error)? {
            let id: i64 = id.map_err(db_error)?;
            highest = highest.max(id);
            if let Some(row) = table.get_mut(id) {
                row.cause = Some(DiskCause::Retained);
            }
        }
        // Long ids have a counter of their own, which the survey does not read.
        let is_newer = |id: i64| match self.allocated.present().filter(|_| id < LONG_FROM) {
            Some(allocated) => id > highest && id >= *allocated,
            None => id > highest && !is_current,
        };
        let (mut newer, mut unlisted) = (None, Vec::new());
        for (id, row) in table.rows_mut().filter(|(_, row)| row.cause.is_none()) {
            match self.unread.iter().find(|range| (range.from..=range.to).contains(&id)) {
                Some(range) if unlisted.last() != Some(&range) => unlisted.push(range),
                Some(_) => {}
                None if is_newer(id) => newer = newer.or(Some(id)),
                None => row.deleted = true,
            }
        }
        for range in unlisted {
            table.add_problem(format!(
                "cannot tell which of ledgers {} to {} exist: {}",
                range.from, range.to, range.why
            ));
        }
        if let Some(id) = newer {
            table.add_warning(if is_current {
                format!("ledger {id} and later ones are above the cluster's id counter; was the metadata restored?")
            } else {
                format!("ledger {id} and later ones are newer than the snapshot; take a new snapshot, or use --from")
            });
        }
        Ok(())
    }
}
