//! Filtered, paged lists of plan items.

use rusqlite::types::Value;
use rusqlite::{Connection, params_from_iter};
use trimtab_runtime::worker::Failure;

use super::{COLUMNS, Category, Item, PlanIndex, count_work, index_failure, read_item};

/// The maximum number of names that a text search examines for one page.
pub(super) const MAX_SEARCHED: usize = 50_000;

/// A filter on the item list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Filter {
    /// Only this namespace.
    pub(crate) namespace: Option<String>,
    /// Only this verdict.
    pub(crate) verdict: Option<String>,
    /// Only items whose first reason comes from this rule.
    pub(crate) reason: Option<String>,
    /// Only names that contain this text. A page ends after [`MAX_SEARCHED`] names, however few of them match.
    pub(crate) text: Option<String>,
    /// Only items that are executed, or only those that are not.
    pub(crate) acts: Option<bool>,
}

/// A position in a list: an item's negated size and its number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PageCursor {
    pub(super) sink: i64,
    pub(super) id: i64,
}

impl PageCursor {
    /// Parses the form that `Display` writes.
    pub(crate) fn parse(text: &str) -> Option<PageCursor> {
        let (sink, id) = text.split_once('_')?;
        Some(PageCursor { sink: sink.parse().ok()?, id: id.parse().ok()? })
    }
}

impl std::fmt::Display for PageCursor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}_{}", self.sink, self.id)
    }
}

/// Which page of a list to read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum PagePosition {
    #[default]
    First,
    After(PageCursor),
    Before(PageCursor),
    Last,
}

/// A page of a list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Page {
    pub(crate) items: Vec<Item>,
    /// The cursor for the previous page.
    pub(crate) before: Option<PageCursor>,
    /// The cursor for the next page.
    pub(crate) after: Option<PageCursor>,
}

impl PlanIndex {
    /// Reads a page of at most `most` items, largest first. The cost is the same for every page.
    ///
    /// # Errors
    /// When the index cannot be read.
    pub(crate) fn page(&self, filter: &Filter, part: PagePosition, most: usize) -> Result<Page, Failure> {
        let back = matches!(part, PagePosition::Before(_) | PagePosition::Last);
        let (rows, more) = self.with_connection(|db| {
            // Read all rows from one snapshot.
            let db = db.unchecked_transaction().map_err(index_failure)?;
            let (mut marks, horizon) = self.read_positions(&db, filter, part, most + 1)?;
            marks.sort_unstable_by_key(|cursor| (cursor.sink, cursor.id));
            if back {
                marks.reverse();
            }
            let more = if marks.len() > most { marks.get(most.saturating_sub(1)).copied() } else { horizon };
            marks.truncate(most);
            if back {
                marks.reverse();
            }
            let sql =
                format!("SELECT {COLUMNS} FROM items LEFT JOIN left_out ON left_out.id = items.id WHERE items.id = ?1");
            let mut query = db.prepare_cached(&sql).map_err(index_failure)?;
            let rows: Vec<(Item, PageCursor)> = marks
                .into_iter()
                .map(|cursor| Ok((query.query_row([cursor.id], read_item)?, cursor)))
                .collect::<rusqlite::Result<_>>()
                .map_err(index_failure)?;
            count_work(&query);
            Ok((rows, more))
        })?;
        let first = rows.first().map(|(_, cursor)| *cursor);
        let last = rows.last().map(|(_, cursor)| *cursor);
        let (before, after) = match part {
            PagePosition::First => (None, more),
            PagePosition::After(cursor) => (first.or(Some(cursor)), more),
            PagePosition::Before(cursor) => (more, last.or(Some(cursor))),
            PagePosition::Last => (more, None),
        };
        Ok(Page { items: rows.into_iter().map(|(item, _)| item).collect(), before, after })
    }

    /// Reads up to `most` positions from each category list of a filter. Also returns the position at which a text
    /// search stopped, if it did not reach the end.
    fn read_positions(
        &self,
        db: &Connection,
        filter: &Filter,
        part: PagePosition,
        most: usize,
    ) -> Result<(Vec<PageCursor>, Option<PageCursor>), Failure> {
        let back = matches!(part, PagePosition::Before(_) | PagePosition::Last);
        let lists: Vec<Option<i64>> = match filter {
            Filter { namespace: None, verdict: None, reason: None, acts: None, .. } => vec![None],
            _ => (0_i64..)
                .zip(&self.categories)
                .filter(|(_, category)| filter.matches(category))
                .map(|(id, _)| Some(id))
                .collect(),
        };
        let text = filter.text.as_deref().filter(|text| !text.is_empty());
        let limit = if text.is_some() { (MAX_SEARCHED / lists.len().max(1)).max(most) } else { most };
        let (mut conditions, mut parameters) = (Vec::new(), Vec::<Value>::new());
        if let Some(namespace) = &filter.namespace {
            conditions.push("namespace = ?3".to_owned());
            parameters.push(namespace.clone().into());
        }
        if let PagePosition::After(cursor) | PagePosition::Before(cursor) = part {
            let at = parameters.len() + 3;
            conditions.push(format!("(sink, place) {} (?{at}, ?{})", if back { "<" } else { ">" }, at + 1));
            parameters.extend([cursor.sink.into(), cursor.id.into()]);
        }
        conditions.push(if lists == [None] { "?2 IS NULL" } else { "sort = ?2" }.to_owned());
        let of = conditions.join(" AND ");
        let order = if back { "sink DESC, place DESC" } else { "sink, place" };
        let sql =
            format!("SELECT sink, place, instr(subject, ?1) FROM items WHERE {of} ORDER BY {order} LIMIT {limit}");
        let mut query = db.prepare_cached(&sql).map_err(index_failure)?;
        let (mut marks, mut horizon) = (Vec::new(), None::<PageCursor>);
        let nearer = |a: PageCursor, b: PageCursor| if ((a.sink, a.id) < (b.sink, b.id)) == back { b } else { a };
        for list in lists {
            let values = [Value::from(text.unwrap_or_default().to_owned()), list.map_or(Value::Null, Value::from)];
            let mut rows = query
                .query(params_from_iter(values.into_iter().chain(parameters.iter().cloned())))
                .map_err(index_failure)?;
            let (mut searched, mut last) = (0, None);
            while let Some(row) = rows.next().map_err(index_failure)? {
                let (cursor, found) = read_position(row).map_err(index_failure)?;
                (searched, last) = (searched + 1, Some(cursor));
                if found {
                    marks.push(cursor);
                }
            }
            if let Some(last) = last.filter(|_| text.is_some() && searched == limit) {
                horizon = Some(horizon.map_or(last, |known| nearer(known, last)));
            }
        }
        count_work(&query);
        // Beyond the horizon, not every list was searched.
        marks.retain(|cursor| horizon.is_none_or(|horizon| nearer(*cursor, horizon) == *cursor));
        Ok((marks, horizon))
    }
}

/// Reads a position and whether the item's name contains the search text.
fn read_position(row: &rusqlite::Row<'_>) -> rusqlite::Result<(PageCursor, bool)> {
    Ok((PageCursor { sink: row.get(0)?, id: row.get(1)? }, row.get::<_, i64>(2)? > 0))
}

impl Filter {
    /// Whether the filter matches the items of a category.
    pub(super) fn matches(&self, category: &Category) -> bool {
        self.verdict.as_ref().is_none_or(|verdict| *verdict == category.verdict)
            && self.reason.as_ref().is_none_or(|reason| *reason == category.reason)
            && self.acts.is_none_or(|acts| acts == category.acts)
    }
}
