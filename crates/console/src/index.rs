//! A plan, indexed: totals at once, and lists whose pages cost the same wherever they are, whatever is filtered, and however large the plan
//! is. One SQLite file for each plan, which is a cache of the plan's own file and may be thrown away.
//!
//! Items are of few sorts: a verdict, whether it is carried out, and the rule that spoke first. A filter is some of the sorts, within a
//! namespace or not, and each sort's list is an index in order of size. A page is the beginning of some of those lists, merged.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, OnceLock, PoisonError};

use maud::Markup;
use rusqlite::types::Value;
use rusqlite::{Connection, OpenFlags, OptionalExtension, params, params_from_iter};
use sha2::{Digest, Sha256};
use trimtab_events::{Decision, Plan, PlanItem, PlanNotes, Proposed, ScanRef, Verdict};
use trimtab_target_api::Class;

use trimtab_runtime::journal::hex;
use trimtab_runtime::worker::Failure;
use trimtab_scanner::plan::group_of_item;

const TABLES: &str = "
    PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF;
    CREATE TABLE plan (head TEXT NOT NULL, scan TEXT NOT NULL);
    CREATE TABLE items (
        id INTEGER PRIMARY KEY, subject TEXT NOT NULL, namespace TEXT NOT NULL, kind TEXT NOT NULL, verdict TEXT NOT NULL,
        acts INTEGER NOT NULL, reason TEXT NOT NULL, says TEXT NOT NULL, ledgers INTEGER NOT NULL, bytes INTEGER NOT NULL,
        held INTEGER NOT NULL, holder TEXT NOT NULL, hash BLOB, sort INTEGER NOT NULL,
        -- What lists go by: the largest first, then by number. That is here twice because SQLite does not seek to a pair of which one is
        -- the row's own id: in a list of many items of one size each page would read all pages before it.
        sink INTEGER NOT NULL, place INTEGER NOT NULL
    );
    CREATE TABLE bodies (id INTEGER PRIMARY KEY, json TEXT NOT NULL);
    CREATE TABLE left_out (id INTEGER PRIMARY KEY, who TEXT NOT NULL);
";

const INDEXES: &str = "
    -- With the name, so that who looks for a part of one reads no more than an index.
    CREATE INDEX by_size ON items (sink, place, subject);
    CREATE INDEX by_sort ON items (sort, sink, place, subject);
    CREATE INDEX by_namespace ON items (namespace, sort, sink, place, subject);
    CREATE INDEX by_subject ON items (subject);
    CREATE TABLE parts (
        namespace TEXT NOT NULL, sort INTEGER NOT NULL, acting INTEGER NOT NULL, items INTEGER NOT NULL, ledgers INTEGER NOT NULL,
        bytes INTEGER NOT NULL, held INTEGER NOT NULL, PRIMARY KEY (namespace, sort)
    ) WITHOUT ROWID;
    INSERT INTO parts
        SELECT namespace, sort, sum(acts), count(*), sum(ledgers * acts), sum(bytes), sum(held) FROM items GROUP BY namespace, sort;
    PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;
";

/// Columns of an [`Item`], in its order.
const COLUMNS: &str = "items.id, subject, namespace, kind, verdict, acts, reason, says, ledgers, bytes, held, holder, \
                       left_out.id IS NOT NULL";

/// Namespaces that a plan's summary names.
const NAMESPACES: usize = 40;
/// Rules that it names.
const REASONS: usize = 30;

/// Names that are looked at for one page of those that contain a text.
const LOOKED_AT: usize = 50_000;

/// Connections that are kept for the next page.
const KEPT: usize = 8;

/// What is listed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Filter {
    /// Only this namespace.
    pub(super) namespace: Option<String>,
    /// Only this verdict.
    pub(super) verdict: Option<String>,
    /// Only what this rule spoke first about.
    pub(super) reason: Option<String>,
    /// Only names that contain this. A page ends after [`LOOKED_AT`] others, however few it has found.
    pub(super) text: Option<String>,
    /// Only what is carried out, or only what is not.
    pub(super) acts: Option<bool>,
}

/// A place in a list: an item's size, negated, and its number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Mark {
    sink: i64,
    id: i64,
}

impl Mark {
    /// From an address.
    pub(super) fn parse(text: &str) -> Option<Mark> {
        let (sink, id) = text.split_once('_')?;
        Some(Mark { sink: sink.parse().ok()?, id: id.parse().ok()? })
    }
}

