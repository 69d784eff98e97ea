//! The schema of the index, and how a record is added to it.

use std::collections::BTreeSet;

use rusqlite::{Connection, OptionalExtension, Params, params};
use trimtab_events::STORAGE;
use trimtab_events::internal::shared_backlog::awaited_subjects;
use trimtab_runtime::internal::audit::{
    AuditEvent, OutcomeView, RecoveryView, key_of_action, kind_name, received_of, target_of,
};
use trimtab_runtime::journal::{self, Record, RecordKind, RecordPosition};
use trimtab_runtime::worker::Failure;

use super::queries::{ACTION_COLUMNS, read_action};
use super::{Action, index_failure};

pub(super) const TABLES: &str = "
    PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; PRAGMA cache_size = -4096;
    CREATE TABLE files (id INTEGER PRIMARY KEY, path TEXT NOT NULL UNIQUE);
    CREATE TABLE records (
        id INTEGER PRIMARY KEY, at_ms INTEGER NOT NULL, kind TEXT NOT NULL, ref TEXT NOT NULL, scan TEXT NOT NULL, subject TEXT NOT NULL,
        trace TEXT NOT NULL, file INTEGER NOT NULL, at INTEGER NOT NULL, length INTEGER NOT NULL, body TEXT,
        target TEXT NOT NULL
    );
    CREATE INDEX by_subject ON records (subject, at_ms, id);
    CREATE INDEX by_ref ON records (ref, at_ms, id);
    CREATE INDEX by_trace ON records (trace, at_ms, id) WHERE trace <> '';
    CREATE INDEX by_kind ON records (kind, at_ms, id);
    CREATE TABLE acts (
        id INTEGER PRIMARY KEY, key TEXT NOT NULL UNIQUE, begun_ms INTEGER NOT NULL, at_ms INTEGER NOT NULL, subject TEXT NOT NULL,
        decision TEXT NOT NULL, scan TEXT NOT NULL, verdict TEXT NOT NULL, status TEXT NOT NULL, ledgers INTEGER NOT NULL,
        bytes INTEGER, predicted INTEGER, trace TEXT NOT NULL, executor TEXT NOT NULL, why TEXT NOT NULL,
        target TEXT NOT NULL
    );
    CREATE INDEX by_scan ON acts (scan, subject);
    CREATE INDEX newest ON acts (at_ms, id);
    CREATE INDEX newest_of_target ON acts (target, at_ms, id);
    -- The subjects that an action on a shared backlog still waits for.
    CREATE TABLE waits (key TEXT NOT NULL, scan TEXT NOT NULL, awaited TEXT NOT NULL);
    CREATE INDEX by_waiter ON waits (key);
    CREATE INDEX by_awaited ON waits (scan, awaited);
    CREATE TABLE scan_targets (target TEXT NOT NULL, scan TEXT NOT NULL, PRIMARY KEY (target, scan)) WITHOUT ROWID;
    -- The outcomes of each scan, by status.
    CREATE TABLE came (
        scan TEXT NOT NULL, status TEXT NOT NULL, acts INTEGER NOT NULL, bytes INTEGER NOT NULL, PRIMARY KEY (scan, status)
    ) WITHOUT ROWID;
    CREATE TRIGGER begun AFTER INSERT ON acts BEGIN
        INSERT INTO came VALUES (new.scan, new.status, 1, coalesce(new.bytes, 0))
            ON CONFLICT (scan, status) DO UPDATE SET acts = acts + 1, bytes = bytes + excluded.bytes;
    END;
    CREATE TRIGGER went_on AFTER UPDATE ON acts BEGIN
        UPDATE came SET acts = acts - 1, bytes = bytes - coalesce(old.bytes, 0) WHERE scan = old.scan AND status = old.status;
        INSERT INTO came VALUES (new.scan, new.status, 1, coalesce(new.bytes, 0))
            ON CONFLICT (scan, status) DO UPDATE SET acts = acts + 1, bytes = bytes + excluded.bytes;
    END;
    CREATE TABLE outcomes (key TEXT PRIMARY KEY) WITHOUT ROWID;
    CREATE TABLE recoveries (
        key TEXT PRIMARY KEY, at_ms INTEGER NOT NULL, run TEXT NOT NULL, host TEXT NOT NULL, log_dir TEXT NOT NULL, folder TEXT NOT NULL,
        state TEXT NOT NULL, segments INTEGER NOT NULL, cut_bytes INTEGER, why TEXT NOT NULL
    ) WITHOUT ROWID;
    CREATE INDEX by_dir ON recoveries (host, log_dir, run);
";

#[cfg(feature = "nats")]
impl super::AuditIndex {
    /// Indexes a record that was received from the bus and has no local file.
    ///
    /// # Errors
    /// When the index cannot be written.
    pub(crate) fn add_remote_record(&self, record: &Record) -> Result<(), Failure> {
        let inner = self.inner.lock();
        let acts = index_record(&inner.db, 0, record, None)?;
        self.publish_actions(&inner.db, acts)
    }
}

