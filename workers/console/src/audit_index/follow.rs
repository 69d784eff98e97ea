//! Follows the files of the audit log and verifies their hash chains.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tracing::warn;
use trimtab_runtime::journal::{self, RecordKind, Tail};
use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;

use super::ingest::{execute, index_record};
use super::{AuditFile, AuditIndex, AuditUpdate, FollowedFile, Inner, index_failure};

/// How often the whole audit log is verified again.
const VERIFY_INTERVAL: Duration = Duration::from_secs(600);

/// How often the files are polled for new records.
const POLL_INTERVAL: Duration = Duration::from_millis(400);

/// The maximum number of records per read of one file.
const BATCH_SIZE: u64 = 2_000;

impl AuditIndex {
    /// Indexes new records until `stop` is cancelled.
    pub(crate) async fn follow(self: Arc<Self>, stop: CancellationToken) {
        let mut warned = false;
        loop {
            let records = self.clone();
            let read = tokio::task::spawn_blocking(move || records.catch_up()).await;
            match read {
                // More records are waiting. The lock was released, so pages can read between batches.
                Ok(Ok(true)) => continue,
                Ok(Ok(false)) => warned = false,
                Ok(Err(e)) if !warned => {
                    warn!(error = %e, "the console cannot read the audit log");
                    warned = true;
                }
                _ => {}
            }
            tokio::select! { biased; () = stop.cancelled() => return, () = tokio::time::sleep(POLL_INTERVAL) => {} }
        }
    }

    /// Verifies the audit log periodically until `stop` is cancelled.
    pub(crate) async fn verify_periodically(self: Arc<Self>, stop: CancellationToken) {
        loop {
            tokio::select! { biased; () = stop.cancelled() => return, () = tokio::time::sleep(VERIFY_INTERVAL) => {} }
            let records = self.clone();
            let _ = tokio::task::spawn_blocking(move || records.verify()).await;
        }
    }

    /// Verifies every file from its first record up to the indexed position. Only this detects changes to records that
    /// were already indexed. Blocks while it reads and hashes the files. [`Self::files`] reports the result.
    pub(crate) fn verify(&self) {
        let _one = self.checking.lock();
        let known: Vec<(PathBuf, AuditFile)> =
            self.states.lock().iter().map(|(path, file)| (path.clone(), file.clone())).collect();
        for (path, known) in known.into_iter().filter(|(_, known)| known.damaged.is_none() && known.records > 0) {
            let again = verify_file(&path, &known);
            let mut states = self.states.lock();
            let Some(file) = states.get_mut(&path) else { continue };
            match again {
                Ok(()) => file.checked_ms = Some(self.clock.now_ms()),
                Err(why) => {
                    warn!(error = why.to_string(), "the audit log failed verification");
                    file.damaged.get_or_insert(why.to_string());
                    // Make open pages show the failure.
                    let _ = self.live.send(Arc::default());
                }
            }
        }
    }

    /// Indexes a batch of new records from each file and returns whether more are waiting.
    ///
    /// # Errors
    /// When the directory cannot be read or the index cannot be written.
    pub(crate) fn catch_up(&self) -> Result<bool, Failure> {
        let paths = match journal::list_files(&self.directory) {
            Ok(paths) => paths,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(false),
            Err(e) => return Err(index_failure(format!("{}: {e}", self.directory.display()))),
        };
        let mut more = false;
        for path in paths {
            let mut inner = self.inner.lock();
            if !inner.files.contains_key(&path) {
                let name = path.file_name().map_or_else(String::new, |name| name.to_string_lossy().into_owned());
                execute(&inner.db, "INSERT OR IGNORE INTO files (path) VALUES (?1)", [path.to_string_lossy()])?;
                let id = inner.db.last_insert_rowid();
                self.states.lock().insert(path.clone(), AuditFile { name, ..AuditFile::default() });
                inner.files.insert(path.clone(), FollowedFile { id, tail: Tail::new(&path), read_to_end: None });
            }
            more |= self.read_batch(&mut inner, &path)?;
        }
        Ok(more)
    }

    fn read_batch(&self, inner: &mut Inner, path: &Path) -> Result<bool, Failure> {
        let Inner { db, files } = inner;
        let (Some(file), Some(state)) = (files.get_mut(path), self.states.lock().get(path).cloned()) else {
            return Ok(false);
        };
        let version = std::fs::metadata(path).ok().map(|meta| (meta.ino(), meta.len()));
        // Stop reading a damaged file: records after the damage cannot be trusted.
        if state.damaged.is_some() || (version.is_some() && version == file.read_to_end && state.records > 0) {
            return Ok(false);
        }
        let all = db.transaction().map_err(index_failure)?;
        let (mut acts, mut wrong, mut has_approval) = (Vec::new(), None, false);
        let read = file.tail.read(BATCH_SIZE, |record, place| {
            has_approval |= record.kind == RecordKind::Approve;
            match index_record(&all, file.id, &record, Some(place)) {
                Ok(act) => acts.extend(act),
                Err(e) => wrong = Some(e),
            }
        });
        all.commit().map_err(index_failure)?;
        if let Some(e) = wrong {
            return Err(e);
        }
        let (state, more) = match read {
            Ok(chain) => {
                let more = chain.records.saturating_sub(state.records) >= BATCH_SIZE;
                file.read_to_end = version.filter(|_| !more);
                let checked_ms = state.checked_ms.or_else(|| (!more).then(|| self.clock.now_ms()));
                (AuditFile { records: chain.records, head: chain.head, checked_ms, ..state }, more)
            }
            Err(e) => {
                warn!(error = %e, "the audit log failed verification");
                acts.clear();
                (AuditFile { damaged: Some(e.to_string()), ..state }, false)
            }
        };
        // A concurrent verification may have found damage in the meantime.
        let mut states = self.states.lock();
        let before = states.get(path).cloned().unwrap_or_default();
        let (damaged, checked_ms) = (before.damaged.clone().or(state.damaged), before.checked_ms.max(state.checked_ms));
        let state = AuditFile { damaged, checked_ms, ..state };
        let only_file_changed = acts.is_empty() && state != before;
        states.insert(path.to_owned(), state);
        drop(states);
        // Subscribers render the record count as soon as they are notified, so it must be stored first.
        self.publish_actions(db, acts)?;
        if only_file_changed || has_approval {
            let _ = self.live.send(Arc::new(AuditUpdate { has_approval, ..AuditUpdate::default() }));
        }
        Ok(more)
    }
}

/// Verifies that a log still begins with the records that were indexed, as far as they have not been archived since.
fn verify_file(path: &Path, known: &AuditFile) -> Result<(), Failure> {
    let chain = Tail::new(path).read_to(known.records, |_, _| {})?;
    let why = if chain.records < known.records {
        format!("the record count fell from {} to {}", known.records, chain.records)
    } else if chain.records == known.records && chain.head != known.head {
        "the hash chain is valid, but the records differ from those read earlier".to_owned()
    } else {
        return Ok(());
    };
    Err(Failure::new(Class::Invalid, format!("{}: {why}", path.display())))
}
