//! A store as one cluster or one scan sees it.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use trimtab_bus::{Document, Expect, Lease, Store};

use super::guard::Guard;
use super::scan_protections::ScanProtections;
use crate::activity::{MARKS, OWN, PAGES, PROTECTED};

/// The keys below `last/` that commands read without knowing the cluster.
const OF_ALL_CLUSTERS: [&str; 4] = ["warnings/", "recent/", "record/", "actions/"];

struct StoreView {
    store: Arc<dyn Store>,
    /// Added to the keys that belong to one cluster. May be empty.
    prefix: String,
    /// Replaces the listing of the stored protections.
    protections: Option<ScanProtections>,
}

pub(crate) fn view_of_cluster(store: Arc<dyn Store>, number: usize) -> Arc<dyn Store> {
    Arc::new(StoreView { store, prefix: format!("cluster.{number}/"), protections: None })
}

impl Guard {
    /// A view of `store` that lists all protections of the cluster under its current name. While the guard blocks,
    /// that listing fails for a scan that `loads_topics`, and otherwise logs a warning.
    pub fn store_for_scans(self: &Arc<Self>, store: Arc<dyn Store>, loads_topics: bool) -> Arc<dyn Store> {
        let protections = Some(ScanProtections { guard: self.clone(), loads_topics, listing: Default::default() });
        Arc::new(StoreView { store, prefix: String::new(), protections })
    }
}

impl StoreView {
    fn key(&self, bucket: &str, key: &str) -> String {
        match (bucket, key.strip_prefix("last/")) {
            (OWN, _) if key.starts_with(crate::internal::wakes::KEY_PREFIX) => key.to_owned(),
            (PAGES | MARKS | OWN | crate::sightings::BUCKET, _) => format!("{}{key}", self.prefix),
            // NATS permissions go by the first segment.
            (crate::scans::BUCKET, Some(rest)) if !OF_ALL_CLUSTERS.iter().any(|part| rest.starts_with(part)) => {
                format!("last/{}{rest}", self.prefix)
            }
            _ => key.to_owned(),
        }
    }

    fn without_prefix(&self, document: Document) -> Document {
        Document { key: document.key.replacen(&self.prefix, "", 1), ..document }
    }
}

type Reply<'a, T> = BoxFuture<'a, trimtab_bus::Result<T>>;

impl Store for StoreView {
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
        if let Some(protections) = self.protections.as_ref().filter(|_| bucket == PROTECTED) {
            return protections.list(prefix, after, limit).boxed();
        }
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

#[cfg(test)]
mod tests {
    use trimtab_bus::MemoryStore;
    use trimtab_events::Protection;
    use trimtab_runtime::internal::systems::PULSAR;

    use super::*;
    use crate::internal::{GuardedTarget, RememberedStore};

    #[tokio::test]
    async fn only_the_first_page_reads_the_store() {
        let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
        let target = GuardedTarget { name: "east".into(), system: PULSAR, addresses: [].into(), others: vec![] };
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
