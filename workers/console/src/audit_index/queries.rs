//! Reads actions, outcomes, records and recoveries from the index.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rusqlite::{Connection, params};
use trimtab_events::key_of;
use trimtab_runtime::internal::audit::kind_name;
use trimtab_runtime::journal::{self, Record, RecordKind, RecordPosition};
use trimtab_runtime::worker::Failure;

use super::targets::{IS_SHOWN, TargetFilter};
use super::{Action, AuditIndex, Recovery, ScanOutcomes, index_failure};

impl AuditIndex {
    /// The outcomes of a scan's actions.
    ///
    /// # Errors
    /// When the index cannot be read.
    pub(crate) fn outcomes(&self, scan: &str) -> Result<ScanOutcomes, Failure> {
        read_outcomes(&self.inner.lock().db, scan)
    }

    /// The cached latest actions, unless an action has changed since they were read.
    pub(crate) fn cached_newest(&self, filter: Option<&TargetFilter>) -> Option<Arc<[Action]>> {
        let known = self.newest.lock();
        let known = known.get(&filter.cloned())?;
        (known.0 == self.changes.load(Ordering::Acquire)).then(|| known.1.clone())
    }

    /// Reads and caches the latest `limit` actions.
    ///
    /// # Errors
    /// When the index cannot be read.
    pub(crate) fn newest(&self, filter: Option<&TargetFilter>, limit: usize) -> Result<Arc<[Action]>, Failure> {
        // Load the counter first, so that a concurrent change invalidates the cache.
        let changes = self.changes.load(Ordering::Acquire);
        let acts: Arc<[Action]> = self.acts(filter, None, limit)?.into();
        self.newest.lock().insert(filter.cloned(), (changes, acts.clone()));
        Ok(acts)
    }

    /// Up to `limit` actions, newest first, optionally before a (time, ID) position.
    ///
    /// # Errors
    /// When the index cannot be read.
    pub(crate) fn acts(
        &self,
        filter: Option<&TargetFilter>,
        before: Option<(i64, i64)>,
        limit: usize,
    ) -> Result<Vec<Action>, Failure> {
        let inner = self.inner.lock();
        let (at, id) = before.unwrap_or((i64::MAX, i64::MAX));
        // Two statements, so that each can use its own index.
        let shown = if filter.is_some() { "target = ?4" } else { "?4 IS NULL" };
        let target = filter.map(|filter| &filter.target);
        let sql = format!(
            "SELECT {ACTION_COLUMNS} FROM acts WHERE {shown} AND (at_ms, id) < (?1, ?2) \
             ORDER BY at_ms DESC, id DESC LIMIT ?3"
        );
        let mut query = inner.db.prepare_cached(&sql).map_err(index_failure)?;
        let rows = query.query_map(params![at, id, limit as i64, target], read_action).map_err(index_failure)?;
        rows.collect::<Result<_, _>>().map_err(index_failure)
    }

