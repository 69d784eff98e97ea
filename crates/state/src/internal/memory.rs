//! Keeps a copy of the store's protections in the state directory, and compares the store with it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tracing::warn;
use trimtab_bus::Store;
use trimtab_events::key_of;
use trimtab_runtime::clock::Clock;
use trimtab_runtime::worker::Failure;
use trimtab_target_api::{Batcher, Class};

use super::backup::{Backup, MemoryState};
use super::blocked::{Blocked, Loss};
use super::record::Cluster;
use crate::documents::bug;

const PREFIX: &str = "protections-";

/// An unchanged copy is saved again after this time, because only a later acceptance of another store counts.
const REFRESH_MS: u64 = 60_000;

/// A store and what this process and its state directory remember of it. All targets of a process share one.
pub struct RememberedStore {
    pub(super) store: Arc<dyn Store>,
    pub(super) description: String,
    pub(super) clock: Clock,
    /// The clusters of the targets in this process.
    pub(super) configured: Mutex<BTreeMap<String, Cluster>>,
    /// `None` without a state directory.
    pub(super) file: Option<PathBuf>,
    creates_directory: bool,
    /// Outlasts the loss of the state directory.
    last: Mutex<Option<Arc<Backup>>>,
    write_failed: AtomicBool,
    reads: Batcher<(), (), Result<Reading, Failure>>,
}

/// The content of the store, and why it cannot be trusted.
#[derive(Clone)]
pub(super) struct Reading {
    pub(super) content: Arc<Backup>,
    pub(super) blocked: Option<Blocked>,
}

fn generation(copy: &Backup) -> u64 {
    copy.memory.as_ref().map_or(0, |state| state.generation)
}

impl RememberedStore {
    /// `location` selects the file in `directory`, and `description` names the store in messages.
    pub fn new(
        store: Arc<dyn Store>,
        location: &str,
        description: String,
        directory: Option<PathBuf>,
        creates_directory: bool,
    ) -> Arc<RememberedStore> {
        let file = directory.map(|directory| directory.join(format!("{PREFIX}{}.json", &key_of("", location)[..12])));
        let ((configured, last, write_failed, reads), clock) = (Default::default(), Clock::system());
        Arc::new(RememberedStore {
            store,
            description,
            clock,
            configured,
            file,
            creates_directory,
            last,
            write_failed,
            reads,
        })
    }

    /// Concurrent callers share one read, which starts after their calls.
    pub(super) async fn read(self: &Arc<Self>) -> Result<Reading, Failure> {
        let this = self.clone();
        self.reads.share((), std::future::ready(()), async move { this.read_and_remember().await }).await
    }

    async fn read_and_remember(self: Arc<Self>) -> Result<Reading, Failure> {
        loop {
            // The memory is read first, so an intact store is never behind it.
            let this = self.clone();
            let recalled = tokio::task::spawn_blocking(move || this.recall()).await.map_err(bug)?;
            let mut content = Backup::read(self.store.as_ref(), self.clock.now_ms()).await?;
            let compared = async {
                let recalled = recalled?;
                Ok((self.compare(&mut content, &recalled).await?, recalled.own))
            };
            let (gave_up_protections, known) = match compared.await {
                Ok(compared) => compared,
                Err(blocked) => return Ok(Reading { content: Arc::new(content), blocked: Some(blocked) }),
            };
            let is_current = match &known {
                Some(known) => {
                    (&known.store, &known.protections, &known.memory)
                        == (&content.store, &content.protections, &content.memory)
                        && known.saved_ms.abs_diff(content.saved_ms) < REFRESH_MS
                }
                None => content.store.id.is_none() && content.protections.is_empty(),
            };
            if is_current {
                let mut last = self.last.lock();
                if last.as_deref().map(generation) < known.as_deref().map(generation) {
                    *last = known;
                }
                return Ok(Reading { content: Arc::new(content), blocked: None });
            }
            content.memory.get_or_insert_default().generation += 1;
            let (this, content) = (self.clone(), Arc::new(content));
            let new = content.clone();
            let save = move || this.replace(known.as_deref(), new, gave_up_protections);
            if tokio::task::spawn_blocking(save).await.map_err(bug)?? {
                return Ok(Reading { content, blocked: None });
            }
        }
    }

    /// Sets `content.memory`, and returns whether an operator has accepted the loss of remembered protections.
    async fn compare(&self, content: &mut Backup, recalled: &Recalled) -> Result<bool, Blocked> {
        let blocked = |memory: PathBuf, loss: Loss| Blocked::Store { store: self.description.clone(), memory, loss };
        let (mut state, mut gave_up_protections) = (MemoryState::default(), false);
        if let Some(own) = &recalled.own {
            state = own.memory.clone().unwrap_or_default();
            match content.loss_since(own, self.store.as_ref()).await? {
                Some(loss) if content.resolves(&loss, own) => gave_up_protections = !loss.missing.is_empty(),
                Some(loss) => return Err(blocked(self.file.clone().unwrap_or_default(), loss)),
                None => {}
            }
        }
        // A changed or forgotten address must not end the protections either.
        for (file, other) in &recalled.others {
            let compared = state.compared.entry(file_name(file)).or_default();
            if *compared >= generation(other) {
                continue;
            }
            let loss = content.loss_since(other, self.store.as_ref()).await?;
            *compared = match loss.filter(|loss| !loss.missing.is_empty()) {
                Some(loss) if !content.resolves(&loss, other) => return Err(blocked(file.clone(), loss)),
                // The operator uses both stores on purpose.
                Some(_) if other.store.id != content.store.id => u64::MAX,
                _ => generation(other),
            };
        }
        if content.store.reported_loss.is_some() {
            return Err(Blocked::Reported { store: self.description.clone() });
        }
        content.memory = Some(state);
        Ok(gave_up_protections)
    }

