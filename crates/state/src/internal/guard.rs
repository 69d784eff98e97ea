//! Selects the protections of one cluster, and refuses to return them if some may be missing.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tracing::{info, warn};
use trimtab_bus::Store;
use trimtab_events::Protection;
use trimtab_runtime::internal::systems::Profile;
use trimtab_runtime::worker::{Failure, Worker};
use trimtab_target_api::Inventory;

use super::backup::{Backup, SavedProtection};
use super::blocked::Blocked;
use super::memory::{Reading, RememberedStore};
use super::record::{Cluster, StoreRecord};
use super::worker::{PausedWorker, Precondition};
use crate::activity::{Activity, DEFAULT_TARGETS};
use crate::cluster::known_fingerprints;

/// How soon a running worker remembers a change that another process has made.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);

/// What the configuration specifies about a target.
pub struct GuardedTarget {
    /// The name under which its protections are stored.
    pub name: String,
    /// Its system.
    pub system: &'static Profile,
    /// Its addresses, without credentials.
    pub addresses: BTreeSet<String>,
    /// The names of the other targets in the configuration.
    pub others: Vec<String>,
}

/// Reads the protections of one target.
pub struct Guard {
    pub(super) shared: Arc<RememberedStore>,
    pub(super) target: GuardedTarget,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    fingerprint: Vec<String>,
    /// The other names whose fingerprints the cluster has confirmed.
    former_names: BTreeSet<String>,
    /// The names whose fingerprints could not be checked. Their protections apply too.
    possible_names: BTreeSet<String>,
    /// The result of the last read.
    blocked: Option<Blocked>,
}

impl Precondition for Guard {
    const DEFERS_FAILURES: bool = true;

    fn is_met(&self) -> bool {
        self.last_check().is_ok()
    }
}

impl Guard {
    /// The unexpired protections for this target that `directory` remembers of other stores, and that this one lacks.
    /// Each name comes with its file.
    pub async fn remembered_only_in(&self, directory: &Path) -> Result<Vec<(PathBuf, String)>, Failure> {
        let (copies, now_ms) = (self.shared.read_other_files_in(Some(directory))?, self.shared.clock.now_ms());
        if copies.is_empty() {
            return Ok(Vec::new());
        }
        let names = |copy: &Backup| -> BTreeSet<String> {
            let active = copy.protections.iter().filter(|one| now_ms < one.end_ms());
            let own = active.filter(|one| one.target == self.target.name || !one.subject.contains("://"));
            own.map(|one| one.subject.clone()).collect()
        };
        let (own, mut missing) = (self.shared.read().await?.content, Vec::new());
        for (file, copy) in copies.iter().filter(|(_, copy)| copy.store.id != own.store.id) {
            missing.extend(names(copy).difference(&names(&own)).map(|name| (file.clone(), name.clone())));
        }
        Ok(missing)
    }

    /// Sends no request.
    pub fn new(shared: Arc<RememberedStore>, target: GuardedTarget) -> Arc<Guard> {
        let guard = Guard { shared, target, state: Mutex::default() };
        guard.set_fingerprint(&[]);
        Arc::new(guard)
    }

    /// The guard of another target on the same store.
    pub fn for_target(&self, target: GuardedTarget) -> Arc<Guard> {
        Guard::new(self.shared.clone(), target)
    }

    /// The target's state in `store`, with protections that are read through this guard.
    pub fn activity(self: &Arc<Self>, store: Arc<dyn Store>) -> Activity {
        Activity::new(store, &self.target.name).guarded_by(self.clone())
    }

    /// Pauses `worker` while the protections cannot be trusted. [`Guard::watch`] resumes it.
    pub fn wrap_worker(self: &Arc<Self>, worker: Arc<dyn Worker>) -> Arc<dyn Worker> {
        Arc::new(PausedWorker { worker, shares: vec![self.clone()] })
    }

    pub(super) fn store(&self) -> &dyn Store {
        self.shared.store.as_ref()
    }

    pub(super) fn cluster(&self) -> Cluster {
        Cluster { addresses: self.target.addresses.clone(), fingerprint: self.state.lock().fingerprint.clone() }
    }

    fn set_fingerprint(&self, fingerprint: &[String]) {
        self.state.lock().fingerprint = fingerprint.to_vec();
        self.shared.configured.lock().insert(self.target.name.clone(), self.cluster());
    }

