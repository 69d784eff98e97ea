//! The schema of the index, and how a record is added to it.

use rusqlite::{Connection, OptionalExtension, params};
use serde_json::Value;
use trimtab_events::STORAGE;
use trimtab_runtime::journal::{self, Record, RecordKind, RecordPosition};
use trimtab_runtime::worker::Failure;

use super::queries::{ACTION_COLUMNS, read_action};
use super::{Action, index_failure};

pub(super) const TABLES: &str = "
    PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; PRAGMA cache_size = -4096;
    CREATE TABLE files (id INTEGER PRIMARY KEY, path TEXT NOT NULL UNIQUE);
    CREATE TABLE records (
        id INTEGER PRIMARY KEY, at_ms INTEGER NOT NULL, kind TEXT NOT NULL, ref TEXT NOT NULL, scan TEXT NOT NULL, subject TEXT NOT NULL,
        trace TEXT NOT NULL, file INTEGER NOT NULL, seq INTEGER NOT NULL, at INTEGER NOT NULL, length INTEGER NOT NULL, body TEXT,
        target TEXT NOT NULL
    );
    CREATE INDEX by_subject ON records (subject, at_ms, id);
    CREATE INDEX by_ref ON records (ref, at_ms, id);
    CREATE INDEX by_trace ON records (trace, at_ms, id) WHERE trace <> '';
    CREATE INDEX by_kind ON records (kind, at_ms, id);
    CREATE TABLE acts (
        id INTEGER PRIMARY KEY, key TEXT NOT NULL UNIQUE, begun_ms INTEGER NOT NULL, at_ms INTEGER NOT NULL, subject TEXT NOT NULL,
        decision TEXT NOT NULL, scan TEXT NOT NULL, verdict TEXT NOT NULL, status TEXT NOT NULL, ledgers INTEGER NOT NULL,
        bytes INTEGER NOT NULL, predicted INTEGER NOT NULL, trace TEXT NOT NULL, executor TEXT NOT NULL, why TEXT NOT NULL,
        target TEXT NOT NULL
    );
    CREATE INDEX newest ON acts (at_ms, id);
    CREATE INDEX newest_of_target ON acts (target, at_ms, id);
    CREATE TABLE scan_targets (target TEXT NOT NULL, scan TEXT NOT NULL, PRIMARY KEY (target, scan)) WITHOUT ROWID;
    -- The outcomes of each scan, by status.
    CREATE TABLE came (
        scan TEXT NOT NULL, status TEXT NOT NULL, acts INTEGER NOT NULL, bytes INTEGER NOT NULL, PRIMARY KEY (scan, status)
    ) WITHOUT ROWID;
    CREATE TRIGGER begun AFTER INSERT ON acts BEGIN
        INSERT INTO came VALUES (new.scan, new.status, 1, new.bytes)
            ON CONFLICT (scan, status) DO UPDATE SET acts = acts + 1, bytes = bytes + excluded.bytes;
    END;
    CREATE TRIGGER went_on AFTER UPDATE ON acts BEGIN
        UPDATE came SET acts = acts - 1, bytes = bytes - old.bytes WHERE scan = old.scan AND status = old.status;
        INSERT INTO came VALUES (new.scan, new.status, 1, new.bytes)
            ON CONFLICT (scan, status) DO UPDATE SET acts = acts + 1, bytes = bytes + excluded.bytes;
    END;
    CREATE TABLE outcomes (key TEXT PRIMARY KEY) WITHOUT ROWID;
    CREATE TABLE recoveries (
        key TEXT PRIMARY KEY, at_ms INTEGER NOT NULL, run TEXT NOT NULL, host TEXT NOT NULL, log_dir TEXT NOT NULL, folder TEXT NOT NULL,
        state TEXT NOT NULL, segments INTEGER NOT NULL, cut_bytes INTEGER NOT NULL, why TEXT NOT NULL
    ) WITHOUT ROWID;
    CREATE INDEX by_dir ON recoveries (host, log_dir, run);
";

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(feature = "nats")]
impl super::AuditIndex {
    /// Indexes a record that was received from the bus and has no local file.
    ///
    /// # Errors
    /// When the index cannot be written.
    pub(crate) fn add_remote_record(&self, record: &Record) -> Result<(), Failure> {
        let inner = self.inner();
        let act = index_record(&inner.db, 0, record, None)?;
        self.publish_actions(&inner.db, act.into_iter().collect())
    }
}

/// The serialised name of a record kind.
pub(crate) fn kind_name(kind: RecordKind) -> String {
    serde_json::to_value(kind).ok().and_then(|kind| kind.as_str().map(str::to_owned)).unwrap_or_default()
}