    fn recall(&self) -> Result<Recalled, Failure> {
        let (_lock, last) = (self.lock_directory(), self.last.lock().clone());
        let others = if last.is_none() { self.read_other_files()? } else { Vec::new() };
        Ok(Recalled { own: self.newest(last)?, others })
    }

    /// The newer of the file and `last`. Repairs a file that was lost or set back. Needs the directory's lock.
    fn newest(&self, last: Option<Arc<Backup>>) -> Result<Option<Arc<Backup>>, Failure> {
        let saved = self.file.as_deref().map_or(Ok(None), read_file).map(|saved| saved.map(Arc::new));
        let Some(last) = last else { return saved };
        let follows_last = |saved: &Backup| {
            let is_resolved = saved.store.accepted.or(saved.store.imported).is_some();
            generation(saved) > generation(&last)
                && (last.store.id.is_none() || saved.store.id == last.store.id || is_resolved)
        };
        Ok(Some(match saved {
            Ok(Some(saved)) if saved == last || follows_last(&saved) => saved,
            _ => {
                self.write(&last, None);
                last
            }
        }))
    }

    /// Returns false if the memory is no longer `known`, because a concurrent read has replaced it.
    fn replace(&self, known: Option<&Backup>, new: Arc<Backup>, keeps_known: bool) -> Result<bool, Failure> {
        let (_lock, last) = (self.lock_directory(), self.last.lock().clone());
        if self.newest(last)?.as_deref() != known {
            return Ok(false);
        }
        if let Some(known) = known.filter(|_| keeps_known) {
            self.write(known, Some(format!("lost-protections-{}.json", new.saved_ms)));
        }
        self.write(&new, None);
        *self.last.lock() = Some(new);
        Ok(true)
    }

    fn directory(&self) -> Option<&Path> {
        self.file.as_deref()?.parent()
    }

    /// Without the lock, a concurrent write can set the file back until the next read.
    fn lock_directory(&self) -> Option<File> {
        File::open(self.directory()?).ok().filter(|directory| directory.lock().is_ok())
    }

    /// A failure is only logged. The audit log is in the same directory, and no action runs without it.
    fn write(&self, copy: &Backup, other_name: Option<String>) {
        let Some((file, directory)) = self.file.as_ref().zip(self.directory()) else { return };
        if !self.creates_directory && !directory.exists() {
            return;
        }
        let file = other_name.map_or(file.clone(), |name| directory.join(name));
        let written = std::fs::create_dir_all(directory).and_then(|()| copy.write(&file));
        if let (false, Err(error)) = (self.write_failed.swap(written.is_err(), Ordering::Relaxed), written) {
            warn!(file = %file.display(), %error, "cannot save a copy of the protections; make the directory writable");
        }
    }

    fn read_other_files(&self) -> Result<Vec<(PathBuf, Backup)>, Failure> {
        self.read_other_files_in(self.directory())
    }

    /// The copies in `directory` of stores at other locations.
    pub(super) fn read_other_files_in(&self, directory: Option<&Path>) -> Result<Vec<(PathBuf, Backup)>, Failure> {
        let Some(directory) = directory.filter(|directory| directory.is_dir()) else { return Ok(Vec::new()) };
        let mut others = Vec::new();
        for entry in directory.read_dir().map_err(|e| unreadable(directory, &e))? {
            let file = entry.map_err(|e| unreadable(directory, &e))?.path();
            let name = file_name(&file);
            let hash = name.strip_prefix(PREFIX).and_then(|rest| rest.strip_suffix(".json")).unwrap_or_default();
            if hash.len() == 12
                && hash.bytes().all(|c| c.is_ascii_hexdigit())
                && file.file_name() != self.file.as_deref().and_then(Path::file_name)
            {
                others.extend(read_file(&file)?.map(|copy| (file, copy)));
            }
        }
        Ok(others)
    }
}

struct Recalled {
    own: Option<Arc<Backup>>,
    /// The copies of stores at other locations. They are read until the first successful comparison.
    others: Vec<(PathBuf, Backup)>,
}

fn file_name(file: &Path) -> String {
    file.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn read_file(file: &Path) -> Result<Option<Backup>, Failure> {
    match std::fs::read(file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
        Err(e) if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        read => read.map(Some).map_err(|e| unreadable(file, &e)),
    }
}

fn unreadable(path: &Path, cause: &io::Error) -> Failure {
    let advice = match cause.kind() {
        ErrorKind::PermissionDenied => "make it readable, or give another --state-dir",
        _ => "check that `trimtab protect --list` is complete, then remove the file",
    };
    Failure::new(Class::Transient, format!("cannot compare the store with {}: {cause}; {advice}", path.display()))
}