    /// All protections apply to such a target, and its own apply to all others.
    fn has_default_name(&self) -> bool {
        DEFAULT_TARGETS.contains(&self.target.name.as_str())
    }

    /// Reads the store, and fails if no action may run.
    pub async fn check(&self) -> Result<(), Blocked> {
        self.read().await?.blocked.map_or(Ok(()), Err)
    }

    /// The result of the last read.
    pub fn last_check(&self) -> Result<(), Blocked> {
        self.state.lock().blocked.clone().map_or(Ok(()), Err)
    }

    /// The protections that apply to the cluster, and why they may be incomplete.
    pub(crate) async fn protections(&self) -> Result<(Vec<Protection>, Option<Blocked>), Failure> {
        let Reading { content, blocked } = self.read().await?;
        Ok((self.applicable(&content).map(|one| one.stored().protection).collect(), blocked))
    }

    pub(super) fn applicable<'a>(&'a self, content: &'a Backup) -> impl Iterator<Item = &'a SavedProtection> {
        let mut names = self.names_in(&content.store);
        names.extend(self.state.lock().possible_names.clone());
        let applies =
            move |one: &&SavedProtection| names.contains(&one.target) || one.stored().applies_to(&self.target.name);
        content.protections.iter().filter(applies)
    }

    pub(super) async fn read(&self) -> Result<Reading, Failure> {
        let mut result = self.shared.read().await;
        if let Ok(Reading { content, blocked: blocked @ None }) = &mut result {
            let first = self.of_unknown_targets(content).into_iter().next();
            *blocked = first.map(|SavedProtection { target, subject, .. }| Blocked::UnknownTarget { target, subject });
        }
        self.state.lock().blocked =
            result.as_ref().map_or_else(|e| Some(e.clone().into()), |read| read.blocked.clone());
        result
    }

    /// The names that this cluster has or had.
    pub(crate) async fn names(&self) -> Result<BTreeSet<String>, Failure> {
        Ok(self.names_in(&StoreRecord::read(self.store()).await?))
    }

    fn names_in(&self, record: &StoreRecord) -> BTreeSet<String> {
        let cluster = self.cluster();
        let bound = record.targets.iter().filter(|(_, binding)| binding.has(&cluster)).map(|(name, _)| name.clone());
        bound.chain(self.state.lock().former_names.clone()).collect()
    }

    /// The unexpired protections that are stored under another name, and could cover a resource of this system.
    fn of_other_targets<'a>(&'a self, content: &'a Backup) -> impl Iterator<Item = &'a SavedProtection> {
        content.protections.iter().filter(|one| {
            one.end_ms() > content.saved_ms
                && !one.stored().applies_to(&self.target.name)
                && self.target.system.accepts_name(&one.subject)
        })
    }

    /// Those of [`Guard::of_other_targets`] that belong to no configured cluster.
    pub(super) fn of_unknown_targets(&self, content: &Backup) -> Vec<SavedProtection> {
        let (bindings, GuardedTarget { name, others, .. }) = (&content.store.targets, &self.target);
        let mut clusters: Vec<Cluster> = self.shared.configured.lock().values().cloned().collect();
        clusters.extend(others.iter().filter_map(|name| bindings.get(name)).flat_map(|one| one.clusters.clone()));
        let mut known = self.names_in(&content.store);
        known.extend(others.iter().cloned());
        for (target, binding) in bindings {
            if binding.separate_from.contains(name) || clusters.iter().any(|cluster| binding.has(cluster)) {
                known.insert(target.clone());
            }
        }
        self.of_other_targets(content).filter(|one| !known.contains(&one.target)).cloned().collect()
    }

    /// The clusters that were scanned under a name, unless its binding has them.
    async fn clusters_in_history(&self, record: &StoreRecord, name: &str) -> Result<Vec<Cluster>, Failure> {
        if record.targets.get(name).is_some_and(|binding| binding.includes_history) {
            return Ok(Vec::new());
        }
        let fingerprints = known_fingerprints(self.store(), name).await?.0.into_iter();
        Ok(fingerprints.map(|fingerprint| Cluster { fingerprint, ..Cluster::default() }).collect())
    }

