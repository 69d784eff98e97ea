//! A copy of a store's protections: the format of an export and of a state directory's memory.

use std::collections::{BTreeMap, HashMap};
use std::fs::{File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use serde::{Deserialize, Serialize};
use trimtab_bus::Store;
use trimtab_events::{Protection, key_of};
use trimtab_runtime::worker::Failure;

use super::blocked::Loss;
use super::record::{Resolution, StoreRecord, was_removed};
use crate::activity::{PROTECTED, Stored};
use crate::documents::list_documents;

/// The protections of all targets at one time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    format: Format,
    #[serde(default)]
    pub(super) saved_ms: i64,
    /// Includes the expired ones.
    pub protections: Vec<SavedProtection>,
    #[serde(default)]
    pub(super) store: StoreRecord,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) memory: Option<MemoryState>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Format {
    #[serde(rename = "trimtab.protections.v1")]
    V1,
}

/// What only the copy in a state directory has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MemoryState {
    /// Counts the writes of the file.
    pub(super) generation: u64,
    /// For the file of each other store, the last generation that needs no further comparison with this store.
    pub(super) compared: BTreeMap<String, u64>,
}

/// A protection and the target that it was written for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedProtection {
    /// The target's name.
    pub target: String,
    /// The name or glob of the protected resources.
    pub subject: String,
    pub(super) by: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    until_ms: Option<i64>,
    #[serde(default)]
    pub(super) revision: u64,
}

impl SavedProtection {
    pub(super) fn stored(&self) -> Stored {
        let SavedProtection { target, subject, by, until_ms, .. } = self.clone();
        Stored { target, protection: Protection { subject, by, until_ms } }
    }

    pub(super) fn end_ms(&self) -> i64 {
        self.until_ms.unwrap_or(i64::MAX)
    }

    pub(super) fn key(&self) -> String {
        format!("{}/{}", self.target, key_of(&self.target, &self.subject))
    }
}

/// Why a file is not a [`Backup`].
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The syntax or a field is wrong.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// A protection, counted from 1, cannot be stored.
    #[error("protection {0} {1}")]
    Entry(usize, &'static str),
}

impl Backup {
    /// Parses a file that a user supplies.
    pub fn parse(bytes: &[u8]) -> Result<Backup, BackupError> {
        let backup: Backup = serde_json::from_slice(bytes)?;
        let is_name =
            |part: &str| !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
        for (number, one) in (1..).zip(&backup.protections) {
            let fault = if one.target.len() > 255 || !one.target.split('.').all(is_name) {
                "has an invalid `target`; give a target's name, such as \"pulsar\""
            } else if one.subject.trim().is_empty() || one.by.trim().is_empty() {
                "has an empty `subject` or `by`"
            } else if one.subject.len() + one.by.len() > trimtab_bus::MAX_VALUE_BYTES {
                "is too long to be stored"
            } else {
                continue;
            };
            return Err(BackupError::Entry(number, fault));
        }
        Ok(backup)
    }

    pub(super) async fn read(store: &dyn Store, now_ms: i64) -> Result<Backup, Failure> {
        // Without a leader, an outdated NATS replica answers a listing. Reading a key needs the leader.
        let record = StoreRecord::read(store).await?;
        let saved = |(key, revision, Protection { subject, by, until_ms }): (String, u64, Protection)| {
            let target = key.split('/').next().unwrap_or_default().to_owned();
            SavedProtection { target, subject, by, until_ms, revision }
        };
        let protections = list_documents(store, PROTECTED, "").await?.into_iter().map(saved).collect();
        Ok(Backup { format: Format::V1, saved_ms: now_ms, protections, store: record, memory: None })
    }

    /// Replaces a file atomically and durably. The file keeps its permissions.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
        let directory = path.parent().unwrap_or(&path);
        let permissions = path.metadata().map_or(Permissions::from_mode(0o644), |found| found.permissions());
        let mut file = tempfile::NamedTempFile::new_in(directory)?;
        file.as_file().set_permissions(permissions)?;
        file.write_all((serde_json::to_string_pretty(self)? + "\n").as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(&path)?;
        File::open(directory)?.sync_all()
    }

    /// The unexpired protections of `other` that are absent here or end earlier.
    pub(super) fn lacks<'a>(&self, other: &'a [SavedProtection]) -> Vec<&'a SavedProtection> {
        let ends: HashMap<_, _> =
            self.protections.iter().map(|one| ((&one.target, &one.subject), one.end_ms())).collect();
        let is_covered = |one: &SavedProtection| ends.get(&(&one.target, &one.subject)) >= Some(&one.end_ms());
        other.iter().filter(|one| one.end_ms() > self.saved_ms && !is_covered(one)).collect()
    }

    /// What `store`, from which this copy was read, has lost since `earlier`, whether or not that was resolved.
    pub(super) async fn loss_since(&self, earlier: &Backup, store: &dyn Store) -> Result<Option<Loss>, Failure> {
        let is_same_store = earlier.store.id.is_none() || earlier.store.id == self.store.id;
        let mut missing = Vec::new();
        for one in self.lacks(&earlier.protections) {
            // The revisions of two stores cannot be compared, so after an import any removal counts.
            let revision = if is_same_store { one.revision } else { 0 };
            if !((is_same_store || self.store.imported.is_some()) && was_removed(store, &one.key(), revision).await?) {
                missing.push(one.clone());
            }
        }
        let is_intact = is_same_store && missing.is_empty() && self.store.changes >= earlier.store.changes;
        Ok((!is_intact).then_some(Loss { is_same_store, missing }))
    }

    /// Whether an operator has accepted `loss`, or made it good with an import.
    pub(super) fn resolves(&self, loss: &Loss, earlier: &Backup) -> bool {
        // A resolution that came back with a backup, or with another store, was not about this loss.
        let is_later = |new: Option<Resolution>, known: Option<Resolution>| {
            new.filter(|_| new != known).is_some_and(|new| match self.store.id == earlier.store.id {
                true => known.is_none_or(|known| new.at_ms > known.at_ms) || new.change > earlier.store.changes,
                false => new.at_ms >= earlier.saved_ms,
            })
        };
        is_later(self.store.accepted, earlier.store.accepted)
            || (loss.missing.is_empty() && is_later(self.store.imported, earlier.store.imported))
    }
}
