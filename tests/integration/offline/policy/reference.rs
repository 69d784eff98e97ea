//! A naive reference implementation of the rules, written from the description of the broker's behaviour. It evaluates
//! each ledger separately instead of walking the list, and shares only the event types with `trimtab-policy`.

use trimtab_events::{
    Cursor, CursorKind, Evidence, LastLedger, LedgerCandidate, LedgerInfo, Loaded, Partition, Policies, Retention,
    TopicClass, Verdict,
};

/// The settings of one rule, independent of the product's `Rule` type.
#[derive(Debug, Clone, Default)]
pub struct RuleSpec {
    pub keep: bool,
    pub report: bool,
    pub retention_s: Option<i64>,
    pub retention_bytes: Option<i64>,
    pub ttl_s: Option<i64>,
    pub overrides: bool,
    pub min_reclaim_bytes: i64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expected {
    pub verdict: Verdict,
    pub ledgers: Vec<i64>,
    pub bytes: i64,
    pub dropped: Vec<i64>,
    pub copies: Vec<i64>,
}

/// A ledger as a broker sees it after loading the topic.
pub struct Row {
    pub id: i64,
    /// `None` if unknown.
    pub entries: Option<i64>,
    pub bytes: i64,
    /// The time from which retention counts, or `None` to count from the load.
    pub counted_ms: Option<i64>,
    /// The time that determines the age of the messages.
    pub closed_ms: Option<i64>,
    pub open: bool,
    pub last: bool,
}

fn valid_time(ms: i64) -> Option<i64> {
    if ms > 0 { Some(ms) } else { None }
}

/// Returns the ledgers after a load, and the IDs that the load drops.
pub fn rows(list: &[LedgerInfo], last: &LastLedger) -> (Vec<Row>, Vec<i64>) {
    let (mut rows, mut dropped) = (Vec::new(), Vec::new());
    for info in list {
        let is_last = info.id == list[list.len() - 1].id;
        let own_figures = !is_last || info.closed_ms > 0;
        let mut row = Row {
            id: info.id,
            entries: info.entries,
            bytes: info.bytes.unwrap_or(0).max(0),
            counted_ms: if is_last { None } else { valid_time(info.closed_ms) },
            closed_ms: valid_time(info.closed_ms),
            open: false,
            last: is_last,
        };
        if is_last {
            match last {
                LastLedger::Missing => row.entries = Some(0),
                LastLedger::Open => row = Row { open: true, entries: None, bytes: 0, ..row },
                LastLedger::Unknown { .. } if !own_figures => row = Row { open: true, entries: None, bytes: 0, ..row },
                LastLedger::Closed { entries, bytes, closed_ms } if !own_figures => {
                    row = Row { entries: Some(*entries), bytes: (*bytes).max(0), closed_ms: Some(*closed_ms), ..row };
                }
                LastLedger::Unknown { .. } | LastLedger::Closed { .. } => {}
            }
        }
        if row.entries.is_some_and(|n| n <= 0) { dropped.push(row.id) } else { rows.push(row) }
    }
    (rows, dropped)
}

/// Whether a ledger closed at `closed_ms` is older than `seconds`. An invalid or future time is not old.
fn older(closed_ms: Option<i64>, seconds: i128, now_ms: i64) -> bool {
    closed_ms.is_some_and(|closed| closed > 0 && i128::from(now_ms) - i128::from(closed) > seconds * 1000)
}

/// Whether retention allows this ledger to be deleted, regardless of earlier ledgers.
fn past_retention(rows: &[Row], row: &Row, limit: Retention, now_ms: i64) -> bool {
    let minutes = i128::from(limit.minutes);
    let by_time = match row.counted_ms {
        None => minutes == 0,
        Some(closed) if minutes == 0 => closed <= now_ms,
        Some(_) => minutes > 0 && older(row.counted_ms, minutes * 60, now_ms),
    };
    let behind: i128 = rows.iter().filter(|other| other.id > row.id).map(|other| i128::from(other.bytes)).sum();
    by_time || (limit.mib >= 0 && behind >= i128::from(limit.mib) * 1_048_576)
}

/// Whether a cursor has not passed a ledger.
pub fn holds(cursor: &Cursor, row: &Row) -> bool {
    let Evidence::Present(at) = &cursor.mark_delete else { return true };
    let on_its_last_entry =
        row.id == at.ledger && !row.open && row.entries.is_some_and(|n| n.checked_sub(1) == Some(at.entry));
    row.id >= at.ledger && !on_its_last_entry
}

/// Like [`holds`], after expiring messages older than `ttl_s`. A subscription advances over its backlog until it
/// reaches a younger ledger.
fn holds_after_expiry(cursor: &Cursor, rows: &[Row], row: &Row, ttl_s: i64, now_ms: i64) -> bool {
    if !holds(cursor, row) {
        return false;
    }
    let old = |other: &Row| !other.open && older(other.closed_ms, i128::from(ttl_s), now_ms);
    let up_to_it = rows.iter().filter(|other| other.id <= row.id && holds(cursor, other));
    cursor.kind != CursorKind::Subscription || !up_to_it.into_iter().all(old)
}

struct Topic<'a> {
    rows: Vec<Row>,
    terminated: bool,
    policies: &'a Policies,
    now_ms: i64,
}

