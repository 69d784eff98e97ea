//! What the metadata says about each ledger on one bookie.

use std::collections::HashMap;
use std::num::NonZeroU32;

use trimtab_events::DiskCause;

/// The most problems and the most warnings that a table keeps.
const MAX_MESSAGES: usize = 20;

/// The ledgers on one bookie. Several readers of the metadata fill in a table in turn.
#[derive(Debug, Default)]
pub struct LedgerTable {
    /// Sorted.
    ids: Vec<i64>,
    rows: Vec<LedgerRow>,
    names: HashMap<Box<str>, NameId>,
    problems: Vec<String>,
    warnings: Vec<String>,
}

/// The state of one ledger. By default, it is unknown and therefore counts as live.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LedgerRow {
    /// The metadata proves that the ledger no longer exists.
    pub deleted: bool,
    /// The ledger is closed, and none of its ensembles includes the bookie.
    pub over_replicated: bool,
    /// Why the ledger exists, if known.
    pub cause: Option<DiskCause>,
    /// The topic that the ledger belongs or belonged to.
    pub topic: Option<NameId>,
    /// The cursor of that topic that holds the ledger.
    pub holder: Option<NameId>,
}

impl LedgerRow {
    /// The cause of the ledger's bytes. `None` if it is deleted, because the cause then depends on the entry log.
    pub fn live_cause(&self) -> Option<DiskCause> {
        let cause = if self.over_replicated { Some(DiskCause::OverReplicated) } else { self.cause };
        (!self.deleted).then(|| cause.unwrap_or(DiskCause::Unknown))
    }
}

/// The name of a topic or cursor in a [`LedgerTable`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct NameId(NonZeroU32);

impl NameId {
    /// A number below [`LedgerTable::name_count`].
    pub fn index(self) -> usize {
        self.0.get() as usize - 1
    }
}

impl LedgerTable {
    /// Creates a table of unknown ledgers. `ids` may repeat.
    pub fn new(ids: impl IntoIterator<Item = i64>) -> LedgerTable {
        let mut distinct = Vec::with_capacity(1024);
        let deduplicate = |ids: &mut Vec<i64>| {
            ids.sort_unstable();
            ids.dedup();
        };
        for id in ids {
            // A ledger can be in thousands of logs, so repeats are removed before the list grows.
            if distinct.len() == distinct.capacity() {
                deduplicate(&mut distinct);
                distinct.reserve(distinct.len());
            }
            distinct.push(id);
        }
        deduplicate(&mut distinct);
        distinct.shrink_to_fit();
        LedgerTable { rows: vec![LedgerRow::default(); distinct.len()], ids: distinct, ..LedgerTable::default() }
    }

    /// A ledger's row, if the ledger is on the bookie.
    pub fn get(&self, id: i64) -> Option<&LedgerRow> {
        self.ids.binary_search(&id).ok().map(|index| &self.rows[index])
    }

    /// As [`LedgerTable::get`], for changing the row.
    pub fn get_mut(&mut self, id: i64) -> Option<&mut LedgerRow> {
        self.ids.binary_search(&id).ok().map(|index| &mut self.rows[index])
    }

    /// All ledgers, in order of id.
    pub fn rows_mut(&mut self) -> impl Iterator<Item = (i64, &mut LedgerRow)> {
        self.ids.iter().copied().zip(&mut self.rows)
    }

    /// Records a ledger's topic, if the ledger is on the bookie.
    pub fn set_topic(&mut self, id: i64, topic: &str) {
        if let Ok(index) = self.ids.binary_search(&id) {
            self.rows[index].topic = self.intern(topic);
        }
    }

    /// Records the cursor that holds a ledger, if the ledger is on the bookie.
    pub fn set_holder(&mut self, id: i64, cursor: &str) {
        if let Ok(index) = self.ids.binary_search(&id) {
            self.rows[index].holder = self.intern(cursor);
        }
    }

    fn intern(&mut self, name: &str) -> Option<NameId> {
        self.names.get(name).copied().or_else(|| {
            let id = NameId(NonZeroU32::new(u32::try_from(self.names.len() + 1).ok()?)?);
            self.names.insert(name.into(), id);
            Some(id)
        })
    }

    /// The number of names.
    pub fn name_count(&self) -> usize {
        self.names.len()
    }

    /// The names of all topics and cursors, in no particular order.
    pub fn names(&self) -> impl Iterator<Item = (NameId, &str)> {
        self.names.iter().map(|(name, id)| (*id, &**name))
    }

    /// Records that some metadata could not be read, which makes a report incomplete.
    pub fn add_problem(&mut self, problem: String) {
        add_message(&mut self.problems, problem);
    }

    /// Records why some ledgers are unknown although everything was read.
    pub fn add_warning(&mut self, warning: String) {
        add_message(&mut self.warnings, warning);
    }

    /// The first problems.
    pub fn problems(&self) -> &[String] {
        &self.problems
    }

    /// The first warnings.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }
}

fn add_message(messages: &mut Vec<String>, message: String) {
    if messages.len() < MAX_MESSAGES && !messages.contains(&message) {
        messages.push(message);
    }
}
