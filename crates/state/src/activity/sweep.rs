//! Deletes the state that no shard's reader would: that of deleted streams and namespaces, and what crashes leave.
//!
//! Losing a history, a mark or a note only delays an action. Protections and undo deadlines are never swept.

use std::collections::{BTreeMap, HashSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use trimtab_bus::Expect;
use trimtab_events::Mark;
use trimtab_runtime::worker::Failure;

use super::actions::ACTED;
use super::in_flight::{ACTING, Record};
use super::notes::ActionNote;
use super::pages::{ENTRY_BYTES, KEEP_UNOBSERVED_S, MAGIC, Observation, PageIndex, seconds, short_key};
use super::{Activity, MARKS, OWN, PAGES, ShardHistory};
use crate::documents::Listing;

/// The time between two sweeps. A shard must also be missing for this long, because an outage can hide it.
const DAY_MS: i64 = 86_400_000;

/// Most documents are small, and on NATS each page of a listing reads all keys.
const LIST_PAGE: usize = 128;

/// One pass over the subscriber state of a cluster.
pub struct Sweep<'a> {
    activity: &'a Activity,
    started_ms: i64,
    /// What the scan should have renewed is obsolete if it is older than this.
    pub cutoff_ms: i64,
    /// What is older than this is obsolete even if no scan covers it.
    pub abandoned_ms: i64,
}

/// A page or an index of a history.
struct Stored {
    revision: u64,
    /// The last scan that is known to have needed it, in seconds since 1970.
    newest: u32,
    /// Its subscribers that have a mark or a note.
    subscribers: Vec<u64>,
}

impl<'a> Sweep<'a> {
    /// The sweep after a scan that began at `started_ms`, unless one ran within a day. `is_full` means that the scan
    /// has read every subscriber of the cluster.
    pub async fn if_due(activity: &'a Activity, started_ms: i64, is_full: bool) -> Result<Option<Sweep<'a>>, Failure> {
        let key = format!("swept.{}/{}", activity.target, if is_full { "full" } else { "partial" });
        let last = activity.store.get(OWN, &key).await?.and_then(|last| serde_json::from_slice(&last.value).ok());
        if last.is_some_and(|last_ms| started_ms.abs_diff(last_ms) < DAY_MS.unsigned_abs()) {
            return Ok(None);
        }
        // A full bucket needs the sweep most.
        let _ = activity.put(OWN, &key, &started_ms, Expect::Anything).await;
        let abandoned_ms = started_ms - i64::from(KEEP_UNOBSERVED_S) * 1000;
        let cutoff_ms = if is_full { started_ms - DAY_MS } else { abandoned_ms };
        Ok(Some(Sweep { activity, started_ms, cutoff_ms, abandoned_ms }))
    }

    /// Deletes the obsolete histories, marks, notes and records of actions.
    pub async fn run(&self) -> Result<(), Failure> {
        let activity = self.activity;
        // Before the marks, so that the mark of each record is listed if it exists.
        let acted = activity.revisions::<Mark>(OWN, ACTED).await?;
        let marks = activity.revisions::<Mark>(MARKS, "").await?;
        let notes = activity.revisions::<ActionNote>(OWN, "").await?;
        let marked = marks.iter().map(|(key, at, mark)| (MARKS, key, *at, short_key(&mark.subject), mark.marked_ms));
        let noted = notes.iter().map(|(key, at, note)| (OWN, key, *at, short_key(&note.subject), note.latest_ms()));
        let documents: Vec<_> = marked.chain(noted).collect();
        let pages = self.read_histories(&documents.iter().map(|(.., subscriber, _)| *subscriber).collect()).await?;
        let (old, current): (Vec<_>, Vec<_>) =
            pages.iter().partition(|(_, page)| page.newest < seconds(self.cutoff_ms));
        let [gone, present] =
            [&old, &current].map(|pages| pages.iter().flat_map(|(_, page)| &page.subscribers).collect::<HashSet<_>>());
        let mut still_marked = HashSet::new();
        // Before the histories, so that an interruption leaves no mark to shorten a later grace period.
        for (bucket, key, revision, subscriber, at_ms) in documents {
            let cutoff_ms = if gone.contains(&subscriber) { self.started_ms } else { self.abandoned_ms };
            if !present.contains(&subscriber) && at_ms < cutoff_ms {
                activity.delete_unchanged(bucket, key, revision).await?;
            } else if bucket == MARKS {
                still_marked.insert(subscriber);
            }
        }
        for (key, page) in old {
            activity.delete_unchanged(PAGES, key, page.revision).await?;
        }
        for (key, revision, mark) in acted {
            if !still_marked.contains(&short_key(&mark.subject)) {
                activity.delete_unchanged(OWN, &key, revision).await?;
            }
        }
        for (key, revision, record) in activity.revisions::<Record>(OWN, ACTING).await? {
            if record.started_ms < self.started_ms - DAY_MS {
                activity.delete_unchanged(OWN, &key, revision).await?;
            }
        }
        Ok(())
    }

    /// The documents of all histories by key, without those in an unknown format.
    async fn read_histories(&self, wanted: &HashSet<u64>) -> Result<BTreeMap<String, Stored>, Failure> {
        let (prefix, mut all) = (format!("{}/", self.activity.target), BTreeMap::new());
        let summarise = |revision, page: &[u8]| {
            let entries = || page.as_chunks::<ENTRY_BYTES>().0.iter().map(Observation::read);
            let subscribers = entries().map(|(key, _)| key).filter(|key| wanted.contains(key)).collect();
            Stored { revision, newest: entries().map(|(_, entry)| entry.last).max().unwrap_or(0), subscribers }
        };
        let mut listing = Listing::new(self.activity.store.as_ref(), PAGES, &prefix, LIST_PAGE);
        while let Some(document) = listing.next().await? {
            if let Some(page) = document.value.strip_prefix(MAGIC) {
                all.insert(document.key, summarise(document.revision, page));
            } else if let Some(shard) = document.key.strip_suffix("/directory")
                && let Ok(index) = serde_json::from_slice::<PageIndex>(&document.value)
                && let Ok(last) = BASE64.decode(&index.last)
            {
                all.insert(document.key.clone(), summarise(document.revision, &last));
                // An index sorts after its pages, and they stay or go together.
                let pages = (1..index.firsts.len()).map(|next| ShardHistory::page_key(shard, &index, next - 1));
                let keys: Vec<_> = pages.chain([document.key.clone()]).collect();
                let newest = keys.iter().filter_map(|key| Some(all.get(key)?.newest)).fold(index.scanned, u32::max);
                for key in keys {
                    all.entry(key).and_modify(|page| page.newest = newest);
                }
            }
        }
        Ok(all)
    }
}
