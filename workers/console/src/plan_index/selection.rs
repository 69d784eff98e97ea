//! The items that an approval covers, and the digest that identifies them.

use rusqlite::Connection;
use sha2::{Digest, Sha256};
use trimtab_events::internal::FromJson;
use trimtab_events::internal::load::LoadEffects;
use trimtab_events::{Decision, PlanItem, PlanNotes, Proposed, Verdict};
use trimtab_runtime::worker::Failure;
use trimtab_scanner::internal::view::Losses;
use trimtab_target_api::Class;

use super::{COLUMNS, Item, PlanIndex, index_failure, read_item};

/// What a user would approve: all executable items that are not excluded, identified by a digest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Selection {
    /// SHA-256 over the plan's id and every decision in it, hexadecimal.
    pub(crate) digest: String,
    /// The sum of the actions, which the safety limits count.
    pub(crate) proposed: Proposed,
    /// Likewise, but with each ledger counted once.
    pub(crate) freed: Proposed,
    /// The actions whose load has side effects, and the further ledgers that brokers may delete.
    pub(crate) side_effects: Proposed,
    /// The number of stale subscribers to mark. Marks do not count as actions.
    pub(crate) marks: u64,
    /// The number of excluded items.
    pub(crate) left_out: u64,
    /// The numbers of the selected items.
    pub(crate) ids: Vec<i64>,
}

/// Items grouped by what approval does with them, largest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SelectedItems {
    /// Executed.
    pub(crate) acts: Vec<Item>,
    /// Only marked as stale.
    pub(crate) marks: Vec<Item>,
    /// Excluded.
    pub(crate) left_out: Vec<Item>,
}

impl PlanIndex {
    /// The selection that an approval would cover now.
    ///
    /// # Errors
    /// When the index cannot be read.
    pub(crate) fn selection(&self) -> Result<Selection, Failure> {
        self.with_connection(|db| {
            // Read from one snapshot.
            self.select(&*db.unchecked_transaction().map_err(index_failure)?)
        })
    }

    /// The current selection, with up to `most` of the largest items of each group.
    ///
    /// # Errors
    /// When the index cannot be read.
    pub(crate) fn selection_with_items(&self, most: usize) -> Result<(Selection, SelectedItems), Failure> {
        self.with_connection(|db| {
            let all = db.unchecked_transaction().map_err(index_failure)?;
            let find = |conditions: &str| {
                let sql = format!(
                    "SELECT {COLUMNS} FROM items LEFT JOIN left_out ON left_out.id = items.id WHERE acts AND {conditions} \
                     ORDER BY sink, place LIMIT ?1"
                );
                let mut query = all.prepare_cached(&sql).map_err(index_failure)?;
                let rows = query.query_map([most as i64], read_item).map_err(index_failure)?;
                rows.collect::<rusqlite::Result<Vec<Item>>>().map_err(index_failure)
            };
            let mark = Verdict::Mark.name();
            let named = SelectedItems {
                acts: find(&format!("left_out.id IS NULL AND verdict <> '{mark}'"))?,
                marks: find(&format!("left_out.id IS NULL AND verdict = '{mark}'"))?,
                left_out: find("left_out.id IS NOT NULL")?,
            };
            Ok((self.select(&all)?, named))
        })
    }

    fn select(&self, all: &Connection) -> Result<Selection, Failure> {
        let mut digest = Sha256::new_with_prefix(b"trimtab plan\0");
        digest.update(self.scan.id.as_bytes());
        let (mut proposed, mut marks, mut ids) = (Proposed::default(), 0, Vec::new());
        let sql = "SELECT id, hash, verdict, ledgers, bytes FROM items WHERE acts AND id NOT IN (SELECT id FROM left_out) ORDER BY id";
        let mut query = all.prepare_cached(sql).map_err(index_failure)?;
        let mut rows = query.query([]).map_err(index_failure)?;
        while let Some(row) = rows.next().map_err(index_failure)? {
            let id: i64 = row.get(0).map_err(index_failure)?;
            let hash: Vec<u8> = row.get(1).map_err(index_failure)?;
            digest.update(id.to_be_bytes());
            digest.update(&hash);
            ids.push(id);
            if row.get_ref(2).map_err(index_failure)?.as_str().map_err(index_failure)? == Verdict::Mark.name() {
                marks += 1;
                continue;
            }
            let count = |at: usize| row.get::<_, i64>(at).map(|n| u64::try_from(n).unwrap_or(0)).map_err(index_failure);
            proposed = proposed.and(Proposed { acts: 1, ledgers: count(3)?, bytes: count(4)? });
        }
        let left_out: i64 =
            all.query_row("SELECT count(*) FROM left_out", [], |row| row.get(0)).map_err(index_failure)?;
        let left_out = u64::try_from(left_out).unwrap_or(0);
        Ok(Selection {
            digest: hex::encode(digest.finalize()),
            proposed,
            freed: subtract_overlaps(all, proposed)?,
            side_effects: sum_side_effects(all)?,
            marks,
            left_out,
            ids,
        })
    }