impl std::fmt::Display for Mark {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}_{}", self.sink, self.id)
    }
}

/// Which part of a list.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Part {
    /// The first.
    #[default]
    First,
    /// What follows a place.
    After(Mark),
    /// What comes before a place.
    Before(Mark),
    /// The last.
    Last,
}

/// An item of a plan, without its evidence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Item {
    /// Its number in the plan, from 1.
    pub(super) id: i64,
    /// Canonical name.
    pub(super) subject: String,
    /// Tenant and namespace, a region, or a stream.
    pub(super) namespace: String,
    /// `topic`, `subscriber`, `ledger` or `log`.
    pub(super) kind: String,
    /// What is to be done.
    pub(super) verdict: String,
    /// Whether applying the plan carries it out.
    pub(super) acts: bool,
    /// The rule that spoke first.
    pub(super) reason: String,
    /// What it says.
    pub(super) says: String,
    /// Ledgers that go.
    pub(super) ledgers: u64,
    /// Bytes that go, one replica.
    pub(super) bytes: i64,
    /// Bytes that a cursor holds.
    pub(super) held: i64,
    /// That cursor; empty where there is none.
    pub(super) holder: String,
    /// Somebody left it out of the plan.
    pub(super) left_out: bool,
}

/// A page of a list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Page {
    /// The items.
    pub(super) items: Vec<Item>,
    /// Where the page before ends.
    pub(super) before: Option<Mark>,
    /// Where the next one begins.
    pub(super) after: Option<Mark>,
}

/// What items have in common by which lists are filtered, but for the namespace. There are few of these, however many items there are.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Sort {
    verdict: String,
    acts: bool,
    reason: String,
    sum: Sum,
}

/// What a plan comes to. It does not change: what is left out of a plan is not left out of this.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Summary {
    /// All that acts.
    pub(super) total: Sum,
    /// The namespaces that would give back most, or of which most is held.
    pub(super) namespaces: Vec<Sum>,
    /// By verdict.
    pub(super) verdicts: Vec<Sum>,
    /// What acts, by the rule that spoke first.
    pub(super) reasons: Vec<Sum>,
}

/// What a part of a plan comes to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Sum {
    /// What it is about; empty for all.
    pub(super) name: String,
    /// Items.
    pub(super) items: u64,
    /// Ledgers that go.
    pub(super) ledgers: u64,
    /// Bytes that go.
    pub(super) bytes: i64,
    /// Bytes that cursors hold.
    pub(super) held: i64,
}

impl Sum {
    fn add(&mut self, other: &Sum) {
        self.items += other.items;
        self.ledgers += other.ledgers;
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.held = self.held.saturating_add(other.held);
    }
}

/// What a person would approve: everything that acts but for what was left out, named by a digest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Selection {
    /// SHA-256 over the plan's id and every decision in it, hexadecimal.
    pub(super) digest: String,
    /// What it comes to.
    pub(super) proposed: Proposed,
    /// Announcements of stale subscribers, which are no acts.
    pub(super) marks: u64,
    /// Items left out.
    pub(super) left_out: u64,
    /// The numbers of the items in it.
    pub(super) ids: Vec<i64>,
}

/// Items by what approving the plan does with them, the largest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Named {
    /// Acted on.
    pub(super) acts: Vec<Item>,
    /// Announced, and no more.
    pub(super) marks: Vec<Item>,
    /// Left out.
    pub(super) left_out: Vec<Item>,
}

/// A plan, indexed.
pub(super) struct Index {
    path: PathBuf,
    /// The plan but for its items.
    pub(super) head: Plan,
    /// Its warnings and other optional fields.
    pub(super) notes: PlanNotes,
    /// What its decisions are under.
    pub(super) scan: ScanRef,
    /// The plan's own file, for `trimtab apply`.
    pub(super) file: PathBuf,
    /// What it comes to.
    pub(super) summary: Summary,
    /// The same as a part of a page, once somebody asked for it.
    pub(super) shown: OnceLock<Markup>,
    sorts: Vec<Sort>,
    pool: Mutex<Vec<Connection>>,
}

fn failed(e: impl std::fmt::Display) -> Failure {
    Failure::new(Class::Transient, format!("the index of the plan: {e}"))
}

