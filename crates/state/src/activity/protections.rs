//! Reads and writes the protections of the store.

use std::sync::Arc;

use trimtab_bus::Expect;
use trimtab_events::{Protection, SubscriberCandidate};
use trimtab_policy::StoredProtections;
use trimtab_runtime::worker::Failure;

use super::{Activity, PROTECTED};
use crate::documents::bug;
use crate::internal::Guard;
use crate::internal::record::record_removal;

/// The target names of a command that runs without a configuration.
pub const DEFAULT_TARGETS: [&str; 3] = ["pulsar", "hedwig", "jetstream"];

/// A protection and the target that it was written for.
pub struct Stored {
    pub target: String,
    pub protection: Protection,
}

impl Stored {
    pub(crate) fn has_default_target(&self) -> bool {
        DEFAULT_TARGETS.contains(&self.target.as_str())
    }

    /// A forgotten `--config` must not disable a protection, so it applies unless it is clearly for another target.
    /// Without a scheme, `protect` may have guessed the system, and with it the target.
    pub(crate) fn applies_to(&self, target: &str) -> bool {
        self.target == target
            || self.has_default_target()
            || DEFAULT_TARGETS.contains(&target)
            || !self.protection.subject.contains("://")
    }
}

/// Gives each subscriber the protection that lasts longest.
pub(super) fn attach(protections: &StoredProtections, log: &mut SubscriberCandidate) {
    for subscriber in &mut log.subscribers {
        subscriber.protected = protections.longest(&log.subject, Some(&subscriber.name)).cloned();
    }
}

impl Activity {
    pub(crate) fn guarded_by(self, guard: Arc<Guard>) -> Activity {
        Activity { guard: Some(guard), ..self }
    }

    pub(crate) fn guard(&self) -> Option<&Guard> {
        self.guard.as_deref()
    }

    pub(crate) fn target(&self) -> &str {
        &self.target
    }

    pub(crate) fn for_target(&self, target: &str) -> Activity {
        Activity::new(self.store.clone(), target)
    }

    /// The protections of all targets in the store.
    pub async fn all_protections(&self) -> Result<Vec<Stored>, Failure> {
        let stored = |(key, protection): (String, Protection)| Stored {
            target: key.split('/').next().unwrap_or_default().to_owned(),
            protection,
        };
        Ok(self.list(PROTECTED, "").await?.into_iter().map(stored).collect())
    }

    /// The protections that apply to this target, including expired ones. Concurrent callers share one read, which
    /// starts after their calls.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub async fn protections(&self) -> Result<Vec<Protection>, Failure> {
        if let Some(guard) = &self.guard {
            return Ok(guard.protections().await?.0);
        }
        let activity = self.clone();
        self.protection_reads.share((), std::future::ready(()), async move { activity.read_protections().await }).await
    }

    async fn read_protections(&self) -> Result<Vec<Protection>, Failure> {
        // Without a leader, an outdated NATS replica answers a listing. Reading a key needs the leader.
        self.store.get(PROTECTED, &self.key("")).await?;
        let all = self.all_protections().await?.into_iter();
        Ok(all.filter(|one| one.applies_to(&self.target)).map(|one| one.protection).collect())
    }

    /// The protections that apply to this target, indexed for lookup.
    ///
    /// # Errors
    /// If the store cannot be read or, in trimtab's own commands, may have lost protections. No action may run then.
    pub async fn load_protections(&self) -> Result<StoredProtections, Failure> {
        let (protections, blocked) = match &self.guard {
            Some(guard) => guard.protections().await?,
            None => (self.protections().await?, None),
        };
        blocked.map_or(Ok(()), Err)?;
        StoredProtections::new(protections).map_err(bug)
    }

    /// Stores a protection, replacing any with exactly the same subject.
    ///
    /// # Errors
    /// If the store cannot be written.
    pub async fn protect(&self, protection: &Protection) -> Result<(), Failure> {
        let key = self.key(&protection.subject);
        // The new end may be earlier.
        if protection.until_ms.is_some() {
            self.record_removal(&key).await?;
        }
        self.put(PROTECTED, &key, protection, Expect::Anything).await
    }

    /// Removes the protection with exactly this subject. Returns whether it existed.
    ///
    /// # Errors
    /// If the store cannot be written.
    pub async fn unprotect(&self, subject: &str) -> Result<bool, Failure> {
        let key = self.key(subject);
        let existed = self.record_removal(&key).await?;
        self.store.delete(PROTECTED, &key, Expect::Anything).await?;
        Ok(existed)
    }

    /// Lets workers tell the end of a protection from its loss. Returns whether it exists.
    async fn record_removal(&self, key: &str) -> Result<bool, Failure> {
        let Some(old) = self.store.get(PROTECTED, key).await? else { return Ok(false) };
        record_removal(self.store.as_ref(), key, old.revision).await.map(|()| true)
    }

    /// An unexpired stored protection that covers a resource.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub async fn protects(&self, subject: &str, now_ms: i64) -> Result<Option<Protection>, Failure> {
        Ok(self.load_protections().await?.find(subject, now_ms).cloned())
    }
}