impl Topic<'_> {
    /// Returns the longest prefix of the list in which every ledger may be deleted.
    fn freed(&self, cursors: &[Cursor], ttl_s: Option<i64>) -> Vec<i64> {
        let may_delete = |row: &Row| {
            let final_of_terminated = self.terminated && row.last;
            let held = cursors.iter().any(|cursor| match ttl_s {
                Some(ttl) => holds_after_expiry(cursor, &self.rows, row, ttl, self.now_ms),
                None => holds(cursor, row),
            });
            !row.open
                && !final_of_terminated
                && !held
                && past_retention(&self.rows, row, self.policies.retention.value, self.now_ms)
        };
        let longest = (0..=self.rows.len()).rev().find(|k| self.rows[..*k].iter().all(may_delete)).unwrap_or(0);
        self.rows[..longest].iter().map(|row| row.id).collect()
    }

    fn bytes(&self, ids: &[i64]) -> i64 {
        self.rows.iter().filter(|row| ids.contains(&row.id)).map(|row| row.bytes).sum()
    }
}

fn copies(list: &[LedgerInfo], lag_ms: i64, now_ms: i64) -> Vec<i64> {
    let due = |info: &&LedgerInfo| {
        info.offload.is_some_and(|o| {
            let age = i128::from(now_ms) - i128::from(o.offloaded_ms);
            lag_ms >= 0 && o.complete && !o.bookkeeper_deleted && o.offloaded_ms > 0 && age > i128::from(lag_ms)
        })
    };
    list.iter().filter(due).map(|info| info.id).collect()
}

pub fn reference_decision(topic: &LedgerCandidate, spec: Option<&RuleSpec>, now_ms: i64) -> Expected {
    let only = |verdict| Expected { verdict, ledgers: vec![], bytes: 0, dropped: vec![], copies: vec![] };
    match evaluate(topic, spec, now_ms) {
        Ok(expected) => expected,
        Err(verdict) => only(verdict),
    }
}

fn evaluate(topic: &LedgerCandidate, spec: Option<&RuleSpec>, now_ms: i64) -> Result<Expected, Verdict> {
    use Verdict::{Blocked, ExpireThenTrim, Keep, Report, Skip, StartClock, Trim};
    let (policies, list) = check_preconditions(topic)?;
    if spec.is_some_and(|spec| spec.keep) {
        return Err(Keep);
    }
    if topic.loaded == Loaded::Yes || (topic.last == LastLedger::Open && matches!(topic.loaded, Loaded::Unknown { .. }))
    {
        return Err(Skip);
    }
    let (rows, dropped) = rows(list, &topic.last);
    let all = Topic { rows, terminated: topic.terminated, policies, now_ms };
    let due = all.freed(&[], None);
    let copies = copies(list, policies.offload_deletion_lag_ms, now_ms);
    let limit = policies.retention.value;
    let mut expected = Expected { verdict: Keep, ledgers: vec![], bytes: 0, dropped, copies: vec![] };
    if due.is_empty() && copies.is_empty() {
        if matches!(topic.last, LastLedger::Unknown { .. })
            && !all.rows.is_empty()
            && last_matters(topic, list, limit, now_ms)
        {
            return Err(Skip);
        }
        let [only] = all.rows.as_slice() else { return Err(Keep) };
        let old = limit.minutes >= 0 && older(only.closed_ms, i128::from(limit.minutes) * 60, now_ms);
        if !only.last || only.open || !old || topic.terminated {
            return Err(Keep);
        }
        if known_cursors(topic, list)?.iter().any(|cursor| holds(cursor, only)) {
            return Err(Keep);
        }
        expected.verdict = StartClock;
    } else {
        let cursors = known_cursors(topic, list)?;
        let now = all.freed(cursors, None);
        let retention_s = spec.and_then(|spec| spec.retention_s).unwrap_or(0);
        let later = ttl(policies, spec)
            .map(|ttl| ttl.max(retention_s))
            .map_or_else(|| now.clone(), |ttl| all.freed(cursors, Some(ttl)));
        expected.verdict = if later.len() > now.len() { ExpireThenTrim } else { Trim };
        expected.copies = copies.into_iter().filter(|id| !later.contains(id)).collect();
        expected.bytes = all.bytes(&later);
        expected.ledgers = later;
        if expected.ledgers.is_empty() && expected.copies.is_empty() {
            return Err(Blocked);
        }
    }
    // An action is due. It also requires complete evidence and the rule's consent.
    let unread = |partition: &Partition| matches!(partition, Partition::Of { count: Evidence::Unknown(_), .. });
    if unread(&topic.partition) || matches!(topic.loaded, Loaded::Unknown { .. }) {
        return Err(Skip);
    }
    let Some(spec) = spec else { return Ok(expected) };
    if spec.report {
        return Err(Report);
    }
    let cursors = topic.cursors.present().map_or(&[][..], Vec::as_slice);
    let own =
        Some(policies.ttl_s.value).filter(|ttl| *ttl > 0).map_or_else(Vec::new, |ttl| all.freed(cursors, Some(ttl)));
    let deleted_ids = if own.len() > expected.ledgers.len() { &own } else { &expected.ledgers };
    let deleted = all.rows.iter().filter(|row| deleted_ids.contains(&row.id));
    let left: i64 = all.rows.iter().filter(|row| !deleted_ids.contains(&row.id)).map(|row| row.bytes).sum();
    let too_young = |row: &Row| spec.retention_s.is_some_and(|s| !older(row.closed_ms, i128::from(s), now_ms));
    let too_much = spec.ttl_s.is_some() && own.len() > expected.ledgers.len();
    let refused = expected.bytes < spec.min_reclaim_bytes
        || too_much
        || deleted.into_iter().any(too_young)
        || spec.retention_bytes.is_some_and(|bytes| left < bytes);
    if refused { Err(Keep) } else { Ok(expected) }
}