impl Index {
    /// Makes the index of a plan from its items, each a line of JSON. Blocks.
    ///
    /// # Errors
    /// When it cannot be written, or a line is no item.
    pub(super) fn build(
        path: &Path,
        file: PathBuf,
        head: Plan,
        scan: ScanRef,
        lines: impl Iterator<Item = std::io::Result<String>>,
    ) -> Result<Index, Failure> {
        let _ = std::fs::remove_file(path);
        let mut db = Connection::open(path).map_err(failed)?;
        db.execute_batch(TABLES).map_err(failed)?;
        let all = db.transaction().map_err(failed)?;
        let text = serde_json::to_string(&head).map_err(failed)?;
        all.execute("INSERT INTO plan VALUES (?1, ?2)", params![text, scan.id.to_string()]).map_err(failed)?;
        let mut sorts = Vec::new();
        {
            let mut row = all
                .prepare(
                    "INSERT INTO items VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, ?13, ?14, ?15, ?1)",
                )
                .map_err(failed)?;
            let mut body = all.prepare("INSERT INTO bodies VALUES (?1, ?2)").map_err(failed)?;
            for (id, line) in (1_i64..).zip(lines) {
                let line = line.map_err(failed)?;
                let item: PlanItem = serde_json::from_str(&line).map_err(failed)?;
                let hash = item.decision.as_ref().map(hash_of).transpose()?;
                let (held, holder) =
                    item.holder.as_ref().map_or((0, ""), |holder| (holder.bytes, holder.cursor.as_str()));
                let acts = item.decision.is_some();
                let first = item.reasons.first();
                let size = if acts { item.bytes } else { held };
                let reason = first.map_or("", |reason| reason.rule.as_ref());
                let sort = sort_of(&mut sorts, item.verdict.name(), acts, reason);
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
                    sort,
                    size.saturating_neg(),
                ])
                .map_err(failed)?;
                body.execute(params![id, line]).map_err(failed)?;
            }
        }
        all.commit().map_err(failed)?;
        db.execute_batch(INDEXES).map_err(failed)?;
        let sums = sums(&db, &format!("SELECT sort, {SUMS} FROM parts GROUP BY sort"), &[]).map_err(failed)?;
        for sum in sums {
            if let Some(sort) = sum.name.parse().ok().and_then(|sort: usize| sorts.get_mut(sort)) {
                sort.sum = sum;
            }
        }
        let summary = summary(&db, &sorts).map_err(failed)?;
        let (shown, pool) = (OnceLock::new(), Mutex::new(vec![db]));
        Ok(Index { path: path.to_owned(), head, notes: PlanNotes::default(), scan, file, summary, shown, sorts, pool })
    }

    /// Removes an index's files. The plan's own file stays.
    pub(super) fn remove(path: &Path) {
        for end in ["", "-wal", "-shm"] {
            let mut name = path.as_os_str().to_owned();
            name.push(end);
            let _ = std::fs::remove_file(name);
        }
    }

    fn with<T>(&self, work: impl FnOnce(&Connection) -> Result<T, Failure>) -> Result<T, Failure> {
        let pool = || self.pool.lock().unwrap_or_else(PoisonError::into_inner);
        let kept = pool().pop();
        let db = match kept {
            Some(db) => db,
            None => {
                let db = Connection::open_with_flags(&self.path, OpenFlags::SQLITE_OPEN_READ_WRITE).map_err(failed)?;
                db.busy_timeout(std::time::Duration::from_secs(5)).map_err(failed)?;
                // The same for every size of plan.
                db.execute_batch("PRAGMA cache_size = -2048; PRAGMA mmap_size = 0;").map_err(failed)?;
                db
            }
        };
        let result = work(&db);
        let mut pool = pool();
        if pool.len() < KEPT {
            pool.push(db);
        }
        result
    }

    /// A page of the list, the largest first, of at most `most` items. Costs the same wherever it is.
    ///
    /// # Errors
    /// When the index cannot be read.
    pub(super) fn page(&self, filter: &Filter, part: Part, most: usize) -> Result<Page, Failure> {
        let back = matches!(part, Part::Before(_) | Part::Last);
        let (rows, more) = self.with(|db| {
            // One look for all rows.
            let db = db.unchecked_transaction().map_err(failed)?;
            let (mut marks, horizon) = self.marks(&db, filter, part, most + 1)?;
            marks.sort_unstable_by_key(|mark| (mark.sink, mark.id));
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
            let mut query = db.prepare_cached(&sql).map_err(failed)?;
            let rows: Vec<(Item, Mark)> = marks
                .into_iter()
                .map(|mark| Ok((query.query_row([mark.id], item_of)?, mark)))
                .collect::<rusqlite::Result<_>>()
                .map_err(failed)?;
            count_work(&query);
            Ok((rows, more))
        })?;
        let first = rows.first().map(|(_, mark)| *mark);
        let last = rows.last().map(|(_, mark)| *mark);
        let (before, after) = match part {
            Part::First => (None, more),
            Part::After(mark) => (first.or(Some(mark)), more),
            Part::Before(mark) => (more, last.or(Some(mark))),
            Part::Last => (more, None),
        };
        Ok(Page { items: rows.into_iter().map(|(item, _)| item).collect(), before, after })
    }

    /// One item, with everything that was read of it.
    ///
    /// # Errors
    /// When the index cannot be read.
    pub(super) fn item(&self, id: i64) -> Result<Option<(Item, PlanItem)>, Failure> {
        let sql = format!(
            "SELECT {COLUMNS}, json FROM items JOIN bodies USING (id) LEFT JOIN left_out ON left_out.id = items.id WHERE items.id = ?1"
        );
        let found = self.with(|db| {
            let mut query = db.prepare_cached(&sql).map_err(failed)?;
            query.query_row([id], |row| Ok((item_of(row)?, row.get::<_, String>(13)?))).optional().map_err(failed)
        })?;
        let Some((item, json)) = found else { return Ok(None) };
        Ok(Some((item, serde_json::from_str(&json).map_err(failed)?)))
    }

    /// Numbers of the items about a subject.
    ///
    /// # Errors
    /// When the index cannot be read.
    pub(super) fn about(&self, subject: &str) -> Result<Option<i64>, Failure> {
        self.with(|db| {
            let mut query = db.prepare_cached("SELECT id FROM items WHERE subject = ?1 LIMIT 1").map_err(failed)?;
            query.query_row([subject], |row| row.get(0)).optional().map_err(failed)
        })
    }

    /// The first places, or the last ones, of each list that a filter is made of, at most `most` of each; and where looking for a text
    /// ended, if it did before the list's end.
    fn marks(
        &self,
        db: &Connection,
        filter: &Filter,
        part: Part,
        most: usize,
    ) -> Result<(Vec<Mark>, Option<Mark>), Failure> {
        let back = matches!(part, Part::Before(_) | Part::Last);
        let lists: Vec<Option<i64>> = match filter {
            Filter { namespace: None, verdict: None, reason: None, acts: None, .. } => vec![None],
            _ => (0_i64..).zip(&self.sorts).filter(|(_, sort)| filter.takes(sort)).map(|(id, _)| Some(id)).collect(),
        };
        let text = filter.text.as_deref().filter(|text| !text.is_empty());
        let limit = if text.is_some() { (LOOKED_AT / lists.len().max(1)).max(most) } else { most };
        let (mut wanted, mut own) = (Vec::new(), Vec::<Value>::new());
        if let Some(namespace) = &filter.namespace {
            wanted.push("namespace = ?3".to_owned());
            own.push(namespace.clone().into());
        }
        if let Part::After(mark) | Part::Before(mark) = part {
            let at = own.len() + 3;
            wanted.push(format!("(sink, place) {} (?{at}, ?{})", if back { "<" } else { ">" }, at + 1));
            own.extend([mark.sink.into(), mark.id.into()]);
        }
        wanted.push(if lists == [None] { "?2 IS NULL" } else { "sort = ?2" }.to_owned());
        let of = wanted.join(" AND ");
        let order = if back { "sink DESC, place DESC" } else { "sink, place" };
        let sql =
            format!("SELECT sink, place, instr(subject, ?1) FROM items WHERE {of} ORDER BY {order} LIMIT {limit}");
        let mut query = db.prepare_cached(&sql).map_err(failed)?;
        let (mut marks, mut horizon) = (Vec::new(), None::<Mark>);
        let nearer = |a: Mark, b: Mark| if ((a.sink, a.id) < (b.sink, b.id)) == back { b } else { a };
        for list in lists {
            let values = [Value::from(text.unwrap_or_default().to_owned()), list.map_or(Value::Null, Value::from)];
            let mut rows =
                query.query(params_from_iter(values.into_iter().chain(own.iter().cloned()))).map_err(failed)?;
            let (mut looked_at, mut last) = (0, None);
            while let Some(row) = rows.next().map_err(failed)? {
                let (mark, found) = place_of(row).map_err(failed)?;
                (looked_at, last) = (looked_at + 1, Some(mark));
                if found {
                    marks.push(mark);
                }
            }
            if let Some(last) = last.filter(|_| text.is_some() && looked_at == limit) {
                horizon = Some(horizon.map_or(last, |known| nearer(known, last)));
            }
        }
        count_work(&query);
        // Of what is beyond it, only a part was looked at.
        marks.retain(|mark| horizon.is_none_or(|horizon| nearer(*mark, horizon) == *mark));
        Ok((marks, horizon))
    }

    /// What the items that a filter lets through come to, but for its text.
    ///
    /// # Errors
    /// When the index cannot be read.
    pub(super) fn sum(&self, filter: &Filter) -> Result<Sum, Failure> {
        let mut total = Sum::default();
        let Some(namespace) = &filter.namespace else {
            self.sorts.iter().filter(|sort| filter.takes(sort)).for_each(|sort| total.add(&sort.sum));
            return Ok(total);
        };
        let sql = format!("SELECT sort, {SUMS} FROM parts WHERE namespace = ?1 GROUP BY sort");
        for sum in self.with(|db| sums(db, &sql, &[namespace]).map_err(failed))? {
            let sort = sum.name.parse().ok().and_then(|sort: usize| self.sorts.get(sort));
            if sort.is_some_and(|sort| filter.takes(sort)) {
                total.add(&sum);
            }
        }
        Ok(total)
    }

    /// Leaves items out of the plan, or takes them in again. Items that do not act have no place in it.
    ///
    /// # Errors
    /// When the index cannot be written.
    pub(super) fn choose(&self, shown: &[i64], ticked: &[i64], who: &str) -> Result<(), Failure> {
        self.with(|db| {
            let all = db.unchecked_transaction().map_err(failed)?;
            for id in shown {
                let sql = match ticked.contains(id) {
                    true => "DELETE FROM left_out WHERE id = ?1 AND ?2 <> ''",
                    false => "INSERT OR IGNORE INTO left_out SELECT id, ?2 FROM items WHERE id = ?1 AND acts",
                };
                all.execute(sql, params![id, who]).map_err(failed)?;
            }
            all.commit().map_err(failed)
        })
    }

    /// What would be approved now.
    ///
    /// # Errors
    /// When the index cannot be read.
    pub(super) fn selection(&self) -> Result<Selection, Failure> {
        self.with(|db| {
            // One moment for all of it.
            self.select(&*db.unchecked_transaction().map_err(failed)?)
        })
    }

    /// The same, with the names of the largest of it, at most so many of each sort.
    ///
    /// # Errors
    /// When the index cannot be read.
    pub(super) fn summed_up(&self, most: usize) -> Result<(Selection, Named), Failure> {
        self.with(|db| {
            let all = db.unchecked_transaction().map_err(failed)?;
            let find = |wanted: &str| {
                let sql = format!(
                    "SELECT {COLUMNS} FROM items LEFT JOIN left_out ON left_out.id = items.id WHERE acts AND {wanted} \
                     ORDER BY sink, place LIMIT ?1"
                );
                let mut query = all.prepare_cached(&sql).map_err(failed)?;
                let rows = query.query_map([most as i64], item_of).map_err(failed)?;
                rows.collect::<rusqlite::Result<Vec<Item>>>().map_err(failed)
            };
            let mark = Verdict::Mark.name();
            let named = Named {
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
        let mut query = all.prepare_cached(sql).map_err(failed)?;
        let mut rows = query.query([]).map_err(failed)?;
        while let Some(row) = rows.next().map_err(failed)? {
            let id: i64 = row.get(0).map_err(failed)?;
            let hash: Vec<u8> = row.get(1).map_err(failed)?;
            digest.update(id.to_be_bytes());
            digest.update(&hash);
            ids.push(id);
            if row.get_ref(2).map_err(failed)?.as_str().map_err(failed)? == Verdict::Mark.name() {
                marks += 1;
                continue;
            }
            let count = |at: usize| row.get::<_, i64>(at).map(|n| u64::try_from(n).unwrap_or(0)).map_err(failed);
            proposed = proposed.and(Proposed { acts: 1, ledgers: count(3)?, bytes: count(4)? });
        }
        let left_out: i64 = all.query_row("SELECT count(*) FROM left_out", [], |row| row.get(0)).map_err(failed)?;
        let left_out = u64::try_from(left_out).unwrap_or(0);
        Ok(Selection { digest: hex(&digest.finalize()), proposed, marks, left_out, ids })
    }

    /// One decision of the plan, as it was hashed.
    ///
    /// # Errors
    /// When there is none, or it is not what was hashed.
    pub(super) fn decision(&self, id: i64) -> Result<Decision, Failure> {
        let (hash, json): (Vec<u8>, String) = self.with(|db| {
            let mut query = db
                .prepare_cached("SELECT hash, json FROM items JOIN bodies USING (id) WHERE items.id = ?1 AND acts")
                .map_err(failed)?;
            query.query_row([id], |row| Ok((row.get(0)?, row.get(1)?))).map_err(failed)
        })?;
        let item: PlanItem = serde_json::from_str(&json).map_err(failed)?;
        let decision = item.decision.ok_or_else(|| failed("an item that acts has no decision"))?;
        match hash_of(&decision)?.as_slice() == hash {
            true => Ok(decision),
            false => {
                Err(Failure::new(Class::Invalid, format!("item {id} of the plan is not what it was when it was made")))
            }
        }
    }
}

fn hash_of(decision: &Decision) -> Result<[u8; 32], Failure> {
    Ok(Sha256::digest(serde_json::to_vec(decision).map_err(failed)?).into())
}

/// A place, and whether its name has the text.
fn place_of(row: &rusqlite::Row<'_>) -> rusqlite::Result<(Mark, bool)> {
    Ok((Mark { sink: row.get(0)?, id: row.get(1)? }, row.get::<_, i64>(2)? > 0))
}

fn item_of(row: &rusqlite::Row<'_>) -> rusqlite::Result<Item> {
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
        held: row.get(10)?,
        holder: row.get(11)?,
        left_out: row.get(12)?,
    })
}