pub(super) fn execute(db: &Connection, sql: &str, values: impl Params) -> Result<usize, Failure> {
    db.prepare_cached(sql).and_then(|mut statement| statement.execute(values)).map_err(index_failure)
}

/// Indexes a record and returns the actions that it changed.
pub(super) fn index_record(
    db: &Connection,
    file: i64,
    record: &Record,
    place: Option<RecordPosition>,
) -> Result<Vec<Action>, Failure> {
    let Record { at_ms, kind, id, subject, trace_id, body, .. } = record;
    // The executor and the audit worker both log the same outcome.
    let sql = "INSERT OR IGNORE INTO outcomes VALUES (?1)";
    if *kind == RecordKind::Outcome && execute(db, sql, [journal::key_of_outcome(body)])? == 0 {
        return Ok(Vec::new());
    }
    let event = AuditEvent::of(record);
    let (scan, target) = (event.scan().unwrap_or_default(), target_of(record).unwrap_or_default());
    let own_scan = if matches!(kind, RecordKind::Scan | RecordKind::Approve) { id } else { scan };
    // A received record is unsigned. It appears in timelines, but approves no plan and assigns no scan to a target.
    let is_received = received_of(record).is_some();
    let kind = if is_received { "received".to_owned() } else { kind_name(*kind) };
    if !is_received && !target.is_empty() && !own_scan.is_empty() {
        execute(db, "INSERT OR IGNORE INTO scan_targets VALUES (?1, ?2)", [target, own_scan])?;
    }
    let copy = place.is_none().then(|| serde_json::to_string(record)).transpose().map_err(index_failure)?;
    let (at, length) = place.map_or((0, 0), |place| (place.at as i64, place.length as i64));
    let sql = "INSERT INTO records (at_ms, kind, ref, scan, subject, trace, file, at, length, body, target) \
               VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11)";
    execute(db, sql, params![at_ms, kind, id, scan, subject, trace_id, file, at, length, copy, target])?;

    let (begun_ms, verdict, predicted) = match event {
        AuditEvent::Intent(intent) => (None, intent.decision().verdict(), intent.decision().bytes()),
        AuditEvent::Outcome(outcome) => (outcome.started_ms(), outcome.verdict(), outcome.predicted_bytes()),
        AuditEvent::Recovery(recovery) => return insert_recovery(db, *at_ms, recovery).map(|_| Vec::new()),
        _ => return Ok(Vec::new()),
    };
    let key = key_of_action(id, scan);
    let sql = "INSERT INTO acts (key, begun_ms, at_ms, subject, decision, scan, verdict, status, ledgers, bytes, predicted, trace, executor, why, target) \
               VALUES (?1, coalesce(?2, ?3), ?3, ?4, ?5, ?6, ?7, 'under way', 0, NULL, ?8, ?9, '', '', ?10) ON CONFLICT (key) DO NOTHING";
    execute(db, sql, params![key, begun_ms, at_ms, subject, id, scan, verdict, predicted, trace_id, target])?;
    let mut keys = BTreeSet::from([key.clone()]);
    if let AuditEvent::Outcome(outcome) = event {
        finish_action(db, &key, record, outcome)?;
        keys.extend(complete_waiting(db, &key, scan, subject, outcome).map_err(index_failure)?);
    }
    let query = db.prepare_cached(&format!("SELECT {ACTION_COLUMNS} FROM acts WHERE key = ?1"));
    let mut query = query.map_err(index_failure)?;
    keys.iter().map(|key| query.query_row([key], read_action).map_err(index_failure)).collect()
}

/// Marks as done the actions whose shared backlog the outcome of `key` shows to be freed, and returns their keys.
/// `SharedBacklogs` has the same rule, but would hold every scan of the audit log in memory.
fn complete_waiting(
    db: &Connection,
    key: &str,
    scan: &str,
    subject: &str,
    outcome: OutcomeView<'_>,
) -> rusqlite::Result<Vec<String>> {
    let (mut subjects, mut keys) = (vec![subject.to_owned()], Vec::new());
    db.prepare_cached("DELETE FROM waits WHERE key = ?1")?.execute([key])?;
    for awaited in awaited_subjects(&outcome.reasons()).unwrap_or_default() {
        db.prepare_cached("INSERT INTO waits VALUES (?1, ?2, ?3)")?.execute([key, scan, awaited])?;
        // Its outcome can have arrived already.
        subjects.push(awaited.to_owned());
    }
    let mut end_waits = db.prepare_cached(
        "DELETE FROM waits WHERE scan = ?1 AND awaited = ?2 \
         AND EXISTS (SELECT 1 FROM acts WHERE scan = ?1 AND subject = ?2 AND status = 'done') RETURNING key",
    )?;
    let mut complete = db.prepare_cached(
        "UPDATE acts SET status = 'done', why = '' WHERE key = ?1 \
         AND NOT EXISTS (SELECT 1 FROM waits WHERE key = ?1) RETURNING subject",
    )?;
    while let Some(subject) = subjects.pop() {
        let waiters: Vec<String> =
            end_waits.query_map([scan, &subject], |row| row.get(0))?.collect::<Result<_, _>>()?;
        for key in waiters {
            if let Some(subject) = complete.query_row([&key], |row| row.get(0)).optional()? {
                subjects.push(subject);
                keys.push(key);
            }
        }
    }
    Ok(keys)
}