    /// The last `limit` records of a resource, ID or trace in time order, each with its file name.
    ///
    /// # Errors
    /// When the index or a file cannot be read.
    pub(crate) fn records_about(
        &self,
        filter: Option<&TargetFilter>,
        what: &str,
        limit: usize,
    ) -> Result<Vec<(Record, String)>, Failure> {
        let sql = format!(
            "SELECT id FROM (
                SELECT id, at_ms FROM records WHERE subject = ?1 AND {IS_SHOWN}
                UNION SELECT id, at_ms FROM records WHERE ref = ?1 AND {IS_SHOWN}
                UNION SELECT id, at_ms FROM records WHERE trace = ?1 AND trace <> '' AND {IS_SHOWN}
             ) ORDER BY at_ms DESC, id DESC LIMIT ?2"
        );
        self.load_records(&sql, filter, what, limit)
    }

    /// The last `limit` records of a kind.
    ///
    /// # Errors
    /// When the index or a file cannot be read.
    pub(crate) fn last(
        &self,
        filter: Option<&TargetFilter>,
        kind: RecordKind,
        limit: usize,
    ) -> Result<Vec<(Record, String)>, Failure> {
        let sql =
            format!("SELECT id FROM records WHERE kind = ?1 AND {IS_SHOWN} ORDER BY at_ms DESC, id DESC LIMIT ?2");
        self.load_records(&sql, filter, &kind_name(kind), limit)
    }

    fn load_records(
        &self,
        sql: &str,
        filter: Option<&TargetFilter>,
        what: &str,
        limit: usize,
    ) -> Result<Vec<(Record, String)>, Failure> {
        type Row = (Option<String>, i64, i64, Option<String>);
        let target = filter.map(|filter| &filter.target);
        let protection = filter.map(|filter| key_of(&filter.cluster, what));
        let rows: Vec<Row> = {
            let inner = self.inner.lock();
            let sql = format!(
                "SELECT files.path, records.at, records.length, records.body FROM ({sql}) AS found \
                 JOIN records ON records.id = found.id LEFT JOIN files ON files.id = records.file ORDER BY records.at_ms, records.id"
            );
            let mut query = inner.db.prepare_cached(&sql).map_err(index_failure)?;
            let values = params![what, limit as i64, target, protection];
            let rows = query.query_map(values, |row| row.try_into()).map_err(index_failure)?;
            rows.collect::<Result<_, _>>().map_err(index_failure)?
        };
        // Read the files without holding the index lock.
        let mut all = Vec::new();
        for (path, at, length, body) in rows {
            let record = match (&path, body) {
                (_, Some(body)) => serde_json::from_str(&body).map_err(index_failure)?,
                (Some(path), None) => {
                    let number = |n: i64| u64::try_from(n).unwrap_or(0);
                    let position = RecordPosition { at: number(at), length: number(length) };
                    let Some(record) = journal::read_unless_archived(Path::new(path), position)? else { continue };
                    record
                }
                (None, None) => continue,
            };
            let name = path
                .as_deref()
                .and_then(|path| Path::new(path).file_name())
                .map(|name| name.to_string_lossy().into_owned());
            all.push((record, name.unwrap_or_else(|| "received from the bus".to_owned())));
        }
        Ok(all)
    }

    /// The latest recovery runs of log directories, with partition counts by state.
    ///
    /// # Errors
    /// When the index cannot be read.
    pub(crate) fn recoveries(&self, limit: usize) -> Result<Vec<Recovery>, Failure> {
        let inner = self.inner.lock();
        let sql = "SELECT max(at_ms), run, host, log_dir, '', '', 0, 0, '' FROM recoveries GROUP BY host, log_dir, run ORDER BY 1 DESC LIMIT ?1";
        let mut query = inner.db.prepare_cached(sql).map_err(index_failure)?;
        let rows = query.query_map([limit as i64], read_recovery).map_err(index_failure)?;
        let mut all: Vec<Recovery> = rows.collect::<Result<_, _>>().map_err(index_failure)?;
        let sql = "SELECT at_ms, run, host, log_dir, folder, state, segments, cut_bytes, why FROM recoveries \
                 WHERE host = ?1 AND log_dir = ?2 AND run = ?3";
        let mut parts = inner.db.prepare_cached(sql).map_err(index_failure)?;
        for dir in &mut all {
            let rows =
                parts.query_map(params![dir.host, dir.log_dir, dir.run], read_recovery).map_err(index_failure)?;
            for part in rows {
                let part = part.map_err(index_failure)?;
                if part.partition.is_empty() {
                    (dir.state, dir.segments, dir.cut_bytes, dir.why) =
                        (part.state, part.segments, part.cut_bytes, part.why);
                } else {
                    *dir.partitions.entry(part.state).or_default() += 1;
                }
            }
        }
        Ok(all)
    }
}

pub(super) fn read_outcomes(db: &Connection, scan: &str) -> Result<ScanOutcomes, Failure> {
    let sql = "SELECT status, acts, bytes FROM came WHERE scan = ?1 AND acts > 0";
    let mut query = db.prepare_cached(sql).map_err(index_failure)?;
    let mut rows = query.query([scan]).map_err(index_failure)?;
    let mut outcomes = ScanOutcomes::default();
    while let Some(row) = rows.next().map_err(index_failure)? {
        let acts = u64::try_from(row.get::<_, i64>(1).map_err(index_failure)?).unwrap_or(0);
        outcomes.statuses.insert(row.get(0).map_err(index_failure)?, acts);
        outcomes.bytes = outcomes.bytes.saturating_add(row.get(2).map_err(index_failure)?);
    }
    Ok(outcomes)
}

pub(super) const ACTION_COLUMNS: &str = "id, begun_ms, at_ms, subject, decision, scan, verdict, status, ledgers, \
    coalesce(bytes, 0), coalesce(predicted, 0), trace, executor, why, target, \
    iif(status = 'under way', predicted, bytes) IS NOT NULL";

pub(super) fn read_action(row: &rusqlite::Row<'_>) -> rusqlite::Result<Action> {
    Ok(Action {
        id: row.get(0)?,
        begun_ms: row.get(1)?,
        at_ms: row.get(2)?,
        subject: row.get(3)?,
        decision: row.get(4)?,
        scan: row.get(5)?,
        verdict: row.get(6)?,
        status: row.get(7)?,
        ledgers: u64::try_from(row.get::<_, i64>(8)?).unwrap_or(0),
        bytes: row.get(9)?,
        predicted_bytes: row.get(10)?,
        trace_id: row.get(11)?,
        executor: row.get(12)?,
        why: row.get(13)?,
        target: row.get(14)?,
        has_size: row.get(15)?,
        trace_link: None,
    })
}

fn read_recovery(row: &rusqlite::Row<'_>) -> rusqlite::Result<Recovery> {
    let number = |n: i64| u64::try_from(n).unwrap_or(0);
    Ok(Recovery {
        at_ms: row.get(0)?,
        run: row.get(1)?,
        host: row.get(2)?,
        log_dir: row.get(3)?,
        partition: row.get(4)?,
        state: row.get(5)?,
        segments: number(row.get(6)?),
        cut_bytes: row.get::<_, Option<i64>>(7)?.map(number),
        why: row.get(8)?,
        partitions: BTreeMap::new(),
    })
}
