//! Stores exclusions by cluster, so that they outlast a change of its target's name or address.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tracing::warn;
use trimtab_runtime::internal::systems::Profile;
use trimtab_runtime::worker::Failure;
use trimtab_state::activity::Activity;
use trimtab_state::internal::{ClusterTag, Owner, TargetCluster};
use trimtab_target_api::{Class, Inventory};

use crate::files::{io_failure, write_whole};

/// The user who excluded each resource, by canonical name.
pub(crate) type Exclusions = BTreeMap<String, String>;

/// A user's change to the selection.
pub(crate) enum Choice {
    Exclude(String),
    Include(String),
}

/// The choices for one cluster.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Entry {
    system: String,
    cluster: ClusterTag,
    excluded: Exclusions,
    /// Overrides the exclusions of unknown clusters, which must keep them.
    included: BTreeSet<String>,
}

/// One target's view of the file that all targets share. All methods block.
#[derive(Clone)]
pub(crate) struct ExclusionStore {
    file: PathBuf,
    system: String,
    cluster: TargetCluster,
    /// The tags that the cluster could neither confirm nor rule out.
    unchecked: Vec<ClusterTag>,
}

impl ExclusionStore {
    pub(crate) fn new(directory: &Path, system: &'static Profile, activity: &Activity) -> ExclusionStore {
        ExclusionStore {
            file: directory.join("exclusions.json"),
            system: system.name.to_owned(),
            cluster: TargetCluster::of(activity),
            unchecked: Vec::new(),
        }
    }

    /// The exclusions of this cluster, and of those that it may have been.
    pub(crate) fn current(&self) -> Result<Exclusions, Failure> {
        Ok(self.applicable(&self.read()?))
    }

    /// Stores the choices, and returns [`ExclusionStore::current`]. Calls `before_change` if that will differ.
    pub(crate) fn choose(
        &self,
        choices: Vec<Choice>,
        user: &str,
        before_change: impl FnOnce() -> Result<(), Failure>,
    ) -> Result<Exclusions, Failure> {
        self.update(|entries| {
            let (before, unknown) = (self.applicable(entries), self.excluded_by(Owner::Unknown, entries));
            if entries.iter().all(|entry| self.owner_of(entry) != Owner::This) {
                let mut own = Entry { system: self.system.clone(), ..Entry::default() };
                self.cluster.bind(&mut own.cluster);
                entries.push(own);
            }
            for own in entries.iter_mut().filter(|entry| self.owner_of(entry) == Owner::This) {
                choices.iter().for_each(|choice| own.choose(choice, user, &unknown));
            }
            let after = self.applicable(entries);
            if after != before {
                before_change()?;
            }
            Ok(after)
        })
    }

    /// Finds the entries of the cluster behind `inventory`, and records its current name, addresses and fingerprint.
    pub(crate) async fn recognise(
        mut self,
        inventory: &dyn Inventory,
        fingerprint: &[String],
    ) -> Result<ExclusionStore, Failure> {
        self.cluster.set_fingerprint(fingerprint);
        self.unchecked.clear();
        let mut recognised = Vec::new();
        for entry in self.read()?.into_iter().filter(|entry| entry.system == self.system) {
            let is_own = match self.owner_of(&entry) {
                Owner::This => Ok(true),
                Owner::Other | Owner::Unknown => entry.cluster.is_recognised_by(inventory).await,
            };
            match is_own {
                Ok(is_own) => recognised.extend(is_own.then_some(entry.cluster)),
                Err(error) => {
                    warn!(file = %self.file.display(), %error, "cannot tell whose exclusions these are, so they apply");
                    self.unchecked.push(entry.cluster);
                }
            }
        }
        self.update(|entries| {
            let own = entries.iter_mut().filter(|one| one.system == self.system && recognised.contains(&one.cluster));
            own.for_each(|entry| self.cluster.bind(&mut entry.cluster));
            Ok(())
        })?;
        Ok(self)
    }

    fn owner_of(&self, entry: &Entry) -> Owner {
        match self.cluster.owner_of(&entry.cluster) {
            _ if entry.system != self.system => Owner::Other,
            Owner::Other if self.unchecked.contains(&entry.cluster) => Owner::Unknown,
            owner => owner,
        }
    }

    fn excluded_by(&self, owner: Owner, entries: &[Entry]) -> Exclusions {
        entries.iter().filter(|entry| self.owner_of(entry) == owner).flat_map(|entry| entry.excluded.clone()).collect()
    }

    fn applicable(&self, entries: &[Entry]) -> Exclusions {
        let mut all = self.excluded_by(Owner::Unknown, entries);
        for own in entries.iter().filter(|entry| self.owner_of(entry) == Owner::This) {
            all.retain(|subject, _| !own.included.contains(subject));
        }
        all.extend(self.excluded_by(Owner::This, entries));
        all
    }

    /// An unreadable file is an error, because ignoring it would select everything.
    fn read(&self) -> Result<Vec<Entry>, Failure> {
        match std::fs::read(&self.file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            read => read.map_err(|e| {
                let why = format!(
                    "cannot read the exclusions in {}: {e}; restore the file, or delete it, refresh the plan and \
                     exclude the items again",
                    self.file.display()
                );
                Failure::new(Class::Transient, why)
            }),
        }
    }

    fn update<T>(&self, change: impl FnOnce(&mut Vec<Entry>) -> Result<T, Failure>) -> Result<T, Failure> {
        let path = self.file.with_extension("lock");
        let lock = File::create(&path).map_err(io_failure(&path))?;
        lock.lock().map_err(io_failure(&path))?;
        let before = self.read()?;
        let mut entries = before.clone();
        let result = change(&mut entries)?;
        entries.retain(|entry| !entry.excluded.is_empty() || !entry.included.is_empty());
        if entries != before {
            let partial = self.file.with_extension("new");
            write_whole(&self.file, &partial, |out| Ok(serde_json::to_writer_pretty(out, &entries)?))?;
        }
        Ok(result)
    }
}

impl Entry {
    fn choose(&mut self, choice: &Choice, user: &str, of_unknown_clusters: &Exclusions) {
        match choice {
            Choice::Exclude(subject) => {
                self.included.remove(subject);
                self.excluded.entry(subject.clone()).or_insert_with(|| user.to_owned());
            }
            Choice::Include(subject) => {
                self.excluded.remove(subject);
                self.included.extend(of_unknown_clusters.contains_key(subject).then(|| subject.clone()));
            }
        }
    }
}
