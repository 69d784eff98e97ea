//! Keeps the histories of clusters apart when they share a store and a target name.
//!
//! The store lists the fingerprints of the clusters that it has seen. The first cluster uses the keys of format 1, and
//! so inherits existing state. Each later one gets a key prefix. Protections are not separated.

use std::sync::Arc;
use std::time::Duration;

use trimtab_bus::{Expect, Store};
use trimtab_runtime::worker::Failure;
use trimtab_target_api::internal::is_address;
use trimtab_target_api::{Class, Inventory};

use crate::activity::OWN;
use crate::documents::{bug, put_if};
use crate::internal::store_view::view_of_cluster;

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
    Ok(select_cluster(store, target, inventory, fingerprint, register).await?.0)
}

/// [`store_of`], and the number of the cluster among those that had this target name. Unsupported outside trimtab.
#[doc(hidden)]
pub async fn select_cluster(
    store: Arc<dyn Store>,
    target: &str,
    inventory: &dyn Inventory,
    fingerprint: &[String],
    register: bool,
) -> Result<(Arc<dyn Store>, usize), Failure> {
    if fingerprint.is_empty() {
        return Ok((store, 0));
    }
    loop {
        let (mut known, expect) = known_fingerprints(store.as_ref(), target).await?;
        let number = find(&known, inventory, fingerprint).await?;
        let updated = update(known.get(number).map_or(&[], Vec::as_slice), fingerprint);
        if register && known.get(number) != Some(&updated) {
            known.resize(known.len().max(number + 1), Vec::new());
            known[number] = updated;
            if !put_if(store.as_ref(), OWN, &key_of(target), &known, expect).await? {
                continue;
            }
        }
        return Ok((if number == 0 { store } else { view_of_cluster(store, number) }, number));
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