    /// The plan's notes, with only the side effects of the selected actions.
    pub(crate) fn notes_of(&self, selection: &Selection) -> PlanNotes {
        let mut notes = self.notes.clone();
        notes.side_effects = Some(Proposed { acts: 0, ..selection.side_effects }).filter(|sum| sum.ledgers > 0);
        notes
    }

    /// What the selected actions discard.
    pub(crate) fn losses_of(&self, selection: &Selection) -> Result<Losses, Failure> {
        if selection.left_out == 0 {
            return Ok(self.items.losses.clone());
        }
        let mut losses = Losses::default();
        for id in &selection.ids {
            losses.add(&self.decision(*id)?);
        }
        Ok(losses)
    }

    /// Reads one decision and verifies its hash.
    ///
    /// # Errors
    /// When the item has no decision or the hash does not match.
    pub(crate) fn decision(&self, id: i64) -> Result<Decision, Failure> {
        let (hash, json): (Vec<u8>, String) = self.with_connection(|db| {
            let mut query = db
                .prepare_cached("SELECT hash, json FROM items JOIN bodies USING (id) WHERE items.id = ?1 AND acts")
                .map_err(index_failure)?;
            query.query_row([id], |row| Ok((row.get(0)?, row.get(1)?))).map_err(index_failure)
        })?;
        let item = PlanItem::from_json(&json).map_err(index_failure)?;
        let decision = item.decision.ok_or_else(|| index_failure("an executable item has no decision"))?;
        match hash_decision(&decision)?.as_slice() == hash {
            true => Ok(decision),
            false => Err(Failure::new(
                Class::Invalid,
                format!("item {id} of the plan was modified after the plan was created"),
            )),
        }
    }
}

fn subtract_overlaps(db: &Connection, sum: Proposed) -> Result<Proposed, Failure> {
    let sql = "SELECT coalesce(sum(common_ledgers), 0), coalesce(sum(common_bytes), 0) FROM overlaps \
               WHERE id NOT IN (SELECT id FROM left_out) AND trim_id NOT IN (SELECT id FROM left_out)";
    let (ledgers, bytes): (i64, i64) = db.query_row(sql, [], |row| row.try_into()).map_err(index_failure)?;
    Ok(Proposed {
        ledgers: sum.ledgers.saturating_add_signed(-ledgers),
        bytes: sum.bytes.saturating_add_signed(-bytes),
        ..sum
    })
}

fn sum_side_effects(db: &Connection) -> Result<Proposed, Failure> {
    let sql = "SELECT json FROM items CROSS JOIN bodies USING (id) \
               WHERE load_effects IS NOT NULL AND id NOT IN (SELECT id FROM left_out)";
    let (mut query, mut sum) = (db.prepare_cached(sql).map_err(index_failure)?, Proposed::default());
    for json in query.query_map([], |row| row.get::<_, String>(0)).map_err(index_failure)? {
        let item = PlanItem::from_json(&json.map_err(index_failure)?).map_err(index_failure)?;
        let LoadEffects { ledgers, bytes, .. } = LoadEffects::of(&item.reasons);
        sum = sum.and(Proposed { acts: 1, ledgers, bytes });
    }
    Ok(sum)
}

pub(super) fn hash_decision(decision: &Decision) -> Result<[u8; 32], Failure> {
    Ok(Sha256::digest(serde_json::to_vec(decision).map_err(index_failure)?).into())
}
