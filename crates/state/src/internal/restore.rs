//! Exports, imports and accepts the protections of a store. Each change is written to the audit log first.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::try_join_all;
use serde::Serialize;
use serde_json::{Value, json};
use trimtab_runtime::journal::{Entry, Journal, RecordKind};
use trimtab_runtime::worker::Failure;

use super::backup::{Backup, SavedProtection};
use super::blocked::{Blocked, Loss};
use super::guard::Guard;
use super::record::{Resolution, StoreRecord};
use crate::activity::Activity;
use crate::protections::audit_entry;

/// The protections that are imported concurrently, so that they share a sync of the audit log.
const IMPORT_BATCH: usize = 64;

/// The size of the protections in the report of a loss. A document is limited to 512 KiB.
const MAX_REPORT_BYTES: usize = 128 * 1024;

/// What became of the protections in a file.
#[derive(Serialize)]
pub struct Imported {
    /// Added or extended.
    pub imported: usize,
    /// Already stored for at least as long.
    pub present: usize,
    /// Left out.
    pub expired: usize,
}

/// The protections that no longer block actions.
#[derive(Serialize)]
pub struct Accepted {
    /// Those that this state directory remembers, or an executor has reported, and the store lacks.
    pub lost: Vec<SavedProtection>,
    /// Those of no configured cluster.
    pub of_other_clusters: Vec<SavedProtection>,
}

impl Guard {
    /// If the store has lost what this state directory remembers of it, blocks all its other users too.
    pub async fn report_loss(&self) -> Result<(), Failure> {
        let reading = self.shared.read().await?;
        let Some(Blocked::Store { memory, mut loss, .. }) = reading.blocked else { return Ok(()) };
        if Some(memory) != self.shared.file {
            return Ok(());
        }
        // The newest are the ones that an outdated export lacks.
        loss.missing.sort_by_key(|one| std::cmp::Reverse(one.revision));
        StoreRecord::update(self.store(), |record| {
            // An operator may have resolved the loss since the read.
            if record.changes != reading.content.store.changes {
                return;
            }
            let reported = record.reported_loss.take().unwrap_or_default();
            let (mut bytes, mut seen) = (0, BTreeSet::new());
            let all = reading.content.lacks(&reported).into_iter().chain(&loss.missing);
            let fitting = all.filter(|one| seen.insert((one.key(), one.end_ms()))).take_while(|one| {
                bytes += json!(one).to_string().len();
                bytes <= MAX_REPORT_BYTES
            });
            record.reported_loss = Some(fitting.cloned().collect());
        })
        .await
    }

    /// The protections of all targets. Fails if the store has lost some.
    pub async fn export(&self) -> Result<Backup, Blocked> {
        let reading = self.shared.read().await?;
        let mut backup = Arc::unwrap_or_clone(reading.content);
        backup.memory = None;
        reading.blocked.map_or(Ok(backup), Err)
    }

    /// The protections that would be lost if the export `new` replaced `old`.
    pub async fn loss_on_replacing(&self, old: &Backup, new: &Backup) -> Result<Option<Loss>, Failure> {
        let loss = new.loss_since(old, self.store()).await?;
        Ok(loss.filter(|loss| !loss.missing.is_empty() && !new.resolves(loss, old)))
    }

    /// Adds the protections of `backup`. Removes and shortens none.
    pub async fn import(&self, backup: &Backup, by: &str, journal: &Journal) -> Result<Imported, Failure> {
        let content = self.shared.read().await?.content;
        let mut new = content.lacks(&backup.protections);
        new.sort_by_key(|one| (&one.target, &one.subject, std::cmp::Reverse(one.end_ms())));
        new.dedup_by_key(|one| (&one.target, &one.subject));
        let expired = backup.protections.iter().filter(|one| one.end_ms() <= content.saved_ms).count();
        let result = Imported { imported: new.len(), present: backup.protections.len() - new.len() - expired, expired };
        self.audit(journal, json!({ "resolution": "import", "by": by, "source": backup.store.id, "result": result }))
            .await?;
        for batch in new.chunks(IMPORT_BATCH) {
            try_join_all(batch.iter().map(|one| self.import_one(one, by, journal))).await?;
        }
        let restored = self.shared.read().await?.content;
        // Last, so that an interrupted import unblocks nothing.
        StoreRecord::update(self.store(), |record| {
            for (name, saved) in &backup.store.targets {
                let binding = record.binding(name);
                saved.clusters.iter().for_each(|cluster| binding.add(cluster));
                binding.separate_from.extend(saved.separate_from.iter().cloned());
            }
            record.reported_loss.take_if(|missing| restored.lacks(missing).is_empty());
            record.imported = Some(self.next_resolution(record));
        })
        .await?;
        Ok(result)
    }

    async fn import_one(&self, saved: &SavedProtection, by: &str, journal: &Journal) -> Result<(), Failure> {
        let (activity, protection) =
            (Activity::new(self.shared.store.clone(), &saved.target), saved.stored().protection);
        let mut entry = audit_entry(&activity, &protection, false);
        entry.body["imported_by"] = by.into();
        journal.write(entry).await?;
        activity.protect(&protection).await
    }

    /// Declares that the store is complete, and that the protections of unknown targets are not meant for `targets`.
    pub async fn accept(&self, targets: &[Arc<Guard>], by: &str, journal: &Journal) -> Result<Accepted, Failure> {
        let reading = self.shared.read().await?;
        let lost = match reading.blocked {
            Some(Blocked::Store { loss, .. }) => loss.missing,
            Some(Blocked::Reported { .. }) => {
                let reported = reading.content.store.reported_loss.as_deref().unwrap_or_default();
                reading.content.lacks(reported).into_iter().cloned().collect()
            }
            Some(other) => return Err(other.into()),
            None => Vec::new(),
        };
        let (mut separate, mut of_other_clusters) = (BTreeSet::new(), Vec::new());
        for guard in targets {
            let unknown = guard.of_unknown_targets(&reading.content);
            separate.extend(unknown.iter().map(|one| (one.target.clone(), &guard.target.name)));
            of_other_clusters.extend(unknown);
        }
        of_other_clusters.sort_by_cached_key(SavedProtection::key);
        of_other_clusters.dedup();
        let result = Accepted { lost, of_other_clusters };
        self.audit(journal, json!({ "resolution": "accept", "by": by, "result": result })).await?;
        StoreRecord::update(self.store(), |record| {
            for (unknown, configured) in &separate {
                record.binding(unknown).separate_from.insert((*configured).clone());
            }
            record.reported_loss = None;
            record.accepted = Some(self.next_resolution(record));
        })
        .await?;
        Ok(result)
    }

    /// Times increase within a store, even if the clocks of operators differ.
    fn next_resolution(&self, record: &mut StoreRecord) -> Resolution {
        record.changes += 1;
        let earlier = record.accepted.iter().chain(&record.imported).map(|one| one.at_ms.saturating_add(1));
        Resolution { at_ms: earlier.fold(self.shared.clock.now_ms(), i64::max), change: record.changes }
    }

    async fn audit(&self, journal: &Journal, body: Value) -> Result<(), Failure> {
        let (id, subject) = (uuid::Uuid::now_v7().to_string(), self.shared.description.clone());
        journal.write(Entry { kind: RecordKind::Protect, id, subject, trace_id: String::new(), body }).await?;
        Ok(())
    }
}