impl Drop for Index {
    fn drop(&mut self) {
        Index::remove(&self.path);
    }
}

impl Filter {
    /// Whether it lets items of a sort through.
    fn takes(&self, sort: &Sort) -> bool {
        self.verdict.as_ref().is_none_or(|verdict| *verdict == sort.verdict)
            && self.reason.as_ref().is_none_or(|reason| *reason == sort.reason)
            && self.acts.is_none_or(|acts| acts == sort.acts)
    }
}

/// The number of a sort, which it has from its first item on.
fn sort_of(sorts: &mut Vec<Sort>, verdict: &str, acts: bool, reason: &str) -> i64 {
    let known = sorts.iter().position(|sort| sort.acts == acts && sort.verdict == verdict && sort.reason == reason);
    let sort = known.unwrap_or_else(|| {
        let (verdict, reason) = (verdict.to_owned(), reason.to_owned());
        sorts.push(Sort { verdict, acts, reason, sum: Sum::default() });
        sorts.len() - 1
    });
    sort as i64
}

/// What [`sums`] reads after a name.
const SUMS: &str = "sum(items), sum(ledgers), sum(bytes), sum(held)";

fn sums(db: &Connection, sql: &str, values: &[&dyn rusqlite::ToSql]) -> rusqlite::Result<Vec<Sum>> {
    let mut query = db.prepare_cached(sql)?;
    let count = |n: i64| u64::try_from(n).unwrap_or(0);
    let rows = query.query_map(values, |row| {
        let name = match row.get_ref(0)? {
            rusqlite::types::ValueRef::Integer(number) => number.to_string(),
            text => text.as_str()?.to_owned(),
        };
        let (items, ledgers) = (count(row.get(1)?), count(row.get(2)?));
        Ok(Sum { name, items, ledgers, bytes: row.get(3)?, held: row.get(4)? })
    })?;
    let all = rows.collect();
    count_work(&query);
    all
}