    /// Finds the other names under which the cluster behind `inventory` has protections.
    pub async fn recognise(&self, inventory: &dyn Inventory, fingerprint: &[String]) -> Result<(), Failure> {
        self.set_fingerprint(fingerprint);
        if self.has_default_name() || fingerprint.is_empty() {
            return Ok(());
        }
        let content = self.shared.read().await?.content;
        let names: BTreeSet<&String> = self.of_other_targets(&content).map(|one| &one.target).collect();
        for name in names {
            let mut clusters = self.clusters_in_history(&content.store, name).await?;
            clusters.extend(content.store.targets.get(name).map(|one| one.clusters.clone()).unwrap_or_default());
            let tokens: BTreeSet<String> = clusters.into_iter().flat_map(|cluster| cluster.fingerprint).collect();
            match inventory.has_fingerprint(&Vec::from_iter(tokens)).await {
                Ok(false) => {}
                Ok(true) => drop(self.state.lock().former_names.insert(name.clone())),
                Err(error) => {
                    warn!(name, %error, "cannot rule out that this cluster had that target name; its protections apply");
                    self.state.lock().possible_names.insert(name.clone());
                }
            }
        }
        Ok(())
    }

    /// Gives the store an identity, and records which cluster the target's names stand for. Needs the permissions of
    /// an executor. Does nothing to a store that is not trusted.
    pub async fn register(&self) -> Result<(), Failure> {
        let Reading { content, blocked: None } = self.shared.read().await? else { return Ok(()) };
        if self.has_default_name() {
            return StoreRecord::update(self.store(), |_| {}).await;
        }
        let (name, cluster, names) = (&self.target.name, self.cluster(), self.names_in(&content.store));
        let has_protections = |name: &String| content.protections.iter().any(|one| one.target == *name);
        let history = self.clusters_in_history(&content.store, name).await?;
        StoreRecord::update(self.store(), |record| {
            let is_unused = !has_protections(name) && record.changes == content.store.changes;
            let binding = record.binding(name);
            history.iter().for_each(|known| binding.add(known));
            binding.includes_history = true;
            if is_unused {
                binding.clusters.clear();
            }
            binding.add(&cluster);
            names.iter().filter(|name| has_protections(name)).for_each(|name| record.binding(name).add(&cluster));
        })
        .await
    }

    /// Counts a change to the protections, and remembers it. A new protection is bound to this cluster.
    pub(crate) async fn record_change(&self, added: bool) -> Result<(), Failure> {
        StoreRecord::update(self.store(), |record| {
            record.changes += 1;
            if added {
                self.bind_in(record);
            }
        })
        .await?;
        self.read().await.map(drop)
    }

    /// Binds the target's protections to the cluster with this fingerprint, whatever its address becomes.
    pub async fn bind(&self, fingerprint: &[String]) -> Result<(), Failure> {
        self.set_fingerprint(fingerprint);
        StoreRecord::update(self.store(), |record| self.bind_in(record)).await
    }

    fn bind_in(&self, record: &mut StoreRecord) {
        if !self.has_default_name() {
            record.binding(&self.target.name).add(&self.cluster());
        }
    }

    /// Keeps the memory current, and logs when actions stop and resume. An executor also reports a loss, and registers
    /// in a store that an operator has restored or accepted. Never returns.
    pub async fn watch(&self, is_executor: bool) {
        let (mut seen, mut logged) = (None::<StoreRecord>, None);
        let resolutions = |record: &StoreRecord| (record.accepted, record.imported);
        loop {
            tokio::time::sleep(WATCH_INTERVAL).await;
            let record = StoreRecord::read(self.store()).await.ok();
            if record.is_some() && record == seen && logged.is_none() && self.last_check().is_ok() {
                continue;
            }
            let cause = self.check().await.err().map(|blocked| blocked.to_string());
            match &cause {
                _ if cause == logged => {}
                Some(cause) => warn!(name = self.target.name, cause, "no action runs on the target"),
                None => info!(name = self.target.name, "the protections are verified; actions resume"),
            }
            let is_resolved = seen.as_ref().map(resolutions).unwrap_or_default()
                != record.as_ref().map(resolutions).unwrap_or_default();
            let written = match &cause {
                Some(_) if is_executor && record.is_some() => self.report_loss().await,
                None if is_executor && is_resolved => self.register().await,
                _ => Ok(()),
            };
            if let Err(error) = written {
                warn!(name = self.target.name, %error, "cannot update the store's record of the protections");
            }
            (seen, logged) = (record, cause);
        }
    }
}