fn ttl(policies: &Policies, spec: Option<&RuleSpec>) -> Option<i64> {
    let own = Some(policies.ttl_s.value).filter(|ttl| *ttl > 0);
    let Some((requested, overrides)) = spec.and_then(|spec| spec.ttl_s.map(|ttl| (ttl.max(1), spec.overrides))) else {
        return own;
    };
    match own {
        Some(_) if overrides => Some(requested),
        Some(own) => Some(own.max(requested)),
        None => overrides.then_some(requested),
    }
}

/// Applies the checks that decide a topic before any ledger is examined, in their required order.
fn check_preconditions(topic: &LedgerCandidate) -> Result<(&Policies, &[LedgerInfo]), Verdict> {
    if topic.class != TopicClass::User {
        return Err(Verdict::Skip);
    }
    let Evidence::Present(policies) = &topic.policies else { return Err(Verdict::Skip) };
    if policies.deleted {
        return Err(Verdict::Skip);
    }
    match &topic.partition {
        Partition::Of { count: Evidence::Absent, .. } => return Err(Verdict::Report),
        Partition::Of { index, count: Evidence::Present(count) } if index >= count => return Err(Verdict::Report),
        Partition::Of { count: Evidence::Unknown(why), .. } if why != "not read" => return Err(Verdict::Skip),
        _ => {}
    }
    if topic.shadow || policies.topic_level_unknown.is_some() {
        return Err(Verdict::Skip);
    }
    let list = match &topic.ledgers {
        Evidence::Present(list) if !list.is_empty() => list,
        Evidence::Unknown(_) => return Err(Verdict::Skip),
        _ => return Err(Verdict::Nothing),
    };
    let rising = list.iter().zip(list.iter().skip(1)).all(|(a, b)| a.id < b.id);
    if rising && list[0].id >= 0 { Ok((policies, list)) } else { Err(Verdict::Skip) }
}

/// Whether some size or close time of the last ledger could make data due.
fn last_matters(topic: &LedgerCandidate, list: &[LedgerInfo], limit: Retention, now_ms: i64) -> bool {
    let (last, earlier) = list.split_last().unwrap();
    let is_old =
        |ms: i64| limit.minutes > 0 && i128::from(now_ms) - i128::from(ms) > i128::from(limit.minutes) * 60_000;
    let first = earlier.iter().find(|info| info.entries != Some(0));
    limit.minutes == 0
        || limit.mib == 0
        || first.is_some_and(|first| limit.mib > 0 || (first.closed_ms > 0 && is_old(first.closed_ms)))
        || is_old(if last.closed_ms > 0 { last.closed_ms } else { topic.seen.modified_ms })
}

/// Returns the cursors if all evidence that an action depends on is known.
fn known_cursors<'a>(topic: &'a LedgerCandidate, list: &[LedgerInfo]) -> Result<&'a [Cursor], Verdict> {
    if matches!(topic.last, LastLedger::Unknown { .. }) {
        return Err(Verdict::Skip);
    }
    let own_figures = |info: &&LedgerInfo| info.id != list[list.len() - 1].id || info.closed_ms > 0;
    if list.iter().filter(own_figures).any(|info| info.entries.is_none_or(|n| n < 0)) {
        return Err(Verdict::Skip);
    }
    match &topic.cursors {
        Evidence::Absent => Ok(&[]),
        Evidence::Present(all) if all.iter().all(|c| matches!(c.mark_delete, Evidence::Present(_))) => Ok(all),
        _ => Err(Verdict::Skip),
    }
}
