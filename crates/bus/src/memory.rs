//! An in-memory store that uses the Tokio clock, for simulations that run many workers on a paused clock.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, ready};
use tokio::time::Instant;

use crate::error::conflict;
use crate::{Document, Expect, Lease, Result, Store, validate};

/// An in-memory [`Store`]. Every call completes immediately.
#[derive(Default)]
pub struct MemoryStore(Mutex<State>);

#[derive(Default)]
struct State {
    buckets: BTreeMap<String, Bucket>,
    leases: BTreeMap<String, HeldLease>,
    fence: u64,
}

#[derive(Default)]
struct Bucket {
    documents: BTreeMap<String, (Vec<u8>, u64)>,
    revision: u64,
}

struct HeldLease {
    holder: String,
    lease: Lease,
    until: Instant,
}

impl MemoryStore {
    // No holder of this lock can panic in the middle of a change.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends a lease early, to simulate a store that has lost it.
    pub fn lose_lease(&self, name: &str) {
        self.lock().leases.remove(name);
    }

    fn read(&self, bucket: &str, key: &str) -> Result<Option<Document>> {
        validate::document(bucket, key)?;
        let state = self.lock();
        let found = state.buckets.get(bucket).and_then(|bucket| bucket.documents.get(key));
        Ok(found.map(|(value, revision)| Document { key: key.to_owned(), value: value.clone(), revision: *revision }))
    }

    /// Writes a document, or deletes it if `value` is `None`.
    fn write(&self, bucket: &str, key: &str, value: Option<&[u8]>, expect: Expect) -> Result<u64> {
        validate::document(bucket, key)?;
        if let Some(value) = value {
            validate::value(bucket, key, value)?;
        }
        let mut state = self.lock();
        let stored = state.buckets.entry(bucket.to_owned()).or_default();
        let found = stored.documents.get(key).map(|(_, revision)| *revision);
        if !expect.holds(found) {
            return Err(conflict(bucket, key));
        }
        stored.revision += 1;
        match value {
            Some(value) => drop(stored.documents.insert(key.to_owned(), (value.to_vec(), stored.revision))),
            None => drop(stored.documents.remove(key)),
        }
        Ok(stored.revision)
    }

    fn list_page(&self, bucket: &str, prefix: &str, after: Option<&str>, limit: usize) -> Result<Vec<Document>> {
        validate::prefix(bucket, prefix)?;
        let state = self.lock();
        let Some(stored) = state.buckets.get(bucket) else { return Ok(Vec::new()) };
        let of_prefix = stored.documents.range(prefix.to_owned()..).take_while(|(key, _)| key.starts_with(prefix));
        let later = of_prefix.filter(|(key, _)| after.is_none_or(|after| key.as_str() > after));
        let document = |(key, (value, revision)): (&String, &(Vec<u8>, u64))| Document {
            key: key.clone(),
            value: value.clone(),
            revision: *revision,
        };
        Ok(later.take(limit).map(document).collect())
    }

    fn take(&self, name: &str, holder: &str, ttl: Duration) -> Result<Option<Lease>> {
        validate::lease(name, holder)?;
        let mut state = self.lock();
        let now = Instant::now();
        if state.leases.get(name).is_some_and(|held| held.until > now) {
            return Ok(None);
        }
        state.fence += 1;
        let lease = Lease { name: name.to_owned(), fence: state.fence, revision: state.fence, ttl };
        let held = HeldLease { holder: holder.to_owned(), lease: lease.clone(), until: now + ttl };
        state.leases.insert(name.to_owned(), held);
        Ok(Some(lease))
    }

    fn renew_lease(&self, lease: &mut Lease, holder: &str) -> Result<()> {
        validate::lease(&lease.name, holder)?;
        let mut state = self.lock();
        let now = Instant::now();
        let revision = state.fence + 1;
        let held = state.leases.get_mut(&lease.name);
        // An expired lease is lost even if it has no new holder: another process may already have seen it as free.
        let Some(held) = held.filter(|held| held.holder == holder && held.lease == *lease && held.until > now) else {
            return Err(conflict("lease", &lease.name));
        };
        lease.revision = revision;
        (held.lease, held.until) = (lease.clone(), now + lease.ttl);
        state.fence = revision;
        Ok(())
    }
}

impl Store for MemoryStore {
    fn get<'a>(&'a self, bucket: &'a str, key: &'a str) -> BoxFuture<'a, Result<Option<Document>>> {
        ready(self.read(bucket, key)).boxed()
    }

    fn put<'a>(&'a self, bucket: &'a str, key: &'a str, value: &'a [u8], expect: Expect) -> BoxFuture<'a, Result<u64>> {
        async move { self.write(bucket, key, Some(value), expect) }.boxed()
    }

    fn delete<'a>(&'a self, bucket: &'a str, key: &'a str, expect: Expect) -> BoxFuture<'a, Result<()>> {
        async move { self.write(bucket, key, None, expect).map(drop) }.boxed()
    }

    fn list<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<Document>>> {
        async move { self.list_page(bucket, prefix, after, limit) }.boxed()
    }

    fn acquire<'a>(&'a self, name: &'a str, holder: &'a str, ttl: Duration) -> BoxFuture<'a, Result<Option<Lease>>> {
        async move { self.take(name, holder, ttl) }.boxed()
    }

    fn renew<'a>(&'a self, lease: &'a mut Lease, holder: &'a str) -> BoxFuture<'a, Result<()>> {
        async move { self.renew_lease(lease, holder) }.boxed()
    }

    fn release(&self, lease: Lease) -> BoxFuture<'_, Result<()>> {
        async move {
            let mut state = self.lock();
            if state.leases.get(&lease.name).is_some_and(|held| held.lease == lease) {
                state.leases.remove(&lease.name);
            }
            Ok(())
        }
        .boxed()
    }
}
