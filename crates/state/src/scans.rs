//! The state that workers share about scans, stored as small documents: the leader, the progress, the gate that allows
//! execution, the reserved budget, the tally of outcomes, and scheduled revisits.

#[doc(hidden)]
pub(crate) mod action_lists;
pub(crate) mod allowance;
#[doc(hidden)]
pub(crate) mod approvals;
mod budget;
#[doc(hidden)]
pub(crate) mod confirmation;
mod gate;
mod leader;
pub(crate) mod limits;
#[doc(hidden)]
pub(crate) mod listed;
#[doc(hidden)]
pub(crate) mod overlap;
pub(crate) mod progress;
#[doc(hidden)]
pub(crate) mod recent;
#[cfg(test)]
mod recent_tests;
#[doc(hidden)]
pub(crate) mod record;
#[doc(hidden)]
pub(crate) mod requests;
#[doc(hidden)]
pub(crate) mod retention;
mod revisits;
mod shards;
pub(crate) mod stops;
mod summary;
pub(crate) mod tally;
#[cfg(test)]
mod tests;
mod warnings;

use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use trimtab_bus::{Document, Expect, Store};
use trimtab_runtime::worker::Failure;
use trimtab_target_api::{Batcher, Class};

use crate::documents::{put, put_if, too_many_conflicts};

pub use self::allowance::Baseline;
pub use self::budget::Budget;
pub use self::gate::Gate;
pub use self::leader::{LEADER_SILENCE_MS, Leader};
pub use self::limits::{check_caps, check_clock_skew, check_ledger_ids, check_shrink};
pub use self::progress::{MergeResult, Progress, SHARDS_PAGE, ShardResult};
pub use self::revisits::Revisit;
pub use self::tally::Tally;
#[allow(deprecated, reason = "released name")]
pub use crate::compat::{Merged, Part, Whole, over_caps, shrunk, skewed};

/// The bucket of all scan documents.
///
/// Each key starts with its document type and a `/`. On NATS, that prefix is a separate subject token, so permissions
/// can let a role write only some types (`deploy/nats/pipeline.conf`).
pub const BUCKET: &str = "scans";

/// Reads and writes the scan documents in a store.
#[derive(Clone)]
pub struct Scans {
    store: Arc<dyn Store>,
    /// By key.
    reads: Batcher<String, (), Result<Option<Document>, Failure>>,
    reservations: Batcher<String, budget::Reservation, Result<bool, Failure>>,
    counts: Batcher<String, tally::Count, Result<bool, Failure>>,
}

fn decode<T: DeserializeOwned>(document: &Document) -> Result<T, Failure> {
    serde_json::from_slice(&document.value)
        .map_err(|e| Failure::new(Class::Invalid, format!("cannot parse document {BUCKET}/{}: {e}", document.key)))
}

impl Scans {
    /// Uses the documents in `store`.
    pub fn new(store: Arc<dyn Store>) -> Scans {
        Scans { store, reads: Batcher::default(), reservations: Batcher::default(), counts: Batcher::default() }
    }

    async fn get<T: DeserializeOwned>(&self, key: &str) -> Result<Option<(T, u64)>, Failure> {
        let Some(document) = self.store.get(BUCKET, key).await? else { return Ok(None) };
        Ok(Some((decode(&document)?, document.revision)))
    }

    /// Reads a document that every action checks. Concurrent callers share one read, which starts after their calls.
    async fn get_shared<T: DeserializeOwned>(&self, key: String) -> Result<Option<T>, Failure> {
        let (store, own_key) = (self.store.clone(), key.clone());
        let read = async move { Ok(store.get(BUCKET, &own_key).await?) };
        self.reads.share(key, std::future::ready(()), read).await?.as_ref().map(decode).transpose()
    }

    async fn put<T: Serialize>(&self, key: &str, value: &T) -> Result<(), Failure> {
        put(self.store.as_ref(), BUCKET, key, value, Expect::Anything).await
    }

    /// Updates a document by compare-and-set, and retries on conflict. `update` returns the new value, or `None` to
    /// leave the document unchanged, and a result for the caller.
    async fn compare_and_set<T, R>(
        &self,
        key: &str,
        mut update: impl FnMut(Option<T>) -> Result<(Option<T>, R), Failure>,
    ) -> Result<R, Failure>
    where
        T: Serialize + DeserializeOwned,
    {
        for _ in 0..1000 {
            let (stored, expect) = match self.get::<T>(key).await? {
                Some((value, revision)) => (Some(value), Expect::Revision(revision)),
                None => (None, Expect::Absent),
            };
            let (value, result) = update(stored)?;
            let Some(value) = value else { return Ok(result) };
            if put_if(self.store.as_ref(), BUCKET, key, &value, expect).await? {
                return Ok(result);
            }
        }
        Err(too_many_conflicts(BUCKET, key))
    }

    /// Like [`Scans::compare_and_set`], but starts from the default value if the document is missing, and always
    /// writes.
    async fn update_or_default<T, R>(&self, key: &str, mut update: impl FnMut(&mut T) -> R) -> Result<R, Failure>
    where
        T: Serialize + DeserializeOwned + Default,
    {
        let apply = |stored: Option<T>| {
            let mut value = stored.unwrap_or_default();
            let result = update(&mut value);
            Ok((Some(value), result))
        };
        self.compare_and_set(key, apply).await
    }

    /// Like [`Scans::update_or_default`], but writes only a changed value.
    async fn update_if_changed<T, R>(&self, key: &str, mut update: impl FnMut(&mut T) -> R) -> Result<R, Failure>
    where
        T: Serialize + DeserializeOwned + Default + Clone + PartialEq,
    {
        let apply = |stored: Option<T>| {
            let before = stored.unwrap_or_default();
            let mut value = before.clone();
            let result = update(&mut value);
            Ok(((value != before).then_some(value), result))
        };
        self.compare_and_set(key, apply).await
    }

    /// Applies several changes in order, in one compare-and-set. If that fails, each change gets the error.
    async fn update_in_batch<T, C>(
        self,
        key: String,
        changes: Vec<C>,
        apply: fn(&mut T, &C) -> bool,
    ) -> Vec<Result<bool, Failure>>
    where
        T: Serialize + DeserializeOwned + Default,
    {
        let apply_all = |value: &mut T| changes.iter().map(|change| Ok(apply(value, change))).collect();
        self.update_or_default(&key, apply_all).await.unwrap_or_else(|e| vec![Err(e); changes.len()])
    }
}
