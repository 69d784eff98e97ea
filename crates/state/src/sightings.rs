//! The observations of unreferenced ledgers in earlier scans.
//!
//! Each document covers a range of ledger ids. A scan visits ledgers in id order, so it holds only one document at a
//! time. A ledger that a scan no longer finds unreferenced is forgotten, because something has referenced it since.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use trimtab_bus::{Expect, Store};
use trimtab_events::{Decision, OrphanCandidate, Seen, Sighting, Verdict};
use trimtab_runtime::worker::Failure;
use uuid::Uuid;

use crate::documents::{Listing, get, put};

/// The bucket of the observations.
pub const BUCKET: &str = "sightings";
/// The number of ledger ids per document. A full document has about 250 KB.
const IDS_PER_DOCUMENT: i64 = 500;
/// The number of observations kept per ledger: the first and the most recent ones.
pub const KEPT: usize = 8;
/// The page size for listing obsolete documents.
const LIST_PAGE: usize = 16;

/// The observations of one ledger.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct LedgerObservations {
    /// The version of the ledger's metadata node.
    seen: Seen,
    /// The ids and times of the scans that saw this version, oldest first.
    scans: Vec<(Uuid, i64)>,
}

/// The observations of one target's ledgers during one scan. Ledgers must be passed in id order.
pub struct Sightings {
    store: Arc<dyn Store>,
    target: String,
    /// Whether observations are stored. Only a full scan stores them.
    record: bool,
    scan: Uuid,
    range: Option<i64>,
    /// The revision of the current document, so that concurrent scans cannot overwrite each other.
    revision: Option<u64>,
    old: BTreeMap<i64, LedgerObservations>,
    new: BTreeMap<i64, LedgerObservations>,
    /// The key up to which all documents are up to date.
    after: Option<String>,
}

impl Sightings {
    /// Starts a scan's pass over the observations. With `record`, the pass also updates them.
    pub fn new(store: Arc<dyn Store>, target: &str, scan: Uuid, record: bool) -> Sightings {
        let (old, new) = (BTreeMap::new(), BTreeMap::new());
        Sightings { store, target: target.to_owned(), record, scan, range: None, revision: None, old, new, after: None }
    }

    fn key(&self, range: i64) -> String {
        format!("{}/{range:019}", self.target)
    }

    /// Adds the observations of earlier scans to a ledger.
    ///
    /// # Errors
    /// If the store cannot be read or written.
    pub async fn recall(&mut self, ledger: &mut OrphanCandidate) -> Result<(), Failure> {
        let range = ledger.ledger / IDS_PER_DOCUMENT;
        if self.range != Some(range) {
            self.switch_range(Some(range)).await?;
        }
        let known = self.old.get(&ledger.ledger).filter(|known| known.seen == ledger.seen);
        let sighting = |(scan, at_ms): &(Uuid, i64)| Sighting { scan: *scan, at_ms: *at_ms, seen: ledger.seen };
        ledger.sightings = known.into_iter().flat_map(|known| known.scans.iter().map(sighting)).collect();
        Ok(())
    }

    /// Records the decision for the ledger last passed to [`Sightings::recall`]. A ledger that can be deleted, or only
    /// needs more observations, gains one. A skipped ledger, whose state is unknown, keeps its earlier ones. Any other
    /// ledger is forgotten.
    pub fn note(&mut self, ledger: &OrphanCandidate, decision: &Decision, now_ms: i64) {
        let is_observed = decision.verdict == Verdict::DeleteOrphan
            || decision.reasons.first().is_some_and(|reason| reason.rule == "sightings");
        let known = self.old.get(&ledger.ledger).filter(|known| known.seen == ledger.seen).cloned();
        let known = match (is_observed, decision.verdict, known) {
            (true, _, known) => {
                let mut known = known.unwrap_or(LedgerObservations { seen: ledger.seen, scans: Vec::new() });
                // An identical time means that the same snapshot was scanned again.
                let new = known.scans.iter().all(|(scan, at_ms)| *scan != self.scan && *at_ms < now_ms);
                if new {
                    known.scans.push((self.scan, now_ms));
                }
                if known.scans.len() > KEPT {
                    known.scans.remove(1);
                }
                known
            }
            (false, Verdict::Skip, Some(known)) => known,
            _ => return,
        };
        self.new.insert(ledger.ledger, known);
    }

    /// Ends the scan and forgets the ledgers that it did not see.
    ///
    /// # Errors
    /// If the store cannot be read or written.
    pub async fn finish(mut self) -> Result<(), Failure> {
        self.switch_range(None).await
    }

    /// Stores the current range and loads the next.
    async fn switch_range(&mut self, next: Option<i64>) -> Result<(), Failure> {
        if let Some(range) = self.range.take() {
            let key = self.key(range);
            let (old, new) = (std::mem::take(&mut self.old), std::mem::take(&mut self.new));
            let expect = self.revision.take().map_or(Expect::Absent, Expect::Revision);
            if self.record && new.is_empty() && !old.is_empty() {
                self.store.delete(BUCKET, &key, expect).await?;
            } else if self.record && new != old {
                put(self.store.as_ref(), BUCKET, &key, &new, expect).await?;
            }
            self.after = Some(key);
        }
        if self.record {
            self.forget_before(next.map(|range| self.key(range))).await?;
        }
        let Some(range) = next else { return Ok(()) };
        if let Some((old, revision)) = get(self.store.as_ref(), BUCKET, &self.key(range)).await? {
            (self.old, self.revision) = (old, Some(revision));
        }
        self.range = Some(range);
        Ok(())
    }

    /// Deletes the ranges between the previous and the next one, which no longer contain unreferenced ledgers.
    async fn forget_before(&mut self, next: Option<String>) -> Result<(), Failure> {
        let prefix = format!("{}/", self.target);
        let mut listing = Listing::new(self.store.as_ref(), BUCKET, &prefix, LIST_PAGE);
        listing.after.clone_from(&self.after);
        while let Some(document) = listing.next().await? {
            if next.as_ref().is_some_and(|next| document.key >= *next) {
                break;
            }
            self.store.delete(BUCKET, &document.key, Expect::Anything).await?;
            self.after = Some(document.key);
        }
        Ok(())
    }
}