fn summary(db: &Connection, sorts: &[Sort]) -> rusqlite::Result<Summary> {
    // The largest first; those of one size by name.
    let named = |of: fn(&Sort) -> &String, only_acting: bool| {
        let mut all: Vec<Sum> = Vec::new();
        for sort in sorts.iter().filter(|sort| sort.acts || !only_acting) {
            let name = of(sort);
            match all.iter_mut().find(|sum| sum.name == *name) {
                Some(sum) => sum.add(&sort.sum),
                None => all.push(Sum { name: name.clone(), ..sort.sum.clone() }),
            }
        }
        all.sort_by(|a, b| (b.bytes, b.held, &a.name).cmp(&(a.bytes, a.held, &b.name)));
        all
    };
    let mut total = Sum::default();
    sorts.iter().filter(|sort| sort.acts).for_each(|sort| total.add(&sort.sum));
    let mut reasons = named(|sort| &sort.reason, true);
    reasons.truncate(REASONS);
    let sql = format!(
        "SELECT namespace, sum(acting), sum(ledgers), sum(bytes) AS freed, sum(held) FROM parts GROUP BY namespace \
         ORDER BY freed DESC, namespace LIMIT {NAMESPACES}"
    );
    let verdicts = named(|sort| &sort.verdict, false);
    Ok(Summary { total, namespaces: sums(db, &sql, &[])?, verdicts, reasons })
}

