//! What a store records about its protections: its identity, their clusters and their removals.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use trimtab_bus::internal::PROTECTION_RECORDS;
use trimtab_bus::{Expect, Store};
use trimtab_runtime::worker::Failure;
use trimtab_target_api::internal::is_same_cluster;
use uuid::Uuid;

use super::SavedProtection;
use crate::documents::{put, put_if};

const KEY: &str = "store";

/// A JetStream cluster with short-lived streams has a new fingerprint at every start.
const MAX_FINGERPRINTS_PER_ADDRESS: usize = 4;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoreRecord {
    /// `None` until the record is first written.
    pub(super) id: Option<Uuid>,
    /// Counts the changes that operators have made.
    pub(super) changes: u64,
    pub(super) accepted: Option<Resolution>,
    pub(super) imported: Option<Resolution>,
    /// Set by an executor that has noticed a loss, with some of the missing protections. It also blocks the workers
    /// that remember nothing, such as those that an autoscaler adds because the queue grows.
    pub(super) reported_loss: Option<Vec<SavedProtection>>,
    pub(super) targets: BTreeMap<String, Binding>,
}

/// The latest acceptance or import.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Resolution {
    pub(super) at_ms: i64,
    /// The value of [`StoreRecord::changes`] after it.
    pub(super) change: u64,
}

/// What a target name has stood for while it had protections.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Binding {
    pub(super) clusters: Vec<Cluster>,
    /// Whether `clusters` includes those that the subscriber history lists, which is all that release 0.1.0 stored.
    pub(super) includes_history: bool,
    /// The targets that an operator has declared to be other clusters.
    pub(super) separate_from: BTreeSet<String>,
}

/// The ways to recognise a cluster. Either may be empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Cluster {
    pub(super) addresses: BTreeSet<String>,
    pub(super) fingerprint: Vec<String>,
}

impl Cluster {
    pub(super) fn is_same(&self, other: &Cluster) -> bool {
        !self.addresses.is_disjoint(&other.addresses)
            || self.fingerprint.iter().any(|own| other.fingerprint.iter().any(|token| is_same_cluster(own, token)))
    }
}

impl Binding {
    pub(super) fn has(&self, cluster: &Cluster) -> bool {
        self.clusters.iter().any(|known| known.is_same(cluster))
    }

    pub(super) fn add(&mut self, new: &Cluster) {
        let is_at_address = |known: &Cluster| known.addresses == new.addresses;
        let at_address: Vec<usize> = (0..self.clusters.len()).filter(|at| is_at_address(&self.clusters[*at])).collect();
        let adds_nothing = new.fingerprint.is_empty() && (new.addresses.is_empty() || !at_address.is_empty());
        if adds_nothing || self.clusters.contains(new) {
            return;
        }
        if at_address.len() >= MAX_FINGERPRINTS_PER_ADDRESS && !new.addresses.is_empty() {
            self.clusters.remove(at_address[0]);
        }
        self.clusters.push(new.clone());
    }
}

impl StoreRecord {
    pub(super) async fn read(store: &dyn Store) -> Result<StoreRecord, Failure> {
        Ok(read(store, KEY).await?.0)
    }

    /// Applies `change`, and gives the store an identity if it has none.
    pub(super) async fn update(store: &dyn Store, change: impl Fn(&mut StoreRecord)) -> Result<(), Failure> {
        loop {
            let (old, expect) = read::<StoreRecord>(store, KEY).await?;
            let mut new = old.clone();
            new.id.get_or_insert_with(Uuid::now_v7);
            change(&mut new);
            if new == old || put_if(store, PROTECTION_RECORDS, KEY, &new, expect).await? {
                return Ok(());
            }
        }
    }

    pub(super) fn binding(&mut self, target: &str) -> &mut Binding {
        self.targets.entry(target.to_owned()).or_default()
    }
}

/// Records that the protection under `key` is removed or shortened on purpose. Call it before the change.
pub(crate) async fn record_removal(store: &dyn Store, key: &str, revision: u64) -> Result<(), Failure> {
    put(store, PROTECTION_RECORDS, &format!("removed/{key}"), &revision, Expect::Anything).await
}

/// Whether this revision of a protection, or a later one, was removed or shortened on purpose.
pub(super) async fn was_removed(store: &dyn Store, key: &str, revision: u64) -> Result<bool, Failure> {
    Ok(read::<Option<u64>>(store, &format!("removed/{key}")).await?.0 >= Some(revision))
}

/// A damaged document counts as absent. That blocks the workers that knew it, and lets `--accept` replace it.
async fn read<T: DeserializeOwned + Default>(store: &dyn Store, key: &str) -> Result<(T, Expect), Failure> {
    Ok(match store.get(PROTECTION_RECORDS, key).await? {
        Some(found) => (serde_json::from_slice(&found.value).unwrap_or_default(), Expect::Revision(found.revision)),
        None => (T::default(), Expect::Absent),
    })
}