/// Indexes a record and returns the action that it changed, if any.
pub(super) fn index_record(
    db: &Connection,
    file: i64,
    record: &Record,
    place: Option<RecordPosition>,
) -> Result<Option<Action>, Failure> {
    let body = &record.body;
    let scan = match record.kind {
        RecordKind::Intent => text(&body["decision"]["scan"]["id"]),
        RecordKind::Outcome | RecordKind::Evidence => text(&body["scan"]["id"]),
        _ => "",
    };
    if record.kind == RecordKind::Outcome {
        // The executor and the audit worker both log the same outcome.
        if db
            .execute("INSERT OR IGNORE INTO outcomes VALUES (?1)", [journal::key_of_outcome(body)])
            .map_err(index_failure)?
            == 0
        {
            return Ok(None);
        }
    }
    let target = body["target"].as_str().unwrap_or_else(|| text(&body["decision"]["target"]));
    let own_scan = if matches!(record.kind, RecordKind::Scan | RecordKind::Approve) { &record.id } else { scan };
    if !target.is_empty() && !own_scan.is_empty() {
        let insert = db.prepare_cached("INSERT OR IGNORE INTO scan_targets VALUES (?1, ?2)");
        insert.and_then(|mut insert| insert.execute([target, own_scan])).map_err(index_failure)?;
    }
    let kept = match place {
        Some(_) => None,
        None => Some(serde_json::to_string(record).map_err(index_failure)?),
    };
    let (at, length) = place.map_or((0, 0), |place| (place.at as i64, place.length as i64));
    let row = params![
        record.at_ms,
        kind_name(record.kind),
        record.id,
        scan,
        record.subject,
        record.trace_id,
        file,
        record.seq as i64,
        at,
        length,
        kept,
        target
    ];
    let sql = "INSERT INTO records (at_ms, kind, ref, scan, subject, trace, file, seq, at, length, body, target) \
               VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12)";
    db.prepare_cached(sql).and_then(|mut insert| insert.execute(row)).map_err(index_failure)?;
    match record.kind {
        RecordKind::Intent => {
            let decision = &body["decision"];
            let row = params![
                format!("{}/{scan}", record.id),
                record.at_ms,
                record.subject,
                record.id,
                scan,
                text(&decision["verdict"]),
                decision["bytes"].as_i64().unwrap_or(0),
                record.trace_id,
                target,
            ];
            let sql = "INSERT INTO acts (key, begun_ms, at_ms, subject, decision, scan, verdict, status, ledgers, bytes, predicted, trace, executor, why, target) \
                       VALUES (?1, ?2, ?2, ?3, ?4, ?5, ?6, 'under way', 0, 0, ?7, ?8, '', '', ?9) ON CONFLICT (key) DO NOTHING";
            db.prepare_cached(sql).and_then(|mut insert| insert.execute(row)).map_err(index_failure)?;
        }
        RecordKind::Outcome => {
            let row = params![
                format!("{}/{scan}", record.id),
                record.at_ms,
                record.subject,
                record.id,
                scan,
                text(&body["verdict"]),
                text(&body["status"]),
                trimtab_events::Outcome::freed_count_of(body) as i64,
                body["freed_bytes"].as_i64().unwrap_or(0),
                body["predicted_bytes"].as_i64().unwrap_or(0),
                record.trace_id,
                text(&body["executor"]),
                if body["reasons"][0]["rule"] == STORAGE { "" } else { text(&body["reasons"][0]["says"]) },
                body["started_ms"].as_i64().unwrap_or(record.at_ms),
                target,
            ];
            let sql = "INSERT INTO acts (key, begun_ms, at_ms, subject, decision, scan, verdict, status, ledgers, bytes, predicted, trace, executor, why, target) \
                       VALUES (?1, ?14, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, ?13, ?15) ON CONFLICT (key) DO UPDATE SET \
                       at_ms = excluded.at_ms, status = excluded.status, ledgers = excluded.ledgers, bytes = excluded.bytes, \
                       executor = excluded.executor, why = excluded.why, trace = max(trace, excluded.trace)";
            db.prepare_cached(sql).and_then(|mut insert| insert.execute(row)).map_err(index_failure)?;
        }
        RecordKind::Recovery => {
            let why = body["errors"].as_array().into_iter().chain(body["warnings"].as_array()).flatten().next();
            let row = params![
                journal::key_of_recovery(body),
                record.at_ms,
                text(&body["run"]),
                text(&body["host"]),
                text(&body["log_dir"]),
                text(&body["folder"]),
                text(&body["state"]),
                body["segments"].as_i64().unwrap_or(0),
                body["cut_bytes"].as_i64().unwrap_or(0),
                why.map_or("", text),
            ];
            db.execute("INSERT OR REPLACE INTO recoveries VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10)", row)
                .map_err(index_failure)?;
            return Ok(None);
        }
        _ => return Ok(None),
    }
    let mut query =
        db.prepare_cached(&format!("SELECT {ACTION_COLUMNS} FROM acts WHERE key = ?1")).map_err(index_failure)?;
    query.query_row([format!("{}/{scan}", record.id)], read_action).optional().map_err(index_failure)
}
