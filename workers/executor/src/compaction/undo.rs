//! Keeps a requested pass and the undo of orphan deletions apart. A pass drops the data of every deleted ledger, and
//! restoring such a ledger's metadata would create an unreadable ledger.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use trimtab_events::{Status, Verdict};
use trimtab_runtime::internal::audit::{AuditEvent, IntentView, action_copy_of, compaction_of};
use trimtab_runtime::journal::{self, Record, Tail};
use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;

use super::records::AUDIT_LOG;
use super::report::{Step, StepStatus};

/// Follows the audit logs for orphan deletions. The store has only those of processes that share it.
#[derive(Default)]
pub(super) struct Deletions {
    logs: BTreeMap<PathBuf, Tail>,
    deadline_ms: Option<i64>,
}

impl Deletions {
    /// The time until which a deletion in these audit logs can be undone. Fails if an archived record could extend it.
    pub(super) fn undo_deadline(
        &mut self,
        directory: &Path,
        cluster: Option<&str>,
        gc_wait: Duration,
        now_ms: i64,
    ) -> Result<Option<i64>, Failure> {
        for path in list_audit_logs(directory)? {
            let log = self.logs.entry(path.clone()).or_insert_with_key(|path| Tail::new(path));
            log.read(u64::MAX, |record, _| {
                self.deadline_ms = self.deadline_ms.max(undo_deadline_of(&record, cluster, gc_wait));
            })?;
            // Archiving keeps each deletion until its deadline, but may have used a shorter `gc_wait`.
            let wait_ms = i64::try_from(gc_wait.as_millis()).unwrap_or(i64::MAX);
            if journal::archived_prefix(&path)?.is_some_and(|old| old.newest_ms().saturating_add(wait_ms) > now_ms) {
                let why = format!("records of {} within bookkeeper.gc_wait have been archived", path.display());
                return Err(Failure::new(Class::Transient, why));
            }
        }
        Ok(self.deadline_ms)
    }
}

fn list_audit_logs(directory: &Path) -> Result<Vec<PathBuf>, Failure> {
    match journal::list_files(directory) {
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        paths => paths.map_err(|e| Failure::new(Class::Transient, format!("cannot list {}: {e}", directory.display()))),
    }
}

pub(crate) fn undo_deadline_of(record: &Record, cluster: Option<&str>, gc_wait: Duration) -> Option<i64> {
    let event = action_copy_of(record).map_or(AuditEvent::of(record), |copy| AuditEvent::Intent(copy.intent()));
    let (verdict, within_s) = match event {
        AuditEvent::Intent(intent) if is_of_cluster(intent, cluster) => {
            (intent.decision().verdict(), intent.decision().orphan().collected_within_s())
        }
        // The audit worker's log can lack the intent.
        AuditEvent::Outcome(outcome) if outcome.status() != Status::Skipped.name() => (outcome.verdict(), None),
        _ => return None,
    };
    let within_s = within_s.unwrap_or(i64::try_from(gc_wait.as_secs()).unwrap_or(i64::MAX));
    (verdict == Verdict::DeleteOrphan.name()).then(|| record.at_ms.saturating_add(within_s.saturating_mul(1000)))
}

/// False only if the intent is known to be for another cluster.
fn is_of_cluster(intent: IntentView<'_>, cluster: Option<&str>) -> bool {
    intent.cluster().zip(cluster).is_none_or(|(recorded, own)| recorded == own)
}

/// According to the audit logs in `directory`, a requested pass may have dropped the data of any ledger that was
/// deleted before the returned time.
///
/// # Errors
/// If the audit log of `disk compact` exists and cannot be read.
pub fn collected_until(directory: &Path, cluster: Option<&str>) -> Result<Option<i64>, Failure> {
    let path = directory.join(format!("{AUDIT_LOG}.jsonl"));
    if path.try_exists().is_ok_and(|exists| !exists) {
        return Ok(None);
    }
    let mut ends: BTreeMap<String, i64> = BTreeMap::new();
    journal::read(&path, |record| {
        let Some(pass) = compaction_of(&record).filter(|data| data.step() != Step::Resume.name()) else { return };
        match AuditEvent::of(&record) {
            AuditEvent::Intent(intent) if is_of_cluster(intent, cluster) => {
                ends.insert(record.id.clone(), pass.collects_until_ms().unwrap_or(record.at_ms));
            }
            AuditEvent::Outcome(_) if pass.status() == StepStatus::Refused.name() => drop(ends.remove(&record.id)),
            AuditEvent::Outcome(_) if pass.status() != StepStatus::Pending.name() => {
                ends.entry(record.id.clone()).and_modify(|end| *end = record.at_ms.min(*end));
            }
            _ => {}
        }
    })?;
    Ok(ends.into_values().max())
}