fn finish_action(db: &Connection, key: &str, record: &Record, outcome: OutcomeView<'_>) -> Result<usize, Failure> {
    let reasons = outcome.reasons();
    let why = reasons.first().filter(|reason| reason.rule != STORAGE).map_or("", |reason| &reason.says);
    let (status, ledgers, bytes) = (outcome.status(), outcome.freed_count() as i64, outcome.measured_bytes(&reasons));
    let sql = "UPDATE acts SET at_ms = ?2, status = ?3, ledgers = ?4, bytes = ?5, executor = ?6, why = ?7, \
               trace = max(trace, ?8) WHERE key = ?1";
    execute(db, sql, params![key, record.at_ms, status, ledgers, bytes, outcome.executor(), why, record.trace_id])
}

fn insert_recovery(db: &Connection, at_ms: i64, recovery: RecoveryView<'_>) -> Result<usize, Failure> {
    let why = recovery.errors().into_iter().chain(recovery.warnings()).flatten().next();
    let row = params![
        journal::key_of_recovery(recovery.0),
        at_ms,
        recovery.run(),
        recovery.host(),
        recovery.log_dir(),
        recovery.folder(),
        recovery.state(),
        recovery.segments().unwrap_or(0),
        recovery.cut_bytes(),
        why.unwrap_or_default()
    ];
    execute(db, "INSERT OR REPLACE INTO recoveries VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10)", row)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trimtab_events::internal::shared_backlog::shared_reason;
    use trimtab_events::subscriber_subject;

    use super::*;
    use crate::audit_index::queries::read_outcomes;

    #[test]
    fn waiting_action_is_done_with_all_that_it_waits_for() {
        let mut actions = [("a", "b c"), ("b", "c"), ("c", ""), ("d", "b skipped c")];
        for _ in 0..actions.len() {
            actions.rotate_left(1);
            let db = Connection::open_in_memory().unwrap();
            db.execute_batch(TABLES).unwrap();
            for (id, awaited) in actions {
                let reasons = Vec::from_iter(awaited.split_whitespace().map(|name| shared_reason("log", name)));
                let status = if awaited.is_empty() { "done" } else { "pending" };
                let body = json!({ "decision": id, "scan": { "id": "s" }, "status": status, "reasons": reasons });
                let (kind, subject, trace_id) = (RecordKind::Outcome, subscriber_subject("log", id), String::new());
                let record = Record { seq: 0, at_ms: 5, kind, id: id.to_owned(), subject, trace_id, body };
                index_record(&db, 0, &record, None).unwrap();
            }
            assert_eq!(json!(read_outcomes(&db, "s").unwrap().statuses), json!({ "done": 3, "pending": 1 }));
        }
    }

    #[test]
    fn outcome_without_bytes_has_an_unknown_size() {
        let db = Connection::open_in_memory().unwrap();
        db.execute_batch(TABLES).unwrap();
        let add = |kind, id: &str, body| {
            let (subject, trace_id) = Default::default();
            let record = Record { seq: 0, at_ms: 5, kind, id: id.to_owned(), subject, trace_id, body };
            let action = index_record(&db, 0, &record, None).unwrap().pop()?;
            Some((action.begun_ms, action.predicted_bytes, action.has_size.then_some(action.bytes)))
        };
        let outcome = |id: &str, bytes: Option<i64>| {
            json!({
                "decision": id, "scan": { "id": "s" }, "status": "done", "started_ms": 1, "freed_bytes": bytes,
            })
        };
        let intent = json!({ "decision": { "id": "a", "scan": { "id": "s" }, "bytes": 9 } });
        assert_eq!(add(RecordKind::Intent, "a", intent), Some((5, 9, Some(0))));
        assert_eq!(add(RecordKind::Outcome, "a", outcome("a", Some(7))), Some((5, 9, Some(7))));
        assert_eq!(add(RecordKind::Outcome, "a", outcome("a", Some(7))), None);
        assert_eq!(add(RecordKind::Outcome, "b", outcome("b", None)), Some((1, 0, None)));
        assert_eq!(add(RecordKind::Recovery, "c", json!({})), None);
        let sums = read_outcomes(&db, "s").unwrap();
        assert_eq!((sums.statuses, sums.bytes), ([("done".to_owned(), 2)].into(), 7));
    }
}
