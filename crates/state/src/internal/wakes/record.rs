//! The stored list of woken namespaces. It is one document, because an executor may not list keys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use trimtab_bus::{Expect, Store};
use trimtab_runtime::worker::Failure;

use super::claim::Holder;
use crate::activity::OWN;
use crate::documents::{bug, put_if};

/// The key is the same for all sources of a cluster.
pub(crate) const KEY_PREFIX: &str = "woken.";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    /// The addresses through which the namespace may be released.
    pub(super) addresses: BTreeSet<String>,
    pub(super) users: Vec<Holder>,
    pub(super) releaser: Option<Holder>,
    pub(super) attempts: usize,
    pub(super) retry_ms: i64,
}

impl Entry {
    fn is_unused(&self) -> bool {
        self.users.is_empty() && self.releaser.is_none()
    }

    pub(super) fn is_due(&self, address: &str, at_ms: i64) -> bool {
        self.is_unused() && self.addresses.contains(address) && self.retry_ms <= at_ms
    }

    fn drop_dead_holders(&mut self) {
        self.users.retain(Holder::is_alive);
        self.releaser.take_if(|holder| !holder.is_alive());
    }
}

type Entries = BTreeMap<String, Entry>;

#[derive(Clone)]
pub(super) struct Record {
    store: Arc<dyn Store>,
    key: String,
}

impl Record {
    pub(super) fn new(store: Arc<dyn Store>, cluster: &str) -> Record {
        Record { store, key: format!("{KEY_PREFIX}{cluster}") }
    }

    async fn read(&self) -> Result<(Entries, Expect), Failure> {
        let Some(found) = self.store.get(OWN, &self.key).await? else { return Ok((Entries::new(), Expect::Absent)) };
        let damaged = |e| bug(format!("document {OWN}/{} is damaged: {e}; remove it", self.key));
        Ok((serde_json::from_slice(&found.value).map_err(damaged)?, Expect::Revision(found.revision)))
    }

    /// False only if the namespace is known not to be listed.
    pub(super) async fn may_have(&self, name: &str) -> bool {
        self.read().await.map_or(true, |(entries, _)| entries.contains_key(name))
    }

    pub(super) async fn entry(&self, name: &str) -> Result<Entry, Failure> {
        let mut entry = self.read().await?.0.remove(name).unwrap_or_default();
        entry.drop_dead_holders();
        Ok(entry)
    }

    /// Removes the claims that have ended, and returns all entries.
    pub(super) async fn prune(&self) -> Result<Entries, Failure> {
        self.change(|entries| entries.clone()).await
    }

    pub(super) async fn update<T>(&self, name: &str, change: impl Fn(&mut Entry) -> T) -> Result<T, Failure> {
        self.change(move |entries| change(entries.entry(name.to_owned()).or_default())).await
    }

    async fn change<T>(&self, change: impl Fn(&mut Entries) -> T) -> Result<T, Failure> {
        loop {
            let (stored, expect) = self.read().await?;
            let mut entries = stored.clone();
            entries.values_mut().for_each(Entry::drop_dead_holders);
            let result = change(&mut entries);
            entries.retain(|_, entry| !(entry.is_unused() && entry.addresses.is_empty()));
            if entries == stored || put_if(self.store.as_ref(), OWN, &self.key, &entries, expect).await? {
                return Ok(result);
            }
        }
    }
}
