//! What trimtab remembers about subscribers across scans: the history of their positions, marks, the effects of its own
//! actions, and protections.

mod actions;
pub(crate) mod history;
pub(crate) mod in_flight;
mod marks;
mod notes;
mod pages;
mod protections;
pub(crate) mod spelling;
pub(crate) mod sweep;
mod undo;
pub(crate) mod visits;

use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use trimtab_bus::{BusError, Expect, Store};
use trimtab_events::{Mark, Protection, SubscriberCandidate, key_of, subscriber_subject};
use trimtab_runtime::worker::Failure;
use trimtab_target_api::Batcher;

pub use self::history::{HistorySize, ScanHistory, ShardHistory};
pub use self::marks::ClearedMark;
use self::notes::ActionNote;
pub use self::protections::DEFAULT_TARGETS;
pub(crate) use self::protections::Stored;
#[allow(deprecated, reason = "released name")]
pub use crate::compat::{Cleared, Room, ShardWatch, Watch};
use crate::documents::{self, list_documents};
use crate::internal::Guard;

/// The bucket of the history pages.
pub const PAGES: &str = "history";

/// The bucket of the marks, which announce an action on a stale subscriber.
pub const MARKS: &str = "marks";

/// The bucket of the notes about trimtab's own actions, and of the cluster fingerprints.
pub const OWN: &str = "own";

/// The bucket of the protections.
pub const PROTECTED: &str = trimtab_bus::internal::PROTECTED;

/// Reads and writes the subscriber state and the protections of one target.
#[derive(Clone)]
pub struct Activity {
    pub(crate) store: Arc<dyn Store>,
    target: String,
    protection_reads: Batcher<(), (), Result<Vec<Protection>, Failure>>,
    guard: Option<Arc<Guard>>,
}

/// The name under which a subscriber's state is stored. It uses the partitioned topic's name, so all partitions share
/// one entry.
fn state_subject(log: &SubscriberCandidate, name: &str) -> String {
    subscriber_subject(log.parent_subject(), name)
}

impl Activity {
    /// Uses the state of `target` in `store`.
    pub fn new(store: Arc<dyn Store>, target: &str) -> Activity {
        Activity { store, target: target.to_owned(), protection_reads: Batcher::default(), guard: None }
    }

    /// The hash that identifies a subject in keys and audit records.
    pub(crate) fn hash_subject(&self, subject: &str) -> String {
        key_of(&self.target, subject)
    }

    fn key(&self, subject: &str) -> String {
        format!("{}/{}", self.target, key_of(&self.target, subject))
    }

    async fn document<T: DeserializeOwned>(&self, bucket: &str, key: &str) -> Result<Option<(T, u64)>, Failure> {
        documents::get(self.store.as_ref(), bucket, key).await
    }

    async fn all<T: DeserializeOwned>(&self, bucket: &str) -> Result<Vec<(String, T)>, Failure> {
        self.list(bucket, &format!("{}/", self.target)).await
    }

    async fn list<T: DeserializeOwned>(&self, bucket: &str, prefix: &str) -> Result<Vec<(String, T)>, Failure> {
        let all = list_documents(self.store.as_ref(), bucket, prefix).await?;
        Ok(all.into_iter().map(|(key, _, value)| (key, value)).collect())
    }

    async fn put<T: Serialize>(&self, bucket: &str, key: &str, value: &T, expect: Expect) -> Result<(), Failure> {
        documents::put(self.store.as_ref(), bucket, key, value, expect).await
    }

    /// Deletes a document unless it has changed since it was read.
    async fn delete_unchanged(&self, bucket: &str, key: &str, revision: u64) -> Result<(), Failure> {
        match self.store.delete(bucket, key, Expect::Revision(revision)).await {
            Err(BusError::Conflict { .. }) => Ok(()),
            deleted => Ok(deleted?),
        }
    }

    /// The key, revision and value of this target's documents whose keys have `kind` before the target's name.
    async fn revisions<T: DeserializeOwned>(&self, bucket: &str, kind: &str) -> Result<Vec<(String, u64, T)>, Failure> {
        list_documents(self.store.as_ref(), bucket, &format!("{kind}{}/", self.target)).await
    }

    /// Adds the current marks, protections and action notes to the subscribers of a log that was read for revalidation.
    /// Histories are not added; they come from the decision.
    ///
    /// # Errors
    /// If the store cannot be read. The action must not be executed then.
    pub async fn recall(&self, log: &mut SubscriberCandidate) -> Result<(), Failure> {
        protections::attach(&self.load_protections().await?, log);
        self.recall_marks(log).await
    }

    /// [`Activity::recall`] without protections.
    pub async fn recall_marks(&self, log: &mut SubscriberCandidate) -> Result<(), Failure> {
        for index in 0..log.subscribers.len() {
            let key = self.key(&state_subject(log, &log.subscribers[index].name));
            let mark = self.document::<Mark>(MARKS, &key).await?.map(|(mark, _)| mark);
            let own = self.document::<ActionNote>(OWN, &key).await?;
            let mark = mark.map(|mark| spelling::update_mark(log, index, mark));
            let subscriber = &mut log.subscribers[index];
            subscriber.mark = mark;
            if let Some((own, _)) = own {
                own.restore_times(subscriber);
                own.apply_to(subscriber);
            }
        }
        Ok(())
    }
}
