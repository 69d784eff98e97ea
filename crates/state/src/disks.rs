//! The latest disk reports of each bookie, and how much space it has reclaimed.
//!
//! | key | content |
//! | --- | --- |
//! | `report/files/<id>` | the event of the latest measured report |
//! | `report/estimate/<id>` | the event of the latest estimate |
//! | `history/<id>` | the [`History`] |
//! | `full/<id>` | when a ledger directory was last seen full, by the clock of the bookie's host |
//!
//! `<id>` is a hash of the cluster's instance id and the bookie's id. The reports are in a bucket and not in a queue,
//! so no worker receives them, and a console that starts later finds them.

mod bookie;
mod history;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use trimtab_bus::{BusError, Document, Expect, Store};
use trimtab_events::{DiskReport, DiskSource, Event, PublishedDiskReport, key_of};
use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;

use crate::documents::too_many_conflicts;

pub use self::bookie::{BookieDisk, STALE_AFTER_MS, Space};
pub use self::history::{HISTORY_MS, HOUR_MS, History, Reclaimed};

/// The bucket of disk reports.
pub const BUCKET: &str = "disks";

/// The most documents that a listing reads, enough for 2,000 bookies.
const MAX_DOCUMENTS: usize = 8_000;
/// The most attempts for a write that races with other publishers.
const MAX_ATTEMPTS: usize = 16;
/// How far a publisher's clock may be ahead of the next one's.
const CLOCK_TOLERANCE_MS: i64 = 10 * 60 * 1000;

/// The disk reports in a store.
#[derive(Clone)]
pub struct Disks {
    store: Arc<dyn Store>,
}

/// The content of the bucket.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct DiskListing {
    /// The bookies that have a report.
    pub bookies: Vec<BookieDisk>,
    /// The documents that could not be read, each with the cause.
    pub problems: Vec<String>,
}

fn id_of(instance_id: Option<&str>, bookie: &str) -> String {
    key_of(instance_id.unwrap_or_default(), bookie)
}

fn report_key(source: DiskSource, id: &str) -> String {
    format!("report/{}/{id}", if source == DiskSource::Files { "files" } else { "estimate" })
}

fn unreadable(document: &Document, why: impl std::fmt::Display) -> Failure {
    let key = &document.key;
    Failure::new(Class::Bug, format!("document {BUCKET}/{key} is unreadable: {why}; the next report replaces it"))
}

fn decode_report(document: &Document) -> Result<PublishedDiskReport, Failure> {
    let published = Event::from_bytes(&document.value).and_then(|event| event.disk_report());
    let published = published.map_err(|e| unreadable(document, e))?;
    let DiskReport { instance_id, bookie, source, .. } = &published.report;
    if document.key != report_key(*source, &id_of(instance_id.as_deref(), bookie)) {
        return Err(unreadable(document, "the report does not belong to this key"));
    }
    Ok(published)
}

fn decode_history(document: &Document) -> Result<History, Failure> {
    serde_json::from_slice(&document.value).map_err(|e| unreadable(document, e))
}

/// Whether a stored time supersedes a report. A time in the future comes from a wrong clock, and must not block all
/// reports until then.
fn supersedes(stored_ms: i64, report: &DiskReport, now_ms: i64) -> bool {
    stored_ms > report.measured_ms && stored_ms <= now_ms.saturating_add(CLOCK_TOLERANCE_MS)
}

impl Disks {
    /// The reports in `store`.
    pub fn new(store: Arc<dyn Store>) -> Disks {
        Disks { store }
    }

    /// Stores an event from [`Event::of_disk_report`]. Returns `false`, and changes nothing, if the bookie has a newer
    /// report from the same source.
    ///
    /// # Errors
    /// If the event is not a disk report, or the store fails.
    pub async fn publish(&self, event: &Event) -> Result<bool, Failure> {
        let (report, now_ms, bytes) = (event.disk_report()?.report, event.time.as_millisecond(), event.to_bytes()?);
        let id = id_of(report.instance_id.as_deref(), &report.bookie);
        let replace = |stored: Option<&Document>| {
            let stored = stored.and_then(|stored| decode_report(stored).ok());
            let is_newer = stored.is_some_and(|stored| supersedes(stored.report.measured_ms, &report, now_ms));
            Ok((!is_newer).then(|| bytes.clone()))
        };
        if !self.compare_and_set(&report_key(report.source, &id), replace).await? {
            return Ok(false);
        }
        // If this write is lost, the next report is compared with the one before this.
        let extend = |stored: Option<&Document>| {
            let stored = stored.and_then(|stored| decode_history(stored).ok());
            let history = History::extend(stored, &report, now_ms);
            history.map(|history| serde_json::to_vec(&history)).transpose().map_err(|e| Failure::new(Class::Bug, e))
        };
        if report.source == DiskSource::Files {
            self.compare_and_set(&format!("history/{id}"), extend).await?;
        }
        Ok(true)
    }

