//! Rescans of single topics that are scheduled for a later time.

use serde::{Deserialize, Serialize};
use trimtab_bus::Expect;
use trimtab_events::key_of;
use trimtab_runtime::worker::Failure;

use super::{BUCKET, Scans, decode};
use crate::documents::Listing;

/// A scheduled rescan of one topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revisit {
    /// The name of the target.
    pub target: String,
    /// The topic.
    pub subject: String,
    /// When the rescan is due, in milliseconds since 1970.
    pub due_ms: i64,
}

impl Scans {
    /// Schedules a revisit, replacing any earlier one of the same topic.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn revisit(&self, revisit: &Revisit) -> Result<(), Failure> {
        self.put(&format!("revisit/{}", key_of(&revisit.target, &revisit.subject)), revisit).await
    }

    /// Up to `limit` revisits that are due.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn due(&self, now_ms: i64, limit: usize) -> Result<Vec<Revisit>, Failure> {
        self.first_revisits(limit, |revisit| revisit.due_ms <= now_ms).await
    }

    /// [`Scans::due`] for one target. The revisits of a target that is down do not count towards `limit`.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn due_for_target(&self, target: &str, now_ms: i64, limit: usize) -> Result<Vec<Revisit>, Failure> {
        self.first_revisits(limit, |revisit| revisit.due_ms <= now_ms && revisit.target == target).await
    }

    async fn first_revisits(&self, limit: usize, wanted: impl Fn(&Revisit) -> bool) -> Result<Vec<Revisit>, Failure> {
        let mut due = Vec::new();
        let mut listing = Listing::new(self.store.as_ref(), BUCKET, "revisit/", 256);
        while let Some(document) = listing.next().await? {
            let revisit: Revisit = decode(&document)?;
            if wanted(&revisit) && due.len() < limit {
                due.push(revisit);
            }
        }
        Ok(due)
    }

    /// Removes a revisit.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn remove_revisit(&self, revisit: &Revisit) -> Result<(), Failure> {
        let key = format!("revisit/{}", key_of(&revisit.target, &revisit.subject));
        Ok(self.store.delete(BUCKET, &key, Expect::Anything).await?)
    }
}