/// In tests, how many steps SQLite's machine took on this thread: what a page costs, whatever else the machine does.
#[cfg(test)]
fn count_work(query: &rusqlite::Statement<'_>) {
    let steps = query.reset_status(rusqlite::StatementStatus::VmStep);
    tests::STEPS.with(|all| all.set(all.get() + steps));
}

#[cfg(not(test))]
fn count_work(_: &rusqlite::Statement<'_>) {}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use serde_json::{Value, json};
    use trimtab_events::{PLAN_FORMAT, PlanTotals, Scope};
    use uuid::Uuid;

    use super::*;

    thread_local! {
        pub(super) static STEPS: Cell<i32> = const { Cell::new(0) };
    }

    fn item(n: u64) -> Value {
        let subject = format!("persistent://tenant/ns{}/topic-{n:06}", n % 7);
        let (verdict, rule) =
            [("trim", "retention"), ("blocked", "cursor"), ("trim", "size"), ("start-clock", "clock")]
                [(n % 4) as usize];
        // Many are of one size.
        let bytes = n * 7919 % 10 * 100;
        let reasons = json!([{ "rule": rule, "says": "so", "inputs": {} }]);
        let mut item = json!({
            "kind": "topic", "subject": subject, "verdict": verdict, "ledgers": [n], "bytes": bytes, "reasons": reasons,
        });
        if verdict == "blocked" {
            item["holder"] =
                json!({ "cursor": "c", "position": { "ledger": 1, "entry": 1 }, "bytes": bytes, "since_ms": 1 });
        } else {
            item["decision"] = json!({
                "id": Uuid::from_u128(n.into()), "scan": { "id": Uuid::nil(), "fence": 0 }, "target": "t", "subject": subject,
                "verdict": verdict, "seen": { "version": 1, "created_zxid": 1, "modified_zxid": 1, "modified_ms": 1 }, "policy": "p",
                "ledgers": [n], "bytes": bytes, "reasons": reasons, "decided_ms": 1, "not_before_ms": 1, "expires_ms": 2,
            });
        }
        item
    }

    fn plan(folder: &Path, items: u64) -> Index {
        let head = Plan {
            format_version: PLAN_FORMAT.to_owned(),
            made_by: String::new(),
            target: "t".to_owned(),
            cluster: "c".to_owned(),
            scope: Scope::default(),
            policy: "p".to_owned(),
            now_ms: 1,
            expires_ms: 2,
            complete: true,
            totals: PlanTotals::default(),
            problems: Vec::new(),
            survey: None,
            items: Vec::new(),
        };
        let lines = (0..items).map(|n| Ok(item(n).to_string()));
        let path = folder.join(format!("plan-{items}.index"));
        Index::build(&path, path.with_extension("json"), head, ScanRef { id: Uuid::nil(), fence: 0 }, lines).unwrap()
    }

    /// Every filter that can be made of these.
    fn filters() -> Vec<Filter> {
        let some = |text: &str| Some(text.to_owned());
        let mut all = Vec::new();
        for namespace in [None, some("tenant/ns3"), some("tenant/none")] {
            for verdict in [None, some("trim"), some("blocked"), some("keep")] {
                for reason in [None, some("retention"), some("cursor")] {
                    for acts in [None, Some(true), Some(false)] {
                        let (namespace, verdict, reason) = (namespace.clone(), verdict.clone(), reason.clone());
                        all.push(Filter { namespace, verdict, reason, text: None, acts });
                    }
                }
            }
        }
        all
    }

    /// All items that a filter lets through, by looking at each.
    fn expected(items: u64, filter: &Filter) -> Vec<String> {
        let is = |wanted: &Option<String>, value: &str| wanted.as_ref().is_none_or(|wanted| wanted == value);
        let all: Vec<Value> = (0..items).map(item).collect();
        let mut kept: Vec<(i64, u64, &str)> = (0_u64..)
            .zip(&all)
            .filter(|(_, item)| {
                let subject = item["subject"].as_str().unwrap();
                let namespace = subject.strip_prefix("persistent://").unwrap().rsplit_once('/').unwrap().0;
                is(&filter.namespace, namespace)
                    && is(&filter.verdict, item["verdict"].as_str().unwrap())
                    && is(&filter.reason, item["reasons"][0]["rule"].as_str().unwrap())
                    && filter.acts.is_none_or(|acts| acts == (item["verdict"] != "blocked"))
                    && filter.text.as_ref().is_none_or(|text| subject.contains(text))
            })
            .map(|(n, item)| (-item["bytes"].as_i64().unwrap(), n, item["subject"].as_str().unwrap()))
            .collect();
        kept.sort_unstable();
        kept.into_iter().map(|(_, _, subject)| subject.to_owned()).collect()
    }

    fn subjects(page: &Page) -> Vec<String> {
        page.items.iter().map(|item| item.subject.clone()).collect()
    }

    #[test]
    fn every_list_is_whole_from_either_end() {
        const ITEMS: u64 = 300;
        let folder = tempfile::tempdir().unwrap();
        let index = plan(folder.path(), ITEMS);
        let texts =
            filters().into_iter().take(9).map(|filter| Filter { text: Some("topic-00001".to_owned()), ..filter });
        for filter in filters().into_iter().chain(texts) {
            let expected = expected(ITEMS, &filter);
            let (mut forward, mut part) = (Vec::new(), Part::First);
            loop {
                let page = index.page(&filter, part, 7).unwrap();
                forward.extend(subjects(&page));
                let Some(after) = page.after else { break };
                part = Part::After(after);
            }
            assert_eq!(forward, expected, "{filter:?}");
            let (mut backward, mut part) = (Vec::new(), Part::Last);
            loop {
                let page = index.page(&filter, part, 7).unwrap();
                backward.splice(0..0, subjects(&page));
                let Some(before) = page.before else { break };
                part = Part::Before(before);
            }
            assert_eq!(backward, expected, "{filter:?}");
            if filter.text.is_none() {
                assert_eq!(index.sum(&filter).unwrap().items, expected.len() as u64, "{filter:?}");
            }
        }
        let acting = |item: &Value| item["verdict"] != "blocked";
        let bytes: i64 = (0..ITEMS).map(item).filter(acting).map(|item| item["bytes"].as_i64().unwrap()).sum();
        assert_eq!(index.summary.total.bytes, bytes);
        let sum = |sums: &[Sum]| sums.iter().map(|sum| sum.bytes).sum::<i64>();
        assert_eq!(sum(&index.summary.namespaces), bytes);
        assert_eq!(sum(&index.summary.verdicts), bytes);
        assert_eq!(sum(&index.summary.reasons), bytes);
    }

    /// What pages of a plan of so many items cost: the first, one in the middle, the last.
    fn costs(index: &Index, filter: &Filter) -> Vec<i32> {
        // Between two of one size.
        let middle = Mark { sink: -500, id: index.sorts.iter().map(|sort| sort.sum.items).sum::<u64>() as i64 / 2 };
        let cost = |part| {
            STEPS.with(|steps| steps.set(0));
            index.page(filter, part, 20).unwrap();
            index.sum(filter).unwrap();
            STEPS.with(Cell::get)
        };
        [Part::First, Part::After(middle), Part::Before(middle), Part::Last].map(cost).to_vec()
    }

    #[test]
    fn a_page_costs_the_same_wherever_it_is_and_however_large_the_plan() {
        let folder = tempfile::tempdir().unwrap();
        let (small, large) = (plan(folder.path(), 2_000), plan(folder.path(), 20_000));
        for filter in filters() {
            let (few, many) = (costs(&small, &filter), costs(&large, &filter));
            let most = few.iter().max().unwrap();
            let something = small.sum(&filter).unwrap().items > 0;
            assert!(few[0] > 0 || !something, "nothing was counted: {filter:?}");
            assert!(
                many.iter().all(|cost| *cost <= most + most / 10),
                "{filter:?}: {few:?}, ten times as large {many:?}"
            );
        }
    }

    #[test]
    fn who_looks_for_a_name_looks_at_so_many_and_is_told_where_to_go_on() {
        let folder = tempfile::tempdir().unwrap();
        let index = plan(folder.path(), LOOKED_AT as u64 + 10_000);
        let filter = Filter { text: Some("no such topic".to_owned()), ..Filter::default() };
        let page = index.page(&filter, Part::First, 20).unwrap();
        assert_eq!(page.items, []);
        let page = index.page(&filter, Part::After(page.after.expect("there is more")), 20).unwrap();
        assert_eq!((page.items.len(), page.after), (0, None));
    }
}
