//! Finds protections that went to another store, because `protect` and the acting command had different options.

use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;

use tracing::warn;
use trimtab_bus::SqliteStore;
use trimtab_events::Protection;
use trimtab_events::names::Pattern;
use trimtab_state::activity::Activity;

use super::Process;
use crate::config::default_state_dir;
use crate::error::{Usage, describe_error};
use crate::wiring;

impl Process {
    /// The names of the unexpired protections that the embedded store in `directory` has and this process's store lacks.
    pub(crate) async fn protected_only_in(&self, directory: &Path) -> anyhow::Result<Vec<String>> {
        if !directory.join(wiring::STORE_FILE).exists() {
            return Ok(Vec::new());
        }
        let read = async |directory: &Path| {
            let store = SqliteStore::open_shared(directory.join(wiring::STORE_FILE))?;
            anyhow::Ok(Activity::new(Arc::new(store), self.config.cluster()).protections().await?)
        };
        let stored = match read(directory).await {
            Ok(stored) => stored,
            Err(error) => read(self.copy_idle_store(directory).ok_or(error)?.path()).await?,
        };
        let own = self.activity().protections().await?;
        let active = |protection: &&Protection| protection.until_ms.is_none_or(|until| self.clock.now_ms() < until);
        let own: HashSet<&String> = own.iter().filter(active).map(|protection| &protection.subject).collect();
        let names = stored.iter().filter(active).map(|protection| protection.subject.clone());
        Ok(names.filter(|name| !own.contains(name)).collect())
    }

    /// SQLite needs free space to open a file that no process has open, so a store on a full disk is read from a copy.
    fn copy_idle_store(&self, directory: &Path) -> Option<tempfile::TempDir> {
        let places = self.config.state_dir().ok().into_iter().chain([std::env::temp_dir(), "/dev/shm".into()]);
        places.into_iter().find_map(|place| {
            let copy = tempfile::tempdir_in(place).ok()?;
            for name in [wiring::STORE_FILE.to_owned(), format!("{}-wal", wiring::STORE_FILE)] {
                if directory.join(&name).exists() {
                    std::fs::copy(directory.join(&name), copy.path().join(&name)).ok()?;
                }
            }
            Some(copy)
        })
    }

    /// Refuses to act if a state directory has an unexpired protection that this process's store lacks.
    pub(crate) async fn require_protections_of(&self, directory: &Path) -> anyhow::Result<()> {
        let file = directory.join(wiring::STORE_FILE);
        let Some(missing) = self.protected_only_in(directory).await?.into_iter().next() else { return Ok(()) };
        anyhow::bail!(Usage(format!(
            "{missing:?} is protected in {}, but this command uses {}; use the same store, or copy the protections \
             with `trimtab protect --export` and `--import`",
            file.display(),
            wiring::describe_store(&self.config)?
        )))
    }

    /// The names that a `protect` without `--config` has left in the default state directory. They are excluded instead
    /// of blocking every action, because that directory may serve another cluster.
    pub(crate) async fn stray_protections(&self) -> Vec<String> {
        let own = self.config.state_dir().ok();
        let Some(directory) = default_state_dir().ok().filter(|default| own.as_ref() != Some(default)) else {
            return Vec::new();
        };
        let shown = directory.display();
        let mut names = self.protected_only_in(&directory).await.unwrap_or_else(|e| {
            warn!(
                "cannot check {shown} for protections that were stored without --config: {}; repair or remove it",
                describe_error(&e)
            );
            Vec::new()
        });
        names.retain(|name| Pattern::parse(name).is_ok());
        if let Some(first) = names.first() {
            warn!(
                count = names.len(),
                "excluding names such as {first:?} that are protected in {shown} but not in this command's store; \
                 repeat `trimtab protect` with this configuration, or remove them there"
            );
        }
        let mut remembered = self.guard.remembered_only_in(&directory).await.unwrap_or_else(|e| {
            warn!("cannot check {shown} for the protections of other stores: {e}");
            Vec::new()
        });
        remembered.retain(|(_, name)| Pattern::parse(name).is_ok() && !names.contains(name));
        if let Some((file, first)) = remembered.first() {
            warn!(
                count = remembered.len(),
                "excluding names such as {first:?} that another store protects, according to {}; give that file to \
                 `trimtab protect --import` with this configuration, or remove it if they do not apply",
                file.display()
            );
        }
        names.extend(remembered.into_iter().map(|(_, name)| name));
        names
    }
}
