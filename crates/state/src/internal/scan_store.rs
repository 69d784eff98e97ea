//! Gives scanners and planners, whose released constructors take only a store, the protections that a guard selects.

use std::sync::Arc;
use std::time::Duration;

use futures::future::FutureExt;
use tokio::sync::Mutex;
use tracing::warn;
use trimtab_bus::{BusError, Document, Expect, Lease, Store};
use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;

use super::guard::Guard;
use crate::activity::{PROTECTED, bug};
use crate::cluster::Reply;

impl Guard {
    /// A view of `store` that lists all protections of the cluster under its current name. While the guard blocks,
    /// that listing fails for a scan that `loads_topics`, and otherwise logs a warning.
    pub fn store_for_scans(self: &Arc<Self>, store: Arc<dyn Store>, loads_topics: bool) -> Arc<dyn Store> {
        Arc::new(ScanStore { store, guard: self.clone(), loads_topics, listing: Mutex::default() })
    }
}

struct ScanStore {
    store: Arc<dyn Store>,
    guard: Arc<Guard>,
    loads_topics: bool,
    /// Read for the latest first page. Locked during that read, so that no listing continues in an older one.
    listing: Mutex<Option<Vec<Document>>>,
}

impl ScanStore {
    /// In the order of their keys.
    async fn protections(&self) -> Result<Vec<Document>, Failure> {
        let (reading, name) = (self.guard.read().await?, &self.guard.target.name);
        match reading.blocked {
            Some(blocked) if self.loads_topics => return Err(blocked.into()),
            Some(blocked) => warn!("this scan may list protected data, and no action runs: {blocked}"),
            None => {}
        }
        let mut documents = Vec::new();
        for one in self.guard.applicable(&reading.content) {
            let value = serde_json::to_vec(&one.stored().protection).map_err(bug)?;
            documents.push(Document { key: format!("{name}/{}", one.key()), value, revision: 0 });
        }
        documents.sort_by(|one, other| one.key.cmp(&other.key));
        Ok(documents)
    }
}

fn bus_error(failure: &Failure) -> BusError {
    let (what, why) = ("read the protections".to_owned(), failure.to_string());
    match failure {
        Failure::Failed { class: Class::Transient, .. } | Failure::Later { .. } => BusError::Unavailable { what, why },
        Failure::Failed { .. } => BusError::Refused { what, why },
    }
}

impl Store for ScanStore {
    fn list<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> Reply<'a, Vec<Document>> {
        if bucket != PROTECTED {
            return self.store.list(bucket, prefix, after, limit);
        }
        async move {
            let mut listing = self.listing.lock().await;
            let all = match listing.take().filter(|_| after.is_some()) {
                Some(all) => all,
                None => self.protections().await.map_err(|e| bus_error(&e))?,
            };
            let start = all.partition_point(|one| one.key.as_str() < prefix || Some(one.key.as_str()) <= after);
            let rest = listing.insert(all)[start..].iter();
            Ok(rest.take_while(|one| one.key.starts_with(prefix)).take(limit).cloned().collect())
        }
        .boxed()
    }

    fn get<'a>(&'a self, bucket: &'a str, key: &'a str) -> Reply<'a, Option<Document>> {
        self.store.get(bucket, key)
    }

    fn put<'a>(&'a self, bucket: &'a str, key: &'a str, value: &'a [u8], expect: Expect) -> Reply<'a, u64> {
        self.store.put(bucket, key, value, expect)
    }

    fn delete<'a>(&'a self, bucket: &'a str, key: &'a str, expect: Expect) -> Reply<'a, ()> {
        self.store.delete(bucket, key, expect)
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

#[cfg(test)]
mod tests {
    use trimtab_bus::MemoryStore;
    use trimtab_events::Protection;
    use trimtab_runtime::config::System;

    use super::*;
    use crate::internal::{GuardedTarget, RememberedStore};

    #[tokio::test]
    async fn only_the_first_page_reads_the_store() {
        let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
        let target =
            GuardedTarget { name: "east".into(), system: System::Pulsar, addresses: [].into(), others: vec![] };
        let guard = Guard::new(RememberedStore::new(store.clone(), "", String::new(), None, false), target);
        for subject in ["a", "b", "c"] {
            let protection = Protection { subject: subject.into(), by: "legal".into(), until_ms: None };
            guard.activity(store.clone()).protect(&protection).await.unwrap();
        }
        let view = guard.store_for_scans(store.clone(), true);
        let first = view.list(PROTECTED, "east/", None, 2).await.unwrap();
        store.put(PROTECTED, "east/damaged", b"{", Expect::Absent).await.unwrap();
        let second = view.list(PROTECTED, "east/", Some(&first[1].key), 2).await.unwrap();
        assert!(second.len() == 1 && second[0].key > first[1].key, "{first:?} {second:?}");
        assert!(view.list(PROTECTED, "east/", None, 2).await.is_err());
    }
}
