//! Keeps the histories of clusters apart when they share a store and a target name.
//!
//! The store lists the fingerprints of the clusters that it has seen. The first cluster uses the keys of format 1, and
//! so inherits existing state. Each later one gets a key prefix. Protections are not separated.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use trimtab_bus::{BusError, Document, Expect, Lease, Store};
use trimtab_runtime::worker::Failure;
use trimtab_target_api::internal::is_address;
use trimtab_target_api::{Class, Inventory};

use crate::activity::{MARKS, OWN, PAGES, bug};

/// Attempts to read a shard before it is reported as failed.
pub const SHARD_TRIES: u64 = 3;

/// How many earlier addresses of a cluster are remembered.
const MAX_OLD_ADDRESSES: usize = 8;

/// Reads the cluster's fingerprint. It is empty if the target refuses; the scan then reports the cause.
pub async fn read_fingerprint(inventory: &dyn Inventory) -> Result<Vec<String>, Failure> {
    let mut tries = 0;
    loop {
        tries += 1;
        match inventory.fingerprint().await {
            Ok(fingerprint) => return Ok(fingerprint),
            Err(e) if e.class() != Class::Transient => return Ok(Vec::new()),
            Err(e) if tries == SHARD_TRIES => return Err(e.into()),
            Err(_) => tokio::time::sleep(Duration::from_secs(tries)).await,
        }
    }
}

/// The view of `store` for the cluster behind `inventory`. With `register`, saves the cluster's fingerprint.
pub async fn store_of(
    store: Arc<dyn Store>,
    target: &str,
    inventory: &dyn Inventory,
    fingerprint: &[String],
    register: bool,
) -> Result<Arc<dyn Store>, Failure> {
    if fingerprint.is_empty() {
        return Ok(store);
    }
    loop {
        let (mut known, expect) = known_fingerprints(store.as_ref(), target).await?;
        let number = find(&known, inventory, fingerprint).await?;
        let updated = update(known.get(number).map_or(&[], Vec::as_slice), fingerprint);
        if register && known.get(number) != Some(&updated) {
            known.resize(known.len().max(number + 1), Vec::new());
            known[number] = updated;
            match store.put(OWN, &key_of(target), &serde_json::to_vec(&known).map_err(bug)?, expect).await {
                Err(BusError::Conflict { .. }) => continue,
                written => written?,
            };
        }
        return Ok(if number == 0 {
            store
        } else {
            Arc::new(ClusterStore { store, prefix: format!("cluster.{number}/") })
        });
    }
}

/// The fingerprint to store. Processes can know one cluster by different addresses, and some by nothing else.
fn update(old: &[String], new: &[String]) -> Vec<String> {
    if is_only_addresses(new) && new.iter().all(|token| old.contains(token)) {
        return old.to_vec();
    }
    let (addresses, others): (Vec<_>, Vec<_>) =
        old.iter().filter(|token| !new.contains(token)).partition(|token| is_address(token));
    let others = others.into_iter().filter(|_| is_only_addresses(new));
    new.iter().chain(addresses.into_iter().take(MAX_OLD_ADDRESSES)).chain(others).cloned().collect()
}

fn is_only_addresses(fingerprint: &[String]) -> bool {
    fingerprint.iter().all(|token| is_address(token))
}

fn key_of(target: &str) -> String {
    format!("clusters.{target}")
}

/// The fingerprints of the clusters that were registered under a target name, and the condition for replacing them.
pub(crate) async fn known_fingerprints(store: &dyn Store, target: &str) -> Result<(Vec<Vec<String>>, Expect), Failure> {
    let key = key_of(target);
    let Some(found) = store.get(OWN, &key).await? else { return Ok((Vec::new(), Expect::Absent)) };
    let damaged = |e| bug(format!("document {OWN}/{key} is damaged: {e}; remove it"));
    Ok((serde_json::from_slice(&found.value).map_err(damaged)?, Expect::Revision(found.revision)))
}

/// The cluster's position in `known`, or the next free one.
async fn find(known: &[Vec<String>], inventory: &dyn Inventory, fingerprint: &[String]) -> Result<usize, Failure> {
    if let Some(number) =
        known.iter().position(|old| old.iter().any(|token| !is_address(token) && fingerprint.contains(token)))
    {
        return Ok(number);
    }
    // One cluster may be listed under two addresses. All processes must choose the entry that has more than that.
    let mut entries: Vec<_> = known.iter().enumerate().collect();
    entries.sort_by_key(|(_, old)| (is_only_addresses(old), *old != fingerprint));
    for (number, old) in entries {
        if inventory.has_fingerprint(old).await? {
            return Ok(number);
        }
    }
    Ok(known.len())
}

struct ClusterStore {
    store: Arc<dyn Store>,
    prefix: String,
}

impl ClusterStore {
    fn key(&self, bucket: &str, key: &str) -> String {
        match (bucket, key.strip_prefix("last/")) {
            (OWN, _) if key.starts_with(crate::internal::wakes::KEY_PREFIX) => key.to_owned(),
            (PAGES | MARKS | OWN | crate::sightings::BUCKET, _) => format!("{}{key}", self.prefix),
            // NATS permissions go by the first segment. `scan --wait` reads warnings without knowing the cluster.
            (crate::scans::BUCKET, Some(rest)) if !rest.starts_with("warnings/") => {
                format!("last/{}{rest}", self.prefix)
            }
            _ => key.to_owned(),
        }
    }

    fn without_prefix(&self, document: Document) -> Document {
        Document { key: document.key.replacen(&self.prefix, "", 1), ..document }
    }
}

pub(crate) type Reply<'a, T> = BoxFuture<'a, trimtab_bus::Result<T>>;

impl Store for ClusterStore {
    fn get<'a>(&'a self, bucket: &'a str, key: &'a str) -> Reply<'a, Option<Document>> {
        async move { Ok(self.store.get(bucket, &self.key(bucket, key)).await?.map(|one| self.without_prefix(one))) }
            .boxed()
    }

    fn put<'a>(&'a self, bucket: &'a str, key: &'a str, value: &'a [u8], expect: Expect) -> Reply<'a, u64> {
        async move { self.store.put(bucket, &self.key(bucket, key), value, expect).await }.boxed()
    }

    fn delete<'a>(&'a self, bucket: &'a str, key: &'a str, expect: Expect) -> Reply<'a, ()> {
        async move { self.store.delete(bucket, &self.key(bucket, key), expect).await }.boxed()
    }

    fn list<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> Reply<'a, Vec<Document>> {
        async move {
            let after = after.map(|after| self.key(bucket, after));
            let documents = self.store.list(bucket, &self.key(bucket, prefix), after.as_deref(), limit).await?;
            Ok(documents.into_iter().map(|one| self.without_prefix(one)).collect())
        }
        .boxed()
    }

    fn acquire<'a>(&'a self, name: &'a str, holder: &'a str, ttl: Duration) -> Reply<'a, Option<Lease>> {
        self.store.acquire(name, holder, ttl)
    }

    fn renew<'a>(&'a self, lease: &'a mut Lease, holder: &'a str) -> Reply<'a, ()> {
        self.store.renew(lease, holder)
    }

    fn release(&self, lease: Lease) -> Reply<'_, ()> {
        self.store.release(lease)
    }
}