    /// The bookie's latest measured report, however old, because only a measurement finds damaged entry logs. If it
    /// was never measured, its latest estimate. The report's lists are abridged, but never to nothing.
    ///
    /// # Errors
    /// If the store fails, the bucket is missing, or the report is unreadable.
    pub async fn latest(&self, instance_id: Option<&str>, bookie: &str) -> Result<Option<DiskReport>, Failure> {
        for source in [DiskSource::Files, DiskSource::Estimate] {
            let key = report_key(source, &id_of(instance_id, bookie));
            if let Some(document) = self.store.get(BUCKET, &key).await? {
                return Ok(Some(decode_report(&document)?.report));
            }
        }
        Ok(None)
    }

    /// Remembers that a ledger directory was full, because later reports no longer show that.
    ///
    /// # Errors
    /// If the store fails or the bucket is missing.
    pub async fn record_full_disk(&self, instance_id: Option<&str>, bookie: &str, at_ms: i64) -> Result<(), Failure> {
        let key = format!("full/{}", id_of(instance_id, bookie));
        self.store
            .put(BUCKET, &key, at_ms.to_string().as_bytes(), Expect::Anything)
            .await
            .map(drop)
            .map_err(Failure::from)
    }

    /// The time of the last [`Disks::record_full_disk`] for this bookie.
    ///
    /// # Errors
    /// If the store fails, the bucket is missing, or the document is unreadable.
    pub async fn last_full_disk(&self, instance_id: Option<&str>, bookie: &str) -> Result<Option<i64>, Failure> {
        let key = format!("full/{}", id_of(instance_id, bookie));
        let document = self.store.get(BUCKET, &key).await?;
        let damaged = |e| format!("document {BUCKET}/{key} is damaged: {e}; restart bookie {bookie}, then remove it");
        let at_ms = document.map(|document| serde_json::from_slice(&document.value)).transpose();
        at_ms.map_err(|e| Failure::new(Class::Bug, damaged(e)))
    }

    /// Reads the reports and the history of all bookies. `now_ms` determines which reports are stale.
    ///
    /// # Errors
    /// If the store fails or the bucket is missing.
    pub async fn list(&self, now_ms: i64) -> Result<DiskListing, Failure> {
        let documents = self.store.list(BUCKET, "", None, MAX_DOCUMENTS + 1).await?;
        let mut problems = Vec::new();
        if documents.len() > MAX_DOCUMENTS {
            problems.push(format!("bucket {BUCKET} has over {MAX_DOCUMENTS} documents, and the rest were not read"));
        }
        let mut found: BTreeMap<&str, (Option<_>, Option<_>, Option<_>)> = BTreeMap::new();
        for document in &documents {
            let Some((kind, id)) = document.key.rsplit_once('/') else { continue };
            let (measured, estimate, history) = found.entry(id).or_default();
            let decoded = match kind {
                "report/files" => decode_report(document).map(|report| *measured = Some(report)),
                "report/estimate" => decode_report(document).map(|report| *estimate = Some(report)),
                "history" => decode_history(document).map(|stored| *history = Some(stored)),
                _ => Ok(()),
            };
            problems.extend(decoded.err().map(|e| e.to_string()));
        }
        let bookies = found
            .into_iter()
            .filter_map(|(id, (measured, estimate, history))| BookieDisk::of(id, measured, estimate, history, now_ms));
        Ok(DiskListing { bookies: bookies.collect(), problems })
    }

    /// Writes the value that `update` returns, if any, and retries on conflict. Returns whether it wrote.
    async fn compare_and_set(
        &self,
        key: &str,
        update: impl Fn(Option<&Document>) -> Result<Option<Vec<u8>>, Failure>,
    ) -> Result<bool, Failure> {
        for _ in 0..MAX_ATTEMPTS {
            let stored = self.store.get(BUCKET, key).await?;
            let Some(value) = update(stored.as_ref())? else { return Ok(false) };
            let expect = stored.map_or(Expect::Absent, |stored| Expect::Revision(stored.revision));
            match self.store.put(BUCKET, key, &value, expect).await {
                Ok(_) => return Ok(true),
                Err(BusError::Conflict { .. }) => {}
                Err(e) => return Err(e.into()),
            }
        }
        Err(too_many_conflicts(BUCKET, key))
    }
}
