//! Totals by namespace, verdict and rule.

use rusqlite::Connection;
use schemars::JsonSchema;
use serde::Serialize;
use trimtab_runtime::worker::Failure;

use super::paging::Filter;
use super::{Category, PlanIndex, count_work, index_failure};

/// The maximum number of namespaces in a summary.
const MAX_NAMESPACES: usize = 40;

/// The maximum number of rules in a summary.
const MAX_REASONS: usize = 30;

/// The totals of a plan. Excluding items does not change them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Summary {
    /// All items that are executed.
    pub(crate) total: Totals,
    /// The namespaces with the most reclaimable bytes.
    pub(crate) namespaces: Vec<Totals>,
    /// By verdict.
    pub(crate) verdicts: Vec<Totals>,
    /// Items that are executed, by the rule of their first reason.
    pub(crate) reasons: Vec<Totals>,
}

/// The totals of a group of plan items.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "SumView")]
pub(crate) struct Totals {
    /// The namespace, verdict or rule that defines the group.
    pub(crate) name: String,
    /// The number of items.
    pub(crate) items: u64,
    /// The number of ledgers that would be deleted.
    pub(crate) ledgers: u64,
    /// Bytes that would be freed, for one replica. 0 for Hedwig, whose sizes are unknown.
    pub(crate) bytes: i64,
    /// Bytes that cursors or consumers retain.
    pub(crate) held_bytes: i64,
}

impl Totals {
    fn add(&mut self, other: &Totals) {
        self.items += other.items;
        self.ledgers += other.ledgers;
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.held_bytes = self.held_bytes.saturating_add(other.held_bytes);
    }
}

impl PlanIndex {
    /// The totals of the items that match a filter, ignoring its text.
    ///
    /// # Errors
    /// When the index cannot be read.
    pub(crate) fn sum(&self, filter: &Filter) -> Result<Totals, Failure> {
        let mut total = Totals::default();
        let Some(namespace) = &filter.namespace else {
            self.categories
                .iter()
                .filter(|category| filter.matches(category))
                .for_each(|category| total.add(&category.sum));
            return Ok(total);
        };
        let sql = format!("SELECT sort, {SUMS} FROM parts WHERE namespace = ?1 GROUP BY sort");
        for sum in self.with_connection(|db| sums(db, &sql, &[namespace]).map_err(index_failure))? {
            let category = sum.name.parse().ok().and_then(|category: usize| self.categories.get(category));
            if category.is_some_and(|category| filter.matches(category)) {
                total.add(&sum);
            }
        }
        Ok(total)
    }
}

/// The columns that [`sums`] reads after the name.
pub(super) const SUMS: &str = "sum(items), sum(ledgers), sum(bytes), sum(held)";

pub(super) fn sums(db: &Connection, sql: &str, values: &[&dyn rusqlite::ToSql]) -> rusqlite::Result<Vec<Totals>> {
    let mut query = db.prepare_cached(sql)?;
    let count = |n: i64| u64::try_from(n).unwrap_or(0);
    let rows = query.query_map(values, |row| {
        let name = match row.get_ref(0)? {
            rusqlite::types::ValueRef::Integer(number) => number.to_string(),
            text => text.as_str()?.to_owned(),
        };
        let (items, ledgers) = (count(row.get(1)?), count(row.get(2)?));
        Ok(Totals { name, items, ledgers, bytes: row.get(3)?, held_bytes: row.get(4)? })
    })?;
    let all = rows.collect();
    count_work(&query);
    all
}

pub(super) fn summary(db: &Connection, categories: &[Category]) -> rusqlite::Result<Summary> {
    // Largest first, then by name.
    let named = |of: fn(&Category) -> &String, only_acting: bool| {
        let mut all: Vec<Totals> = Vec::new();
        for category in categories.iter().filter(|category| category.acts || !only_acting) {
            let name = of(category);
            match all.iter_mut().find(|sum| sum.name == *name) {
                Some(sum) => sum.add(&category.sum),
                None => all.push(Totals { name: name.clone(), ..category.sum.clone() }),
            }
        }
        all.sort_by(|a, b| (b.bytes, b.held_bytes, &a.name).cmp(&(a.bytes, a.held_bytes, &b.name)));
        all
    };
    let mut total = Totals::default();
    categories.iter().filter(|category| category.acts).for_each(|category| total.add(&category.sum));
    let mut reasons = named(|category| &category.reason, true);
    reasons.truncate(MAX_REASONS);
    let sql = format!(
        "SELECT namespace, sum(acting), sum(ledgers), sum(bytes) AS freed, sum(held) FROM parts GROUP BY namespace \
         ORDER BY freed DESC, namespace LIMIT {MAX_NAMESPACES}"
    );
    let verdicts = named(|category| &category.verdict, false);
    Ok(Summary { total, namespaces: sums(db, &sql, &[])?, verdicts, reasons })
}
