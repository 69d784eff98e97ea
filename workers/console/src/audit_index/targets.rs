//! Attributes records and scans to targets, which can have resources of the same name.

use trimtab_runtime::worker::Failure;

use super::{AuditIndex, index_failure};

/// Selects the records of one target.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TargetFilter {
    pub(crate) target: String,
    /// The name under which the target's protections are stored.
    pub(crate) cluster: String,
}

/// An SQL condition on `records`: the record belongs to target `?3`, or `?3` is null.
///
/// A record that names no target belongs to that of its scan or decision. The ID of a protection's record is a hash of
/// the cluster and the subject, which is `?4`. Recoveries have no target and are shown everywhere.
pub(super) const IS_SHOWN: &str = "(?3 IS NULL OR records.target = ?3 OR (records.target = '' AND (
    records.kind = 'recovery' OR records.ref = ?4
    OR EXISTS (SELECT 1 FROM scan_targets AS s WHERE s.target = ?3 AND s.scan IN (records.ref, records.scan))
    OR (records.ref <> '' AND EXISTS (SELECT 1 FROM records AS r WHERE r.ref = records.ref AND r.target = ?3))
)))";

impl AuditIndex {
    /// Whether a record shows that this scan or plan belongs to `target`.
    ///
    /// # Errors
    /// When the index cannot be read.
    pub(crate) fn has_scan(&self, target: &str, scan: &str) -> Result<bool, Failure> {
        let inner = self.inner.lock();
        let query = inner.db.prepare_cached("SELECT 1 FROM scan_targets WHERE target = ?1 AND scan = ?2");
        query.and_then(|mut query| query.exists([target, scan])).map_err(index_failure)
    }

    /// The bytes that all indexed actions of `target` freed.
    ///
    /// # Errors
    /// When the index cannot be read.
    pub(crate) fn freed_bytes(&self, target: &str) -> Result<i64, Failure> {
        let sql = "SELECT coalesce(sum(bytes), 0) FROM scan_targets JOIN came USING (scan) WHERE target = ?1";
        self.inner.lock().db.query_row(sql, [target], |row| row.get(0)).map_err(index_failure)
    }

    /// Whether the outcome feed of `target` indexes recoveries. Every feed receives them, so the first to ask does.
    #[cfg(feature = "nats")]
    pub(crate) fn claim_recoveries(&self, target: &str) -> bool {
        self.recovery_feed.get_or_init(|| target.to_owned()) == target
    }
}
